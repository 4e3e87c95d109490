package api

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/identity"
)

// TestImagesThatNodesRunStay has nodes that run debian:1 and would boot debian:2 next: the first is what a rollback needs.
func TestImagesThatNodesRunStay(t *testing.T) {
	rig := newRig(t)
	second := fleet.ImageVersion{Root: blob(11), Torrent: blob(12), Kernel: blob(13), Initramfs: blob(14), Arch: "amd64"}
	propose(t, rig.memory, fleet.AddImageVersion{Image: "debian", Version: second, Holders: []string{"head"}},
		putNodes(fleet.Node{Name: "n2", Settings: fleet.Settings{Image: fleet.ImageRef{Name: "debian"}}}, fleet.Node{Name: "n3"}, fleet.Node{Name: "n4"}))
	now := time.Now()
	ran := fleet.ImageRef{Name: "debian", Version: 1}
	for name, b := range map[string]fleet.Boot{
		"n2": {LastSeen: now, Image: ran}, "n3": {LastSeen: now, Image: ran},
		"n4":   {LastSeen: now.Add(-time.Hour), Image: ran}, // silent
		"gone": {LastSeen: now, Image: ran},                 // deleted
	} {
		rig.latest[name] = b
	}
	c := rig.local(t)
	first := fleet.ImageRef{Name: "debian", Version: 1}
	for _, dry := range []bool{true, false} {
		_, err := c.DeleteImage(t.Context(), first, false, ChangeOptions{DryRun: dry})
		if !errors.Is(err, fleet.ErrInUse) || !strings.Contains(err.Error(), "image debian:1: in use by nodes n[2-3], which run it now; ") || !strings.Contains(err.Error(), "--force") {
			t.Errorf("dry run %t: %v, want ErrInUse with the nodes", dry, err)
		}
	}
	if _, err := c.DeleteImage(t.Context(), fleet.ImageRef{Name: "debian", Version: 2}, false, ChangeOptions{}); !errors.Is(err, fleet.ErrInUse) || !strings.Contains(err.Error(), "by node n2, which boot it next") {
		t.Errorf("what n2 boots next: %v, want ErrInUse", err)
	}
	if _, err := c.DeleteImage(t.Context(), first, true, ChangeOptions{}); err != nil {
		t.Errorf("by force: %v", err)
	}
	if img, _ := rig.State().Image("debian"); len(img.Versions) != 1 || img.CurrentVersion().Number != 2 {
		t.Errorf("left is %+v, want version 2", img.Versions)
	}
}

// newVersions serves debian:1 and, staged, debian:2. Nodes g1 to g4 boot debian:1 by profile all; g4 has it as a fixed version. g1, g2 and
// g4 run it, g3 is off.
func newVersions(t *testing.T) *rig {
	t.Helper()
	rig := newSite(t)
	propose(t, rig.memory, putProfile(fleet.Profile{Name: "all", Profiles: []string{"gpu"}, Settings: fleet.Settings{Image: fleet.ImageRef{Name: "debian"}}}),
		fleet.AddImageVersion{Image: "debian", Stage: true, Version: fleet.ImageVersion{Root: blob(11), Torrent: blob(12), Kernel: blob(13), Initramfs: blob(14), Arch: "amd64"}, Holders: []string{"head"}})
	for _, name := range []string{"g1", "g2", "g4"} {
		rig.latest[name] = fleet.Boot{Node: name, LastSeen: time.Now(), Phases: bootTo(fleet.PhaseReady, 0).Phases, Image: fleet.ImageRef{Name: "debian", Version: 1}}
	}
	return rig
}

