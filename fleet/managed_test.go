package fleet

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"
)

// withVersions returns the state of start in a format, with debian:2 and debian:3 staged, and the image rocky.
func withVersions(t *testing.T, format int, commands ...Command) State {
	t.Helper()
	add := func(name string) Command {
		return AddImageVersion{Image: name, Version: testVersion(), Stage: true, Holders: []string{"head1"}}
	}
	s := mustApply(t, start(t), SetFormat{format}, add("debian"), add("debian"), add("rocky"))
	return mustApply(t, s, commands...)
}

// rollingOut returns the commands that start a rollout of a version of debian to n1, and begin its wave.
func rollingOut(name string, version int, promote bool) []Command {
	r := Rollout{Name: name, Promote: promote, Waves: [][]string{{"n1"}}, Timeout: time.Hour}
	r.Image = ImageRef{"debian", version}
	return []Command{StartRollout{r}, StepRollout{Name: name, Begin: 1}}
}

func managersOf(s State, name string) string {
	n, _ := s.Node(name)
	var all []string
	for _, path := range slices.Sorted(maps.Keys(n.Managed)) {
		all = append(all, path+" by "+n.Managed[path].Describe())
	}
	return strings.Join(all, ", ")
}

func TestAFieldIsManagedUntilSomebodyChangesIt(t *testing.T) {
	s := withVersions(t, managedFormat, rollingOut("r1", 2, false)...)
	changed := func(path, value string) Command {
		n, _ := s.Node("n1")
		if err := n.Set(path, value); err != nil {
			t.Fatal(err)
		}
		return Put(n)
	}
	whole := Node{Name: "n1", Settings: Settings{Image: ImageRef{"debian", 2}}}
	for what, c := range map[string]struct {
		command Command
		want    string
	}{
		"another field is set":     {changed("rack", "r1"), "image by rollout r1"},
		"the node is put as it is": {Put(whole), "image by rollout r1"},
		"the field gets a value":   {changed("image", "debian:3"), ""},
		"the field is unset":       {changed("image", ""), ""},
		"the rollout is aborted":   {SetRollout{Name: "r1", State: RolloutAborted}, "image by rollout r1"},
	} {
		if got := managersOf(mustApply(t, s, c.command), "n1"); got != c.want {
			t.Errorf("%s: got %q, want %q", what, got, c.want)
		}
	}
	unset := mustApply(t, s, changed("image", ""))
	back, err := unset.Rollback(s.Revision())
	if got := managersOf(mustApply(t, unset, back), "n1"); err != nil || got != "image by rollout r1" {
		t.Errorf("after a rollback: got %q, %v, want the image to be the rollout's again", got, err)
	}
}

func TestOnlyTheNewFormatRecordsManagers(t *testing.T) {
	for format, want := range map[int]string{
		managedFormat - 1: "",
		managedFormat:     "image by rollout r1; interfaces.default.mac by discovery, rack by power trust",
	} {
		waiting := node("n2", Interface{Name: "default", IP: ip("10.1.0.12")})
		s := withVersions(t, format, append(rollingOut("r1", 2, false), Put(waiting),
			SetDiscoverable{[]string{"n2"}, noon.Add(time.Hour)}, ClaimNode{mac(2), testNetwork().Name})...)
		n, _ := s.Node("n2")
		n.Rack = "r1"
		edit := s.Manage(Put(n), Manager{By: ByPowerTrust})
		s = mustApply(t, s, edit)
		got := strings.Trim(managersOf(s, "n1")+"; "+managersOf(s, "n2"), "; ")
		if need, _ := (Entry{Command: edit}).Format(); got != want || need > format {
			t.Errorf("format %d: got %q and an edit of format %d, want %q", format, got, need, want)
		}
	}
}

func TestAPromotingRolloutUnpinsItsNodesWithItsLastStep(t *testing.T) {
	for what, c := range map[string]struct{ profile, own, want string }{
		"the profile names the image":     {"debian", "", ""},
		"the node named the image":        {"debian", "debian", "debian"},
		"the node had an earlier version": {"debian", "debian:1", ""},
		"only the node had an image":      {"", "debian:1", "debian"},
		"the profile names another image": {"rocky", "", "debian"},
		"the profile fixes a version":     {"debian:1", "", "debian:2"},
		"a person had pinned the target":  {"debian", "debian:2", "debian:2"},
	} {
		p, n := Profile{Name: "p"}, Node{Name: "n1", Profiles: []string{"p"}}
		if err := errors.Join(p.Set("image", c.profile), n.Set("image", c.own)); err != nil {
			t.Fatal(err)
		}
		before := withVersions(t, managedFormat, append([]Command{Put(p), Put(n)}, rollingOut("r1", 2, true)...)...)
		s := mustApply(t, before, StepRollout{Name: "r1", State: RolloutDone})
		n, _ = s.Node("n1")
		img, _ := s.Image("debian")
		if n.Image.String() != c.want || img.Current != 2 {
			t.Errorf("%s: n1 has %q, and version %d is current; want %q and 2", what, n.Image, img.Current, c.want)
		}
		if got := s.PromotedSince(before.Revision()); !slices.Equal(got, []ImageRef{{"debian", 1}}) {
			t.Errorf("%s: the history says that %v was replaced, want debian:1", what, got)
		}
	}
}

func TestARolloutDoesNotUndoALaterPromotion(t *testing.T) {
	s := withVersions(t, managedFormat, rollingOut("r1", 2, true)...)
	s = mustApply(t, s, PromoteImage{"debian", 3}, StepRollout{Name: "r1", State: RolloutDone})
	img, _ := s.Image("debian")
	r, _ := s.Rollout("r1")
	if img.Current != 3 || managersOf(s, "n1") == "" || !strings.HasSuffix(r.Reason, "samara rollout promote r1") {
		t.Fatalf("version %d is current, with the reason %q; want 3, and n1 pinned", img.Current, r.Reason)
	}
	s = mustApply(t, s, PromoteRollout{"r1"})
	if img, _ := s.Image("debian"); img.Current != 2 || managersOf(s, "n1") != "" {
		t.Errorf("after the suggested command version %d is current, want 2, and n1 unpinned", img.Current)
	}
	if after, _ := s.Rollout("r1"); after.Reason != "" || after.Revision != r.Revision {
		t.Errorf("afterwards the rollout has the reason %q and the revision %d", after.Reason, after.Revision)
	}
}

func TestOnlyARolloutThatIsDonePromotes(t *testing.T) {
	commands := rollingOut("r1", 2, true)
	r := commands[0].(StartRollout)
	r.Rollout.Rollback.Image = ImageRef{"debian", 1}
	s := withVersions(t, managedFormat, r, commands[1], StepRollout{Name: "r1", State: RolloutPaused},
		StepRollout{Name: "r1-rollback", Begin: 1}, StepRollout{Name: "r1-rollback", State: RolloutDone})
	if img, _ := s.Image("debian"); img.Current != 1 || managersOf(s, "n1") != "image by rollout r1-rollback" {
		t.Errorf("after a rollback version %d is current, and n1 has %q", img.Current, managersOf(s, "n1"))
	}
	if _, err := s.Apply(Entry{Command: PromoteRollout{"r1"}}, s.Revision()+1); !errors.Is(err, ErrInvalid) {
		t.Errorf("the promotion of an aborted rollout: got %v, want %v", err, ErrInvalid)
	}
}
