package packages

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/pkgdb"
	"github.com/samara-hpc/samara/internal/node/pending"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// A site is a cluster whose images are only lists of packages.
type site struct {
	Cluster
	t     *testing.T
	boots map[string]fleet.Boot
	lists map[fleet.Digest][]pkgdb.Package
	reads int
}

func newSite(t *testing.T) *site {
	s := &site{t: t, boots: map[string]fleet.Boot{}, lists: map[fleet.Digest][]pkgdb.Package{}}
	s.State, s.Now = statetest.Cluster(t), time.Now()
	s.Present = func(node string) fleet.Boot { return s.boots[node] }
	s.Ran = func(node string) fleet.ImageRef { return s.boots[node].Image }
	s.List = func(root fleet.Digest) ([]pkgdb.Package, error) {
		s.reads++
		switch all, held := s.lists[root]; {
		case !held:
			return nil, fleet.ErrNotFound
		case len(all) == 0:
			return nil, pkgdb.ErrNoDatabase
		default:
			return all, nil
		}
	}
	return s
}

func (s *site) apply(commands ...fleet.Command) { s.State = statetest.Apply(s.t, s.State, commands...) }

// image adds a version. The first kernel is the default. Packages are "MANAGER NAME VERSION [ARCH [STATE]]".
func (s *site) image(name, arch, kernels string, packages ...string) {
	blob := fleet.Blob{Digest: fleet.Digest{2, byte(s.State.Revision())}, Size: 1}
	v := fleet.ImageVersion{Root: blob, Torrent: blob, Kernel: blob, Initramfs: blob, Arch: arch}
	releases := strings.Fields(kernels)
	v.KernelRelease, v.Imported = releases[0], s.Now.Add(-time.Hour)
	for _, release := range releases[1:] {
		v.Kernels = append(v.Kernels, fleet.Kernel{Name: release, Kernel: blob, Initramfs: blob})
	}
	s.lists[blob.Digest] = nil
	for _, line := range packages {
		f := append(strings.Fields(line), "", "")
		p := pkgdb.Package{Manager: f[0], Name: f[1], Version: f[2], Arch: f[3], State: f[4]}
		s.lists[blob.Digest] = append(s.lists[blob.Digest], p)
	}
	s.apply(fleet.AddImageVersion{Image: name, Version: v, Holders: []string{"head1"}})
}

func ref(text string) fleet.ImageRef {
	r, _ := fleet.ParseImageRef(text)
	return r
}

// boot makes a node run a version with a kernel. Its boot has the digest that a controller gives it.
func (s *site) boot(node, image, kernel string) {
	target := pending.Target{State: s.State, Config: s.State, Image: ref(image)}
	s.boots[node] = fleet.Boot{Node: node, Image: ref(image), LastSeen: s.Now,
		Phases:   []fleet.PhaseEvent{{Phase: fleet.PhaseReady, At: s.Now.Add(-time.Minute)}},
		Settings: target.Digest(fleet.Node{Name: node}, &fleet.RunningKernel{Release: kernel}, "")}
}

func (s *site) set(node string, settings fleet.Settings) {
	n, _ := s.State.Node(node)
	n.Name, n.Settings = node, settings
	s.apply(fleet.Put(n))
}

func (s *site) survey(packages, minimum string) (Survey, error) {
	return s.Survey(packages, minimum, s.State.ResolveAll())
}

func describe(i Installation) string {
	if i.Verdict == Unchecked {
		return i.Note
	}
	return strings.TrimSpace(i.Verdict + " " + i.Version)
}

