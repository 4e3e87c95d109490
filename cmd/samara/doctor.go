package main

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/internal/controller"
	"github.com/samara-hpc/samara/internal/monitor/doctor"
)

// exitUnchecked is the exit status of a command that has found no problem, but could not run every check.
const exitUnchecked = 3

func newDoctor(a *app) *cobra.Command {
	var o controller.DoctorOptions
	var address string
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Check that this machine is ready to boot nodes",
		Long: `Check that this machine is ready to boot nodes: its address, ports in use, the
firewall, SELinux, the clock, programs, boot loaders, free space and the
neighbour table. Run it as root, before or after "samara init", or while the
controller runs. It changes nothing, and names a fix for each finding.

On an IPv6 network, it sends one router solicitation. It checks that a router
advertises the subnet and the managed flag, or with no_router, that there is no
router.

With --dhcp, it also looks for other DHCP servers for IPv4. It sends one
DISCOVER on each boot interface, which controllers ignore, and never requests an
address.

Exit status: 1 if there is a problem that keeps nodes from booting, otherwise 3
if something could not be checked, otherwise 0. Warnings do not change it.`,
		Example: `  samara doctor
  samara doctor --address 10.1.0.1 --dhcp`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if !a.local() {
				return usagef("doctor: it checks only this machine; run it on the controller, without --server and --context")
			}
			if address != "" {
				if o.Address, err = parseAddress("address", address); err != nil {
					return err
				}
			}
			if o.Dir != "" {
				if o.Dir, err = filepath.Abs(o.Dir); err != nil {
					return err
				}
			}
			report, err := a.diagnose(cmd.Context(), o)
			if err != nil {
				return err
			}
			if err := a.print(cmd, result{data: report, text: formatDoctor(report)}); err != nil {
				return err
			}
			return doctorError(report)
		},
	}
	f := cmd.Flags()
	f.StringVar(&address, "address", "", "`IP` address of this machine on the boot network, before samara init")
	f.BoolVar(&o.ProbeDHCP, "dhcp", false, "look for other DHCP servers on the boot networks")
	f.StringVar(&o.Dir, "dir", "", "state `directory` (default: that of the controller's service, or "+defaultDir+")")
	f.StringVar(&o.LoaderDir, "loader-dir", "", "`directory` with iPXE binaries (default: that of the service)")
	return cmd
}

// diagnose checks this machine. The zero options check its controller as it runs, or as its service would start it.
func (a *app) diagnose(ctx context.Context, o controller.DoctorOptions) (doctor.Report, error) {
	o.Socket, o.DefaultDir, o.HasAgents, o.Timeout = a.socket, defaultDir, a.hasAgents, a.timeout
	report, err := controller.Doctor(ctx, o)
	if ctx.Err() != nil {
		return report, ctx.Err()
	}
	return report, err
}

func formatDoctor(r doctor.Report) string {
	var t table
	for _, f := range r.Findings {
		result := string(f.Result)
		if f.Result != doctor.OK {
			result = strings.ToUpper(result)
		}
		t.add(result, f.Check, f.What)
		if f.Fix != "" {
			t.add("", "fix:", f.Fix)
		}
		if f.Command != "" {
			t.add("", "run:", f.Command)
		}
	}
	return t.String()
}

// doctorError returns the error with which a report ends the command, or nil.
func doctorError(r doctor.Report) error {
	switch r.Result {
	case doctor.Problem:
		return fmt.Errorf("doctor: found %s", count(r.Count(doctor.Problem), "problem"))
	case doctor.Unchecked:
		return uncheckedError(r.Count(doctor.Unchecked))
	}
	return nil
}

// An uncheckedError is the number of checks that could not run.
type uncheckedError int

func (e uncheckedError) Error() string {
	return "doctor: found no problem, but " + count(int(e), "check") + " could not run"
}
