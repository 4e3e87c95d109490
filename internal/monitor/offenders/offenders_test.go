package offenders

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/monitor/events"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func node(name string, mac byte) fleet.Node {
	ports := []fleet.Interface{{Name: "default", MAC: fleet.MAC{2, 0, 0, 0, 0, mac}}}
	return fleet.Node{Name: name, Settings: fleet.Settings{Interfaces: ports}}
}

// cluster returns a state with the nodes n1 to nN, which were added just now.
func cluster(t *testing.T, n int) fleet.State {
	t.Helper()
	state := statetest.Cluster(t)
	for i := 1; i <= n; i++ {
		state = statetest.Apply(t, state, fleet.Put(node(fmt.Sprint("n", i), byte(i))))
	}
	return state
}

// script returns events that are a second apart. Each word is an event, the nodes of the next ones, or a pause.
func script(at time.Time, words string) (log []events.Event) {
	began := func(code string) events.Event {
		return events.Event{Kind: events.KindProblem, Code: code, Outcome: events.Began}
	}
	known := map[string]events.Event{
		"dead":        began("node-silent"),
		"panic":       began("node-panicked"),
		"down":        began("nodes-down"),
		"quarantined": began("node-quarantined"),
		"drifted":     began("node-drifted"),
		"released":    {Kind: events.KindProblem, Code: "node-quarantined", Outcome: events.Ended},
		"silent":      {Kind: events.KindNode, Code: "silent"},
		"booting":     {Kind: events.KindNode, Code: "booting"},
		"ready":       {Kind: events.KindNode, Code: "ready"},
		"reset":       {Kind: events.KindReboot, Code: events.CodeCrash},
		"repair":      {Kind: events.KindRepair},
	}
	nodes := events.Nodes("n1")
	for word := range strings.FieldsSeq(words) {
		if pause, err := time.ParseDuration(word); err == nil {
			at = at.Add(pause)
		} else if e, ok := known[word]; ok {
			at = at.Add(time.Second)
			e.Time, e.Nodes = at, nodes
			log = append(log, e)
		} else {
			nodes = events.Nodes(word)
		}
	}
	return log
}

func describe(r Ranking) string {
	var all []string
	for _, o := range r.Offenders {
		all = append(all, fmt.Sprintf("%s %d/%d/%d", o.Node, o.Crashes, o.Quarantines, o.Repairs))
	}
	return strings.Join(all, ", ")
}

func TestEachIncidentCountsOnce(t *testing.T) {
	state := cluster(t, 20)
	for name, c := range map[string]struct{ given, want string }{
		"ordered reboots":         {"ready silent booting ready drifted", ""},
		"a node that stays dead":  {"silent dead", "n1 1/0/0"},
		"one crash by all names":  {"silent dead dead panic booting reset ready", "n1 1/0/0"},
		"a boot two days later":   {"dead 48h booting reset ready", "n1 1/0/0"},
		"two crashes":             {"dead booting ready reset ready", "n1 2/0/0"},
		"a link that came back":   {"silent dead ready", ""},
		"a mass death":            {"n[1-2] down n1 booting reset ready n2 dead", ""},
		"a crash after that":      {"n[1-2] down booting ready 1h n1 panic", "n1 1/0/0"},
		"a power failure":         {"n[1-4] reset 2m n[5-8] reset", ""},
		"seven are not many":      {"n[1-7] reset ready 1h n[1-8] quarantined", seven},
		"one machine is not many": {strings.Repeat("reset ready ", 9), "n1 9/0/0"},
		"two leaders":             {"ready quarantined quarantined released", "n1 0/1/0"},
		"two quarantines":         {"ready quarantined released quarantined", "n1 0/2/0"},
		"a reboot in quarantine":  {"quarantined repair booting released quarantined", "n1 0/1/1"},
		"crashes in quarantine":   {"reset booting quarantined reset booting released quarantined", "n1 2/1/0"},
		"a repair of a crash":     {"dead repair ready", "n1 1/0/1"},
		"a repair of a mass":      {"n[1-8] quarantined n1 repair", ""},
		"the order":               {"n3 panic repair 1h n1 panic 1h n2 panic", "n3 1/0/1, n2 1/0/0, n1 1/0/0"},
		"a node that is unknown":  {"x1 panic", ""},
	} {
		now := time.Now()
		if got := describe(Rank(state, script(now, c.given), now, now.Add(Window))); got != c.want {
			t.Errorf("%s (%s): got %q, want %q", name, c.given, got, c.want)
		}
	}
}

const seven = "n1 1/0/0, n2 1/0/0, n3 1/0/0, n4 1/0/0, n5 1/0/0, n6 1/0/0, n7 1/0/0"

func TestHalfOfASmallClusterIsMany(t *testing.T) {
	state := cluster(t, 4)
	now := time.Now()
	if got := describe(Rank(state, script(now, "n[1-2] quarantined 1h n3 quarantined"), now, now)); got != "n3 0/1/0" {
		t.Errorf("got %q, want only n3", got)
	}
}

func TestIncidentsCountFor30DaysOrAsFarAsTheLogReaches(t *testing.T) {
	state := cluster(t, 4)
	start := time.Now().UTC()
	log, now := script(start, "panic 48h reset ready 48h reset ready 48h reset"), start.Add(Window+time.Hour)
	if r := Rank(state, log, start, now); describe(r) != "n1 2/0/0" || !r.Complete || !r.Since.Equal(now.Add(-Window)) {
		t.Errorf("with a long log: got %+v, want two crashes in 30 days", r)
	}
	reach := start.Add(100 * time.Hour)
	if r := Rank(state, log, reach, now); describe(r) != "n1 1/0/0" || r.Complete || !r.Since.Equal(reach) {
		t.Errorf("with a short log: got %+v, want one crash since %s", r, reach)
	}
}

func TestIncidentsBelongToMachines(t *testing.T) {
	deleteN1 := fleet.Delete(fleet.ObjectNode, "n1")
	for name, c := range map[string]struct {
		changes []fleet.Command
		want    string
	}{
		"the same machine": {[]fleet.Command{fleet.Put(node("n9", 9))}, "n1 2/0/0, n2 0/1/0"},
		"a replacement":    {[]fleet.Command{fleet.Put(node("n1", 99))}, "n1 1/0/0, n2 0/1/0"},
		"a deletion":       {[]fleet.Command{deleteN1}, "n2 0/1/0"},
		"a rename":         {[]fleet.Command{deleteN1, fleet.Put(node("login", 1))}, "n2 0/1/0, login 1/0/0"},
		"a swap":           {[]fleet.Command{fleet.Put(node("n1", 2), node("n2", 1))}, "n1 1/1/0, n2 1/0/0"},
	} {
		state := cluster(t, 8)
		now := time.Now()
		for _, change := range c.changes {
			var err error
			if state, err = state.Apply(fleet.Entry{Command: change, At: now.Add(time.Hour)}, state.Revision()+1); err != nil {
				t.Fatal(name, err)
			}
		}
		log := script(now, "n1 reset ready n2 quarantined 2h n1 reset")
		r := Rank(state, log, now, now)
		if got := describe(r); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
