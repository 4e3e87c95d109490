package rootfs

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"
)

func dir(name string) tarFile { return tarFile{name: name + "/", flag: tar.TypeDir} }

func file(name, text string) tarFile { return tarFile{name: name, text: text} }

func symlink(name, to string) tarFile { return tarFile{name: name, flag: tar.TypeSymlink, link: to} }

func link(name, to string) tarFile { return tarFile{name: name, flag: tar.TypeLink, link: to} }

func TestLayersAreMergedAsAKernelWouldSeeThem(t *testing.T) {
	capable := tarFile{name: "t1", text: "123", records: map[string]string{"SCHILY.xattr.security.capability": "\x01\x00\x00\x02"}}
	lower := []tarFile{dir("a"), file("a/x", "1"), file("a/y", "2"), dir("a/sub"), file("a/sub/z", "3")}
	for name, c := range map[string]struct {
		layers [][]tarFile
		want   []string
	}{
		"a replaced file keeps its contents under its other names": {
			[][]tarFile{{capable, link("t2", "t1"), link("t3", "t1")}, {file("t1", "456")}},
			[]string{"file t1 456", `file t2 security.capability="\x01\x00\x00\x02" 123`, "link t3 t2"},
		},
		"a link to a file of a layer below": {
			[][]tarFile{{file("a", "1")}, {link("b", "a")}, {file("a", "2")}},
			[]string{"file a 2", "file b 1"},
		},
		"a link replaces a file": {
			[][]tarFile{{file("a", "1"), file("b", "2")}, {link("b", "a")}},
			[]string{"file a 1", "link b a"},
		},
		"setuid and capabilities go with the inode": {
			[][]tarFile{{capable, {name: "su", text: "s", mode: 0o4755}}, {file("t1", "123"), {name: "su", text: "s", mode: 0o755}}},
			[]string{"file su s", "file t1 123"},
		},
		"a whiteout":                        {[][]tarFile{lower, {file("a/.wh.x", ""), file("a/.wh.sub", ""), file(".wh.none", "")}}, []string{"dir a", "file a/y 2"}},
		"a whiteout hides no later layer":   {[][]tarFile{lower, {file(".wh.a", "")}, {file("a/new", "n")}}, []string{"dir a", "file a/new n"}},
		"an opaque directory":               {[][]tarFile{lower, {dir("a"), file("a/.wh..wh..opq", ""), file("a/new", "n")}}, []string{"dir a", "file a/new n"}},
		"opaque after its files":            {[][]tarFile{lower, {dir("a"), file("a/sub/new", "n"), file("a/x", "4"), file("a/.wh..wh..opq", "")}}, []string{"dir a", "dir a/sub", "file a/sub/new n", "file a/x 4"}},
		"a whiteout after what replaces it": {[][]tarFile{lower, {dir("a"), file("a/new", "n"), file(".wh.a", "")}}, []string{"dir a", "file a/new n"}},
		"a directory keeps its files":       {[][]tarFile{{dir("a"), file("a/x", "1")}, {{name: "a/", flag: tar.TypeDir, mode: 0o700}}}, []string{"dir a 700", "file a/x 1"}},
		"a file replaces a directory":       {[][]tarFile{lower, {file("a", "1")}}, []string{"file a 1"}},
		"a directory replaces a file":       {[][]tarFile{{file("a", "1")}, {dir("a"), file("a/x", "1")}}, []string{"dir a", "file a/x 1"}},
		"through a symlinked directory":     {[][]tarFile{{dir("usr"), dir("usr/lib"), symlink("lib", "usr/lib"), file("usr/lib/old", "")}, {file("lib/x", "1"), file("lib/.wh.old", "")}}, []string{"symlink lib usr/lib", "dir usr", "dir usr/lib", "file usr/lib/x 1"}},
		"a directory replaces a symlink to one": {
			[][]tarFile{{dir("usr"), file("usr/x", "1"), symlink("a", "usr")}, {dir("a"), file("a/.wh..wh..opq", ""), file("a/y", "2")}},
			[]string{"dir a", "file a/y 2", "dir usr", "file usr/x 1"},
		},
		"a symlink does not leave the image": {[][]tarFile{{symlink("out", "../../etc")}, {file("out/x", "1")}}, []string{"dir etc", "file etc/x 1", "symlink out ../../etc"}},
		"directories without an entry":       {[][]tarFile{{file("a/b/x", "1")}}, []string{"dir a", "dir a/b", "file a/b/x 1"}},
		"mount points":                       {[][]tarFile{{dir("proc"), file("proc/1", "1"), file("tmp/x", "1"), file("a", "2"), link("tmp/a", "a")}}, []string{"file a 2", "dir proc", "dir tmp"}},
	} {
		t.Run(name, func(t *testing.T) {
			tree, err := merge(t, c.layers...)
			must(t, err)
			wantTree(t, tree, c.want...)
		})
	}
}

