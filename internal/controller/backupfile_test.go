package controller

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// backupsOf returns the backups of a controller that has a state, and has seen no boots.
func backupsOf(d dir, state fleet.State, blobs *blob.Store, hasQuorum bool) *backups {
	read := func(_ context.Context, c fleet.Consistency) (fleet.State, error) {
		if !hasQuorum && c != fleet.Stale {
			return fleet.State{}, fleet.ErrUnavailable
		}
		return state, nil
	}
	noBoots := func(string) []fleet.Boot { return nil }
	return &backups{dir: d, read: read, boots: noBoots, blobs: blobs, version: "test", now: time.Now}
}

// withVersion returns a state with another current version of debian. Only its root is new, and blobs lack that.
func withVersion(t *testing.T, state fleet.State, root string) fleet.State {
	t.Helper()
	img, _ := state.Image("debian")
	v := img.CurrentVersion()
	v.Number, v.Root = 0, fleet.Blob{Digest: sha256.Sum256([]byte(root)), Size: int64(len(root))}
	return statetest.Apply(t, state, &fleet.AddImageVersion{Image: "debian", Holders: []string{"head1"}, Version: v})
}

// withRoot is withVersion, but also stores the root.
func withRoot(t *testing.T, state fleet.State, blobs *blob.Store, root string) fleet.State {
	t.Helper()
	w, err := blobs.Create()
	must(t, err)
	defer w.Abort()
	_, err = io.WriteString(w, root)
	must(t, err)
	_, err = w.Commit()
	must(t, err)
	return withVersion(t, state, root)
}

// verified makes a backup as the command line does.
func verified(t *testing.T, from *backups, images api.BackupImages) (Backup, []byte) {
	t.Helper()
	var out bytes.Buffer
	must(t, from.Write(t.Context(), &out, api.BackupOptions{Images: images, Incomplete: true}))
	b, err := VerifyBackup(bytes.NewReader(out.Bytes()), images)
	must(t, err)
	return b, out.Bytes()
}

func TestWhatABackupContains(t *testing.T) {
	t.Parallel()
	d, first, blobs := initialised(t)
	second, lacking := withRoot(t, first, blobs, "second"), withVersion(t, first, "absent")
	corrupt := withRoot(t, first, blobs, "corrupt")
	file := d.path("blobs", fleet.Digest(sha256.Sum256([]byte("corrupt"))).String())
	must(t, errors.Join(os.Remove(file), os.WriteFile(file, []byte("Corrupt"), 0o444)))
	for name, c := range map[string]struct {
		state     fleet.State
		hasQuorum bool
		images    api.BackupImages
		lacks     []string // when it is restored
		gap       string
	}{
		"the default":           {second, true, api.UsedImages, []string{"debian:1"}, ""},
		"all images":            {second, true, api.AllImages, nil, ""},
		"no images":             {lacking, true, api.NoImages, []string{"debian:1", "debian:2"}, ""},
		"no quorum":             {first, false, api.UsedImages, nil, "no quorum"},
		"a missing image":       {lacking, true, api.AllImages, []string{"debian:2"}, "(debian:2)"},
		"a corrupt image":       {corrupt, true, api.AllImages, []string{"debian:2"}, "(debian:2)"},
		"a missing, unused one": {withRoot(t, lacking, blobs, "third"), true, "", []string{"debian:1", "debian:2"}, ""},
	} {
		from := backupsOf(d, c.state, blobs, c.hasQuorum)
		b, content := verified(t, from, c.images)
		if gaps := b.Gaps(); (gaps == "") != (c.gap == "") || !strings.Contains(gaps, c.gap) {
			t.Errorf("%s: got the gaps %q, want %q", name, gaps, c.gap)
		}
		if err := from.Write(t.Context(), io.Discard, api.BackupOptions{Images: c.images}); (err == nil) != (c.gap == "") {
			t.Errorf("%s, for a client that wants it complete: got %v", name, err)
		}
		restored, err := checkBackup(bytes.NewReader(content))
		must(t, err)
		plan := restored.plan(RestoreOptions{ID: "head1", Address: loopback})
		warns := strings.Contains(strings.Join(plan.Steps, "\n"), "without a quorum")
		if !slices.Equal(plan.MissingBlobs, c.lacks) || warns == c.hasQuorum {
			t.Errorf("%s: got the steps %q, want it to lack %q", name, plan.Steps, c.lacks)
		}
	}
}

