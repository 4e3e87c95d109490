package reconcile

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/overlay/drift"
)

// A listing describes files by path: "MODE CONTENT" for a regular file, "MODE/" for a directory, "->TARGET" for a link,
// and in an overlay "absent" or "implicit".
type listing map[string]string

func must(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// files returns a listing as files of an overlay that belong to the user who runs the test.
func (l listing) files(overlay string, runtime bool) (all []fleet.NodeFile) {
	for _, name := range slices.Sorted(maps.Keys(l)) {
		f := fleet.NodeFile{Path: name, Overlay: overlay, Runtime: runtime}
		f.Owner, f.Group = strconv.Itoa(os.Geteuid()), strconv.Itoa(os.Getegid())
		mode, content, _ := strings.Cut(l[name], " ")
		f.Mode, _ = fleet.ParsePermissions(strings.TrimSuffix(mode, "/")) // only files and directories have one
		switch target, link := strings.CutPrefix(l[name], "->"); {
		case link:
			f.Type, f.Target = fleet.TypeLink, target
		case mode == "absent":
			f.Type = fleet.TypeAbsent
		case mode == "implicit":
			f.Type, f.Mode, f.Implicit = fleet.TypeDirectory, 0o750, true
		case strings.HasSuffix(mode, "/"):
			f.Type = fleet.TypeDirectory
		default:
			f.Content = []byte(content)
		}
		all = append(all, f)
	}
	return all
}

// create returns a directory with these files, which must include their directories.
func (l listing) create(t testing.TB) string {
	t.Helper()
	dir := t.TempDir()
	for _, f := range l.files("", false) {
		switch at := dir + f.Path; f.Type {
		case fleet.TypeLink:
			must(t, os.Symlink(f.Target, at))
		case fleet.TypeDirectory:
			must(t, os.Mkdir(at, 0o700), unix.Chmod(at, uint32(f.Mode)))
		default:
			must(t, os.WriteFile(at, f.Content, 0o600), unix.Chmod(at, uint32(f.Mode)))
		}
	}
	return dir
}

func list(t *testing.T, dir string) listing {
	t.Helper()
	l := listing{}
	must(t, filepath.WalkDir(dir, func(at string, d fs.DirEntry, err error) error {
		var s unix.Stat_t
		must(t, err, unix.Lstat(at, &s))
		switch name := strings.TrimPrefix(at, dir); {
		case name == "":
		case d.IsDir():
			l[name] = fmt.Sprintf("%o/", s.Mode&0o7777)
		case d.Type() == fs.ModeSymlink:
			target, err := os.Readlink(at)
			l[name] = "->" + target
			return err
		default:
			content, err := os.ReadFile(at)
			l[name] = fmt.Sprintf("%o %s", s.Mode&0o7777, content)
			return err
		}
		return nil
	}))
	return l
}

// with returns l with other files. An empty description removes one.
func (l listing) with(other listing) listing {
	all := maps.Clone(l)
	maps.Copy(all, other)
	maps.DeleteFunc(all, func(_, description string) bool { return description == "" })
	return all
}

// layers returns the files as a controller sends them.
func layers(system, runtime listing) fleet.NodeFiles {
	all := fleet.NodeFiles{Files: runtime.files("live", true)}
	for _, f := range system.files("boot", false) {
		if runtime[f.Path] != "" {
			all.Shadowed = append(all.Shadowed, f)
		} else {
			all.Files = append(all.Files, f)
		}
	}
	return all
}

func testImage() listing {
	return listing{
		"/etc": "755/", "/etc/passwd": "644 root", "/etc/shadow": "640 hash", "/etc/localtime": "->/usr/UTC",
		"/etc/cron.d": "710/", "/etc/cron.d/job": "600 job", "/etc/cron.d/link": "->job",
		"/lib": "->/usr/lib", "/usr": "755/", "/usr/lib": "755/", "/usr/lib/x": "755 x", "/tmp": "1777/",
	}
}

// boot returns a root that has booted with files, and its directory.
func boot(t testing.TB, files fleet.NodeFiles) (*Root, string) {
	t.Helper()
	dir := testImage().create(t)
	r, err := Open(Config{Root: dir, Image: testImage().create(t), Upper: dir})
	must(t, err)
	t.Cleanup(r.Close)
	must(t, r.Boot(nil, files))
	return r, dir
}

func wantFiles(t *testing.T, dir string, changes listing) {
	t.Helper()
	if got, want := list(t, dir), testImage().with(changes); !maps.Equal(got, want) {
		t.Errorf("got  %v\nwant %v", got, want)
	}
}

// told returns the differences that a method returns, as text.
func told(t testing.TB, method func() ([]drift.Difference, error)) string {
	t.Helper()
	all, err := method()
	must(t, err)
	var lines []string
	for _, d := range all {
		lines = append(lines, d.Path+": "+strings.Join(d.What, "; "))
	}
	return strings.Join(lines, "\n")
}

func TestWhatLayBelowComesBack(t *testing.T) {
	noCron := listing{"/etc/cron.d": "", "/etc/cron.d/job": "", "/etc/cron.d/link": ""}
	for name, tc := range map[string]struct{ system, before, after, want listing }{
		"files of the image": {before: listing{"/etc/passwd": "600 ada", "/etc/shadow": "->x", "/etc/localtime": "644 x"}},
		"a system file": {
			system: listing{"/etc/passwd": "444 boot"},
			before: listing{"/etc/passwd": "600 live"},
			want:   listing{"/etc/passwd": "444 boot"},
		},
		"an absence of a system overlay": {
			system: listing{"/etc/shadow": "absent"},
			before: listing{"/etc/shadow": "600 live"},
			want:   listing{"/etc/shadow": ""},
		},
		"the mode of a directory":  {before: listing{"/tmp": "755/", "/lib": "700/"}},
		"what was absent":          {before: listing{"/etc/cron.d": "absent", "/etc/passwd": "absent", "/no/x": "absent"}},
		"nothing, and no parents":  {before: listing{"/a/b/c": "644 c", "/d": "700/", "/d/e": "->c"}},
		"a file behind a link":     {before: listing{"/lib/x": "644 y"}},
		"a file of a lost subtree": {before: listing{"/etc/cron.d": "absent", "/etc/cron.d/job": "644 new"}},
		"not from below an absent directory": {
			before: listing{"/etc/cron.d": "absent", "/etc/cron.d/job": "644 new"},
			after:  listing{"/etc/cron.d": "absent"},
			want:   noCron,
		},
		"the files of a directory that is no longer absent": {
			before: listing{"/etc/cron.d": "absent"},
			after:  listing{"/etc/cron.d": "700/"},
			want:   listing{"/etc/cron.d": "700/"},
		},
		"a system file in a directory that becomes absent": {
			system: listing{"/etc/cron.d/own": "644 own"},
			after:  listing{"/etc/cron.d": "absent"},
			want:   listing{"/etc/cron.d/own": "644 own", "/etc/cron.d/job": "", "/etc/cron.d/link": ""},
		},
		"a file that gets its other name": {
			before: listing{"/lib/y": "644 y"},
			after:  listing{"/usr/lib/y": "644 y"},
			want:   listing{"/usr/lib/y": "644 y"},
		},
		"a file that becomes a directory": {
			before: listing{"/a": "644 a"},
			after:  listing{"/a/b": "644 b"},
			want:   listing{"/a": "755/", "/a/b": "644 b"},
		},
		"a directory that becomes a link": {
			before: listing{"/a": "700/", "/a/b/c": "644 c"},
			after:  listing{"/a": "->etc"},
			want:   listing{"/a": "->etc"},
		},
		"the attributes of a directory that becomes implicit": {
			before: listing{"/etc": "700/"},
			after:  listing{"/etc": "implicit", "/new": "implicit"},
			want:   listing{"/new": "750/"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			r, dir := boot(t, layers(tc.system, tc.before))
			if got := told(t, r.Diff); got != "" {
				t.Errorf("after the boot: %s", got)
			}
			_, err := r.Update(layers(tc.system, tc.after))
			must(t, err)
			wantFiles(t, dir, tc.want)
			if got := told(t, r.Diff); got != "" {
				t.Errorf("after the update: %s", got)
			}
		})
	}
}

func TestFilesMoveBetweenSystemAndRuntimeOverlays(t *testing.T) {
	old, next := listing{"/etc/passwd": "644 old"}, listing{"/etc/passwd": "644 next"}
	type step struct {
		files      fleet.NodeFiles
		want       listing
		sameSystem bool
	}
	for name, steps := range map[string][]step{
		"to a system overlay, changed, and away": {
			{files: layers(nil, old)}, {layers(next, nil), old, false}, {layers(nil, nil), nil, true},
		},
		"to a system overlay, unchanged, and away": {
			{files: layers(nil, old)}, {layers(old, nil), old, true}, {layers(nil, nil), old, false},
		},
		"to a runtime overlay, and away": {
			{files: layers(old, nil)}, {layers(nil, next), next, false}, {layers(nil, nil), old, false},
		},
		"covered and uncovered": {
			{files: layers(old, nil)}, {layers(old, next), next, true}, {layers(next, nil), old, false},
		},
	} {
		t.Run(name, func(t *testing.T) {
			r, dir := boot(t, steps[0].files)
			for i, s := range steps[1:] {
				got, err := r.Update(s.files)
				if err != nil || got.SameSystem != s.sameSystem {
					t.Errorf("update %d: got %+v, %v; want SameSystem %t", i, got, err, s.sameSystem)
				}
				wantFiles(t, dir, s.want)
			}
		})
	}
}

func TestAFileIsThereAtEveryMoment(t *testing.T) {
	r, dir := boot(t, fleet.NodeFiles{})
	var reader sync.WaitGroup
	defer reader.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	reader.Go(func() {
		for ctx.Err() == nil {
			if got, err := os.ReadFile(dir + "/etc/passwd"); !strings.HasPrefix(string(got), "root") {
				t.Errorf("got %q, %v", got, err)
				return
			}
		}
	})
	for range 200 {
		_, comes := r.Update(layers(nil, listing{"/etc/passwd": "644 root ada"}))
		_, goes := r.Update(fleet.NodeFiles{})
		must(t, comes, goes)
	}
}

func TestASecondBootUndoesTheFirst(t *testing.T) {
	r, dir := boot(t, fleet.NodeFiles{})
	err := r.Boot(nil, layers(listing{"/a/b": "644 b", "/etc/cron.d": "644 x", "/etc/passwd": "644 x"}, nil))
	if err == nil || !strings.Contains(err.Error(), "overlay boot: /etc/cron.d: /etc/cron.d is a directory in the image") {
		t.Errorf("a file in the place of a directory: %v", err)
	}
	must(t, r.Boot(nil, layers(listing{"/c": "644 c"}, nil)))
	wantFiles(t, dir, listing{"/c": "644 c"})
}

func TestAnUnknownOwnerChangesNothing(t *testing.T) {
	r, dir := boot(t, layers(nil, listing{"/a": "644 good"}))
	files := layers(nil, listing{"/a": "644 next", "/b": "644 b"})
	files.Files[1].Owner = "nobody-there"
	if _, err := r.Update(files); err == nil || !strings.Contains(err.Error(), "/etc/passwd has no nobody-there") {
		t.Errorf("got %v", err)
	}
	wantFiles(t, dir, listing{"/a": "644 good"})
}

func TestAnOwnerIsFoundOutsideOfEtc(t *testing.T) {
	files := layers(listing{
		"/a": "644 a", "/etc/nsswitch.conf": "644 passwd: files altfiles\ngroup: files",
		"/usr/lib/passwd":            fmt.Sprintf("644 munge:x:%d:", os.Geteuid()),
		"/usr/lib/sysusers.d/a.conf": fmt.Sprintf("644 g munge %d\ng later -", os.Getegid()),
	}, nil)
	files.Files[0].Owner, files.Files[0].Group = "munge", "munge"
	r, _ := boot(t, files)
	files.Files[0].Group = "later"
	if err := r.Boot(nil, files); err == nil || !strings.Contains(err.Error(), "has no later") {
		t.Errorf("with a group that has no number yet: got %v", err)
	}
}

func TestAnUpdateLeavesOtherDriftAlone(t *testing.T) {
	r, dir := boot(t, layers(listing{"/s": "644 s"}, listing{"/a": "644 a", "/b": "644 b"}))
	must(t, os.Remove(dir+"/a"))
	got, err := r.Update(layers(listing{"/s": "644 s"}, listing{"/a": "644 a", "/b": "644 next"}))
	if found := told(t, r.Check); err != nil || !slices.Equal(got.Overlays, []string{"live"}) || found != "/a: missing" {
		t.Errorf("got %+v, %v and the drift %q", got, err, found)
	}
}

// settle waits until Check trusts the stamps of all files.
func settle(t testing.TB, r *Root) {
	for told(t, r.Check); slices.ContainsFunc(r.order, func(e *entry) bool { return !e.checked }); told(t, r.Check) {
		<-time.After(clockTick)
	}
}

func TestDriftIsSeenAndRepaired(t *testing.T) {
	system := listing{"/etc/cron.d/own": "644 one\n", "/etc/key": "400 key", "/etc/shadow": "absent"}
	runtime := listing{"/d": "755/", "/d/f": "644 text\n", "/l": "->d"}
	for name, tc := range map[string]struct {
		damage func(dir string) error
		want   string
	}{
		"deleted": {func(d string) error { return os.Remove(d + "/etc/key") }, "/etc/key: missing"},
		"chmod":   {func(d string) error { return os.Chmod(d+"/d", 0o777) }, "/d: mode 0777, want 0755"},
		"same size and time": {func(d string) error {
			info, err := os.Stat(d + "/d/f")
			must(t, err, os.WriteFile(d+"/d/f", []byte("TEXT\n"), 0))
			return os.Chtimes(d+"/d/f", info.ModTime(), info.ModTime())
		}, "/d/f: content differs"},
		"huge": {
			func(d string) error { return os.Truncate(d+"/d/f", 1<<40) },
			"/d/f: content differs (1099511627776 bytes, want 5)",
		},
		"a FIFO": {
			func(d string) error { return errors.Join(os.Remove(d+"/d/f"), unix.Mkfifo(d+"/d/f", 0o644)) },
			"/d/f: a FIFO, want a regular file",
		},
		"a link to a secret": {
			func(d string) error { return errors.Join(os.Remove(d+"/d/f"), os.Symlink("../etc/key", d+"/d/f")) },
			"/d/f: a link, want a regular file",
		},
		"an empty directory": {
			func(d string) error { return errors.Join(os.Remove(d+"/d/f"), os.Mkdir(d+"/d/f", 0o755)) },
			"/d/f: a directory, want a regular file",
		},
		"another target": {
			func(d string) error { return errors.Join(os.Remove(d+"/l"), os.Symlink("etc", d+"/l")) },
			`/l: link to "etc", want "d"`,
		},
		"no longer absent": {
			func(d string) error { return os.WriteFile(d+"/etc/shadow", nil, 0o600) },
			"/etc/shadow: a regular file, want no file",
		},
		"a directory with its files": {func(d string) error { return os.RemoveAll(d + "/d") }, "/d: missing\n/d/f: missing"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r, dir := boot(t, layers(system, runtime))
			want := list(t, dir)
			settle(t, r)
			must(t, tc.damage(dir))
			for i, method := range []func() ([]drift.Difference, error){r.Check, r.Check, r.Diff, r.Repair} {
				if got := told(t, method); got != tc.want {
					t.Errorf("call %d: got %q, want %q", i, got, tc.want)
				}
			}
			if got, found := list(t, dir), told(t, r.Check); !maps.Equal(got, want) || found != "" {
				t.Errorf("after the repair: got %v and the drift %q, want %v", got, found, want)
			}
		})
	}
}

