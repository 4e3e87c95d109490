package squashfs

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// sample returns a file that testdata/make has made.
func sample(t testing.TB, name string) []byte {
	t.Helper()
	b, err := os.ReadFile("testdata/" + name + ".squashfs")
	must(t, err)
	return b
}

func openSample(t *testing.T, name string) *FS {
	t.Helper()
	f, err := New(bytes.NewReader(sample(t, name)))
	must(t, err)
	return f
}

func TestReadsWhatMksquashfsMakes(t *testing.T) {
	for _, compression := range Compressions() {
		f := openSample(t, compression)
		if got := f.Compression(); got != compression {
			t.Errorf("got %s, want %s", got, compression)
		}
		usr, err := fs.Sub(f, "usr")
		must(t, err)
		must(t, fstest.TestFS(usr, "lib/text", "lib/holes", "small", "empty"))
		for name, want := range map[string]string{
			"usr/lib/text": strings.Repeat("text\n", 2000), "usr/lib/holes": string(make([]byte, 9000)), "usr/hard": "small",
		} {
			if got, err := fs.ReadFile(f, name); err != nil || string(got) != want {
				t.Errorf("%s: %s has %.20q, %v; want %.20q", compression, name, got, err, want)
			}
		}
	}
}

func TestInodesAndAttributes(t *testing.T) {
	f := openSample(t, Zstd)
	inode := func(name string) *Inode {
		info, err := f.Lstat(name)
		must(t, err)
		return info.Sys().(*Inode)
	}
	if n := inode("usr/small"); n.Mode != fs.ModeSetuid|0o751 || n.UID != 70000 || n.GID != 5 || n.Time != 1000 ||
		n.Links != 2 || n.Number != inode("usr/hard").Number {
		t.Errorf("usr/small: got %+v", n)
	}
	if n := inode("device"); n.Mode&fs.ModeCharDevice == 0 || n.Major != 259 || n.Minor != 70000 {
		t.Errorf("device: got %+v", n)
	}
	note := strings.Repeat("0", 200)
	for name, want := range map[string]map[string]string{
		"usr/small": {"user.note": note, "security.selinux": "bin_t"}, "usr/lib": {"user.note": note}, "lib": nil,
	} {
		if got, err := f.Xattrs(name); err != nil || !maps.Equal(got, want) {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, want)
		}
	}
}

func TestLinksLeadToFilesInside(t *testing.T) {
	f := openSample(t, Zstd)
	for name, want := range map[string]string{
		".": ".", "lib/text": "usr/lib/text", "links/absolute": "usr/lib/text", "links/up": "usr/small",
	} {
		target, err := f.lookup("lstat", want, false)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := f.lookup("stat", name, true); err != nil || *got != *target {
			t.Errorf("%s: got %+v, %v; want the inode of %q", name, got, err, want)
		}
	}
	for _, name := range []string{"links/dangling", "links/loop", "usr/small/below", "missing"} {
		if _, err := f.Open(name); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s: got %v, want ErrNotExist", name, err)
		}
	}
	if got, err := f.ReadLink("links/dangling"); err != nil || got != "/etc/passwd" {
		t.Errorf("got the target %q, %v", got, err)
	}
}

// readAll reads the attributes and the first MiB of every file.
func readAll(b []byte) error {
	f, err := New(bytes.NewReader(b))
	if err != nil {
		return err
	}
	return fs.WalkDir(f, ".", func(name string, d fs.DirEntry, err error) error {
		if err == nil {
			_, err = f.Xattrs(name)
		}
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		file, err := f.Open(name)
		if err != nil {
			return err
		}
		_, err = io.Copy(io.Discard, io.LimitReader(file, 1<<20))
		return errors.Join(err, file.Close())
	})
}

func TestDamageIsAnErrorAndNoCrash(t *testing.T) {
	for _, name := range []string{"plain", XZ} {
		whole := sample(t, name)
		must(t, readAll(whole))
		for i := range whole {
			if err := readAll(whole[:i]); !errors.Is(err, ErrDamaged) {
				t.Fatalf("%s, cut off at %d: got %v, want ErrDamaged", name, i, err)
			}
			changed := slices.Clone(whole)
			changed[i] ^= 0xff
			_ = readAll(changed) // a changed time or content is no error
		}
	}
}

func FuzzRead(f *testing.F) {
	for _, name := range append(Compressions(), "plain") {
		f.Add(sample(f, name))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if err := readAll(b); err == nil && !bytes.HasPrefix(b, []byte("hsqs")) {
			t.Error("got no error for a file that is no squashfs")
		}
	})
}
