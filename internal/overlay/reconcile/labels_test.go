//go:build system

package reconcile

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/selinux"
)

func TestWhatLiesOverTheImageGetsThePolicysLabels(t *testing.T) {
	policy := selinux.Config{Type: "test"}
	const rules = "/.* default_t\n/ -d root_t\n/etc(/.*)? etc_t\n/etc/keys(/.*)? key_t\n/etc/keys/.* -l link_t\n" +
		"/usr/lib(/.*)? lib_t\n"
	system := listing{
		policy.ContextsFile(): "644 " + rules,
		"/etc/keys/a":         "600 a", "/etc/keys/b": "->a", "/etc/keys/own": "600 own", "/etc/shadow": "absent",
		"/through": "->usr/lib", "/through/x": "644 x",
	}
	files := func(runtime listing) fleet.NodeFiles {
		all := layers(system, runtime)
		for i, f := range all.Files {
			if f.Path == "/etc/keys/own" {
				all.Files[i].Xattrs = fleet.FormatXattrs(map[string]string{labelAttribute: "own_t"})
			}
		}
		return all
	}
	r, dir := mount(t, func(string) {}, files(nil))
	want := listing{
		"/": "root_t", "/etc": "etc_t", "/etc/keys": "key_t", "/etc/keys/a": "key_t", "/etc/keys/b": "link_t",
		"/etc/keys/own": "own_t", "/usr/lib/x": "lib_t",
	}
	check := func(when string) {
		t.Helper()
		for name, label := range want {
			if f, err := r.live.inspect(name); err != nil || f.label != label {
				t.Errorf("%s, %s has the label %q (%v), want %q", when, name, f.label, err, label)
			}
		}
		if got := told(t, r.Diff); got != "" {
			t.Errorf("%s, there is drift: %s", when, got)
		}
	}
	must(t, unix.Setxattr(dir+"/etc/keys/own", labelAttribute, []byte("tmpfs_t"), 0), r.Label(policy))
	check("after the boot")

	_, err := r.Update(files(listing{
		"/data/www/index": "644 new", "/etc/keys/a": "600 newer", policy.ContextsFile() + ".local": "644 /data/.* www_t",
	}))
	must(t, err)
	want = want.with(listing{"/data": "default_t", "/data/www": "www_t", "/data/www/index": "www_t"})
	check("after an update")

	must(t, unix.Lsetxattr(dir+"/etc/keys/b", labelAttribute, []byte("tmp_t"), 0), os.RemoveAll(dir+"/data"))
	const repaired = "/data/www/index: missing\n" + `/etc/keys/b: label "tmp_t", want "link_t"`
	if got := told(t, r.Repair); got != repaired {
		t.Errorf("got  %s\nwant %s", got, repaired)
	}
	check("after a repair")
}

func TestAnUnpackedImageGetsItsLabelsAgain(t *testing.T) {
	policy, image := selinux.Config{Type: "test"}, testImage().create(t)
	must(t, unix.Setxattr(image+"/usr/lib/x", labelAttribute, []byte("image_t"), 0))
	r, dir := unpack(t, image, layers(listing{policy.ContextsFile(): "644 /.* policy_t", "/etc/passwd": "644 x"}, nil))
	must(t, unix.Setxattr(dir+"/usr/lib/x", labelAttribute, []byte("tmpfs_t"), 0), r.Label(policy))
	for name, want := range (listing{"/usr/lib/x": "image_t", "/etc/passwd": "policy_t"}) {
		if f, err := r.live.inspect(name); err != nil || f.label != want {
			t.Errorf("%s has the label %q (%v), want %q", name, f.label, err, want)
		}
	}
}

func TestRootOfAVolumeGetsALabelUnlessItHasOne(t *testing.T) {
	policy := selinux.Config{Type: "test"}
	files := listing{policy.ContextsFile(): "644 /.* policy_t", "/old/x": "644 x"}
	r, dir := mount(t, func(string) {}, layers(files, nil))
	for _, point := range []string{"/old", "/usr/lib"} {
		must(t, unix.Mount(t.TempDir(), dir+point, "", unix.MS_BIND, ""))
		defer func() { must(t, unix.Unmount(dir+point, 0)) }()
	}
	must(t, os.WriteFile(dir+"/old/x", nil, 0o600), unix.Setxattr(dir+"/old", labelAttribute, []byte("own_t"), 0))
	must(t, r.Label(policy, "/old", "/usr/lib"))
	for name, want := range (listing{"/old": "own_t", "/old/x": "", "/usr/lib": "policy_t"}) {
		if f, err := r.live.inspect(name); err != nil || f.label != want {
			t.Errorf("%s has the label %q (%v), want %q", name, f.label, err, want)
		}
	}
}
