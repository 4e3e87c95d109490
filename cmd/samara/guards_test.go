package main

import (
	"io"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
)

// harmless are the commands that delete, switch off, reboot, revoke and rename nothing. One word stands for each
// command of that name.
var harmless = []string{
	"list", "show", "status", "diff", "check", "watch", "report", "render", "explain", "history", "events", "plan",
	"timeline", "unknown", "sensors", "swarm", "exclusions", "export", "backup", "hosts", "version", "completion", "man",
	"serve", "init", "controller join", "controller token", "controller transfer", "user add", "node refresh",
	"image import", "image shell", "image exec", "context set", "context use", "context current",
	"top", "problem silence", "problem unsilence", "problem silences", "node disks", "webhook test",
	"dashboard", "inventory", "controller chrony", "cluster switches", "node logs", "doctor", "support-bundle",
	"node identify", "node offenders", "node packages", "login", "kubernetes manifest", "sso logins",
	"logout",         // ends only the user's own login
	"ssh", "console", // what these do is typed by the user
}

func TestDestructiveCommandsHaveADryRun(t *testing.T) {
	var visit func(c *cobra.Command)
	visit = func(c *cobra.Command) {
		for _, sub := range c.Commands() {
			visit(sub)
		}
		path := strings.TrimPrefix(c.CommandPath(), "samara ")
		safe := c.HasSubCommands() || slices.Contains(harmless, path) || slices.Contains(harmless, c.Name())
		if !safe && c.Flags().Lookup("dry-run") == nil {
			t.Errorf("%s has no --dry-run; add it, or list the command as harmless", path)
		}
	}
	visit(newRoot(hostEnvironment()))
}

func TestAnEmptyWordSelectsNothing(t *testing.T) {
	e := newMachine(false)
	e.socket = filepath.Join(t.TempDir(), "none")
	for todo := newRoot(e).Commands(); len(todo) > 0; todo = append(todo[1:], todo[0].Commands()...) {
		cmd := todo[0]
		usage := strings.Fields(cmd.Use)[1:]
		at := slices.IndexFunc(usage, func(word string) bool { return strings.Contains(word, "NODES") })
		if at < 0 && (!isList(cmd) || len(usage) == 0) {
			continue
		}
		for _, word := range []string{"", " "} {
			args := slices.Concat(strings.Fields(cmd.CommandPath())[1:], usage[:max(at, 0)], []string{word})
			got := runIn(t, e, "", args...)
			if got.status != exitInvalid || !strings.Contains(got.stderr, "an argument is empty") {
				t.Errorf("samara %q: %+v, want it refused", args, got)
			}
		}
	}
}

func TestQuestionsNameTheContext(t *testing.T) {
	a := &app{environment: newMachine(true), target: func() (target, error) { return target{context: "hall3"}, nil }}
	var asked strings.Builder
	cmd := new(cobra.Command)
	cmd.SetContext(t.Context())
	cmd.SetIn(strings.NewReader("y\n"))
	cmd.SetErr(&asked)
	err := a.confirm(cmd, false, "delete node n1")
	if want := "context hall3: delete node n1? [y/N] "; err != nil || asked.String() != want {
		t.Errorf("asked %q, %v; want %q", &asked, err, want)
	}
}

func TestLocalCommandsRefuseAContext(t *testing.T) {
	for _, line := range []string{"init", "restore FILE", "controller recover"} {
		got := runIn(t, newMachine(false), "", strings.Fields(line+" --context hall3")...)
		if got.status != exitInvalid || !strings.Contains(got.stderr, "acts only on this machine") {
			t.Errorf("samara %s --context hall3: %+v, want it refused", line, got)
		}
	}
}

// A typedAnswer is what a user types, after something else has happened.
type typedAnswer struct {
	meanwhile func()
	io.Reader
}

func (a typedAnswer) Read(p []byte) (int, error) {
	a.meanwhile()
	return a.Reader.Read(p)
}

func TestRollbackThatDeletesAsksOnATerminal(t *testing.T) {
	const question = "roll back to revision 1 and delete node n[1-2]? [y/N]"
	n3 := []fleet.Node{{Name: "n3"}}
	both := func(any) bool { return true }
	isInput := func(stream any) bool { _, ok := stream.(typedAnswer); return ok }
	for name, c := range map[string]struct {
		terminal func(any) bool
		args     string
		answer   string
		added    []fleet.Node // while the question is open
		asks     bool
		left     int // nodes
	}{
		"declined":          {terminal: both, args: "1", answer: "\n", asks: true, left: 2},
		"confirmed":         {terminal: both, args: "1", answer: "y\n", asks: true},
		"changed meanwhile": {terminal: both, args: "1", answer: "y\n", added: n3, asks: true, left: 3},
		"with --yes":        {terminal: both, args: "1 -y"},
		"a dry run":         {terminal: both, args: "1 --dry-run", left: 2},
		"nothing to delete": {terminal: both, args: "2", left: 2},
		"output to a pipe":  {terminal: isInput, args: "1", answer: "\n", asks: true, left: 2},
		"input from a pipe": {terminal: func(stream any) bool { return !isInput(stream) }, args: "1", left: 2},
	} {
		m, client := serveFakeController(t)
		put := func(nodes ...fleet.Node) {
			for _, n := range nodes {
				if _, err := client.Edit(t.Context(), fleet.Put(n), api.ChangeOptions{}); err != nil {
					t.Error(err)
				}
			}
		}
		if _, err := client.Edit(t.Context(), fleet.Put(fleet.Node{Name: "n1"}, fleet.Node{Name: "n2"}),
			api.ChangeOptions{}); err != nil {
			t.Fatal(err)
		}
		var out, stderr strings.Builder
		in := typedAnswer{func() { put(c.added...) }, strings.NewReader(c.answer)}
		e := environment{socket: client.Addresses()[0], isTerminal: c.terminal}
		run(t.Context(), e, strings.Fields("rollback "+c.args), in, &out, &stderr)
		asks, left := strings.Contains(stderr.String(), question), m.State().CountNodes()
		if asks != c.asks || left != c.left {
			t.Errorf("%s: asked %t and left %d nodes, want %t and %d\n%s", name, asks, left, c.asks, c.left, &stderr)
		}
	}
}
