package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/controller"
)

// newMachine returns the environment on a machine that is not yet a controller.
func newMachine(terminal bool, local ...string) environment {
	return environment{
		version:  "1.0",
		hostname: func() (string, error) { return "Head2.example.org", nil },
		addresses: func() ([]netip.Prefix, error) {
			return mapSlice(local, netip.MustParsePrefix), nil
		},
		isTerminal: func(any) bool { return terminal },
	}
}

// An output is what a command line printed.
type output struct {
	status      int
	out, stderr string
}

func runIn(t *testing.T, e environment, stdin string, args ...string) output {
	t.Helper()
	var out, stderr strings.Builder
	status := run(t.Context(), e, args, strings.NewReader(stdin), &out, &stderr)
	return output{status, out.String(), stderr.String()}
}

var compareAddr = cmp.Comparer(func(a, b netip.Addr) bool { return a == b })

func TestJoin(t *testing.T) {
	joined := controller.JoinOptions{Dir: "/var/lib/samara", Address: "10.1.0.1:7600", Token: "t", ID: "head2",
		OwnAddress: netip.MustParseAddr("10.1.0.2"), Ports: fleet.DefaultPorts, Version: "1.0"}
	other := joined
	other.Address, other.ID, other.OwnAddress, other.Dir, other.Ports.Boot = "head1.example.org:7700", "second", netip.MustParseAddr("10.9.0.2"), "/srv", 80
	none := controller.JoinOptions{}
	for what, c := range map[string]struct {
		terminal bool
		env      string // SAMARA_JOIN_TOKEN
		local    []string
		stdin    string
		args     []string
		want     controller.JoinOptions // none if the machine is left as it is
		status   int
		stderr   string
	}{
		"the address in the controller's network": {local: []string{"192.168.1.2/24", "10.1.0.2/16"}, args: []string{"10.1.0.1", "--token", "t"}, want: joined,
			stderr: "Start the controller: systemctl enable --now samara\nIt becomes a voter once it has caught up: samara controller list\n"},
		"the only address":                {local: []string{"10.1.0.2/24"}, args: []string{"10.1.0.1:7600", "--token", "t"}, want: joined},
		"a URL":                           {local: []string{"10.1.0.2/24"}, args: []string{"https://10.1.0.1/", "--token", "t"}, want: joined},
		"the token in the environment":    {local: []string{"10.1.0.2/24"}, env: "t", args: []string{"10.1.0.1"}, want: joined},
		"the token on the standard input": {local: []string{"10.1.0.2/24"}, stdin: "t\n", args: []string{"10.1.0.1", "--token", "-"}, want: joined},
		"the token typed":                 {terminal: true, local: []string{"10.1.0.2/24"}, stdin: " t \n", args: []string{"10.1.0.1", "--token", "-"}, want: joined, stderr: "Token: Start the controller"},
		"all said":                        {args: []string{"head1.example.org:7700", "--token", "t", "--id", "second", "--address", "10.9.0.2", "--dir", "/srv", "--port-boot", "80"}, want: other},
		"no token": {local: []string{"10.1.0.2/24"}, args: []string{"10.1.0.1"}, want: none, status: exitInvalid,
			stderr: "samara: controller join: --token is missing; on a controller of the cluster: samara controller token\n"},
		"an empty token": {local: []string{"10.1.0.2/24"}, args: []string{"10.1.0.1", "--token", "-"}, want: none, status: exitFailed, stderr: "samara: no answer: end of input\n"},
		"two addresses": {local: []string{"10.1.0.2/24", "10.2.0.2/24"}, args: []string{"10.3.0.1", "--token", "t"}, want: none, status: exitInvalid,
			stderr: "samara: join: --address is missing; want the IP address of this machine on the nodes' network; it has 10.1.0.2/24, 10.2.0.2/24\n"},
		"an address that is none": {args: []string{"10.1.0.1", "--token", "t", "--address", "head2"}, want: none, status: exitInvalid,
			stderr: "samara: --address \"head2\": want an IP address such as 10.1.0.11 or fd00:1::11\n"},
		"nobody's address": {args: []string{"no one", "--token", "t"}, want: none, status: exitInvalid,
			stderr: "samara: ADDRESS \"no one\": want an address such as 10.1.0.1:7600 or [fd00:1::1]:7600\n"},
		"another server": {args: []string{"10.1.0.1", "--token", "t", "--server", "10.1.0.3"}, want: none, status: exitInvalid,
			stderr: "samara: controller join: --server and --context have no effect; name the controller as ADDRESS\n"},
		"nobody answers": {local: []string{"10.1.0.2/24"}, args: []string{"10.1.0.66", "--token", "lonely"}, want: none, status: exitFailed,
			stderr: "samara: no answer from 10.1.0.66:7600; check that ADDRESS is a controller, that samara is running there, and that no firewall blocks its TCP port\n"},
		"a token of another cluster": {local: []string{"10.1.0.2/24"}, args: []string{"10.1.0.1", "--token", "foreign"}, want: none, status: exitInvalid,
			stderr: "samara: no answer from 10.1.0.1:7600: not trusted; the token is from another cluster than ADDRESS; on a controller of the cluster to join: samara controller token"},
		"a used token": {local: []string{"10.1.0.2/24"}, args: []string{"10.1.0.1", "--token", "used"}, want: none, status: exitInvalid, stderr: "samara: join refused: head3 used the token\n"},
	} {
		var got controller.JoinOptions
		p := newMachine(c.terminal, c.local...)
		p.joinToken = c.env
		p.join = func(_ context.Context, o controller.JoinOptions) (controller.Joined, error) {
			switch o.Token {
			case "used":
				return controller.Joined{}, fmt.Errorf("%w: head3 used the token", fleet.ErrJoin)
			case "foreign":
				return controller.Joined{}, fmt.Errorf("%w from %s: %w", fleet.ErrNoAnswer, o.Address, fleet.ErrNotTrusted)
			case "lonely":
				return controller.Joined{}, fmt.Errorf("%w from %s", fleet.ErrNoAnswer, o.Address)
			}
			got = o
			return controller.Joined{Cluster: "hall3", ID: o.ID, Address: o.OwnAddress}, nil
		}
		s := runIn(t, p, c.stdin, append([]string{"controller", "join"}, c.args...)...)
		if diff := cmp.Diff(c.want, got, compareAddr); diff != "" {
			t.Errorf("%s: joined (-want +got):\n%s", what, diff)
		}
		if s.status != c.status || !strings.HasPrefix(s.stderr, c.stderr) {
			t.Errorf("%s: status %d, %q; want %d, %q", what, s.status, s.stderr, c.status, c.stderr)
		}
		if want := c.want != none; want != strings.HasPrefix(s.out, "joined cluster hall3: controller "+c.want.ID+" at ") {
			t.Errorf("%s: printed %q", what, s.out)
		}
	}
}

