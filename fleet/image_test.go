package fleet

import (
	"errors"
	"slices"
	"strings"
	"testing"
)

// manyKernels is an image version with kernels as an import orders them.
func manyKernels() ImageVersion {
	v := testVersion()
	v.KernelRelease = "5.14.0-570.12.1.el9_6.x86_64"
	for i, name := range []string{"5.14.0-427.el9_4.x86_64", "5.14.0-570.12.1.el9_6.x86_64+rt", "5.14.0-570.12.1.el9_6.x86_64+debug"} {
		v.Kernels = append(v.Kernels, Kernel{Name: name, Variant: i > 0, Kernel: blob(byte(20 + 2*i)), Initramfs: blob(byte(21 + 2*i))})
	}
	return v
}

func TestKernelsOfAVersion(t *testing.T) {
	v := manyKernels()
	for version, c := range map[string]struct{ want, fails string }{
		"":                                      {"5.14.0-570.12.1.el9_6.x86_64", ""},
		"5.14.0-570.12.1.el9_6.x86_64":          {"5.14.0-570.12.1.el9_6.x86_64", ""},
		"5.14.0-570.12.1.el9_6":                 {"5.14.0-570.12.1.el9_6.x86_64", ""},
		"5.14.0-570":                            {"5.14.0-570.12.1.el9_6.x86_64", ""},
		"5.14.0-427":                            {"5.14.0-427.el9_4.x86_64", ""},
		"5.14.0-570.12.1.el9_6.x86_64+debug":    {"5.14.0-570.12.1.el9_6.x86_64+debug", ""},
		"/boot/vmlinuz-5.14.0-427.el9_4.x86_64": {"5.14.0-427.el9_4.x86_64", ""},
		"5.14":                                  {"", "it may be 5.14.0-570.12.1.el9_6.x86_64, 5.14.0-427.el9_4.x86_64"},
		"5.14.0-57":                             {"", "not found; it has 5.14.0-570.12.1.el9_6.x86_64, 5.14.0-427.el9_4.x86_64, 5.14.0-570.12.1.el9_6.x86_64+rt"},
		"6.1":                                   {"", "kernel 6.1: not found; it has 5.14.0-570"},
	} {
		got, err := v.WithKernel(version)
		if got.KernelRelease != c.want || (err != nil) != (c.fails != "") || err != nil && !strings.Contains(err.Error(), c.fails) {
			t.Errorf("%q: got %q, %v; want %q, %q", version, got.KernelRelease, err, c.want, c.fails)
		}
	}
	if rt, err := v.WithKernel("5.14.0-570.12.1.el9_6.x86_64+rt"); err != nil || rt.Kernel != blob(22) || rt.Initramfs != blob(23) || rt.Root != v.Root {
		t.Errorf("got %+v, %v", rt, err)
	}
	if n := len(v.Blobs()); n != 10 {
		t.Errorf("%d blobs, want the root, its torrent, and two for each kernel", n)
	}
}

// start5 returns the state of start4 at format 5, with a second version of debian that has several kernels.
func start5(t *testing.T) State {
	t.Helper()
	return mustApply(t, start4(t), AddImageVersion{Image: "debian", Version: manyKernels(), Holders: []string{"head1", "head2", "head3"}})
}