func TestLayersThatMakeNoSense(t *testing.T) {
	for name, c := range map[string]struct {
		layers [][]tarFile
		want   string
	}{
		"below a file":        {[][]tarFile{{file("a", "1")}, {file("a/b", "1")}}, `"a/b" is in "a/", which is no directory`},
		"a loop of symlinks":  {[][]tarFile{{symlink("a", "b"), symlink("b", "a")}, {file("a/b", "1")}}, "which is no directory"},
		"a link to nothing":   {[][]tarFile{{link("a", "b")}}, "which is no file before it"},
		"a link to a removed": {[][]tarFile{{file("b", "1")}, {file(".wh.b", ""), link("a", "b")}}, "which is no file before it"},
		"a link to itself":    {[][]tarFile{{link("a", "a")}}, "which is no file before it"},
		"the root as a file":  {[][]tarFile{{file("./.", "1")}}, "no directory"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := merge(t, c.layers...)
			wantOneLine(t, err, c.want)
		})
	}
}

func compressed(t *testing.T, b []byte, pack func(io.Writer) (io.WriteCloser, error)) []byte {
	t.Helper()
	var out bytes.Buffer
	w, err := pack(&out)
	must(t, err)
	_, err = w.Write(b)
	must(t, err)
	must(t, w.Close())
	return out.Bytes()
}

func gzipped(t *testing.T, b []byte) []byte {
	return compressed(t, b, func(w io.Writer) (io.WriteCloser, error) { return gzip.NewWriter(w), nil })
}

// TestCompressionIsRecognised gives each stream a byte at a time, since nothing may depend on how it is cut up, and as a file.
func TestCompressionIsRecognised(t *testing.T) {
	plain := makeTar(t, dir("a"), file("a/x", strings.Repeat("x", 100_000)), file("b", "2"))
	bz, err := os.ReadFile("testdata/layer.tar.bz2") // the same files: Go cannot write bzip2
	must(t, err)
	for name, packed := range map[string][]byte{
		"plain": plain, "gzip": gzipped(t, plain), "bzip2": bz,
		"zstd": compressed(t, plain, func(w io.Writer) (io.WriteCloser, error) { return zstd.NewWriter(w) }),
		"xz":   compressed(t, plain, func(w io.Writer) (io.WriteCloser, error) { return xz.NewWriter(w) }),
	} {
		for how, in := range map[string]io.Reader{"as a stream": iotest.OneByteReader(bytes.NewReader(packed)), "as a file": bytes.NewReader(packed)} {
			t.Run(name+" "+how, func(t *testing.T) {
				l, err := ReadLayer(t.Context(), in, t.TempDir())
				must(t, err)
				tree := NewTree()
				must(t, tree.Apply(l))
				defer tree.Close()
				wantTree(t, tree, "dir a", "file a/x "+strings.Repeat("x", 100_000), "file b 2")
			})
		}
	}
}

func TestTarThatEndsEarlyIsRefused(t *testing.T) {
	plain := makeTar(t, dir("a"), file("last", strings.Repeat("x", 100)))
	zipped := gzipped(t, plain)
	zst := compressed(t, plain, func(w io.Writer) (io.WriteCloser, error) { return zstd.NewWriter(w) })
	end := len(plain) - 1024 // where the two blocks begin that mark the end
	for name, stream := range map[string][]byte{
		"in a header":             plain[:end-1024+100],
		"before a body":           plain[:end-512],
		"in a body":               plain[:end-512+50],
		"in the padding":          plain[:end-512+200],
		"between two files":       plain[:end-1024],
		"without the end's mark":  plain[:end],
		"in the end's mark":       plain[:end+512],
		"gzip without its end":    zipped[:len(zipped)-9],
		"gzip without its sum":    zipped[:len(zipped)-3],
		"gzip in the middle":      zipped[:len(zipped)/2],
		"zstd without its end":    zst[:len(zst)-5],
		"zstd in the middle":      zst[:len(zst)/2],
		"gzip around a short tar": gzipped(t, plain[:end]),
	} {
		t.Run(name, func(t *testing.T) {
			_, err := ReadLayer(t.Context(), struct{ io.Reader }{bytes.NewReader(stream)}, t.TempDir())
			wantOneLine(t, err, "the tar ends early")
			_, err = ReadLayer(t.Context(), bytes.NewReader(stream), t.TempDir())
			wantOneLine(t, err, "the tar ends early")
		})
	}
}