func TestChangesNameTheVersionsThatNodesBootNext(t *testing.T) {
	first, second := fleet.ImageRef{Name: "debian", Version: 1}, fleet.ImageRef{Name: "debian", Version: 2}
	setImage := func(kind, names, image string) func(*Client, ChangeOptions) (Change, error) {
		return func(c *Client, o ChangeOptions) (Change, error) {
			return PatchConfig.Send(t.Context(), c, Patch{Kind: kind, Select: names, Set: fieldValues("image", image)}, o)
		}
	}
	for what, c := range map[string]struct {
		do   func(*Client, ChangeOptions) (Change, error)
		want []NextBoot
	}{
		"a promotion": {func(c *Client, o ChangeOptions) (Change, error) {
			return PromoteImage.Send(t.Context(), c, None{}, o, second.String())
		},
			[]NextBoot{{second, first, []string{"g1", "g2"}}, {second, fleet.ImageRef{}, []string{"g3"}}}},
		"nodes that get a version":      {setImage("node", "g[1-4]", "debian:2"), []NextBoot{{second, first, []string{"g1", "g2", "g4"}}}},
		"a profile that gets one":       {setImage("profile", "all", "debian:2"), []NextBoot{{second, first, []string{"g1", "g2"}}}},
		"nodes that get what they have": {setImage("node", "g[1-4]", "debian:1"), nil},
		"new nodes": {func(c *Client, o ChangeOptions) (Change, error) {
			return PatchConfig.Send(t.Context(), c,
				Patch{Kind: "node", Select: "x1", Create: true, Set: fieldValues("image", "debian:2")}, o)
		}, nil},
		"a current version that is gone": {func(c *Client, o ChangeOptions) (Change, error) { return c.DeleteImage(t.Context(), first, true, o) },
			[]NextBoot{{second, first, []string{"g1", "g2"}}, {second, fleet.ImageRef{}, []string{"g3"}}}},
	} {
		client := newVersions(t).local(t)
		for _, dry := range []bool{true, false} {
			got, err := c.do(client, ChangeOptions{DryRun: dry})
			if diff := cmp.Diff(c.want, got.Boots); err != nil || diff != "" {
				t.Errorf("%s, dry run %t: %v (-want +got):\n%s", what, dry, err, diff)
			}
			for _, d := range got.Changed {
				if c.want == nil && slices.ContainsFunc(d.Fields, func(f Field) bool { return f.Needs != "" }) {
					t.Errorf("%s: %s is to reboot for the image that it has", what, d.Name)
				}
			}
		}
	}
}

func TestARollbackNamesWhatImagesWere(t *testing.T) {
	rig := newVersions(t)
	c := rig.local(t)
	then := rig.State().Revision()
	if _, err := PromoteImage.Send(t.Context(), c, None{}, ChangeOptions{}, "debian:2"); err != nil {
		t.Fatal(err)
	}
	got, err := RollbackConfig.Send(t.Context(), c, RollbackRequest{Revision: then}, ChangeOptions{})
	if want := fmt.Sprintf("image debian stays as it is: at revision %d the current version was 1; samara image promote debian:1", then); err != nil || !slices.Equal(got.Warnings, []string{want}) {
		t.Errorf("%q, %v; want %q", got.Warnings, err, want)
	}
}

func TestImagesHaveTheirNodes(t *testing.T) {
	rig := newVersions(t)
	c := rig.local(t)
	first, second := fleet.ImageRef{Name: "debian", Version: 1}, fleet.ImageRef{Name: "debian", Version: 2}
	if _, err := PromoteImage.Send(t.Context(), c, None{}, ChangeOptions{}, second.String()); err != nil {
		t.Fatal(err)
	}
	all := []NextBoot{{second, first, []string{"g1", "g2"}}, {second, fleet.ImageRef{}, []string{"g3"}}, {first, first, []string{"g4"}}}
	for ref, want := range map[fleet.ImageRef][]NextBoot{{Name: "debian"}: all, first: {all[0], all[2]}, second: all[:2]} {
		if got, err := GetImage.Get(t.Context(), c, ref.String()); err != nil || !cmp.Equal(got.Boots, want) {
			t.Errorf("%s: %+v, %v; want %+v", ref, got.Boots, err, want)
		}
	}
	if got, err := ListImages.Get(t.Context(), c); err != nil || len(got) != 1 || !cmp.Equal(got[0].Boots, all) {
		t.Errorf("all: %+v, %v; want %+v", got, err, all)
	}
}