func TestNodesBootTheKernelThatTheyAskFor(t *testing.T) {
	s := mustApply(t, start5(t), edit(t, `{"profile":{"name":"old","kernel_version":"5.14.0-427"}} {"node":{"name":"n1","profiles":["old"],"image":"debian","interfaces":[{"name":"default","mac":"52:54:00:00:00:01","ip":"10.1.0.11"}]}}`))
	plan, err := s.Plan(mac(1))
	if err != nil || plan.Version.KernelRelease != "5.14.0-427.el9_4.x86_64" || plan.Version.Kernel != blob(20) {
		t.Errorf("got %+v, %v", plan.Version, err)
	}
	s = mustApply(t, s, SetInitramfs{Image: "debian", Version: 2, Kernel: "5.14.0-427.el9_4.x86_64", Initramfs: blob(40), Holders: []string{"head1", "head2", "head3"}})
	if plan, _ := s.Plan(mac(1)); plan.Version.Initramfs != blob(40) {
		t.Errorf("initramfs %v, want the new one", plan.Version.Initramfs)
	}
	if img, _ := s.Image("debian"); img.CurrentVersion().Initramfs != manyKernels().Initramfs {
		t.Error("the initramfs of another kernel has changed")
	}
	s = mustApply(t, s, edit(t, `{"profile":{"name":"old","kernel_version":"6.1"}}`))
	_, err = s.Plan(mac(1))
	for _, part := range []string{
		"node n1 cannot boot: image debian:2: kernel 6.1: not found", "it has 5.14.0-570.12.1.el9_6.x86_64, ",
		"samara node set n1 --kernel-version RELEASE",
	} {
		if err == nil || !strings.Contains(err.Error(), part) {
			t.Errorf("got %v, want %q", err, part)
		}
	}
}

// TestImagesThatNodesBootStay has profiles gpu and base, by which nodes n1, n2 and n3 boot the current debian.
func TestImagesThatNodesBootStay(t *testing.T) {
	s := start5(t)
	booting := s.NodesBooting(ImageRef{Name: "debian"})
	if len(booting) == 0 {
		t.Fatal("nobody boots debian")
	}
	for what, c := range map[string]struct {
		do     DeleteImage
		refuse string
	}{
		"the current one":       {DeleteImage{Image: "debian", Version: 2}, "in use by " + NodeRange(s.NodesBooting(ImageRef{"debian", 2})) + ", which boot it next"},
		"the whole image":       {DeleteImage{Image: "debian"}, "in use by " + NodeRange(booting) + ", which boot it next"},
		"an older one":          {DeleteImage{Image: "debian", Version: 1}, ""},
		"the current, forced":   {DeleteImage{Image: "debian", Version: 2, Force: true}, ""},
		"the whole one, forced": {DeleteImage{Image: "debian", Force: true}, ""},
	} {
		after, err := s.Apply(Entry{Command: c.do}, s.Revision()+1)
		if c.refuse == "" && err != nil || c.refuse != "" && (!errors.Is(err, ErrInUse) || !strings.Contains(err.Error(), c.refuse)) {
			t.Errorf("%s: got %v, want %q", what, err, c.refuse)
		}
		if _, there := after.Image("debian"); c.do.Force && c.do.Version == 0 && there {
			t.Errorf("%s: it is still there", what)
		}
	}
	spare := mustApply(t, s, AddImageVersion{Image: "spare", Version: testVersion(), Holders: []string{"head1"}}, edit(t, `{"profile":{"name":"unused","image":"spare"}}`))
	if _, err := spare.Apply(Entry{Command: DeleteImage{Image: "spare"}}, spare.Revision()+1); !errors.Is(err, ErrInUse) || !strings.Contains(err.Error(), "by profile unused; ") {
		t.Errorf("an image that only a profile names: %v, want ErrInUse", err)
	}
	s = mustApply(t, s, DeleteImage{Image: "debian", Force: true})
	if _, err := s.Plan(mac(1)); !errors.Is(err, ErrNotFound) || !strings.Contains(err.Error(), "samara node set n1 --image NAME") {
		t.Errorf("a node whose image is gone: %v, want the command that gives it another", err)
	}
	base, _ := s.Profile("base")
	base.Rack = "r9"
	n1, _ := s.Node("n1")
	n1.Rack = "r9"
	for what, c := range map[string]Command{
		"a profile": Edit{Puts: []Object{{Profile: &base}}},
		"a node":    Edit{Puts: []Object{{Node: &n1}}},
		"nodes":     Put(Node{Name: "n1", Settings: Settings{Rack: "r9"}}, Node{Name: "n2", Settings: Settings{Rack: "r9"}}),
	} {
		if _, err := s.Apply(Entry{Command: c}, s.Revision()+1); err != nil {
			t.Errorf("the rack of %s whose image is gone: %v", what, err)
		}
	}
}