func TestRecover(t *testing.T) {
	const (
		plan = `cluster              hall3
controller           head1
revision             120; later changes are lost
removed controllers  head2, head3
`
		steps  = "  1. keep the old log in raft.before\n  2. write a new one with head1 alone\n"
		dryRun = plan + "\nSteps (dry run, nothing was changed):\n" + steps
		done   = plan + "\nSteps:\n" + steps
		hint   = "Start the controller: samara serve --dir /srv/head1\nTo add more controllers: samara controller token\n"
	)
	for what, c := range map[string]struct {
		terminal  bool
		stdin     string
		args      []string
		want      output
		recovered bool
	}{
		"a dry run":           {args: []string{"--dry-run"}, want: output{exitOK, dryRun, ""}},
		"without a terminal":  {want: output{exitInvalid, "", dryRun + "samara: recover cluster hall3 with controller head1 alone: not confirmed; add --yes\n"}},
		"confirmed by a flag": {args: []string{"--yes"}, recovered: true, want: output{exitOK, done, hint}},
		"not confirmed": {terminal: true, stdin: "n\n", want: output{exitFailed, "", dryRun +
			"recover cluster hall3 with controller head1 alone? [y/N] samara: recover cluster hall3 with controller head1 alone: not confirmed; nothing was changed\n"}},
		"confirmed": {terminal: true, stdin: "y\n", recovered: true, want: output{exitOK, done, dryRun + "recover cluster hall3 with controller head1 alone? [y/N] " + hint}},
		"the controller is running": {args: []string{"--yes"},
			want: output{exitFailed, "", "samara: samara serve is running\n"}},
	} {
		recovered := false
		e := newMachine(c.terminal)
		e.recover = func(_ context.Context, o controller.RecoverOptions) (controller.RecoverPlan, error) {
			if what == "the controller is running" {
				return controller.RecoverPlan{}, errors.New("samara serve is running")
			}
			recovered = recovered || !o.DryRun
			return controller.RecoverPlan{Cluster: "hall3", ID: "head1", Revision: 120, Lost: []string{"head2", "head3"},
				Steps: []string{"keep the old log in raft.before", "write a new one with head1 alone"}}, nil
		}
		got := runIn(t, e, c.stdin, append([]string{"controller", "recover", "--dir", "/srv/head1"}, c.args...)...)
		if diff := cmp.Diff(c.want, got, cmp.AllowUnexported(output{})); diff != "" || recovered != c.recovered {
			t.Errorf("%s: recovered %t, want %t (-want +got):\n%s", what, recovered, c.recovered, diff)
		}
	}
}

