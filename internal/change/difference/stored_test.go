package difference

import (
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestFieldsOfDisksAreThoseThatAwaitTheSwitch(t *testing.T) {
	off := draft(t)
	on := applied(t, off, fleet.EnableDisks{Enabled: true})
	awaits := map[string]bool{}
	for _, f := range fleet.Fields() {
		first, _, _ := strings.Cut(f.Path, ".")
		waits := off.UnappliedPart(fleet.Settings{}, f.Path) != on.UnappliedPart(fleet.Settings{}, f.Path)
		awaits[first] = awaits[first] || waits
	}
	for first, want := range awaits {
		if IsOfDisks(first) != want {
			t.Errorf("IsOfDisks(%q) = %t, want %t", first, !want, want)
		}
	}
}

func TestOnlySwitchesKeepFieldsFromBeingApplied(t *testing.T) {
	off := draft(t)
	services := fleet.Services{BMCWrite: new(true), SwitchPorts: fleet.SwitchPortsConfirm}
	on := applied(t, off, fleet.Edit{Puts: []fleet.Object{{Cluster: &fleet.ClusterSettings{Services: services}}}})
	on = applied(t, on, fleet.EnableDisks{Enabled: true})
	n := fleet.Settings{BMC: fleet.BMC{Write: new(true)}}
	for _, f := range fleet.Fields() {
		if part := on.UnappliedPart(n, f.Path); part != "" {
			t.Errorf("%s is not applied although all is switched on", part)
		}
		part := off.UnappliedPart(n, f.Path)
		if _, remedy := WhyStored(part); part != "" && (!strings.Contains(remedy, ": samara ") || !mayBeStored(f.Path)) {
			t.Errorf("%s is not applied, with the remedy %q; want a command", f.Path, remedy)
		}
	}
}

func draft(t *testing.T) fleet.State {
	t.Helper()
	s, err := fleet.Draft(nil, fleet.Edit{})
	if err != nil {
		t.Fatal(err)
	}
	return applied(t, s, fleet.SetFormat{Format: fleet.Format})
}

func applied(t *testing.T, s fleet.State, c fleet.Command) fleet.State {
	t.Helper()
	s, err := s.Apply(fleet.Entry{Command: c}, s.Revision()+1)
	if err != nil {
		t.Fatal(err)
	}
	return s
}