func TestChangesWarnOfKernelsThatAreNotThere(t *testing.T) {
	rig := newRig(t)
	c := rig.local(t)
	v := fleet.ImageVersion{Root: blob(11), Torrent: blob(12), Kernel: blob(13), Initramfs: blob(14), Arch: "amd64", KernelRelease: "6.12",
		Kernels: []fleet.Kernel{{Name: "6.1", Kernel: blob(15), Initramfs: blob(16)}}}
	propose(t, rig.memory, fleet.AddImageVersion{Image: "two", Version: v, Holders: []string{"head"}})
	asks := func(name, kernel string) fleet.Node {
		return fleet.Node{Name: name, Settings: fleet.Settings{Image: fleet.ImageRef{Name: "two"}, KernelVersion: kernel}}
	}
	want := []string{"node n[2-3] cannot boot: image two:1: kernel 5: not found; it has 6.12, 6.1; " +
		"samara node set 'n[2-3]' --kernel-version RELEASE"}
	for _, dry := range []bool{true, false} {
		got, err := c.Edit(t.Context(), putNodes(asks("n2", "5"), asks("n3", "5"), asks("n4", "6.1"), asks("n5", "")), ChangeOptions{DryRun: dry})
		if err != nil || !slices.Equal(got.Warnings, want) {
			t.Errorf("dry run %t: %q, %v; want %q", dry, got.Warnings, err, want)
		}
	}
	got, err := c.Edit(t.Context(), fleet.Put(fleet.Node{Name: "n2", Settings: fleet.Settings{Rack: "r1"}}), ChangeOptions{})
	if err != nil || len(got.Warnings) > 0 {
		t.Errorf("a change of the rack: %q, %v; want no warning", got.Warnings, err)
	}
}

func TestNodesWhoseImageIsGoneAreNamed(t *testing.T) {
	rig := newRig(t)
	c := rig.local(t)
	boots := fleet.Settings{Image: fleet.ImageRef{Name: "debian"}}
	propose(t, rig.memory, putNodes(fleet.Node{Name: "n2", Settings: boots}, fleet.Node{Name: "n3", Settings: boots}, fleet.Node{Name: "n4"}))
	want := []string{`node n[2-3] cannot boot: image "debian": not found; samara node set 'n[2-3]' --image NAME`}
	for _, dry := range []bool{true, false} {
		got, err := c.DeleteImage(t.Context(), fleet.ImageRef{Name: "debian"}, true, ChangeOptions{DryRun: dry})
		if err != nil || !slices.Equal(got.Warnings, want) {
			t.Errorf("dry run %t: %q, %v; want %q", dry, got.Warnings, err, want)
		}
	}
	status, err := c.Status(t.Context())
	if err != nil || !slices.ContainsFunc(status.Problems, func(p Problem) bool { return p.What == want[0] }) {
		t.Errorf("status: %+v, %v; want %q", status.Problems, err, want)
	}
	e, err := ExplainNode.Get(t.Context(), c, "n2")
	if err != nil || len(e.Obstacles) == 0 || slices.ContainsFunc(e.Notes, func(n string) bool { return slices.Contains(e.Obstacles, n) }) {
		t.Errorf("explain: %+v, %v; want the reason once", e, err)
	}
}

func admin(t *testing.T, r *rig) *Client {
	return r.remote(t, identity.ClusterAdmin())
}