func TestRestore(t *testing.T) {
	var asked []controller.RestoreOptions
	p := newMachine(false, "10.1.0.2/24")
	p.restore = func(_ context.Context, o controller.RestoreOptions) (controller.RestorePlan, error) {
		o.Progress(5, 10)
		o.Progress = nil
		asked = append(asked, o)
		return controller.RestorePlan{Cluster: "hall3", Made: time.Now().Add(-49 * time.Hour), Revision: 120, Nodes: 100, Images: 2, Networks: 1,
			Blobs: 3, BlobBytes: 1e9, MissingBlobs: []string{"noble:2"}, Controllers: []string{"head1", "head2", "head3"}, ID: o.ID, Address: o.Address, Steps: []string{"write the state"}}, nil
	}
	args := []string{"restore", "samara.backup", "--address", "10.1.0.2", "--dir", "/srv/head2"}
	dry := runIn(t, p, "", append(args, "--dry-run")...)
	for _, part := range []string{"cluster              hall3\n", "(2d01h ago), revision 120\n", "contents             100 nodes, 2 images, 1 network\n", "blobs                3, 1.0 GB\n",
		"incomplete           noble:2\n", "controller           head2 at 10.1.0.2\n", "removed controllers  head1, head3\n", "dry run", "  1. write the state\n"} {
		if !strings.Contains(dry.out, part) {
			t.Errorf("the dry run lacks %q:\n%s", part, dry.out)
		}
	}
	if dry.status != exitOK || dry.stderr != "verify  5 B of 10 B (50%)\n" {
		t.Errorf("dry run: status %d, %q", dry.status, dry.stderr)
	}
	done := runIn(t, p, "", args...)
	if done.status != exitOK || !strings.HasPrefix(done.out, "cluster              hall3\n") || !strings.Contains(done.stderr, "\nStart the controller: samara serve --dir /srv/head2\n") {
		t.Errorf("restore: %+v", done)
	}
	want := controller.RestoreOptions{Dir: "/srv/head2", File: "samara.backup", ID: "head2", Address: netip.MustParseAddr("10.1.0.2"), Ports: fleet.DefaultPorts}
	wantDry := want
	wantDry.DryRun = true
	if diff := cmp.Diff([]controller.RestoreOptions{wantDry, want}, asked, compareAddr); diff != "" {
		t.Errorf("restored (-want +got):\n%s", diff)
	}
	if s := runIn(t, p, "", "restore", "samara.backup"); s.status != exitInvalid || s.stderr != "samara: restore: --address is missing; want the IP address of this machine on the nodes' network; it has 10.1.0.2/24\n" {
		t.Errorf("restore without an address: %+v", s)
	}
}

