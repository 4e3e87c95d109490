package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/internal/controller"
)

// placeholders has values for the arguments in the usage of commands. Others get their own name, in lower case.
var placeholders = map[string]string{
	"NODE": "n1", "NODES": "n1", "PROFILE": "default", "PROFILES": "default", "NETWORK": "boot", "REVISION": "1",
	"IMAGE": "debian", "IMAGE:VERSION": "debian:1", "bash|zsh|fish": "bash", "PATH": "/etc/motd",
	"SOURCE": "$WORK/debian.tar", "FILE": "$WORK/file", "DIR": "$WORK/dir", "DIRECTORY|FILE": "$WORK/rootfs",
}

// moreArguments has what commands need besides.
var moreArguments = map[string]string{
	"init":     "--name hall3 --address 10.1.0.1 --subnet 10.1.0.0/24 --dir $WORK/state",
	"user add": "--dir $WORK/user",
	"watch":    "--after 1",
}

// formats runs every command with -o json, and prints those that succeed and those that refuse the flag. The standard
// output of each must be JSON, which only a failure may leave out.
func formats(ts *testscript.TestScript, _ bool, _ []string) {
	refused := errors.New("not in this test")
	e := environment{
		socket: ts.Getenv("SAMARA_SOCKET"), contexts: ts.MkAbs("contexts"), editor: "true", hasAgents: true,
		isTerminal: func(any) bool { return false },
		hostname:   func() (string, error) { return "head", nil },
		addresses:  func() ([]netip.Prefix, error) { return []netip.Prefix{netip.MustParsePrefix("10.1.0.1/24")}, nil },
		init:       func(context.Context, controller.InitOptions) error { return nil },
		restore: func(context.Context, controller.RestoreOptions) (plan controller.RestorePlan, _ error) {
			return plan, refused
		},
		recover: func(context.Context, controller.RecoverOptions) (plan controller.RecoverPlan, _ error) {
			return plan, refused
		},
	}
	for todo := newRoot(e).Commands(); len(todo) > 0; {
		cmd := todo[0]
		if todo = append(todo[1:], cmd.Commands()...); cmd.HasSubCommands() {
			continue
		}
		name := strings.TrimPrefix(cmd.CommandPath(), "samara ")
		line := strings.ReplaceAll(commandLine(name, cmd), "$WORK", ts.Getenv("WORK"))
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		out, stderr := &lineLimit{n: 1, reached: cancel}, &strings.Builder{}
		status := run(ctx, e, strings.Fields(line), strings.NewReader(""), out, stderr)
		cancel()
		printed := out.text.Bytes()
		outcome := "fails"
		switch {
		case json.Valid(printed) && !bytes.HasPrefix(printed, []byte("null")), isJSONLines(printed):
			outcome = "prints"
		case len(printed) > 0 || status == exitOK:
			ts.Fatalf("samara %s printed %q, want JSON", line, printed)
		case status == exitInvalid && strings.Contains(stderr.String(), " json: "):
			outcome = "refuses"
		}
		ts.Logf("%s: %s", line, stderr)
		_, err := io.WriteString(ts.Stdout(), outcome+" "+name+"\n")
		ts.Check(err)
	}
}

// commandLine returns arguments with which a command prints JSON, and changes as little as it can.
func commandLine(name string, cmd *cobra.Command) string {
	words := []string{name, "-o json", moreArguments[name]}
	for _, flag := range []string{"dry-run", "yes"} {
		if cmd.Flags().Lookup(flag) != nil {
			words = append(words, "--"+flag)
		}
	}
	for _, word := range strings.Fields(cmd.Use)[1:] {
		if word, _, _ = strings.Cut(word, "["); word == "" {
			break
		}
		value, known := placeholders[strings.TrimSuffix(word, "...")]
		if !known {
			value = strings.ToLower(word)
		}
		words = append(words, value)
	}
	return strings.Join(words, " ")
}

func isJSONLines(text []byte) bool {
	isOther := func(line []byte) bool { return line[0] != '{' || !json.Valid(line) }
	return len(text) > 0 && !slices.ContainsFunc(slices.Collect(bytes.Lines(text)), isOther)
}