func flipped(b []byte, at int) []byte {
	b = slices.Clone(b)
	b[at] ^= 1
	return b
}

func TestOtherFilesAreRecognised(t *testing.T) {
	at := func(offset int, mark string) []byte {
		return []byte(strings.Repeat("\x00", offset) + mark + strings.Repeat("\x00", 40<<10))
	}
	plain := makeTar(t, dir("a"), file("b", noise(6000)))
	zipped := gzipped(t, plain)
	for name, c := range map[string]struct {
		file []byte
		want string
	}{
		"nothing":         {nil, "the tar is empty"},
		"a text":          {[]byte(strings.Repeat("a text that is no tar. ", 100)), "this is no tar archive"},
		"a short text":    {[]byte("no tar"), "this is no tar archive"},
		"a web page":      {[]byte("\n<!DOCTYPE html><html><title>404</title></html>"), "a web page"},
		"an error":        {[]byte(`{"message":"Not Found"}`), "download it again"},
		"squashfs":        {at(0, "hsqs"), "unsquashfs -d DIR FILE"},
		"qcow2":           {at(0, "QFI\xfb"), "virt-tar-out"},
		"a raw disk":      {at(510, "\x55\xaaEFI PART"), "virt-tar-out"},
		"ext4":            {at(1080, "\x53\xef"), "mount -o loop,ro"},
		"ISO":             {append(at(510, "\x55\xaa")[:32769], "CD001"...), "an ISO image"},
		"cpio":            {at(0, "07070100"), "cpio -idm"},
		"damaged header":  {flipped(plain, 512+5), "damaged"},
		"damaged gzip":    {flipped(zipped, len(zipped)-6), "damaged"},
		"damaged deflate": {flipped(zipped, len(zipped)/2), "damaged"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := ReadLayer(t.Context(), bytes.NewReader(c.file), t.TempDir())
			wantOneLine(t, err, c.want)
			if len(c.file) > 0 && c.file[0] != 0x1f {
				_, err = ReadLayer(t.Context(), bytes.NewReader(gzipped(t, c.file)), t.TempDir())
				wantOneLine(t, err, c.want)
			}
		})
	}
}

func TestBrokenSourceIsReportedAsItBroke(t *testing.T) {
	torn := errors.New("connection torn")
	for name, whole := range map[string][]byte{"plain": makeTar(t, file("a", strings.Repeat("x", 5000))), "gzip": gzipped(t, makeTar(t, file("a", "x")))} {
		if _, err := ReadLayer(t.Context(), io.MultiReader(bytes.NewReader(whole[:len(whole)/2]), iotest.ErrReader(torn)), t.TempDir()); !errors.Is(err, torn) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

// TestContentsLeaveNothingBehind looks into the directory for contents while they are in use.
func TestContentsLeaveNothingBehind(t *testing.T) {
	where := t.TempDir()
	l, err := ReadLayer(t.Context(), bytes.NewReader(gzipped(t, makeTar(t, file("a", "text")))), where)
	must(t, err)
	defer l.Close()
	if left, err := os.ReadDir(where); err != nil || len(left) > 0 {
		t.Errorf("left %v, %v", left, err)
	}
}

func FuzzReadLayer(f *testing.F) {
	f.Add(makeTar(f, dir("a"), file("a/x", "1"), link("b", "a/x"), symlink("c", "a"), file("c/.wh.x", ""), file("a/.wh..wh..opq", "")))
	f.Fuzz(func(t *testing.T, b []byte) {
		l, err := ReadLayer(t.Context(), bytes.NewReader(b), t.TempDir())
		if err != nil {
			return
		}
		tree := NewTree()
		defer tree.Close()
		for range 2 { // as two layers
			if tree.Apply(l) != nil {
				return
			}
		}
		if total, _ := tree.Size(); total < 1<<20 { // else it takes long
			describe(t, tree) // which fails unless the tree makes a tar that can be read
		}
	})
}

// noise returns n bytes that do not compress.
func noise(n int) string {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b) // never fails
	return string(b)
}