func TestVerdictsOfPackages(t *testing.T) {
	const el, debian, ubuntu, suse = "5.14.0-9.el9.x86_64", "6.1.0-18-amd64", "5.15.0-91-generic", "6.4.0-1.5-default"
	const newEL, newDebian = "5.14.0-90.el9.x86_64", "6.1.0-21-amd64"
	images := map[string][]string{
		newEL + " " + el: {
			"rpm openssl 1:3.0.7-24.el9 x86_64", "rpm glibc 2.34-100.el9 x86_64", "rpm glibc 2.34-83.el9 i686",
			"rpm kernel-core 5.14.0-90.el9 x86_64", "rpm kernel-core 5.14.0-9.el9 x86_64",
			"rpm kernel-headers 5.14.0-90.el9 x86_64", "rpm java-1.8.0-openjdk 1:1.8.0.402-2.el9 x86_64",
			"rpm lm_sensors 3.6.0^git1-1 x86_64",
		},
		newDebian + " " + debian + " 6.9.0-custom": {
			"dpkg libssl3 3.0.11-1~deb12u1 amd64", "dpkg vim 2:9.0.1378-2 amd64", "dpkg sudo 1.9-1 amd64 unpacked",
			"dpkg gcc 4:12.2.0-3 amd64", "dpkg linux-image-amd64 6.1.90-1 amd64",
			"dpkg linux-image-6.1.0-21-amd64 6.1.90-1 amd64", "dpkg linux-image-6.1.0-18-amd64-unsigned 6.1.76-1 amd64",
		},
		ubuntu: {"dpkg linux-image-generic 5.15.0.91.88", "dpkg linux-image-5.15.0-91-generic 5.15.0-91.101"},
		suse:   {"rpm kernel-default 6.4.0-1.5.2 x86_64", "rpm kernel-default 6.4.0-1.50.1 x86_64"},
	}
	for _, c := range []struct{ kernel, name, minimum, want string }{
		{el, "openssl", "", "installed 1:3.0.7-24.el9"},
		{el, "openssl", "3.0.7-27.el9", "older 1:3.0.7-24.el9"},
		{el, "openssl", "1:3.0.7-27.el9", "older 1:3.0.7-24.el9"},
		{el, "openssl", "3.0.7-24.el9", "ok 1:3.0.7-24.el9"},
		{el, "openssl", "3.0.7-24.el9.x86_64", "ok 1:3.0.7-24.el9"},
		{el, "openssl", "3.0.7", "ok 1:3.0.7-24.el9"},
		{el, "openssl", "3.0.10", "older 1:3.0.7-24.el9"},
		{el, "openssl", "2:1.0", "older 1:3.0.7-24.el9"},
		{el, "openssl-3.0.7-27.el9.x86_64.rpm", "", "older 1:3.0.7-24.el9"},
		{el, "openssl-1:3.0.7-24.el9.x86_64", "", "ok 1:3.0.7-24.el9"},
		{el, "glibc.x86_64", "2.34-100.el9", "older 2.34-83.el9"},
		{el, "java-1.8.0-openjdk", "", "installed 1:1.8.0.402-2.el9"},
		{el, "java-1.8.0-openjdk-1.8.0.412-1.el9", "", "older 1:1.8.0.402-2.el9"},
		{el, "lm_sensors", "3.6.0-9", "ok 3.6.0^git1-1"},
		{el, "kernel", "5.14.0-90.el9", "older 5.14.0-9.el9"},
		{el, "kernel-core-5.14.0-90.el9.x86_64", "", "older 5.14.0-9.el9"},
		{el, "kernel-headers", "5.14.0-90.el9", "ok 5.14.0-90.el9"},
		{newEL, "kernel", newEL, "ok 5.14.0-90.el9"},
		{debian, "libssl3", "3.0.11-1", "older 3.0.11-1~deb12u1"},
		{debian, "libssl3_3.0.11-1~deb12u2_amd64.deb", "", "older 3.0.11-1~deb12u1"},
		{debian, "libssl3=3.0.11-1~deb12u1", "", "ok 3.0.11-1~deb12u1"},
		{debian, "vim_2%3a9.0.1378-3_amd64.deb", "", "older 2:9.0.1378-2"},
		{debian, "vim:amd64", "9.1", "older 2:9.0.1378-2"},
		{debian, "sudo", "1.0", "the package is unpacked"},
		{debian, "linux", "6.1.90-1", "older 6.1.76-1"},
		{debian, "linux-image-amd64", "6.1.90-1", "older 6.1.76-1"},
		{debian, "linux-image-6.1.0-21-amd64_6.1.90-1_amd64.deb", "", "older 6.1.76-1"},
		{debian, "kernel", newDebian, "older 6.1.76-1"},
		{debian, "kernel", "6.1.0-21", "older 6.1.76-1"},
		{newDebian, "kernel", newDebian, "ok 6.1.90-1"},
		{"6.9.0-custom", "kernel", "6.1.90-1", "no package has the kernel 6.9.0-custom"},
		{ubuntu, "linux-image-generic", "5.15.0.91.88", "ok 5.15.0.91.88"},
		{ubuntu, "linux-image-5.15.0-92-generic", "5.15.0-92.102", "older 5.15.0-91.101"},
		{ubuntu, "kernel", ubuntu, "ok 5.15.0-91.101"},
		{suse, "kernel-default", "6.4.0-1.50.1", "older 6.4.0-1.5.2"},

		{el, "opensl", "3", `invalid package "opensl": no image of these nodes has it; did you mean openssl?`},
		{debian, "gcc-13", "", `invalid package "gcc-13": no image of these nodes has it`},
		{el, "openssl", "openssl-3.0.7-27.el9", "invalid minimum"},
		{el, "openssl", "v3.1", "invalid minimum"},
		{el, "openssl=", "", "invalid minimum"},
		{el, "openssl=3.1", "3.0", `invalid package "openssl=3.1": it has a version`},
		{el, ",", "3.0", "invalid packages"},
	} {
		s := newSite(t)
		for kernels, packages := range images {
			if slices.Contains(strings.Fields(kernels), c.kernel) {
				s.image("os", "amd64", kernels, packages...)
			}
		}
		s.set("n1", fleet.Settings{Image: ref("os")})
		s.boot("n1", "os:1", c.kernel)
		survey, err := s.survey(c.name, c.minimum)
		got := fmt.Sprint(err)
		if !errors.Is(err, fleet.ErrInvalid) {
			got = describe(survey.Packages[0].Groups[0].Now)
		}
		if !strings.HasPrefix(got, c.want) {
			t.Errorf("%s, at least %q, on %s: got %q, want %q", c.name, c.minimum, c.kernel, got, c.want)
		}
	}
}