func TestNoBackupReplacesABetterOne(t *testing.T) {
	t.Parallel()
	d, first, blobs := initialised(t)
	later := statetest.Apply(t, first, fleet.Put(fleet.Node{Name: "n2"}))
	second, lacking := withRoot(t, first, blobs, "second"), withVersion(t, first, "absent")
	otherDir, otherState, otherBlobs := initialised(t)
	cluster, _ := first.Cluster()
	reset := fleet.Entry{Command: fleet.ReplaceControllers{Controllers: cluster.Controllers}}
	reset.At = time.Now().Add(-time.Hour)
	restored, err := first.Apply(reset, first.Revision()+1)
	must(t, err)
	type night struct {
		from   *backups
		images api.BackupImages
	}
	whole := func(s fleet.State) night { return night{from: backupsOf(d, s, blobs, true)} }
	cutOff := func(s fleet.State) night { return night{from: backupsOf(d, s, blobs, false)} }
	yesterday := func(n night) night {
		n.from.now = func() time.Time { return time.Now().Add(-24 * time.Hour) }
		return n
	}
	with := func(images api.BackupImages, n night) night { return night{n.from, images} }
	other := night{from: backupsOf(otherDir, otherState, otherBlobs, true)}
	for name, c := range map[string]struct {
		nights []night
		want   string // the file of each night
	}{
		"complete ones":         {[]night{whole(later), whole(first), with(api.NoImages, whole(first))}, "f f f"},
		"an older state":        {[]night{whole(later), cutOff(first), cutOff(first), whole(later)}, "f 1 1 f"},
		"an older one restored": {[]night{yesterday(whole(later)), whole(restored), whole(restored)}, "f 1 1"},
		"the same one restored": {[]night{yesterday(whole(first)), whole(restored)}, "f f"},
		"a newer state":         {[]night{whole(first), cutOff(later)}, "f f"},
		"a missing image":       {[]night{whole(first), whole(lacking), whole(lacking)}, "f 1 1"},
		"a better extra file":   {[]night{whole(second), whole(lacking), cutOff(first), cutOff(first)}, "f 1 2 2"},
		"a small one, cut off":  {[]night{cutOff(first), with(api.NoImages, cutOff(later))}, "f 1"},
		"after a small one":     {[]night{with(api.NoImages, whole(first)), whole(lacking)}, "f f"},
		"a new gap":             {[]night{cutOff(first), whole(lacking)}, "f 1"},
		"the same gaps":         {[]night{cutOff(first), cutOff(second)}, "f f"},
		"another cluster":       {[]night{other, whole(first), cutOff(first), other}, "f 1 1 f"},
	} {
		asked := filepath.Join(t.TempDir(), "f")
		must(t, os.WriteFile(asked, []byte("no backup"), 0o600))
		var got []string
		for _, n := range c.nights {
			b, content := verified(t, n.from, n.images)
			file, reason := b.Destination(asked)
			if (file == asked) != (reason == "") {
				t.Errorf("%s: got %s for the reason %q", name, file, reason)
			}
			must(t, os.WriteFile(file, content, 0o600))
			got = append(got, strings.TrimPrefix(filepath.Base(file), "f.extra-"))
		}
		if got := strings.Join(got, " "); got != c.want {
			t.Errorf("%s: got the files %q, want %q", name, got, c.want)
		}
	}
}

func TestADryRunFailsAsTheRestoreDoes(t *testing.T) {
	t.Parallel()
	d, state, blobs := initialised(t)
	good := backUp(t, d, state, blobs, true)
	content, err := os.ReadFile(good)
	must(t, err)
	seal, err := d.read("keys", "seal.key")
	must(t, err)
	// changed replaces the content of an entry, and its checksum in SHA256SUMS.
	changed := func(was, is []byte) func(*RestoreOptions) {
		sum := func(b []byte) []byte { return fmt.Appendf(nil, "%x  ", sha256.Sum256(b)) }
		at := bytes.LastIndex(content, append(bytes.Clone(was), 0))
		other := slices.Concat(content[:at], is, content[at+len(was):])
		file := filepath.Join(t.TempDir(), "changed")
		must(t, os.WriteFile(file, bytes.Replace(other, sum(was), sum(is), 1), 0o600))
		return func(o *RestoreOptions) { o.File = file }
	}
	pipe, input, err := os.Pipe()
	must(t, err)
	defer pipe.Close()
	defer input.Close()
	for name, c := range map[string]struct {
		given func(*RestoreOptions)
		want  error
	}{
		"a damaged seal key": {changed(seal, append([]byte{seal[0] ^ 1}, seal[1:]...)), ErrBackup},
		"another blob":       {changed([]byte("torrent"), []byte("Torrent")), ErrBackup},
		"a pipe":             {func(o *RestoreOptions) { o.File = fmt.Sprint("/dev/fd/", pipe.Fd()) }, fleet.ErrInvalid},
		"a foreign address":  {func(o *RestoreOptions) { o.Address = netip.MustParseAddr("192.0.2.1") }, fleet.ErrInvalid},
		"a used directory":   {func(o *RestoreOptions) { o.Dir = filepath.Dir(good) }, fleet.ErrInvalid},
		"below a file":       {func(o *RestoreOptions) { o.Dir = filepath.Join(good, "new") }, syscall.ENOTDIR},
		"nothing":            {func(*RestoreOptions) {}, nil},
	} {
		parent := t.TempDir()
		o := RestoreOptions{
			Dir: filepath.Join(parent, "lib", "new"), File: good, ID: "head1", Address: loopback, Ports: fleet.DefaultPorts,
		}
		c.given(&o)
		for _, o.DryRun = range []bool{true, false} {
			if left, _ := os.ReadDir(parent); len(left) > 0 {
				t.Errorf("%s: the dry run has left %v", name, left)
			}
			if _, err := Restore(t.Context(), o); !errors.Is(err, c.want) {
				t.Errorf("%s, dry run %t: got %v, want %v", name, o.DryRun, err, c.want)
			}
		}
	}
	if err := dir(t.TempDir()).checkRoom(map[string]int64{"huge": 1 << 60}); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("images that are larger than the disk: got %v, want %v", err, syscall.ENOSPC)
	}
}
