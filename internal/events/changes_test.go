package events

import (
	"fmt"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// addNodes returns the state after a revision for each node that it adds.
func addNodes(t *testing.T, state fleet.State, from, to int) fleet.State {
	t.Helper()
	for i := from; i <= to; i++ {
		entry := fleet.Entry{Command: fleet.Put(fleet.Node{Name: fmt.Sprint("n", i)}), At: time.Now(), Author: "ann"}
		var err error
		state, err = state.Apply(entry, state.Revision()+1)
		must(t, err)
	}
	return state
}

func TestAChangeAppearsOnceAndOutlastsTheHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		key := fleet.Secret("0123456789abcdef0123456789abcdef")
		head := fleet.Controller{ID: "head", Address: netip.MustParseAddr("10.1.0.1"), Ports: fleet.DefaultPorts}
		cluster := fleet.Cluster{Name: "test", ID: "42", Format: fleet.Format, CA: []byte("ca"),
			CAKey: key, MeshKey: key, IDKey: key, Controllers: []fleet.Controller{head}}
		empty, err := fleet.State{}.Apply(fleet.Entry{Command: fleet.InitCluster{Cluster: cluster}, At: time.Now()}, 1)
		must(t, err)

		dir := t.TempDir()
		first, joined := open(dir, 0), open(t.TempDir(), 0)
		state := addNodes(t, empty, 1, 10)
		first.AddChanges(state)
		state = addNodes(t, state, 11, fleet.MaxHistory+5)
		first.AddChanges(state)
		joined.AddChanges(state)
		copyEvents(t, joined, first)
		copyEvents(t, first, joined)
		restarted := open(dir, 0)
		restarted.AddChanges(state)
		for name, l := range map[string]*Log{"first": first, "joined": joined, "restarted": restarted} {
			if all, _ := pending(t, l, nil); len(all) != fleet.MaxHistory+5 || all[0].Text != "add node n1" {
				t.Errorf("%s has %d events from %q on, want %d", name, len(all), all[0].Text, fleet.MaxHistory+5)
			}
		}

		time.Sleep(time.Hour)
		restored := open(dir, 0) // to the first revision, with the file of events in place
		restored.AddChanges(addNodes(t, empty, 9999, 9999))
		if got := texts(list(t, restored, Filter{Since: time.Now()})); got != "add node n9999" {
			t.Errorf("after a restore: got %q, want the change whose revision was used before", got)
		}
	})
}
