package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
	"go.uber.org/goleak"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/swarm/tracker"
	"github.com/samara-hpc/samara/test/lab/suggested"
)

func TestMain(m *testing.M) {
	testscript.Main(m, map[string]func(){"samara": func() { mainIn(scriptEnvironment()) }})
}

// TestScripts runs the scripts in testdata against a fake controller.
func TestScripts(t *testing.T) { runScripts(t, "testdata") }

func runScripts(t *testing.T, dir string) {
	t.Cleanup(func() { goleak.VerifyNone(t) })
	testscript.RunT(serialT{t}, testscript.Params{
		Dir:                 dir,
		RequireExplicitExec: true,
		RequireUniqueNames:  true,
		Setup:               serveScript,
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"ask":     ask,
			"cat":     cat,
			"finish":  finish,
			"flash":   flash,
			"formats": formats,
			"lead":    lead,
			"lines":   lines,
			"ls":      ls,
			"mode":    mode,
			"more":    more,
			"publish": publish,
			"run":     runSamara,
			"status":  status,
			"swarm":   swarm,
			"try":     try,
			"watch":   watch,
			"wiped":   wiped,
		},
	})
}

// TestEveryCommandIsDescribed requires a description of each command, and an example unless it only has subcommands.
func TestEveryCommandIsDescribed(t *testing.T) {
	root := newRoot(hostEnvironment())
	todo := root.Commands()
	seen := 0
	for len(todo) > 0 {
		c := todo[0]
		todo = append(todo[1:], c.Commands()...)
		seen++
		if c.Short == "" || !c.HasSubCommands() && !strings.Contains(c.Example, documentedAs(c)) {
			t.Errorf("%s: Short %q, Example %q", c.CommandPath(), c.Short, c.Example)
		}
	}
	if seen < 25 {
		t.Errorf("saw %d commands, want all of them", seen)
	}
}

// status runs samara and checks its exit status: status 2 samara node add 'n[4-1]'. With exec before samara, it starts
// a process.
func status(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 || args[1] != "samara" && (args[1] != "exec" || len(args) < 3) {
		ts.Fatalf("usage: status N [exec] samara [args...]")
	}
	want, err := strconv.Atoi(args[0])
	ts.Check(err)
	if got := scriptCommand(ts, args[1:]); got != want {
		ts.Fatalf("exit status %d, want %d", got, want)
	}
}

// scriptCommand runs a command that begins with samara in the test's process, or with exec as a process of its own.
func scriptCommand(ts *testscript.TestScript, words []string) int {
	if words[0] == "samara" {
		return inProcess(ts, words[1:])
	}
	err := ts.Exec(words[1], words[2:]...)
	if exit, exited := errors.AsType[*exec.ExitError](err); exited {
		return exit.ExitCode()
	}
	ts.Check(err)
	return exitOK
}

// lines checks the number of lines that the last command wrote: lines 1 stderr.
func lines(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: lines N stdout|stderr")
	}
	want, err := strconv.Atoi(args[0])
	ts.Check(err)
	got := 0
	for _, c := range ts.ReadFile(args[1]) {
		if c == '\n' {
			got++
		}
	}
	if got != want {
		ts.Fatalf("%s has %d lines, want %d", args[1], got, want)
	}
}

// cat prints a file, with each OLD replaced by its NEW: cat FILE [OLD NEW]...
func cat(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args)%2 != 1 {
		ts.Fatalf("usage: cat FILE [OLD NEW]...")
	}
	_, err := strings.NewReplacer(args[1:]...).WriteString(ts.Stdout(), ts.ReadFile(args[0]))
	ts.Check(err)
}

// ls prints the names in a directory: ls DIR.
func ls(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: ls DIR")
	}
	entries, err := os.ReadDir(ts.MkAbs(args[0]))
	ts.Check(err)
	out := ts.Stdout()
	for _, e := range entries {
		_, err := fmt.Fprintln(out, e.Name())
		ts.Check(err)
	}
}

