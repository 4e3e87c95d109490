//go:build system

package reconcile

import (
	"os"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/overlay/drift"
)

// mount is boot on an overlayfs whose upper layer is a tmpfs, as on a node. prepare may change the image.
func mount(t testing.TB, prepare func(image string), files fleet.NodeFiles) (*Root, string) {
	t.Helper()
	// The thread gets its own mounts. It is never unlocked, so it ends with the test, and they do too.
	runtime.LockOSThread()
	must(t, unix.Unshare(unix.CLONE_NEWNS), unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""))
	rw, root, image := t.TempDir(), t.TempDir(), testImage().create(t)
	prepare(image)
	must(t, unix.Mount("tmpfs", rw, "tmpfs", 0, ""), os.Mkdir(rw+"/upper", 0o755), os.Mkdir(rw+"/work", 0o755))
	t.Cleanup(func() { must(t, unix.Unmount(rw, unix.MNT_DETACH)) })
	must(t, unix.Mount("overlay", root, "overlay", 0, "lowerdir="+image+",upperdir="+rw+"/upper,workdir="+rw+"/work"))
	t.Cleanup(func() { must(t, unix.Unmount(root, unix.MNT_DETACH)) })
	r, err := Open(Config{Root: root, Image: image, Upper: rw + "/upper"})
	must(t, err)
	t.Cleanup(r.Close)
	must(t, r.Boot(nil, files))
	return r, root
}

const shadowLabel = "system_u:object_r:shadow_t:s0"

func TestOwnersAttributesAndLabelsAreComparedAndRestored(t *testing.T) {
	files := layers(nil, listing{"/etc/shadow": "600 live", "/etc/cron.d": "755/", "/plain": "644 plain"})
	files.Files[1].Xattrs = fleet.FormatXattrs(map[string]string{"trusted.origin": "site"})
	r, dir := mount(t, func(image string) {
		must(t, os.Chown(image+"/etc/shadow", 0, 42), os.Chown(image+"/etc/cron.d", 7, 7),
			unix.Setxattr(image+"/etc/shadow", labelAttribute, []byte(shadowLabel), 0),
			unix.Setxattr(image+"/etc/shadow", "trusted.image", []byte("1"), 0))
	}, files)
	shadow := dir + "/etc/shadow"
	must(t, os.Chown(shadow, 5, 6), unix.Removexattr(shadow, "trusted.origin"),
		unix.Setxattr(shadow, "trusted.extra", []byte("x"), 0), unix.Setxattr(shadow, labelAttribute, []byte("tmp_t"), 0),
		unix.Setxattr(dir+"/plain", labelAttribute, []byte("relabelled_t"), 0)) // which had none, so none is wanted
	want := `/etc/shadow: owner 5, want 0; group 6, want 0; label "tmp_t", want "` + shadowLabel + `"; ` +
		"attribute trusted.origin is missing; attribute trusted.extra was added"
	if got := told(t, r.Repair); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	if f, err := r.live.inspect("/etc/shadow"); err != nil || f.label != shadowLabel || f.xattrs["trusted.origin"] == "" {
		t.Errorf("after the repair: %+v, %v", f, err)
	}
	_, err := r.Update(fleet.NodeFiles{})
	must(t, err)
	wantFiles(t, dir, nil)
	if got := told(t, others(t, r)); got != "" {
		t.Errorf("without overlays, the root differs from the image: %s", got)
	}
}

func others(t *testing.T, r *Root) func() ([]drift.Difference, error) {
	return func() ([]drift.Difference, error) {
		all, complete, err := r.Others()
		if !complete {
			t.Error("the list is incomplete")
		}
		return all, err
	}
}

func TestEverythingElseIsListed(t *testing.T) {
	r, dir := mount(t, func(string) {}, layers(listing{"/etc/shadow": "absent", "/opt/a/ours": "644 x"}, nil))
	must(t, os.WriteFile(dir+"/etc/passwd", []byte("ROOT"), 0), os.Chmod(dir+"/usr", 0o700), os.Remove(dir+"/lib"),
		os.RemoveAll(dir+"/etc/cron.d"), os.Mkdir(dir+"/etc/cron.d", 0o710), os.Symlink("job", dir+"/etc/cron.d/link"),
		os.MkdirAll(dir+"/tmp/job/output", 0o755), unix.Mkfifo(dir+"/opt/a/fifo", 0o644),
		os.Chmod(dir+"/usr/lib/x", 0o755)) // which copies it up, and changes nothing
	want := "/etc/cron.d/job: deleted\n/etc/passwd: changed: content\n/lib: deleted\n/opt/a/fifo: added\n" +
		"/tmp/job: added, a directory\n/usr: changed: mode 0700, in the image 0755"
	if got := told(t, others(t, r)); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestALinkOfAUserIsNotFollowed(t *testing.T) {
	r, dir := mount(t, func(string) {}, layers(nil, listing{"/home/ada/conf/passwd": "644 ada"}))
	conf := dir + "/home/ada/conf"
	must(t, os.RemoveAll(conf), os.Symlink("/etc", conf), os.Lchown(conf, 1500, 1500))
	if got := told(t, r.Repair); got != "/home/ada/conf/passwd: missing" {
		t.Errorf("got %q", got)
	}
	if got := list(t, dir); got["/etc/passwd"] != "644 root" || got["/home/ada/conf/passwd"] != "644 ada" {
		t.Errorf("got %v", got)
	}
}

func TestAFileSystemThatHidesAFileKeepsItsOwn(t *testing.T) {
	r, dir := mount(t, func(string) {}, layers(nil, listing{"/home/notes": "644 ours"}))
	must(t, unix.Mount("tmpfs", dir+"/home", "tmpfs", 0, ""), os.WriteFile(dir+"/home/notes", nil, 0o644))
	_, err := r.Update(fleet.NodeFiles{})
	_, lost := os.Stat(dir + "/home/notes")
	must(t, err, lost)
}

func BenchmarkCheck4000OnOverlayfs(b *testing.B) {
	benchmarkCheck(b, 4000, func(t testing.TB, files fleet.NodeFiles) (*Root, string) {
		return mount(t, func(string) {}, files)
	})
}