func TestRepairKeepsDataThatIsInTheWay(t *testing.T) {
	r, dir := boot(t, layers(nil, listing{"/f": "644 f", "/etc/cron.d/own": "644 own"}))
	must(t, os.Remove(dir+"/f"), os.Mkdir(dir+"/f", 0o755), os.WriteFile(dir+"/f/data", nil, 0o644),
		os.RemoveAll(dir+"/etc/cron.d"))
	told(t, r.Repair)
	got := list(t, dir)
	if kept, _ := filepath.Glob(dir + "/.displaced-*/data"); len(kept) != 1 || got["/f"] != "644 f" {
		t.Errorf("got %v", got)
	}
	if got["/etc/cron.d"] != "710/" {
		t.Errorf("a directory of the image has come back as %s", got["/etc/cron.d"])
	}
}

func TestOnlyPublicContentIsShown(t *testing.T) {
	all := listing{"/public": "644 a\n", "/marked": "644 a\n", "/opened": "600 a\n", "/closed": "644 a\n"}
	files := layers(nil, all.with(listing{"/d": "700/", "/d/in": "644 a\n"}))
	for i, f := range files.Files {
		files.Files[i].Secret = f.Path == "/marked"
	}
	r, dir := boot(t, files)
	for name := range all.with(listing{"/d/in": "x"}) {
		must(t, os.WriteFile(dir+name, []byte("b\n"), 0))
	}
	must(t, os.Chmod(dir+"/opened", 0o644), os.Chmod(dir+"/closed", 0o600))
	found, err := r.Diff()
	if err != nil || len(found) != 5 {
		t.Fatalf("got %+v, %v; want 5 files", found, err)
	}
	for _, d := range found {
		if public := d.Path == "/public"; public != strings.HasSuffix(d.Diff, "-a\n+b\n") || !public && d.Diff != "" {
			t.Errorf("%s: got %q", d.Path, d.Diff)
		}
	}
}