func TestImportOfAStream(t *testing.T) {
	rig := newRig(t)
	const files, content = 40, 100_000
	rig.imports = func(_ context.Context, r ImportRequest, progress func(Progress)) (fleet.ImageVersion, error) {
		if r.Name != "noble" || r.Source != "a pipe" || r.Author != "admin/admin" || r.Message != "try it" {
			return fleet.ImageVersion{}, fmt.Errorf("%w request: %+v", fleet.ErrInvalid, r)
		}
		in := tar.NewReader(r.Tar)
		total := 0
		for {
			if _, err := in.Next(); errors.Is(err, io.EOF) {
				return fleet.ImageVersion{Number: 7, Root: fleet.Blob{Digest: fleet.Digest{9}, Size: int64(total)}}, nil
			} else if err != nil {
				return fleet.ImageVersion{}, err
			}
			n, err := drain(in)
			if err != nil {
				return fleet.ImageVersion{}, err
			}
			total += n
			progress(Progress{Step: "read", Done: int64(total)})
		}
	}
	pr, pw := io.Pipe()
	heard := make(chan struct{})
	go func() {
		w := tar.NewWriter(pw)
		for i := range files {
			if i == files/2 {
				<-heard // the answer flows while the request does
			}
			err := w.WriteHeader(&tar.Header{Name: fmt.Sprint(i), Size: content, Mode: 0o644})
			if err == nil {
				_, err = w.Write(make([]byte, content))
			}
			if err != nil {
				pw.CloseWithError(err)
				return
			}
		}
		pw.CloseWithError(w.Close())
	}()
	lines := 0
	v, err := admin(t, rig).ImportImage(t.Context(), "noble", ImageSource{WriteTar: copyOf(pr), Name: "a pipe"}, "try it", func(p Progress) {
		if lines++; lines == 1 {
			close(heard)
		}
		if p.Step != "read" || p.Done <= 0 {
			t.Errorf("progress %+v", p)
		}
	})
	if err != nil || v.Number != 7 || v.Root.Size != files*content {
		t.Errorf("ImportImage: %+v, %v; want version 7 of %d bytes", v, err, files*content)
	}
}

// copyOf returns a function for Source.WriteTar.
func copyOf(r io.Reader) func(io.Writer) error {
	return func(w io.Writer) error {
		_, err := io.Copy(w, r)
		return err
	}
}

func TestImportSaysWhyItsSourceFails(t *testing.T) {
	rig := newRig(t)
	rig.imports = func(_ context.Context, r ImportRequest, _ func(Progress)) (fleet.ImageVersion, error) {
		_, err := drain(r.Tar)
		return fleet.ImageVersion{}, err
	}
	torn := errors.New("the disk is torn")
	source := ImageSource{WriteTar: func(w io.Writer) error {
		_, err := io.WriteString(w, "the first files")
		return errors.Join(err, torn)
	}}
	if _, err := admin(t, rig).ImportImage(t.Context(), "noble", source, "", func(Progress) {}); !errors.Is(err, torn) {
		t.Errorf("got %v, want %v", err, torn)
	}
}

func TestImportTellsEveryWarning(t *testing.T) {
	rig := newRig(t)
	rig.imports = func(_ context.Context, _ ImportRequest, progress func(Progress)) (fleet.ImageVersion, error) {
		for i := range 3 {
			progress(Progress{Step: "read", Done: int64(i)})
			progress(Progress{Warning: fmt.Sprint("no ", i)})
		}
		return fleet.ImageVersion{Number: 1}, nil
	}
	var told []string
	last := Progress{}
	if _, err := rig.local(t).ImportImage(t.Context(), "noble", ImageSource{WriteTar: copyOf(strings.NewReader("tar"))}, "", func(p Progress) {
		if p.Warning != "" {
			told = append(told, p.Warning)
			return
		}
		last = p
	}); err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(told, ", "); got != "no 0, no 1, no 2" || last.Done != 2 {
		t.Errorf("told %q and %+v; want every warning and the last progress", got, last)
	}
}

func TestImportThatFails(t *testing.T) {
	rig := newRig(t)
	rig.imports = func(_ context.Context, r ImportRequest, _ func(Progress)) (fleet.ImageVersion, error) {
		_, err := io.CopyN(io.Discard, r.Tar, 10)
		return fleet.ImageVersion{}, errors.Join(fmt.Errorf("%w tar: no kernel in it", fleet.ErrInvalid), err)
	}
	// Most of the stream is never read: the client must learn of the error all the same.
	_, err := admin(t, rig).ImportImage(t.Context(), "noble", ImageSource{WriteTar: copyOf(strings.NewReader(strings.Repeat("x", 64<<20)))}, "", func(Progress) {})
	if !errors.Is(err, fleet.ErrInvalid) || !strings.Contains(err.Error(), "no kernel") {
		t.Errorf("ImportImage: %v, want ErrInvalid that tells of the kernel", err)
	}
}

