//go:build system

package containers

import (
	"cmp"
	"errors"
	"log/slog"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/overlay/drift"
	"github.com/samara-hpc/samara/internal/overlay/reconcile"
)

const rwDir = "/run/rw"

// withPodman returns the storage of a root in RAM that has podman, a layer of a container image, and more files. The
// test gets a thread with its own mounts.
func withPodman(t *testing.T, more map[string]string, files ...fleet.NodeFile) *Storage {
	t.Helper()
	runtime.LockOSThread()
	noError(t, unix.Unshare(unix.CLONE_NEWNS))
	noError(t, unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""))
	noError(t, unix.Mount("tmpfs", "/run", "tmpfs", 0, ""))
	t.Cleanup(func() { noError(t, unix.Unmount("/run", unix.MNT_DETACH)) })
	all := map[string]string{"usr/bin/podman": "", "tmp/": "", "var/lib/containers/storage/overlay/1/diff/file": ""}
	maps.Copy(all, more)
	shell(t, tree(t, all), `[ ! -d home/ada ] || chown 1000:1000 home/ada
		mksquashfs . /run/image -quiet -no-progress
		cd /run; mkdir lower rw root; mount -r image lower; mount -t tmpfs tmpfs rw; mkdir rw/upper rw/work
		mount -t overlay -o lowerdir=lower,upperdir=rw/upper,workdir=rw/work overlay root`)
	s := &Storage{Log: slog.New(slog.DiscardHandler), Manifest: &fleet.Manifest{}, Root: "/run/root", Writable: rwDir}
	layers := reconcile.Config{Root: s.Root, Image: "/run/lower", Upper: rwDir + "/upper", Mounts: s.ForeignMounts}
	var err error
	s.Files, err = reconcile.Open(layers)
	noError(t, err)
	t.Cleanup(s.Files.Close)
	noError(t, s.Files.Boot(nil, fleet.NodeFiles{Files: files}))
	return s
}

