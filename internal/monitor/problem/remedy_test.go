package problem

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// commands returns those of the remedies of all problems that are requests.
func commands(problems []Problem) string {
	var all []string
	for _, p := range problems {
		for _, r := range p.Remedies {
			if r.Route != "" {
				all = append(all, strings.TrimPrefix(r.Command, "samara "))
			}
		}
	}
	return strings.Join(all, "; ")
}

func TestRemediesOfConditions(t *testing.T) {
	machine := nodestate.Offer{MAC: fleet.MAC{2, 0, 0, 0, 0, 7}, Interface: "eth0.5"}
	for name, c := range map[string]struct {
		cause nodestate.Cause
		nodes string
		offer nodestate.Offer
		want  string
	}{
		"a dead rack keeps the pace": {cause: nodestate.LostTogether, nodes: "n1 n2",
			want: "power status 'n[1-2]'; power on 'n[1-2]' --wait; power cycle 'n[1-2]' --drain; power off 'n[1-2]'"},
		"so do stuck nodes":    {cause: nodestate.Stuck, nodes: "n1 n2", want: "power cycle 'n[1-2]' --drain"},
		"and panicked ones":    {cause: nodestate.Panicked, nodes: "n1 n2", want: "power cycle 'n[1-2]' --drain"},
		"running ones drain":   {cause: nodestate.OldAgent, nodes: "n1 n2", want: "reboot 'n[1-2]' --drain"},
		"one needs no quorum":  {cause: nodestate.Stuck, nodes: "n1", want: "power cycle n1"},
		"wrong BIOS settings":  {cause: nodestate.BIOSMismatch, nodes: "n1", want: "rollout start --bios n1"},
		"a wrong BIOS version": {cause: nodestate.FirmwareMismatch, nodes: "n1"},
		"no proof of a boot":   {cause: nodestate.NotAdmitted, nodes: "n1"},
		"another TPM": {nodestate.NotAdmitted, "n1", nodestate.Offer{Unaccepted: nodestate.OtherTPM},
			"node attest n1 --accept-tpm"},
		"other firmware": {nodestate.NotAttested, "n1", nodestate.Offer{Unaccepted: nodestate.OtherFirmware},
			"node attest n1 --accept-firmware; reboot n1 --drain"},
		"a new machine": {nodestate.NewMachine, "n1", machine, "node set n1 --interface eth0.5 --mac 02:00:00:00:00:07"},
		"a BMC that fails": {cause: nodestate.BMCFailed, nodes: "n1",
			want: "reboot n1 --drain; node set n1 --bmc-write=false"},
	} {
		f := healthy(t, 0)
		f.fail(c.cause, "why", strings.Fields(c.nodes)...)
		f.Nodes.Offers = map[string]nodestate.Offer{"n1": c.offer}
		all := Check(f).Problems(Query{})
		if got := commands(all); got != c.want || c.want == "" && strings.Contains(all[0].Fix, "--bios") {
			t.Errorf("%s: got %q with the fix %q, want %q", name, got, all[0].Fix, c.want)
		}
	}
}

func TestARemedyHasTheNodesThatTheUserSees(t *testing.T) {
	f := healthy(t, 0)
	f.fail(nodestate.OldAgent, "old", "n1", "n2", "n3")
	f.apply(t, fleet.SilenceProblem{Code: "agent-outdated", Nodes: []string{"n3"}, Until: now.Add(time.Hour), Reason: "r"})
	for want, q := range map[string]Query{
		"reboot 'n[1-2]' --drain": {},
		"reboot n1 --drain":       {Node: "n1"},
		"reboot n2 --drain":       {Among: map[string]bool{"n2": true, "n3": true}},
		"reboot n3 --drain":       {Silenced: true},
	} {
		if got := commands(Check(f).Problems(q)); got != want {
			t.Errorf("%+v: got %q, want %q", q, got, want)
		}
	}
}

func TestARemedyHasAllNodesOfAListThatIsTooLongForTheFix(t *testing.T) {
	f := healthy(t, 0)
	for i := range 5000 {
		f.fail(nodestate.OldAgent, "old", fmt.Sprintf("n%04d", 2*i))
	}
	all := Check(f).Problems(Query{})
	if got := commands(all); all[0].Fix != "samara reboot NODES --drain" || strings.Count(got, ",") != 4999 {
		t.Errorf("got the fix %.200q and the command %.200q, want NODES in the first and all in the second", all[0].Fix, got)
	}
}

func TestAReasonListsItsNodesOnce(t *testing.T) {
	for reason, want := range map[string]string{
		"is 69 open between %s and head1? See the screen of %[1]s": "is 69 open between these nodes and head1? " +
			"See the screen of these nodes",
		"not up; on %s: systemctl list-jobs":   "not up; on these nodes: systemctl list-jobs",
		"mount /scratch/%s: no such directory": "mount /scratch/NODE: no such directory",
		"see samara console %s --log":          "see samara console n1 --log",
		"reset it: samara power cycle %s":      "reset it: samara power cycle 'n[1-2]'",
	} {
		f := healthy(t, 0)
		for _, name := range []string{"n1", "n2"} {
			f.fail(nodestate.Stuck, fmt.Sprintf(reason, name), name)
		}
		if got := Check(f).Problems(Query{}); len(got) != 1 || got[0].What != "n[1-2]: "+want {
			t.Errorf("got %+v, want %q", got, want)
		}
	}
}
