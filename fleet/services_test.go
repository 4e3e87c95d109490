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
	before := start(t)
	var snapshot bytes.Buffer
	if _, err := apply(t, before, noon, Put(allServices())).WriteTo(&snapshot); err != nil {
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
	put := func(c ClusterSettings) State { return apply(t, on, noon, Put(c)) }
	off := Services{DNS: DNS{Serve: new(false)}, SwitchPorts: SwitchPortsOff}
	for name, c := range map[string]struct {
		state State
		want  [4]bool
	}{
		"at first":             {before, [4]bool{}},
		"after a snapshot":     {on, [4]bool{true, true, true, true}},
		"after an older file":  {put(ClusterSettings{ImageHash: HashSHA256}), [4]bool{true, true, true, true}},
		"with two of them off": {put(ClusterSettings{Services: off}), [4]bool{false, true, false, true}},
		"after a rollback":     {apply(t, on, noon, undo), [4]bool{}},
	} {
		if got := switchedOn(c.state); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
