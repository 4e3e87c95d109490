//go:build system

package secureboot

import (
	"fmt"
	"maps"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/test/fakes/signed"
)

// A site has the node n1, and versions of the image os.
type site struct {
	*Cache
	state fleet.State
}

func newSite(t *testing.T, versions ...fstest.MapFS) *site {
	store, err := blob.Open(t.TempDir())
	must(t, err)
	s, key := &site{Cache: &Cache{Blobs: store, Dir: t.TempDir()}}, fleet.Secret(strings.Repeat("k", 32))
	s.state = apply(t, s.state, fleet.InitCluster{Cluster: fleet.Cluster{
		Name: "test", ID: "id", CA: []byte("ca"), CAKey: key, MeshKey: key, IDKey: key,
		Controllers: []fleet.Controller{{ID: "c1", Address: netip.MustParseAddr("10.1.0.1"), Ports: fleet.DefaultPorts}},
	}})
	file := filepath.Join(store.Dir(), "tmp", "file")
	must(t, os.WriteFile(file, signed.Program(t, "amd64", signed.Vendor, "kernel"), 0o600))
	kernel, err := store.AdoptRoot(t.Context(), file, 1<<20)
	must(t, err)
	for _, files := range versions {
		dir := t.TempDir()
		must(t, os.CopyFS(dir, files))
		if out, err := exec.CommandContext(t.Context(), "mksquashfs", dir, file).CombinedOutput(); err != nil {
			t.Fatalf("mksquashfs: %v: %s", err, out)
		}
		root, err := store.AdoptRoot(t.Context(), file, 1<<20)
		must(t, err)
		s.state = apply(t, s.state, fleet.AddImageVersion{Image: "os", Holders: []string{"c1"}, Version: fleet.ImageVersion{
			Root: root, Torrent: root, Kernel: kernel, Initramfs: root, Arch: "amd64", KernelRelease: "6.1",
		}})
	}
	return s
}

func apply(t *testing.T, s fleet.State, c fleet.Command) fleet.State {
	s, err := s.Apply(fleet.Entry{Command: c}, s.Revision()+1)
	must(t, err)
	return s
}

// moves returns those of n1 from one version to another. With 0, it has version 1 without secure_boot.
func (s *site) moves(t *testing.T, from, to int, boots ...fleet.Boot) []Move {
	with := func(version int) fleet.State {
		image := fleet.ImageRef{Name: "os", Version: max(version, 1)}
		node := fleet.Node{Name: "n1", Settings: fleet.Settings{Image: image, SecureBoot: new(version > 0)}}
		return apply(t, s.state, fleet.Put(node))
	}
	history := func(string) []fleet.Boot { return boots }
	return Change{Before: with(from), After: with(to), Nodes: []string{"n1"}, Boots: history, All: from == to}.Moves()
}

// ran returns a boot of a version through the firmware.
func ran(version int, mode fleet.SecureBootState) fleet.Boot {
	return fleet.Boot{
		Image: fleet.ImageRef{Name: "os", Version: version}, SecureBoot: mode,
		Phases: []fleet.PhaseEvent{{Phase: fleet.PhaseLoader}, {Phase: fleet.PhaseReady}},
	}
}

func kexec(version int) fleet.Boot {
	b := ran(version, fleet.SecureBootOn)
	b.Phases = b.Phases[1:]
	return b
}

// wantObstacles wants one obstacle for each text, which contains it.
func wantObstacles(t *testing.T, what string, got []Obstacle, want ...string) {
	t.Helper()
	if !slices.EqualFunc(got, want, func(o Obstacle, text string) bool { return strings.Contains(o.String(), text) }) {
		t.Errorf("%s: got %q, want %q", what, got, want)
	}
}

const on, off = fleet.SecureBootOn, fleet.SecureBootOff