// mode prints the permissions of a file in octal: mode FILE.
func mode(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: mode FILE")
	}
	info, err := os.Stat(ts.MkAbs(args[0]))
	ts.Check(err)
	_, err = fmt.Fprintf(ts.Stdout(), "%o\n", info.Mode().Perm())
	ts.Check(err)
}

// lead sets the leader: lead head2, lead nobody.
func lead(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: lead ID|nobody")
	}
	m := ts.Value(controllerKey{}).(*fakeController)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.leader = strings.TrimPrefix(args[0], "nobody")
}

// more adds a controller to the state: more head2.
func more(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: more ID")
	}
	m := ts.Value(controllerKey{}).(*fakeController)
	ctx, now := context.Background(), time.Now().UTC()
	token := fleet.JoinToken{ID: "0123456789abcdef", Hash: fleet.Digest{1}, Expires: now.Add(time.Hour)}
	_, err := m.Propose(ctx, fleet.Entry{Command: fleet.AddJoinToken{Token: token}, At: now})
	ts.Check(err)
	_, err = m.Propose(ctx, fleet.Entry{At: now, Command: fleet.JoinController{Token: token.ID, Proof: token.Hash, Controller: fleet.Controller{
		ID: args[0], Address: netip.MustParseAddr("10.1.0.2"), Ports: fleet.DefaultPorts, Key: fleet.Digest{2}}}})
	ts.Check(err)
}

// watch runs a command until it has printed N lines, and stores them in a file: watch 3 FILE watch --after 1.
func watch(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 3 {
		ts.Fatalf("usage: watch N FILE args...")
	}
	n, err := strconv.Atoi(args[0])
	ts.Check(err)
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	out := &lineLimit{n: n, reached: cancel}
	var stderr strings.Builder
	p := environment{socket: ts.Getenv("SAMARA_SOCKET"), isTerminal: func(any) bool { return false }}
	if status := run(ctx, p, args[2:], strings.NewReader(""), out, &stderr); status != exitFailed || stderr.String() != "samara: interrupted\n" {
		ts.Fatalf("status %d: %s", status, stderr.String())
	}
	ts.Check(os.WriteFile(ts.MkAbs(args[1]), out.text.Bytes(), 0o600))
}

// A lineLimit calls reached once n lines are written.
type lineLimit struct {
	text    bytes.Buffer
	n       int
	reached func()
}

func (l *lineLimit) Write(b []byte) (int, error) {
	n, err := l.text.Write(b)
	if bytes.Count(l.text.Bytes(), []byte("\n")) >= l.n {
		l.reached()
	}
	return n, err
}

// try runs a command that the last output suggests, with values for its placeholders and further arguments:
// try 'samara node set n1 --image NAME' NAME=debian -m why. With exec before the command, it starts a process.
func try(ts *testscript.TestScript, neg bool, args []string) {
	program := []string{"samara"}
	if len(args) > 0 && args[0] == "exec" {
		program, args = []string{"exec", "samara"}, args[1:]
	}
	if neg || len(args) == 0 {
		ts.Fatalf("usage: try [exec] 'samara ...' [PLACEHOLDER=value...] [args...]")
	}
	command := strings.ReplaceAll(args[0], "$WORK", ts.Getenv("WORK"))
	words, err := suggested.Command(ts.ReadFile("stdout")+ts.ReadFile("stderr"), command, args[1:]...)
	ts.Check(err)
	if status := scriptCommand(ts, append(program, words...)); status != exitOK {
		ts.Fatalf("unexpected exit status %d", status)
	}
}

// ask has the unknown machine ask to boot now.
func ask(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) > 0 {
		ts.Fatalf("usage: ask")
	}
	m := ts.Value(controllerKey{}).(*fakeController)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.asking = true
}

// swarm sets the state of all swarms: swarm done, swarm busy, swarm sick.
func swarm(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: swarm done|busy|sick")
	}
	v, ok := map[string]tracker.SwarmView{"done": doneSwarm(), "busy": busySwarm(), "sick": sickSwarm()}[args[0]]
	if !ok {
		ts.Fatalf("no swarm %q", args[0])
	}
	m := ts.Value(controllerKey{}).(*fakeController)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.swarm = v
}