func TestVerdictsOfNodes(t *testing.T) {
	change := func(edit func(*site, *fleet.Boot)) func(*site) {
		return func(s *site) {
			b := s.boots["n1"]
			edit(s, &b)
			s.boots["n1"] = b
		}
	}
	set := func(settings fleet.Settings) func(*site) { return func(s *site) { s.set("n1", settings) } }
	for name, c := range map[string]struct {
		do              func(*site)
		what, now, next string
	}{
		"a reboot is pending": {func(*site) {}, "zlib", "older 1-1", "ok 2-1"},
		"pinned":              {set(fleet.Settings{Image: ref("os:1")}), "zlib", "older 1-1", "older 1-1"},
		"taken back": {func(s *site) {
			s.boot("n1", "os:2", "2-1.x86_64")
			s.apply(fleet.PromoteImage{Image: "os", Version: 1})
		}, "zlib", "ok 2-1", "older 1-1"},
		"the other architecture": {func(s *site) {
			s.image("os", "arm64", "1", "rpm zlib 1-3")
			s.boot("n1", "os:3", "1")
		}, "zlib", "older 1-3", "older 1-3"},
		"the package is removed": {func(s *site) { s.image("os", "amd64", "1", "rpm a 1") }, "zlib", "older 1-1", "absent"},
		"a fixed kernel": {set(fleet.Settings{Image: ref("os"), KernelVersion: "1-1"}),
			"kernel", "older 1-1", "older 1-1"},
		"the fixed kernel was unset": {func(s *site) { s.boot("n1", "os:2", "1-1.x86_64") }, "kernel", "older 1-1", "ok 2-1"},
		"an earlier release has booted one kernel": {change(func(_ *site, b *fleet.Boot) { b.Settings = "" }),
			"kernel", "older 1-1", "ok 2-1"},
		"an earlier release has booted one of two": {
			change(func(_ *site, b *fleet.Boot) { b.Settings, b.Image = "", ref("os:2") }),
			"kernel", "the running kernel is not known", "ok 2-1"},
		"unseen": {func(s *site) { clear(s.boots) }, "zlib", "never seen", "ok 2-1"},
		"off": {change(func(s *site, b *fleet.Boot) { b.PoweredOff = s.Now }),
			"zlib", "off, or not reporting", "ok 2-1"},
		"out of sight": {change(func(_ *site, b *fleet.Boot) { b.Unconfirmed = true }),
			"zlib", "this controller is cut off", "ok 2-1"},
		"it will boot its disk": {set(fleet.Settings{LocalBoot: new(true)}), "zlib", "older 1-1", "boots its own disk"},
		"it has booted its disk": {func(s *site) {
			s.set("n1", fleet.Settings{LocalBoot: new(true)})
			s.boots["n1"] = fleet.Boot{Node: "n1", Local: true, LastSeen: s.Now}
		}, "zlib", "boots its own disk", "boots its own disk"},
		"no image": {set(fleet.Settings{}), "zlib", "older 1-1", "has no image or kernel to boot"},
		"a deleted version": {func(s *site) { s.apply(fleet.DeleteImage{Image: "os", Version: 1}) },
			"zlib", "the version was deleted", "ok 2-1"},
		"its number was used again": {change(func(s *site, b *fleet.Boot) {
			s.apply(fleet.DeleteImage{Image: "os", Force: true})
			s.Now, b.LastSeen = s.Now.Add(2*time.Hour), s.Now.Add(2*time.Hour)
			s.image("os", "amd64", "1", "rpm zlib 3-1")
		}), "zlib", "the version was deleted", "ok 3-1"},
		"no list": {func(s *site) { s.image("os", "amd64", "1") },
			"zlib", "older 1-1", "no package list: " + pkgdb.ErrNoDatabase.Error()},
		"no blob": {set(fleet.Settings{Image: ref("debian")}), "zlib", "older 1-1", "this controller lacks the image"},
	} {
		s := newSite(t)
		s.image("os", "amd64", "1-1.x86_64", "rpm zlib 1-1", "rpm kernel 1-1 x86_64")
		s.image("os", "amd64", "2-1.x86_64 1-1.x86_64", "rpm zlib 2-1", "rpm kernel 1-1 x86_64", "rpm kernel 2-1 x86_64")
		s.set("n1", fleet.Settings{Image: ref("os")})
		s.boot("n1", "os:1", "1-1.x86_64")
		c.do(s)
		survey, err := s.survey(c.what, "2")
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		g := survey.Packages[0].Groups[0]
		if describe(g.Now) != c.now || describe(g.Next) != c.next {
			t.Errorf("%s: got %q, then %q; want %q, then %q", name, describe(g.Now), describe(g.Next), c.now, c.next)
		}
		got := [...]bool{len(survey.OlderNow) > 0, len(survey.OlderNext) > 0, len(survey.Unchecked) > 0}
		want := [...]bool{g.Now.Verdict == Older, g.Next.Verdict == Older, g.Now.Verdict == Unchecked ||
			g.Next.Verdict == Unchecked}
		if got != want {
			t.Errorf("%s: the lists of nodes differ from the verdicts: %+v", name, survey)
		}
	}
}

