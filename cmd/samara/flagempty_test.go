package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// runLine runs a command line in which _ is an empty word.
func runLine(t *testing.T, e environment, line string) output {
	t.Helper()
	emptied := func(word string) string { return strings.TrimPrefix(word, "_") }
	return runIn(t, e, "", mapSlice(strings.Fields(line), emptied)...)
}

// mustRun runs command lines that must succeed.
func mustRun(t *testing.T, e environment, lines ...string) {
	t.Helper()
	for _, line := range lines {
		if got := runLine(t, e, line); got.status != exitOK {
			t.Fatalf("samara %s: %+v", line, got)
		}
	}
}

// fakeCluster returns a fake controller, and an environment with its socket.
func fakeCluster(t *testing.T) (*fakeController, environment) {
	t.Helper()
	m, client := serveFakeController(t)
	e := newMachine(false)
	e.socket = client.Addresses()[0]
	return m, e
}

func TestEmptyValuesWidenNothing(t *testing.T) {
	m, e := fakeCluster(t)
	mustRun(t, e, "node add n1 --netname ib0 --mtu 2044 --diskname /dev/sda --partname scratch --partnumber 1",
		"problem silence node-silent n1 --for 1h --reason repair")
	before := m.State().Revision()
	for line, want := range map[string]string{
		"problem silence node-silent --subject _ --for 1h --reason x": "--subject is empty",
		"problem unsilence node-silent --subject _":                   "--subject is empty",
		"cluster set --remove-ssh-key _":                              "--remove-ssh-key is empty",
		"cluster set --remove-ssh-key mia --remove-ssh-key _":         "--remove-ssh-key is empty",
		"node unset n1 --diskname /dev/sda --partname _":              "--partition is empty",
		"node unset n1 --netname ib0 --nettag _":                      "--interface-tag is empty",
		"node set n1 --remove-kernel-arg _":                           "want one word",
		"network set boot --remove-dns _":                             "want one word",
		"events --since _":                                            "--since is empty",
		"events --until _":                                            "--until is empty",
		"export --dir _":                                              "--dir is empty",
		"rollback _":                                                  `revision "": want a number`,
		"diff _":                                                      `revision "": want a number`,
	} {
		got := runLine(t, e, line)
		if got.status != exitInvalid || !strings.Contains(got.stderr, want) || m.State().Revision() != before {
			t.Errorf("samara %s: %+v, want %q and no change", line, got, want)
		}
	}
}

func TestEmptyValuesThatAReleaseTookAreWarnedOf(t *testing.T) {
	_, e := fakeCluster(t)
	dir := t.TempDir()
	hosts := filepath.Join(dir, "hosts")
	if err := errors.Join(writeRoot(dir), os.WriteFile(hosts, []byte("10.1.0.20 n9\n"), 0o600)); err != nil {
		t.Fatal(err)
	}
	mustRun(t, e, "image import "+filepath.Join(dir, "debian.tar")+" debian", "node add n1 --image debian")
	for _, line := range []string{
		"export --revision _", "history --before _", "diff 1 _", "node hardware n1 --save _",
		"import hosts " + hosts + " --only _ --dry-run", "rollout start --reboot n1 --canaries _ --dry-run",
	} {
		if got := runLine(t, e, line); got.status != exitOK || !strings.Contains(got.stderr, " is empty, and ") {
			t.Errorf("samara %s: %+v, want a success with a warning", line, got)
		}
	}
}

func TestEmptyServerDoesNotLeaveAContext(t *testing.T) {
	m, e := fakeCluster(t)
	e.contexts = filepath.Join(t.TempDir(), "contexts.yaml")
	if err := updateContexts(e.contexts, func(s *savedContexts) error {
		s.Current, s.Contexts["hall3"] = "hall3", target{Servers: []string{"127.0.0.1:1"}, Identity: t.TempDir()}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	for _, flags := range []string{"--server _", "--identity _", "--server _ --context hall3"} {
		got := runLine(t, e, "node add n1 "+flags)
		want := "context hall3: " + strings.Fields(flags)[0] + " is empty"
		if got.status != exitInvalid || !strings.Contains(got.stderr, want) || m.State().CountNodes() != 0 {
			t.Errorf("%s: %+v, want %q and no change", flags, got, want)
		}
	}
	mustRun(t, e, "node add n1 --server _ --context local", "node add n2 --server _ --socket "+e.socket,
		"context use local", "node add n3 --server _ --identity _")
	if got := m.State().CountNodes(); got != 3 {
		t.Errorf("the local cluster has %d nodes, want 3", got)
	}
}
