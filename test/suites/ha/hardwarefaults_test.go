//go:build system

package ha

import (
	"fmt"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func badDIMM(id, serial string) fleet.Fault {
	return fleet.Fault{
		Kind: fleet.FaultHardware, Name: "DIMM A2 (serial " + serial + ")", Reason: "has an uncorrected error",
		Hardware: fleet.HardwareError{
			ID: id, Code: "memory-uncorrected", Class: fleet.ClassPerson, Part: fleet.PartDIMM, Slot: "A2", Serial: serial,
			Evidence: "EDAC MC0: 1 UE on A2",
		},
	}
}

func losesDIMM(r *fleet.Report) { r.Faults = []fleet.Fault{badDIMM("a.1", "D2")} }

func lostLink(r *fleet.Report) {
	link := fleet.HardwareError{ID: "a.1", Code: "link-down", Class: fleet.ClassPerson, Slot: "mlx5_4", Port: 1}
	r.Notices = []fleet.Fault{{Kind: fleet.FaultHardware, Name: "mlx5_4 port 1", Reason: "is down", Hardware: link}}
	r.Health.RDMAPorts = 1
}

func TestAFaultStaysWithItsMachineAndItsPart(t *testing.T) {
	t.Parallel()
	s := newScene(t, "faults", nil)
	x := s.other("worn")
	other := badDIMM("a.2", "D3")
	other.Name, other.Hardware.Slot = "DIMM B1", "B1"
	m := x.boot(t, func(r *fleet.Report) { r.Faults = []fleet.Fault{badDIMM("a.1", "D2"), other} })
	s.awaitOutput(t, "dimm,D2,1,worn,", []string{"node", "offenders", "--parts", "-o", "csv"})
	s.samara(t, "node", "rename", "worn", "login")
	m.off()
	for _, h := range s.voters {
		eventually(t, h.Host.ID+" to give the next boot the fault", func() (bool, string) {
			e, err := h.enroll(t.Context(), m.Host)
			order := e.Manifest.Faults
			return e.Manifest.Node == "login" && order.Enforced && len(order.Open) == 2, fmt.Sprint(order, err)
		})
	}

	s.shows(t, "1 UE on A2", []string{"node", "faults", "--evidence"})
	s.samara(t, "profile", "add", "default")
	s.samara(t, "profile", "set", "default", "--fault-class", "xid-63=person")
	s.shows(t, "such as xid-79 or link-down", []string{"node", "set", "login", "--fault-class", "79=person"})
	s.shows(t, "want application, record, reboot", []string{"node", "set", "login", "--fault-class", "xid-79=bad"})
	s.shows(t, "any user can take nodes out", []string{"node", "set", "login", "--fault-class", "xid-13=reboot"})
	for args, want := range map[string]string{"--clear": "needs the nodes", "login --clear --part A3": `part "A3"`} {
		refused := s.voters[0].run(t, strings.Fields("node faults "+args)...)
		if !strings.Contains(refused.stderr, want) {
			t.Errorf("samara node faults %s: %v, want %q", args, refused, want)
		}
		s.shows(t, "DIMM A2", s.voters[0].suggested(t, refused, "samara node faults"))
	}
	s.shows(t, "node worn: not found", []string{"node", "faults", "worn"})
	s.shows(t, "node worn: not found", []string{"node", "faults", "login,worn", "--clear", "--yes"})
	s.shows(t, "one --part: not confirmed", []string{"node", "faults", "login", "--clear"})

	const warning = "node login will be quarantined for open faults"
	s.shows(t, warning, []string{"node", "set", "login", "--on-fault", "quarantine"})
	s.samara(t, "maintenance", "start", "login", "-m", "DIMMs", "--yes", "--detach")
	s.shows(t, "login: a fault of their hardware fails", []string{"maintenance", "end", "login", "--dry-run"})

	s.shows(t, "would clear", []string{"node", "faults", "login", "--clear", "--dry-run"})
	s.shows(t, "login,open,", []string{"node", "faults", "-o", "csv"})
	s.shows(t, "cleared login: DIMM A2", []string{"node", "faults", "login", "--clear", "--part", "D2"})
	s.shows(t, "cleared login: DIMM B1", []string{"node", "faults", "login", "--clear"})
	s.shows(t, "cleared by root", []string{"node", "faults", "login", "--all"})
	s.shows(t, "clear faults of node login", []string{"history"})
	if got := s.voters[0].run(t, "node", "faults", "-o", "json"); strings.TrimSpace(got.out) != "[]" {
		t.Errorf("after the clearing: %v, want no fault", got)
	}
}