func TestAnUnreadableImageMayHaveAnUnknownPackage(t *testing.T) {
	s := newSite(t)
	s.image("os", "amd64", "1", "rpm zlib 1-1")
	s.set("n1", fleet.Settings{Image: ref("debian")})
	s.boot("n1", "os:1", "1")
	got, err := s.survey("openssl-3.0.7-27.el9.x86_64", "")
	if err != nil || len(got.Warnings) != 1 || !slices.Equal(got.Unchecked, []string{"n1"}) {
		t.Errorf("got %+v, %v; want a warning, and n1 unchecked", got, err)
	}
}

func TestManyNodesNeedOneReadOfEachVersion(t *testing.T) {
	s := newSite(t)
	s.image("os", "amd64", "1", "rpm zlib 1-1")
	s.image("os", "amd64", "1", "rpm zlib 2-1")
	s.boot("n0", "os:1", "1")
	nodes := statetest.Nodes(10_000)
	for _, put := range nodes.Puts {
		put.Node.Image, s.boots[put.Node.Name] = ref("os"), s.boots["n0"]
	}
	s.apply(nodes)
	began := time.Now()
	got, err := s.survey("zlib", "2")
	t.Log(time.Since(began))
	if err != nil || s.reads != 2 || len(got.OlderNow) != 10_000 || len(got.Packages[0].Groups) != 1 {
		t.Errorf("got %d older nodes by %d reads, %v; want all in one group, by 2 reads", len(got.OlderNow), s.reads, err)
	}
}
