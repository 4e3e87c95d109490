package main

import (
	"context"
	"errors"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/miekg/dns"
	"github.com/rogpeppe/go-internal/testscript"
)

// scriptVariables are the variables of a script that samara sees when it runs in the test's process.
var scriptVariables = []string{
	"HOME", "PATH", "TMPDIR", "XDG_CONFIG_HOME",
	"SAMARA_CONTEXT", "SAMARA_FAIL_EMPTY", "SAMARA_JOIN_TOKEN", "SAMARA_SOCKET",
}

// scriptEnvironment returns the environment of samara in a script.
func scriptEnvironment() environment {
	e := hostEnvironment()
	e.hasAgents = true // the scripts boot no node, and must pass whether or not make has built the agents
	e.exchangeDNS = func(context.Context, *dns.Msg, netip.AddrPort) (*dns.Msg, error) {
		return nil, errors.New("no script may ask a name server")
	}
	if !e.hasSocket {
		e.socket = "none.sock" // no script may reach a controller of this machine
	}
	return e
}

// runSamara is like exec samara, but starts no process, which costs more than most commands do: run samara node list.
// A command that reads its standard input, needs a proxy or starts a program must use exec.
func runSamara(ts *testscript.TestScript, neg bool, args []string) {
	if len(args) == 0 || args[0] != "samara" {
		ts.Fatalf("usage: run samara [args...]")
	}
	if status := inProcess(ts, args[1:]); (status != exitOK) != neg {
		ts.Fatalf("unexpected exit status %d", status)
	}
}

// inProcess runs samara with the script's directory and variables, and returns the exit status.
func inProcess(ts *testscript.TestScript, args []string) int {
	variables := os.Environ()
	dir, err := os.Getwd()
	ts.Check(err)
	defer func() {
		setVariables(ts, variables)
		ts.Check(os.Chdir(dir))
	}()
	ts.Check(os.Chdir(ts.MkAbs(".")))
	setVariables(ts, mapSlice(scriptVariables, func(name string) string { return name + "=" + ts.Getenv(name) }))

	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	return run(ctx, scriptEnvironment(), slices.Clone(args), strings.NewReader(""), ts.Stdout(), ts.Stderr())
}

// setVariables replaces all variables of the process by a list of NAME=VALUE.
func setVariables(ts *testscript.TestScript, variables []string) {
	os.Clearenv()
	for _, v := range variables {
		name, value, _ := strings.Cut(v, "=")
		ts.Check(os.Setenv(name, value))
	}
}

// serialT runs scripts one at a time, since a process has only one directory and one set of variables.
type serialT struct{ *testing.T }

func (serialT) Parallel() {}

func (serialT) Verbose() bool { return testing.Verbose() }

func (t serialT) Run(name string, script func(testscript.T)) {
	t.T.Run(name, func(t *testing.T) { script(serialT{t}) })
}
