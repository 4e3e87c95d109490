package main

import (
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

func TestChangesRefuseFlagsThatTheyWouldDrop(t *testing.T) {
	m, e := fakeCluster(t)
	mustRun(t, e, "node add n1 --tag a=1", "profile add gpu")
	before := m.State().Revision()
	const empty, several = " is empty; give it a value", " takes one value and is given several; give it once"
	for line, want := range map[string]string{
		"rollout start --reboot n1 --canaries _":             "--canaries" + empty,
		"import hosts hosts --only _":                        "--only" + empty,
		"node hardware n1 --save _":                          "--save" + empty,
		"node set n1 --rack r1 -m _":                         "--message" + empty,
		"operation skip n1 --operation _":                    "--operation" + empty,
		"secret delete /etc/key --nodes _":                   "--nodes" + empty,
		"node delete n1 -y --dry-run --dry-run=false":        "--dry-run" + several,
		"node set n1 --netname a --interface b --mtu 9000":   "--interface" + several,
		"node set n1 --ip 10.1.0.20 --ipaddr 10.1.0.21":      "--ip" + several,
		"node set n1 --rack r1 --rack _":                     "--rack" + several,
		"image prune --older-than 30d --older-than 1d":       "--older-than" + several,
		"node identify n1 --context a --context b":           "--context" + several,
		"node set n1 --tag a=2 --tag a=3":                    "a has several values",
		"node set n1 --kernelargs a --kernelargs _":          "with and without a value",
		"node set n1 --tag a=2 --remove-tag a":               `"tags.a" is changed in two ways`,
		"node set n1 --add-profile gpu --remove-profile gpu": "both added and removed",
	} {
		got := runLine(t, e, line)
		if got.status != exitInvalid || !strings.Contains(got.stderr, want) || m.State().Revision() != before {
			t.Errorf("samara %s: %+v, want %q and no change", line, got, want)
		}
	}
	mustRun(t, e, "node set n1 --rack _ --comment _", "network set boot --gateway _ --dns _ --domain _",
		"cluster set --node-upload _ --dns-forward _ --max-starting _")
}

func TestReadsOnlyWarnOfFlagsThatTheyDrop(t *testing.T) {
	_, e := fakeCluster(t)
	for _, line := range []string{"export --revision _", "history --before _", "diff 1 _", "node list -o csv -o json"} {
		if got := runLine(t, e, line); got.status != exitOK || !strings.Contains(got.stderr, "warning: ") {
			t.Errorf("samara %s: %+v, want a success with a warning", line, got)
		}
	}
}

func TestChangesRefuseAnExclusionThatSparesNoNode(t *testing.T) {
	m, e := fakeCluster(t)
	mustRun(t, e, "node add n1 --rack r1", "node add n2 --rack r2", "profile add unused")
	before := m.State().Revision()
	for _, selection := range []string{"&rack!=r01", "&rack!=R1", "&tags.a!=b", "&profile!=unused", "n[1-2],!n01"} {
		for _, command := range []string{
			"node delete -y", "node set --comment x", "node set --comment x --dry-run", "power off -y", "reboot -y",
			"reboot --drain -y", "power on", "node identify", "node refresh", "node discover", "node hold", "node edit",
			"node hardware --fill", "node hardware --save unused", "maintenance start -m fan",
			"problem silence node-silent --for 1h --reason repair",
		} {
			got := runLine(t, e, command+" "+selection)
			refused := got.status == exitInvalid && strings.Contains(got.stderr, "leaves out no node")
			if !refused || m.State().Revision() != before {
				t.Errorf("samara %s %s: %+v, want it refused", command, selection, got)
			}
		}
		for _, command := range []string{"node list", "node hardware"} {
			got := runLine(t, e, command+" "+selection)
			if got.status != exitOK || strings.Count(got.stderr, "leaves out no node") != 1 {
				t.Errorf("samara %s %s: %+v, want a success with one warning", command, selection, got)
			}
		}
	}
	mustRun(t, e, "node set &rack!=r1 --comment x", "node set &state!=failing --comment y", "node add n[3-5],!n4",
		"power off n[1-5],!n4 --dry-run")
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