// TestInitAsksOnATerminal answers each question, one of them first with an invalid value.
func TestInitAsksOnATerminal(t *testing.T) {
	var got controller.InitOptions
	p := environment{
		checkDNS:   func(netip.Addr) error { return nil },
		init:       func(_ context.Context, o controller.InitOptions) error { got = o; return nil },
		hostname:   func() (string, error) { return "Head.example.org", nil },
		addresses:  func() ([]netip.Prefix, error) { return []netip.Prefix{netip.MustParsePrefix("10.1.0.1/16")}, nil },
		isTerminal: func(any) bool { return true },
	}
	answers := "\nelsewhere\n10.1.0.2\n\n10.1.0.254\nproxy\n"
	var out, said strings.Builder
	if status := run(t.Context(), p, []string{"init", "--dir", "/var/lib/samara"}, strings.NewReader(answers), &out, &said); status != 0 {
		t.Fatalf("status %d: %s", status, said.String())
	}
	want := controller.InitOptions{
		Dir: "/var/lib/samara", Cluster: "samara", ID: "head", Address: netip.MustParseAddr("10.1.0.2"), Ports: fleet.DefaultPorts,
		Networks:       []fleet.Network{{Name: "boot", Subnet: netip.MustParsePrefix("10.1.0.0/16"), Gateway: netip.MustParseAddr("10.1.0.254"), DHCP: fleet.DHCPProxy}},
		AuthorizedKeys: []string{},
		ServeDNS:       true,
	}
	if diff := cmp.Diff(want, got, cmp.Comparer(func(a, b netip.Addr) bool { return a == b }), cmp.Comparer(func(a, b netip.Prefix) bool { return a == b })); diff != "" {
		t.Errorf("init (-want +got):\n%s", diff)
	}
	for _, part := range []string{
		"This machine has 10.1.0.1/16.", "[10.1.0.1]:", `"elsewhere": want an IP address`, "[10.1.0.0/16]:",
	} {
		if !strings.Contains(said.String(), part) {
			t.Errorf("the dialog lacks %q:\n%s", part, said.String())
		}
	}
	status := run(t.Context(), p, []string{"init"}, strings.NewReader("nonet\n\n\nnone\n\n"), io.Discard, &said)
	if status != 0 || got.Cluster != "nonet" || got.Networks[0].Gateway.IsValid() {
		t.Errorf("status %d with %+v; want the cluster nonet without a gateway", status, got)
	}
	if status := run(t.Context(), p, []string{"init"}, strings.NewReader("hall3\n"), io.Discard, &said); status != 1 || !strings.Contains(said.String(), "end of input") {
		t.Errorf("init whose input ends: status %d, %s", status, said.String())
	}
}

func TestInitSuggestsNoAddressIfThereAreSeveral(t *testing.T) {
	var got controller.InitOptions
	p := environment{
		checkDNS: func(netip.Addr) error { return nil },
		init:     func(_ context.Context, o controller.InitOptions) error { got = o; return nil },
		hostname: func() (string, error) { return "head", nil },
		addresses: func() ([]netip.Prefix, error) {
			return []netip.Prefix{netip.MustParsePrefix("192.168.7.5/24"), netip.MustParsePrefix("10.1.0.1/16")}, nil
		},
		isTerminal: func(any) bool { return true },
	}
	var said strings.Builder
	if status := run(t.Context(), p, []string{"init"}, strings.NewReader("\n\n10.1.0.1\n\n\n\n"), io.Discard, &said); status != 0 {
		t.Fatalf("status %d: %s", status, said.String())
	}
	if got.Address.String() != "10.1.0.1" || got.Networks[0].Subnet.String() != "10.1.0.0/16" {
		t.Errorf("got %s, %s:\n%s", got.Address, got.Networks[0].Subnet, said.String())
	}
}