func TestMountsOfTheSiteAreLeftToIt(t *testing.T) {
	type files = map[string]string
	const system, vendor = "etc/systemd/system/", "usr/lib/systemd/system/"
	const both, tmp, store = "/tmp /var/lib/containers", "/tmp", "/var/lib/containers"
	for name, c := range map[string]struct {
		files   files
		volume  string
		setting fleet.ContainerStorage
		want    string
	}{
		"fstab":              {files: files{"etc/fstab": "/dev/sda /var/lib/containers/ xfs noauto\n"}, want: tmp},
		"fstab, above":       {files: files{"etc/fstab": "/dev/sda /var xfs defaults\n#a /tmp b c"}, want: tmp},
		"fstab, / and below": {files: files{"etc/fstab": "/dev/sda / xfs defaults\nnfs:/ /tmp/a nfs ro"}, want: both},
		"an automount":       {files: files{system + "var-lib.automount": ""}, want: tmp},
		"an idle tmp.mount":  {files: files{vendor + "tmp.mount": ""}, want: both},
		"Debian's tmp.mount": {files: files{vendor + "a.target.wants/tmp.mount": "->../tmp.mount"}, want: store},
		"a masked tmp.mount": {
			files: files{vendor + "a.wants/tmp.mount": "", system + "tmp.mount": "->/dev/null"}, want: both,
		},
		"a volume":       {volume: store, want: tmp},
		"a volume below": {volume: store + "/storage", want: tmp},
		"a link to a volume": {
			files: files{"var/lib/docker": "->/data/docker", "data/docker/": ""}, volume: "/data", want: both,
		},
		"a link on the root":  {files: files{"var/lib/docker": "->/var/opt", "var/opt/": ""}, want: both + " /var/opt"},
		"a store in /run":     {files: files{"etc/containers/storage.conf": `graphroot = "/run/store"`}, want: both},
		"a store in another":  {files: files{"etc/containers/storage.conf": `graphroot = "/tmp/store"`}, want: both},
		"the setting is none": {setting: fleet.ContainersNone},
	} {
		t.Run(name, func(t *testing.T) {
			s := withPodman(t, c.files)
			s.Manifest.ContainerStorage = c.setting
			s.Manifest.Disks.Filesystems = []fleet.Filesystem{{Device: "/dev/sdb", Path: cmp.Or(c.volume, "/other")}}
			detail := s.Mount(t.Context(), fleet.RootOverlay)
			if got := strings.TrimPrefix(detail, "; containers in RAM: "); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

func TestAUserOwnsTheStorageInTheirHome(t *testing.T) {
	s := withPodman(t, map[string]string{
		"home/ada/": "", "etc/subuid": "ada:100000:65536\n", "etc/passwd": "ada:x:1000:1000::/home/ada:/bin/sh\n",
	})
	s.Mount(t.Context(), fleet.RootOverlay)
	got := shell(t, s.Root+"/home/ada", "stat -c %u .local .local/share .local/share/*; stat -fc %T . .local/share/*")
	if want := "1000\n1000\n1000\noverlayfs\ntmpfs\n"; got != want {
		t.Errorf("got the owners and filesystems %q, want %q", got, want)
	}
}

func TestFilesOfOverlaysSurviveEveryMountAndUnmount(t *testing.T) {
	file := fleet.NodeFile{Path: "/var/lib/containers/site/file", Mode: 0o644, Overlay: "site", Runtime: true}
	file.Content = []byte("first")
	s := withPodman(t, nil, file)
	want := func(when, want string) {
		t.Helper()
		if got := shell(t, s.Root, "cat ."+file.Path+"; stat -fc ' %T' ."+file.Path); got != want+"\n" {
			t.Errorf("%s: got %q, want %q", when, got, want)
		}
	}
	s.Mount(t.Context(), fleet.RootOverlay)
	want("after the boot", "first tmpfs")
	noError(t, s.Unmount())
	want("between two attempts", "first overlayfs")
	s.Mount(t.Context(), fleet.RootOverlay)

	noError(t, os.WriteFile(s.Root+file.Path, nil, 0))
	if all, err := s.Files.Repair(); err != nil || len(all) != 1 || all[0].Kind != drift.Repaired {
		t.Errorf("the repair: got %v, %v", all, err)
	}
	file.Content = []byte("second")
	fstab := fleet.NodeFile{Path: "/etc/fstab", Content: []byte("/dev/sda /var/lib/containers xfs rw"), Runtime: true}
	_, err := s.Files.Update(fleet.NodeFiles{Files: []fleet.NodeFile{file, fstab}})
	noError(t, err)
	want("after a refresh", "second tmpfs")
	s.YieldToSiteMounts(s.Root)
	want("when fstab has the directory", "second overlayfs")
}

func TestAStoreThatIsTooLargeStaysOnTheRoot(t *testing.T) {
	s := withPodman(t, map[string]string{"var/lib/containers/vfs/file": strings.Repeat("x", 3<<20)})
	noError(t, unix.Mount("", rwDir, "", unix.MS_REMOUNT, "size=4m"))
	detail := s.Mount(t.Context(), fleet.RootOverlay)
	if !strings.Contains(detail, "/var/lib/containers stays on the root") || !strings.HasSuffix(detail, "in RAM: /tmp") {
		t.Errorf("got the detail %q", detail)
	}
	got := shell(t, s.Root, "wc -c <var/lib/containers/vfs/file; ls "+s.store+" | cut -d- -f1")
	if want := "3145728\ntmp\n"; got != want {
		t.Errorf("got the size and the stores %q, want %q", got, want)
	}
}

// tree makes a directory out of names and texts; a text that begins with "->" is a symbolic link, a name that ends
// with "/" a directory.
func tree(t *testing.T, files map[string]string) string {
	t.Helper()
	root := t.TempDir()
	for name, text := range files {
		at := filepath.Join(root, name)
		if err := os.MkdirAll(filepath.Dir(at), 0o755); err != nil {
			t.Fatal(err)
		}
		var err error
		link, isLink := strings.CutPrefix(text, "->")
		switch {
		case strings.HasSuffix(name, "/"):
			err = os.MkdirAll(at, 0o755)
		case isLink:
			err = os.Symlink(link, at)
		default:
			err = os.WriteFile(at, []byte(text), 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return root
}

// shell runs a script in a directory, and returns its output.
func shell(t *testing.T, dir, script string) string {
	t.Helper()
	c := exec.Command("sh", "-ec", script)
	c.Dir = dir
	out, err := c.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return string(out)
}

func noError(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}
