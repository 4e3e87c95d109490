package fleet

import (
	"bytes"
	"errors"
	"testing"
)

func allServices() ClusterSettings {
	return ClusterSettings{Services: Services{
		DNS:            DNS{Serve: new(true), Forward: []string{"192.0.2.53"}, Records: []string{"nfs A 10.1.0.9"}},
		ControllerTime: new(true),
		SwitchPorts:    SwitchPortsAuto,
		BMCWrite:       new(true),
	}}
}

// switchedOn returns whether DNS, time, switch ports and the writing of BMCs are on.
func switchedOn(s State) [4]bool {
	return [...]bool{s.ServesDNS(), s.ControllerTime(), s.SwitchPorts() != SwitchPortsOff, s.WritesBMCs()}
}

func TestServicesNeedFormat8(t *testing.T) {
	if _, err := EncodeEntry(Entry{Command: Put(allServices())}, 7); !errors.Is(err, ErrFormat) {
		t.Errorf("all services in format 7: got %v, want ErrFormat", err)
	}
	if _, err := EncodeEntry(Entry{Command: Put(start(t).settings())}, 1); err != nil {
		t.Errorf("no services in format 1: %v", err)
	}
}

func TestServicesStayOnUntilTheyAreSwitchedOff(t *testing.T) {
	apply := func(s State, c Command) State {
		t.Helper()
		s, err := s.Apply(Entry{Command: c, At: noon}, s.Revision()+1)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	before := start(t)
	var snapshot bytes.Buffer
	if _, err := apply(before, Put(allServices())).WriteTo(&snapshot); err != nil {
		t.Fatal(err)
	}
	on, err := ReadState(&snapshot)
	if err != nil {
		t.Fatal(err)
	}
	undo, err := on.Rollback(before.Revision())
	if err != nil {
		t.Fatal(err)
	}
	off := Services{DNS: DNS{Serve: new(false)}, SwitchPorts: SwitchPortsOff}
	for name, c := range map[string]struct {
		state State
		want  [4]bool
	}{
		"at first":             {before, [4]bool{}},
		"after a snapshot":     {on, [4]bool{true, true, true, true}},
		"after an older file":  {apply(on, Put(ClusterSettings{ImageHash: HashSHA256})), [4]bool{true, true, true, true}},
		"with two of them off": {apply(on, Put(ClusterSettings{Services: off})), [4]bool{false, true, false, true}},
		"after a rollback":     {apply(on, undo), [4]bool{}},
	} {
		if got := switchedOn(c.state); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