func TestImportEndsWithItsClient(t *testing.T) {
	for what, from := range map[string]func(*testing.T) ImageSource{
		"of a stream that is read": func(*testing.T) ImageSource { return ImageSource{WriteTar: copyOf(strings.NewReader("short"))} },
		"of a stream that hangs": func(t *testing.T) ImageSource {
			r, w := io.Pipe()
			t.Cleanup(func() { _ = w.Close() })
			return ImageSource{WriteTar: copyOf(r)}
		},
	} {
		t.Run(what, func(t *testing.T) {
			rig := newRig(t)
			started, ended := make(chan struct{}), make(chan error, 1)
			rig.imports = func(ctx context.Context, r ImportRequest, progress func(Progress)) (fleet.ImageVersion, error) {
				progress(Progress{Step: "read", Done: 1})
				close(started)
				if _, err := drain(r.Tar); err != nil {
					ended <- err
					return fleet.ImageVersion{}, err
				}
				<-ctx.Done()
				ended <- ctx.Err()
				return fleet.ImageVersion{}, ctx.Err()
			}
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			asked := make(chan error, 1)
			c := rig.local(t)
			source := from(t)
			go func() {
				_, err := c.ImportImage(ctx, "noble", source, "", func(Progress) {})
				asked <- err
			}()
			<-started
			cancel()
			if err := <-asked; !errors.Is(err, context.Canceled) {
				t.Errorf("ImportImage: %v, want Canceled", err)
			}
			select {
			case err := <-ended:
				if err == nil {
					t.Error("the import went on without its client")
				}
			case <-time.After(30 * time.Second):
				t.Fatal("the import did not notice that its client left")
			}
		})
	}
}

func TestImportsAreBounded(t *testing.T) {
	rig := newRig(t)
	started, release := make(chan struct{}), make(chan struct{})
	rig.imports = func(context.Context, ImportRequest, func(Progress)) (fleet.ImageVersion, error) {
		started <- struct{}{}
		<-release
		return fleet.ImageVersion{}, nil
	}
	c := rig.local(t)
	ended := make(chan error, maxLongRequests)
	for range maxLongRequests {
		go func() {
			_, err := c.ImportImage(t.Context(), "noble", ImageSource{WriteTar: copyOf(strings.NewReader("tar"))}, "", func(Progress) {})
			ended <- err
		}()
		<-started
	}
	if _, err := c.ImportImage(t.Context(), "noble", ImageSource{WriteTar: copyOf(strings.NewReader("tar"))}, "", func(Progress) {}); !errors.Is(err, fleet.ErrUnavailable) {
		t.Errorf("one import too many: %v, want fleet.ErrUnavailable", err)
	}
	close(release)
	for range maxLongRequests {
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}
}

func TestANodeThatHasBootedAndLostItsImageIsAProblem(t *testing.T) {
	rig := newRig(t)
	propose(t, rig.memory, putNodes(fleet.Node{Name: "new"}))
	rig.latest["n1"] = fleet.Boot{Node: "n1", Image: fleet.ImageRef{Name: "debian", Version: 1}}
	problems, err := rig.local(t).Problems(t.Context(), "image-missing", false)
	if err != nil || len(problems) != 1 || !slices.Equal(problems[0].Nodes, []string{"n1"}) {
		t.Errorf("got %v, %v; want n1, and not the node that never booted", problems, err)
	}
}

func TestAForcedDeleteNamesTheNodesThatRunTheImage(t *testing.T) {
	rig := newRig(t)
	rig.latest["n1"] = fleet.Boot{Image: fleet.ImageRef{Name: "debian", Version: 1}, LastSeen: time.Now()}
	got, err := rig.local(t).DeleteImage(t.Context(), fleet.ImageRef{Name: "debian"}, true, ChangeOptions{DryRun: true})
	if err != nil || len(got.Warnings) != 1 || !strings.HasPrefix(got.Warnings[0], "n1: running image debian now") {
		t.Errorf("got %q, %v; want a warning about n1", got.Warnings, err)
	}
}
