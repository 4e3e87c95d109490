package api

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/lab/suggested"
)

func TestConsoleLinesCannotControlATerminal(t *testing.T) {
	for given, want := range map[string]string{
		"plain\r\n":                        "plain",
		"\x1b[1;31mred\x1b[0m \x1b[2J\r\n": "red ",
		"\x1b]0;title\x07a\tb\x07\n":       "a b",
		"caf\xe9 \u00e9":                   "caf\uFFFD é",
	} {
		if got := ConsoleLines([]byte(given)); !slices.Equal(got, []string{want}) {
			t.Errorf("%q: %q, want %q", given, got, want)
		}
	}
}

// The owner of a console is lost after each line. The reader goes on after the last one that it has.
func TestConsoleReaderGoesOnWhereItWas(t *testing.T) {
	rig := newRig(t)
	rig.server.rebind(ReadConsole.Bind(ServeConsole(func(_ context.Context, _ string, q ConsoleQuery,
		send func(ConsoleOutput)) error {
		at := q.After.Position + 1
		send(ConsoleOutput{Text: fmt.Append(nil, at), Next: ConsoleCursor{"head", at}})
		return fmt.Errorf("%w: the owner is lost", fleet.ErrUnavailable)
	})))
	var got []string
	done := errors.New("done")
	err := rig.local(t).ReadConsole(t.Context(), "n1", ConsoleQuery{Follow: true}, func(o ConsoleOutput) error {
		if got = append(got, string(o.Text)); len(got) == 4 {
			return done
		}
		return nil
	})
	if !errors.Is(err, done) || strings.Join(got, " ") != "1 2 3 4" {
		t.Errorf("read %q, %v", got, err)
	}
}

// A controller that was just started does not know the last changes, nor that others have more.
func TestControllerLearnsOfANodeBeforeItDeniesIt(t *testing.T) {
	rig := newRig(t)
	rig.server.rebind(ReadConsole.Bind(ServeConsole(func(_ context.Context, node string, _ ConsoleQuery,
		send func(ConsoleOutput)) error {
		send(ConsoleOutput{Text: []byte(node)})
		return nil
	})))
	later, err := rig.State().Apply(fleet.Entry{Command: fleet.Put(fleet.Node{Name: "n9"}), At: time.Now()}, rig.State().Revision()+1)
	if err != nil {
		t.Fatal(err)
	}
	rig.readAs = &later
	read := func(node string) (text string, err error) {
		err = rig.local(t).ReadConsole(t.Context(), node, ConsoleQuery{}, func(o ConsoleOutput) error { text = string(o.Text); return nil })
		return text, err
	}
	if text, err := read("n9"); text != "n9" || err != nil {
		t.Errorf("a new node: %q, %v", text, err)
	}
	if text, err := read("n10"); !errors.Is(err, fleet.ErrNotFound) {
		t.Errorf("no node: %q, %v", text, err)
	}
}

func TestStuckNodeShowsItsConsole(t *testing.T) {
	rig := newRig(t, func(c *parts) {
		c.ConsoleLines = func(_ context.Context, node string, _ int) []string { return []string{"Kernel panic on " + node} }
	})
	n, _ := rig.State().Node("n1")
	logged := true
	n.BMC.Console = &logged
	propose(t, rig.memory, fleet.Put(n))
	long := time.Now().Add(-time.Hour)
	rig.latest["n1"] = fleet.Boot{Node: "n1", MAC: fleet.MAC{2, 0, 0, 0, 0, 1}, LastSeen: long, Phases: []fleet.PhaseEvent{{Phase: fleet.PhaseInitramfs, At: long}}}
	v, err := rig.local(t).Node(t.Context(), "n1")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := suggested.Command(v.Failure, "samara console n1 --log"); err != nil || !slices.Equal(v.Console, []string{"Kernel panic on n1"}) {
		t.Errorf("state %s, console %q, %v", v.State, v.Console, err)
	}
}
