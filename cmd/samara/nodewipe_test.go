package main

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/samara-hpc/samara/fleet"
)

// wiped ends the wipe of a node. The disk with a serial number fails: wiped n2 S61. With "unrecorded", the result
// is reported and not committed. With "another", the node has found one more disk.
func wiped(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: wiped NODE SERIAL [unrecorded|another]")
	}
	m := ts.Value(controllerKey{}).(*fakeController)
	w, _ := m.State().Wipe(args[0])
	r := fleet.NodeWipeResult{Node: w.Node, ID: w.ID, Result: fleet.WipeResult{At: time.Now()}}
	r.Result.Disks = mapSlice(w.Disks, func(d fleet.WipeDisk) fleet.ErasedDisk {
		if d.Serial == args[1] {
			return fleet.ErasedDisk{Serial: d.Serial, Failure: "input/output error"}
		}
		return fleet.ErasedDisk{Serial: d.Serial, Method: "nvme-crypto-erase", Seconds: 2}
	})
	switch args[len(args)-1] {
	case "unrecorded":
		m.wipeReport.Store(&fleet.WipeReport{Order: w.ID, Result: &r.Result})
		return
	case "another":
		r.Result.Skipped = append([]string{"sdb NEW: not confirmed"}, w.Skipped...)
	}
	finish := fleet.FinishWipe{Results: []fleet.NodeWipeResult{r}}
	_, err := m.Propose(context.Background(), fleet.Entry{Command: finish})
	ts.Check(err)
}

func TestWipeOrdersWhatThePromptShowed(t *testing.T) {
	m, client := serveFakeController(t)
	if _, err := m.Propose(t.Context(), fleet.Entry{Command: fleet.Put(fleet.Node{Name: "n2"})}); err != nil {
		t.Fatal(err)
	}
	e := environment{socket: client.Addresses()[0], isTerminal: func(any) bool { return true }}
	for _, c := range []struct {
		answer string
		disks  int
	}{{"n", 0}, {"", 0}, {"y", 3}} {
		var out strings.Builder
		run(t.Context(), e, []string{"node", "wipe", "n2"}, strings.NewReader(c.answer+"\n"), &out, &out)
		w, _ := m.State().Wipe("n2")
		if len(w.Disks) != c.disks || strings.Count(out.String(), "S61") != 1 {
			t.Errorf("answer %q: got %d disks after %q", c.answer, len(w.Disks), out.String())
		}
	}
}