func TestRevocationsAreForetold(t *testing.T) {
	s := newSite(t,
		signed.Loaders(t, signed.OldLevel, 4), signed.Loaders(t, signed.NewLevel, 5), signed.Loaders(t, signed.OldLevel, 5))
	const (
		oneWay = `n1 may have no way back from os:2 with secure_boot: after one boot of its shim, a machine no longer ` +
			`starts os:1, since it has revoked that GRUB (its "grub" has generation 4, and SBAT level 2025021800 demands 5)`
		revoked = "n1 may not boot os:1 with secure_boot: on every machine that has run it, the shim of os:2 has revoked"
	)
	for what, c := range map[string]struct {
		from, to int
		boots    []fleet.Boot
		want     []string
	}{
		"an update":                        {1, 2, []fleet.Boot{ran(1, on)}, []string{oneWay}},
		"an update of an unseen node":      {1, 2, nil, []string{oneWay}},
		"a reboot after a promotion":       {2, 2, []fleet.Boot{ran(1, on)}, []string{oneWay}},
		"a reboot after the update":        {2, 2, []fleet.Boot{ran(2, on), ran(1, on)}, nil},
		"an update that revokes nothing":   {3, 2, []fleet.Boot{ran(3, on)}, nil},
		"the first use of Secure Boot":     {0, 2, []fleet.Boot{ran(1, "")}, nil},
		"a rollback":                       {2, 1, []fleet.Boot{ran(2, on)}, []string{revoked}},
		"a rollback of an unseen node":     {2, 1, nil, []string{revoked}},
		"a rollback after a failed boot":   {2, 1, []fleet.Boot{{}, ran(1, on)}, []string{revoked}},
		"a rollback before any boot":       {2, 1, []fleet.Boot{ran(1, on)}, nil},
		"a rollback across an older shim":  {3, 1, []fleet.Boot{ran(3, on), ran(2, on)}, []string{revoked}},
		"a rollback that kexec has hidden": {1, 1, []fleet.Boot{kexec(1), ran(2, on)}, []string{revoked}},
		"a rollback that has worked":       {1, 1, []fleet.Boot{ran(1, on), kexec(2)}, nil},
		"a rollback with Secure Boot off":  {2, 1, []fleet.Boot{ran(2, off), ran(2, on)}, nil},
	} {
		wantObstacles(t, what, s.Obstacles(t.Context(), s.moves(t, c.from, c.to, c.boots...)).Likely, c.want...)
	}
}

func TestNewerLoadersInTheDirectoryEndARevocation(t *testing.T) {
	s := newSite(t, signed.Loaders(t, signed.OldLevel, 4), signed.Loaders(t, signed.NewLevel, 5))
	moves, place := s.moves(t, 1, 1, ran(2, on)), filepath.Join(s.Dir, "os")
	newer, err := signed.Loaders(t, signed.NewLevel, 5).Sub(signed.LoaderDir)
	must(t, err)
	synctest.Test(t, func(t *testing.T) {
		wantObstacles(t, "at first", s.Revoked(t.Context(), moves), "distribution into "+place+" on each controller")
		must(t, os.CopyFS(place, newer))
		time.Sleep(cacheTime + time.Second)
		wantObstacles(t, "afterwards", s.Revoked(t.Context(), moves))
	})
}

func TestAChainThatRevokesItselfIsNotServed(t *testing.T) {
	ancient := signed.Loaders(t, signed.NewLevel, 5)
	ancient[signed.LoaderDir+"/grubx64.efi"].Data = signed.Program(t, "amd64", signed.Vendor, tftpMark)
	s := newSite(t, signed.Loaders(t, signed.NewLevel, 4), ancient)
	for number, want := range map[int]string{
		1: `its shim revokes its own GRUB (its "grub" has generation 4`,
		2: "its shim revokes its own GRUB (it is too old to have SBAT data)",
	} {
		moves := s.moves(t, 0, number)
		wantObstacles(t, fmt.Sprint("version ", number), s.Obstacles(t.Context(), moves).SelfRevoked, want)
		if chain, err := s.Chain(t.Context(), "os", moves[0].next.ImageVersion); err == nil || chain.Shim.Data != nil {
			t.Errorf("version %d: got a shim of %d bytes and %v, want a refusal", number, len(chain.Shim.Data), err)
		}
	}
}

