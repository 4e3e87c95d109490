package main

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
)

const servicesHelp = `With --dns on, every controller answers for the names of the cluster, and nodes
use the controllers as name servers. --dns-record adds a record of the site.
Other names go to the servers of --dns-forward, or else to those that each
controller uses itself.

With --controller-time on, nodes take their time from the controllers.

--switch-ports sets what happens when a new machine appears at the switch_port
of a node: with confirm it becomes that node when you confirm it, and with auto
by itself.

With --bmc-check on, controllers check each BMC about once a day.
With --bmc-write on, nodes that have bmc.write configure their BMCs at boot.
With --bios-write on, "samara rollout start" may write BIOS settings.

With --dashboard-lock on, the dashboard cannot change the configuration. Use it
if the configuration comes from files.

--max-starting limits how many machines operations start at a time. The flags
--repair-* limit the repairs of nodes that have the setting repair.

With --outdated-after, it is a problem if a node still runs an older version of
its image when a newer one has been current for that long.`

// serviceFlags are the flags of samara cluster set for fleet.Services and fleet.Limits.
type serviceFlags struct {
	forward, records, removedRecords []string
	items                            itemChanges
}

func (s *serviceFlags) add(cmd *cobra.Command) {
	f := cmd.Flags()
	f.String("dns", "", "whether controllers answer DNS: `on|off`")
	f.StringSliceVar(&s.forward, "dns-forward", nil,
		"`servers` for other names, separated by commas; \"\" for the default")
	s.items.add(cmd, itemFlag{"dns.forward", "`server` for other names"})
	f.StringArrayVar(&s.records, "dns-record", nil, "`record` to add, as 'NAME TYPE VALUE' (repeatable)")
	f.StringArrayVar(&s.removedRecords, "remove-dns-record", nil,
		"`record` to remove, or a name for all its records (repeatable)")
	f.String("controller-time", "", "whether nodes take their time from the controllers: `on|off`")
	f.String("switch-ports", "", "whether switch ports identify new machines: `off|confirm|auto`")
	f.String("bmc-write", "", "whether nodes with bmc.write configure their BMCs: `on|off`")
	f.String("bios-write", "", "whether rollouts may write BIOS settings: `on|off`")
	f.String("bmc-check", "", "whether controllers check once a day that each BMC answers: `on|off`")
	f.String("dashboard-lock", "", "whether the dashboard refuses to change the configuration: `on|off`")
	f.String("max-starting", "", "`number` of machines that operations start at a time; 0 for no limit")
	f.String("repair-at-once", "", "`number` of nodes that repairs restart at the same time; default: 2")
	f.String("repair-per-day", "", "`number` of repairs of one node in 24 hours; default: 2")
	f.String("repair-after", "", "`duration` for which a node must have been broken before its repair; default: 2m")
	f.String("outdated-after", "", "`duration` for which nodes may run an old image, such as 14d; default: no limit")
	refuseEmpty(cmd, "dns", "dns-record", "remove-dns-record", "controller-time", "switch-ports", "bmc-write")
	refuseEmpty(cmd, "bios-write", "bmc-check", "dashboard-lock")
}

// checkRepairLimits refuses a 0, which looks as if it stopped repairs, but would be stored as "not set".
func checkRepairLimits(cmd *cobra.Command) error {
	for _, flag := range []string{"repair-at-once", "repair-per-day"} {
		if cmd.Flag(flag).Value.String() == "0" {
			return usagef("--%s 0: want 1 or more, or \"\" for the default; "+
				"to switch repairs off: samara profile set PROFILE --repair=false", flag)
		}
	}
	return nil
}

// change adds the changes of records and of single servers to p, and returns the fields that the other flags set.
func (s *serviceFlags) change(cmd *cobra.Command, p *api.Patch) (fields []fieldChange) {
	for _, f := range []struct{ flag, field string }{
		{"dns", "dns.serve"},
		{"controller-time", "controller_time"},
		{"switch-ports", "switch_ports"},
		{"bmc-write", "bmc_write"},
		{"bios-write", "bios_write"},
		{"bmc-check", "bmc_check"},
		{"dashboard-lock", "dashboard_lock"},
		{"max-starting", "max_starting"},
		{"repair-at-once", "repair.at_once"},
		{"repair-per-day", "repair.per_day"},
		{"repair-after", "repair.after"},
		{"outdated-after", "outdated_after"},
	} {
		if cmd.Flags().Changed(f.flag) {
			fields = append(fields, fieldChange{f.flag, f.field, cmd.Flag(f.flag).Value.String()})
		}
	}
	if cmd.Flags().Changed("dns-forward") {
		fields = append(fields, fieldChange{"dns-forward", "dns.forward", strings.Join(s.forward, " ")})
	}
	p.Add, p.Remove = append(p.Add, fieldValues(s.items.added)...), append(p.Remove, fieldValues(s.items.removed)...)
	for _, record := range s.records { // which may be copied from a zone file, with tabs
		record = strings.TrimSpace(strings.ReplaceAll(record, "\t", " "))
		p.Add = append(p.Add, api.FieldValue{Field: "dns.records", Value: record})
	}
	for _, record := range s.removedRecords {
		p.Remove = append(p.Remove, api.FieldValue{Field: "dns.records", Value: record})
	}
	return fields
}

// addServices adds the rows of samara cluster show for s.
func addServices(t *table, s fleet.Services) {
	onOff := func(on *bool) string { return onOrOff(on != nil && *on) }
	t.add("dns", onOff(s.DNS.Serve))
	if len(s.DNS.Forward) > 0 {
		t.add("dns forward", strings.Join(s.DNS.Forward, ", "))
	}
	t.addEach("dns record", s.DNS.Records)
	t.add("controller time", onOff(s.ControllerTime))
	t.add("switch ports", string(cmp.Or(s.SwitchPorts, fleet.SwitchPortsOff)))
	t.add("bmc check", onOff(s.BMCCheck))
	t.add("bmc write", onOff(s.BMCWrite))
	t.add("bios write", onOff(s.BIOSWrite))
	t.add("dashboard lock", onOff(s.DashboardLock))
}

// addLimits adds the rows of samara cluster show for s.
func addLimits(t *table, s fleet.Limits) {
	if s.MaxStarting > 0 {
		t.add("max starting", count(s.MaxStarting, "machine"))
	}
	if r := s.Repair; r != (fleet.RepairLimits{}) {
		t.add("repairs", fmt.Sprintf("%d at once, %d a day for each node, after %s", r.Concurrent(), r.Daily(), r.Delay()))
	}
	if s.OutdatedAfter != "" {
		t.add("outdated after", s.OutdatedAfter)
	}
}