func TestPromptCanBeInterrupted(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	in, typing := io.Pipe()
	defer func() { _ = typing.Close() }()
	p := environment{
		hostname:   func() (string, error) { return "head", nil },
		addresses:  func() ([]netip.Prefix, error) { return nil, nil },
		isTerminal: func(any) bool { return true },
	}
	asked, stderr := io.Pipe()
	ended := make(chan int, 1)
	go func() {
		ended <- run(ctx, p, []string{"init"}, in, io.Discard, stderr)
		_ = stderr.Close()
	}()
	buffer := make([]byte, 1)
	if _, err := asked.Read(buffer); err != nil {
		t.Fatal(err)
	}
	cancel()
	said, err := io.ReadAll(asked)
	if err != nil {
		t.Fatal(err)
	}
	if status := <-ended; status != exitFailed || !strings.HasSuffix(string(said), "samara: interrupted\n") {
		t.Errorf("status %d, said %q", status, said)
	}
}

func TestInitWithIPv6(t *testing.T) {
	six, both := []string{"fd77::1/64"}, []string{"192.0.2.1/24", "fd77::1/64"}
	for name, c := range map[string]struct {
		local, args      []string
		seesRouter       bool
		answers          string
		noRouter, isTold bool
	}{
		"no router":             {local: six, answers: "\n\n\n\nno\n\n", noRouter: true},
		"a router":              {local: six, seesRouter: true, answers: "\n\n\n\n\n\n"},
		"a router that is mute": {local: six, answers: "\n\n\nyes\n\n\n", isTold: true},
		"both families":         {local: both, seesRouter: true, answers: "\nfd77::1\n\n\n\n\n"},
		"the subnet chooses": {
			local: both, args: []string{"--subnet", "fd77::/64", "--no-router"}, answers: "\n\n\n", noRouter: true,
		},
	} {
		var got controller.InitOptions
		e := newMachine(true, c.local...)
		e.checkDNS = func(netip.Addr) error { return nil }
		e.seesRouter = func(netip.Addr) bool { return c.seesRouter }
		e.init = func(_ context.Context, o controller.InitOptions) error { got = o; return nil }
		o := runIn(t, e, c.answers, append([]string{"init"}, c.args...)...)
		if o.status != 0 {
			t.Fatalf("%s: %+v", name, o)
		}
		n := got.Networks[0]
		if got.Address.String() != "fd77::1" || n.Subnet.String() != "fd77::/64" || n.NoRouter != c.noRouter ||
			strings.Contains(o.stderr, "sees no IPv6 router") != c.isTold {
			t.Errorf("%s: got %s and %+v after\n%s", name, got.Address, n, o.stderr)
		}
	}
}

func TestMistakesWithIPv6AddressesAreExplained(t *testing.T) {
	for command, want := range map[string]string{
		"init --name x --address fd77::1 --subnet 10.1.0.0/24":  "no address of their family",
		"init --name x --address fd77::1/64 --subnet fd77::/64": "want fd77::1 alone",
		"controller join fd77::2:7600 --token t":                "write [fd77::2]:7600",
	} {
		o := runIn(t, newMachine(false, "fd77::1/64"), "", strings.Fields(command)...)
		if o.status != exitInvalid || !strings.Contains(o.stderr, want) {
			t.Errorf("%s: got %+v, want %q", command, o, want)
		}
	}
}

func TestJoinChoosesAnAddressOfTheControllersFamily(t *testing.T) {
	for at, want := range map[string]string{
		"fd00::1":        "[fd00::1]:7600 fd77::2",
		"[fd00::1]":      "[fd00::1]:7600 fd77::2",
		"[fd00::1]:7700": "[fd00::1]:7700 fd77::2",
		"10.9.0.1":       "10.9.0.1:7600 10.1.0.2",
		"head1":          "head1:7600 10.1.0.2",
	} {
		var got string
		e := newMachine(false, "10.1.0.2/24", "fd77::2/64")
		e.join = func(_ context.Context, o controller.JoinOptions) (controller.Joined, error) {
			got = fmt.Sprint(o.Address, " ", o.OwnAddress)
			return controller.Joined{}, nil
		}
		if o := runIn(t, e, "", "controller", "join", at, "--token", "t"); got != want {
			t.Errorf("%s: got %q and %+v, want %q", at, got, o, want)
		}
	}
}