func TestShimsThatFirmwareMayNotTrustAreNamed(t *testing.T) {
	by := func(cas ...string) fstest.MapFS { return signed.Loaders(t, signed.OldLevel, 4, cas...) }
	s := newSite(t, by(microsoft2011, microsoft2023), by(microsoft2023), by(microsoft2011), by("Site"), by("Site"))
	for what, c := range map[string]struct {
		from, to int
		boots    []fleet.Boot
		want     []string
	}{
		"both CAs":             {0, 1, nil, nil},
		"the new CA only":      {0, 2, nil, []string{"signed only by Microsoft's CA of 2023"}},
		"a CA is added":        {3, 1, nil, nil},
		"the old CA is lost":   {1, 2, []fleet.Boot{ran(1, on)}, []string{`lacks the signature by "` + microsoft2011}},
		"the new CA is lost":   {1, 3, []fleet.Boot{ran(1, on)}, []string{`lacks the signature by "` + microsoft2023}},
		"a CA that has worked": {1, 2, []fleet.Boot{ran(1, on), ran(2, on)}, nil},
		"the site's CA":        {1, 4, nil, []string{"has no signature of Microsoft"}},
		"the site's again":     {4, 5, []fleet.Boot{ran(4, on)}, nil},
	} {
		wantObstacles(t, what, s.Obstacles(t.Context(), s.moves(t, c.from, c.to, c.boots...)).Likely, c.want...)
	}
}

func TestModulesAreUntrustedUntilTheirKeyIsEnrolled(t *testing.T) {
	const dir = "lib/modules/6.1/"
	kernel := signed.NewKey(t, "Build")
	build := func(key signed.Key) fstest.MapFS {
		image := signed.Loaders(t, signed.OldLevel, 4)
		var listed string
		for _, m := range []struct {
			file string
			data []byte
		}{
			{"kernel/loop.ko", kernel.Sign(t, nil)},
			{"extra/zfs.ko", kernel.Sign(t, nil)},
			{"extra/vendor.ko", signed.Module(t, signed.Vendor)},
			{"updates/mlx5_core.ko", key.Sign(t, nil)},
			{"updates/nvidia.ko", key.Sign(t, nil)},
			{"extra/ice.ko", []byte("module")},
		} {
			image[dir+m.file], listed = &fstest.MapFile{Data: m.data}, listed+m.file+":\n"
		}
		maps.Copy(image, fstest.MapFS{
			dir + "modules.dep": {Data: []byte(listed)}, dir + "kernel/mlx5_core.ko": {Data: kernel.Sign(t, nil)},
		})
		return image
	}
	first, second := signed.NewKey(t, "DKMS"), signed.NewKey(t, "DKMS")
	s := newSite(t, build(first), build(second))
	check := func(what string, version int, want ...string) {
		t.Helper()
		got, err := s.UntrustedModules(t.Context(), s.moves(t, 0, version))
		must(t, err)
		wantObstacles(t, what, got, want...)
	}
	const (
		dkms = `the modules mlx5_core, nvidia are signed by "DKMS", which is not the kernel's key, so machines refuse ` +
			"them unless it is enrolled; a node that boots by mlx5_core then falls back to the kernel's own driver"
		unsigned = "ice are not signed, so machines refuse them; a node that boots by ice then reaches no controller"
	)
	check("at first", 1, dkms, unsigned)
	must(t, os.CopyFS(filepath.Join(s.Dir, enrolledDir), fstest.MapFS{"mok.pub": {Data: first.Certificate.Raw}}))
	check("with the certificate", 1, unsigned)
	check("a build with a new key of the same name", 2, dkms, unsigned)
}
