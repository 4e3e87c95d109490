package fleet

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
)

func TestHostKeysAreReplacedInSteps(t *testing.T) {
	begin := func(seed string) Command { return RotateHostKeys{Step: HostKeysStart, Seed: Secret(seed)} }
	switchKeys, finish := RotateHostKeys{Step: HostKeysSwitch}, RotateHostKeys{Step: HostKeysFinish}
	cancel := RotateHostKeys{Step: HostKeysCancel}
	keys := RotateKeys{CA: []byte("new"), OldCA: []byte("old"), CAKey: []byte("key"), MeshKey: bytes.Repeat([]byte{8}, 32)}
	allKeys := keys
	allKeys.HostKeySeed = Secret("b")
	for name, c := range map[string]struct {
		given []Command
		want  string // the seed at boot, the step with the old and the new seed, and the seed for Kubernetes
	}{
		"the start":             {[]Command{begin("b")}, "a [start a b] "},
		"the switch":            {[]Command{begin("b"), switchKeys}, "b [switch a b] a"},
		"the finish":            {[]Command{begin("b"), switchKeys, finish}, "b [  ] a"},
		"a cancelled one":       {[]Command{begin("b"), cancel}, "a [  ] "},
		"a second one":          {[]Command{begin("b"), switchKeys, finish, begin("c"), switchKeys}, "c [switch b c] a"},
		"the other keys alone":  {[]Command{keys, RemoveOldKeys{}}, "a [  ] "},
		"with the other keys":   {[]Command{allKeys}, "a [start a b] "},
		"the other keys finish": {[]Command{allKeys, RemoveOldKeys{}}, "a [start a b] "},
	} {
		cluster, _ := withHostKeys(t, c.given...).Cluster()
		r := cluster.HostKeyRotation
		got := fmt.Sprintf("%s [%s %s %s] %s",
			[]byte(cluster.HostKeySeed), r.Step, []byte(r.OldSeed), []byte(r.NewSeed), []byte(cluster.KubernetesSeed))
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
	for name, c := range map[string]struct {
		given []Command
		do    Command
		want  string
	}{
		"a switch of nothing":         {nil, switchKeys, "none has started"},
		"a finish before the switch":  {[]Command{begin("b")}, finish, "--switch"},
		"a second start":              {[]Command{begin("b")}, begin("c"), "--cancel"},
		"a start with the other keys": {[]Command{begin("c"), switchKeys}, allKeys, "--finish"},
		"a cancel after the switch":   {[]Command{begin("b"), switchKeys}, cancel, "--finish"},
		"a start without a seed":      {nil, begin(""), "needs a seed"},
		"an unknown step":             {nil, RotateHostKeys{Step: "back"}, "want start, switch"},
	} {
		_, err := later(withHostKeys(t, c.given...), 0, c.do)
		if !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want ErrInvalid with %q", name, err, c.want)
		}
	}
	for _, c := range []Command{begin("b"), allKeys} {
		if _, err := EncodeEntry(Entry{Command: c}, 17); !errors.Is(err, ErrFormat) {
			t.Errorf("%s in format 17: got %v, want ErrFormat", c.Kind(), err)
		}
	}
	if _, err := EncodeEntry(Entry{Command: keys}, 1); err != nil {
		t.Errorf("the other keys alone in format 1: %v", err)
	}
}

// withHostKeys returns a cluster with the seed "a" after commands, each of which is followed by a snapshot.
func withHostKeys(t *testing.T, commands ...Command) State {
	t.Helper()
	s := start(t)
	cluster := *s.cluster
	cluster.HostKeySeed, cluster.Format = Secret("a"), Format
	s.cluster = &cluster
	for _, c := range commands {
		next, err := later(s, 0, c)
		if err != nil {
			t.Fatalf("%s: %v", c.Kind(), err)
		}
		s = reread(t, next)
	}
	return s
}