func TestPromotionDecidesWhatNodesBoot(t *testing.T) {
	holders := []string{"head1", "head2", "head3"}
	v := testVersion()
	s := mustApply(t, start4(t), AddImageVersion{Image: "debian", Version: v, Stage: true, Holders: holders})
	boots := func(s State) int {
		plan, err := s.Plan(mac(1))
		if err != nil {
			t.Fatal(err)
		}
		return plan.Version.Number
	}
	if got := boots(s); got != 1 {
		t.Errorf("after a staged import n1 boots version %d, want 1", got)
	}
	if got := s.NodesBooting(ImageRef{"debian", 2}); len(got) > 0 {
		t.Errorf("%v boot a staged version", got)
	}
	staged := s.Revision()
	s = mustApply(t, s, PromoteImage{"debian", 2})
	if got := boots(s); got != 2 {
		t.Errorf("after its promotion n1 boots version %d, want 2", got)
	}
	if got := s.PromotedSince(staged); !slices.Equal(got, []ImageRef{{"debian", 1}}) {
		t.Errorf("promoted since: %v, want what debian:1 was replaced", got)
	}
	again := mustApply(t, s, PromoteImage{"debian", 2})
	if again.Hash() != s.Advance(again.Revision()).Hash() {
		t.Error("to promote the current version changes something")
	}
	if s = mustApply(t, s, PromoteImage{"debian", 1}); boots(s) != 1 || len(s.PromotedSince(staged)) > 0 {
		t.Errorf("after a promotion back n1 boots version %d, and %v changed; want 1 and none", boots(s), s.PromotedSince(staged))
	}
	if s = mustApply(t, s, AddImageVersion{Image: "debian", Version: v, Holders: holders}); boots(s) != 3 {
		t.Errorf("after an import n1 boots version %d, want 3", boots(s))
	}
	if s = mustApply(t, s, DeleteImage{Image: "debian", Version: 3, Force: true}); boots(s) != 2 {
		t.Errorf("after the current version was deleted n1 boots version %d, want the newest that is left", boots(s))
	}
	for what, c := range map[string]struct {
		do   Command
		want error
		text string
	}{
		"an unknown version":   {PromoteImage{"debian", 3}, ErrNotFound, "it has 1, 2"},
		"no version":           {PromoteImage{"debian", 0}, ErrInvalid, "want a number"},
		"an unknown image":     {PromoteImage{"rocky", 1}, ErrNotFound, "rocky"},
		"the version in use":   {DeleteImage{Image: "debian", Version: 2}, ErrInUse, "boot it next; to make another version current: samara image promote debian:1; or add --force"},
		"the last of an image": {DeleteImage{Image: "one", Version: 1}, ErrInUse, "it is the only version; to delete the image: samara image delete one"},
		"a current, idle one":  {DeleteImage{Image: "two", Version: 2}, ErrInUse, "it is the current version; to make another version current: samara image promote two:1; or add --force"},
		"the first, if staged": {DeleteImage{Image: "staged", Version: 1}, ErrInUse, "the only version"},
	} {
		idle := mustApply(t, s, AddImageVersion{Image: "one", Version: v, Holders: holders}, AddImageVersion{Image: "two", Version: v, Holders: holders},
			AddImageVersion{Image: "two", Version: v, Holders: holders}, AddImageVersion{Image: "staged", Version: v, Stage: true, Holders: holders})
		if _, err := idle.Apply(Entry{Command: c.do}, idle.Revision()+1); !errors.Is(err, c.want) || !strings.Contains(err.Error(), c.text) {
			t.Errorf("%s: %v, want %v and %q", what, err, c.want, c.text)
		}
	}
}