func TestHiddenAndTemporaryFilesAreNoDrift(t *testing.T) {
	r, dir := boot(t, layers(listing{"/home/a": "644 a", "/tmp/b": "644 b", "/usr": "absent"}, nil))
	r.mounts = func() (map[string]bool, error) { return map[string]bool{"/": true, "/home": true, "/usr/m": true}, nil }
	must(t, os.Remove(dir+"/home/a"), os.Remove(dir+"/tmp/b"), os.MkdirAll(dir+"/usr/m", 0o755))
	if got := told(t, r.Check) + told(t, r.Repair); got != "" {
		t.Errorf("got the drift %q", got)
	}
	want := "/home/a: not compared: another file system is mounted on /home\n" +
		"/tmp/b: not compared: the system deletes temporary files\n" +
		"/usr: not compared: another file system is mounted on /usr/m"
	if got := told(t, r.Diff); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestAcceptedChangesAreWhatIsRepairedTo(t *testing.T) {
	files := layers(listing{"/etc/passwd": "644 boot", "/a": "644 a", "/b": "644 b"}, nil)
	r, dir := boot(t, files)
	must(t, os.WriteFile(dir+"/etc/passwd", []byte("sysusers"), 0), os.Remove(dir+"/a"), os.Chmod(dir+"/b", 0o600))
	must(t, r.Accept("/etc/passwd", "/a"))
	_, err := r.Update(files)
	if got, want := told(t, r.Check), "/a: missing\n/b: mode 0600, want 0644"; err != nil || got != want {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
	must(t, os.Remove(dir+"/etc/passwd"))
	told(t, r.Repair)
	wantFiles(t, dir, listing{"/etc/passwd": "644 sysusers", "/a": "644 a", "/b": "644 b"})
}

// benchmarkCheck measures an idle agent's comparison of that many files and a hosts file of 1 MB.
func benchmarkCheck(b *testing.B, files int, open func(testing.TB, fleet.NodeFiles) (*Root, string)) {
	all := listing{"/etc/hosts": "644 " + strings.Repeat("x", 1<<20)}
	for i := range files {
		all[fmt.Sprintf("/usr/share/site/%d/file-%d.conf", i/50, i)] = "644 " + strings.Repeat("y", 1000)
	}
	r, _ := open(b, layers(nil, all))
	settle(b, r)
	for b.Loop() {
		told(b, r.Check)
	}
}

func BenchmarkCheck4000(b *testing.B) { benchmarkCheck(b, 4000, boot) }

// Images made with ostree link /root and /usr/local to directories that only their first boot creates.
func TestFilesAreWrittenThroughLinksToMissingDirectories(t *testing.T) {
	image := listing{"/root": "->var/roothome", "/usr": "755/", "/usr/local": "->../var/usrlocal", "/var": "755/"}
	dir := image.create(t)
	r, err := Open(Config{Root: dir, Image: image.create(t), Upper: dir})
	must(t, err)
	defer r.Close()
	own := listing{"/root": "implicit", "/root/.ssh": "700/", "/root/.ssh/authorized_keys": "600 key"}
	must(t, r.Boot(own.files("", false), layers(listing{"/usr/local/sbin/check": "755 script"}, nil)))
	want := image.with(listing{
		"/var/roothome": "750/", "/var/roothome/.ssh": "700/", "/var/roothome/.ssh/authorized_keys": "600 key",
		"/var/usrlocal": "755/", "/var/usrlocal/sbin": "755/", "/var/usrlocal/sbin/check": "755 script",
	})
	if got := list(t, dir); !maps.Equal(got, want) {
		t.Errorf("got  %v\nwant %v", got, want)
	}
}
