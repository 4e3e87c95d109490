package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/bmc/sensors"
	"github.com/samara-hpc/samara/internal/controller"
	"github.com/samara-hpc/samara/internal/monitor/redact"
)

// placeholders has values for the arguments in the usage of commands. Others get their own name, in lower case.
var placeholders = map[string]string{
	"NODE": "n1", "NODES": "n1", "PROFILE": "default", "PROFILES": "default", "NETWORK": "boot", "REVISION": "1",
	"IMAGE": "debian", "IMAGE:VERSION": "debian:1", "PATH": "/etc/motd",
	"SOURCE": "$WORK/debian.tar", "FILE": "$WORK/file", "DIR": "$WORK/dir", "DIRECTORY|FILE": "$WORK/rootfs",
}

// arguments has those of commands for which their usage is not enough.
var arguments = map[string]string{
	"init":          "--name hall3 --address 10.1.0.1 --subnet 10.1.0.0/24 --dir $WORK/state",
	"user add":      "mia --dir $WORK/user",
	"watch":         "--after 1",
	"apply":         "-f $WORK/site.yaml",
	"plan":          "-f $WORK/site.yaml",
	"image prune":   "--keep 1",
	"import csv":    "$WORK/more.csv",
	"context set":   "context --server $SERVER --identity $IDENTITY",
	"network add":   "data --subnet 10.2.0.0/24",
	"network set":   "boot --gateway 10.1.0.14",
	"node add":      "n9",
	"node copy":     "n1 n9",
	"node set":      "n1 --rack r1",
	"node unset":    "n1 --image",
	"node wipe":     "n2",
	"profile copy":  "default other",
	"profile set":   "default --rack r1",
	"profile unset": "default --rack",
	"rollout start": "debian:1 n1",

	"support-bundle": "--file $WORK/bundle.tar.gz",
}

// withoutJSON are the commands whose output has no format.
var withoutJSON = []string{
	"serve", "completion", "man", "console", "ssh", "image shell", "image exec", "kubernetes manifest",
}

// machineRoutes answers the requests that go to BMCs and agents.
func machineRoutes() api.RouteList {
	return api.RouteList{
		answer(api.PowerNodes, []power.Result{{Node: "n1", State: power.StateOn}}),
		answer(api.CheckPower, []power.Check{{Node: "n1", Protocol: "redfish"}}),
		answer(api.ReadSensors, []sensors.Sensors{{Node: "n1"}}),
		answer(api.DiffNodes, api.NodeDiffs{Clean: []string{"n1"}}),
		answer(api.RefreshNodes, api.Refreshed{}),
		answer(api.Redact, []redact.File{}),
		api.ReadConsole.Bind(api.ServeConsole(func(_ context.Context, _ string, _ api.ConsoleQuery,
			send func(api.ConsoleOutput)) error {
			send(api.ConsoleOutput{})
			return nil
		})),
	}
}

func answer[Req, Res any](e api.ProgressEndpoint[Req, Res], with Res) api.Route {
	return e.Bind(func(context.Context, Req, func(api.Progress)) (Res, error) { return with, nil })
}

// formats runs every command that has JSON with -o json, and prints whether it prints, refuses or fails. The standard
// output of each must be JSON, which only a failure may leave out. Commands fail that need what the fake controller
// lacks.
func formats(ts *testscript.TestScript, _ bool, _ []string) {
	refused := errors.New("not in this test")
	e := environment{
		socket: ts.Getenv("SAMARA_SOCKET"), contexts: ts.MkAbs("contexts"), editor: "true", hasAgents: true,
		isTerminal: func(any) bool { return false },
		hostname:   func() (string, error) { return "head", nil },
		addresses:  func() ([]netip.Prefix, error) { return []netip.Prefix{netip.MustParsePrefix("10.1.0.1/24")}, nil },
		checkDNS:   func(netip.Addr) error { return nil },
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
		if slices.Contains(withoutJSON, strings.TrimPrefix(documentedAs(cmd), "samara ")) {
			continue
		}
		line := os.Expand(commandLine(name, cmd), ts.Getenv)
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
	words := []string{name, "-o json", arguments[name]}
	for _, flag := range []string{"dry-run", "yes"} {
		if cmd.Flags().Lookup(flag) != nil {
			words = append(words, "--"+flag)
		}
	}
	for _, word := range strings.Fields(cmd.Use)[1:] {
		if word, _, _ = strings.Cut(word, "["); word == "" || arguments[name] != "" {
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
