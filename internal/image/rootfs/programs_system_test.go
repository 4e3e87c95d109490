//go:build system

package rootfs

import (
	"bytes"
	"io"
	"os/exec"
	"strings"
	"testing"
)

// shell returns the output of a script that runs in dir.
func shell(t *testing.T, dir, script string) []byte {
	t.Helper()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(t.Context(), "bash", "-euo", "pipefail", "-c", script)
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v: %s; test/prepare test installs the programs", script, err, &stderr)
	}
	return out
}

func treeOfStream(t *testing.T, stream []byte) (*Tree, error) {
	t.Helper()
	l, err := ReadLayer(t.Context(), struct{ io.Reader }{bytes.NewReader(stream)}, t.TempDir())
	if err != nil {
		return nil, err
	}
	tree := NewTree()
	t.Cleanup(func() { must(t, tree.Close()) })
	return tree, tree.Apply(l)
}

func TestWhatCompressorsWriteIsRead(t *testing.T) {
	dir := t.TempDir()
	want := shell(t, dir, "seq 50000 | tee file; tar -cf all.tar file; split -n 2 all.tar")
	for _, script := range []string{
		"gzip -9c all.tar", "gzip --rsyncable <all.tar", "gzip -c xaa xab", "pigz -i -b 32 <all.tar",
		"bzip2 -c xaa xab", "pbzip2 -b1 <all.tar", "lbzip2 -1 <all.tar",
		"xz -9e <all.tar", "xz -T2 --block-size=64k <all.tar", "xz -c xaa xab", "xz --check=sha256 <all.tar",
		"xz --check=none <all.tar", "xz --x86 --lzma2 <all.tar", "xz --delta --lzma2 <all.tar", "pixz <all.tar",
		"zstd -c xaa xab", "zstd -T2 --rsyncable <all.tar", "zstd --ultra -22 -c all.tar", "zstd --no-check <all.tar",
		"cat all.tar | zstd --long", "cat all.tar | zstd --long=30", "zstd --long=31 -c all.tar", "pzstd -c all.tar",
		"bsdtar -czf - file", "bsdtar -cjf - file", "bsdtar -cJf - file", "bsdtar --zstd -cf - file",
	} {
		tree, err := treeOfStream(t, shell(t, dir, script))
		if err != nil {
			t.Errorf("%s: %v", script, err)
		} else if got, err := tree.Read("file", 1<<20); !bytes.Equal(got, want) {
			t.Errorf("%s: got %d bytes and %v, want %d", script, len(got), err, len(want))
		}
	}
}

func TestACompressionThatIsRefusedNamesItsProgram(t *testing.T) {
	dir := t.TempDir()
	shell(t, dir, "echo text >file; tar -cf all.tar file")
	for script, command := range map[string]string{
		"cat all.tar | zstd --long=31": "zstd -dc --long=31 FILE",
		"xz --arm64 --lzma2 <all.tar":  "xz -dc FILE",
		"xz --format=lzma <all.tar":    "xz -dc FILE",
	} {
		_, err := treeOfStream(t, shell(t, dir, script+" | tee FILE"))
		wantOneLine(t, err, command+" | samara image import - NAME")
		_, err = treeOfStream(t, shell(t, dir, command))
		must(t, err)
	}
}

func TestNobodyGainsAccessWhenAnACLIsDropped(t *testing.T) {
	dir := t.TempDir()
	files := map[string]struct {
		create string
		want   int64
	}{
		"one-more-writer":  {"install -m 600 /dev/null $f; setfacl -m u:1:rw $f", 0o600},
		"directory":        {"mkdir -m 2750 $f; setfacl -m g:1:rwx $f", 0o2750},
		"denied-user":      {"install -m 755 /dev/null $f; setfacl -m u:4711:- $f", 0o700},
		"denied-group":     {"install -m 644 /dev/null $f; setfacl -m g:1:- $f", 0o640},
		"limited-by-mask":  {"install -m 666 /dev/null $f; setfacl -m g:1:rw,m:r $f", 0o644},
		"only-for-new-one": {"mkdir -m 755 $f; setfacl -dm g:1:rx $f", 0o755},
	}
	for name, f := range files {
		shell(t, dir, "f="+name+"; "+f.create)
	}
	onDisk, err := ReadDirectory(t.Context(), dir)
	must(t, err)
	trees := map[string]*Tree{"the directory": onDisk}
	for _, script := range []string{"tar --acls -c .", "tar --xattrs -c .", "bsdtar --acls --format pax -cf - ."} {
		trees[script], err = treeOfStream(t, shell(t, dir, script))
		must(t, err)
	}
	for way, tree := range trees {
		for name, f := range files {
			if got := tree.Lookup(name).Mode; got != f.want {
				t.Errorf("%s: %s has the mode %o, want %o", way, name, got, f.want)
			}
		}
		_, warning := tree.Size()
		if !strings.Contains(warning, "hold: /denied-group, ") || !strings.Contains(warning, "/denied-user (0700)") {
			t.Errorf("%s: got the warning %q, want the names of files and their modes", way, warning)
		}
	}
}

// A person who runs setfacl in an image must get the warning, and not hear that nothing has changed.
func TestANewACLIsAChange(t *testing.T) {
	dir := t.TempDir()
	shell(t, dir, "install -m 600 /dev/null file")
	before, err := ReadDirectory(t.Context(), dir)
	must(t, err)
	shell(t, dir, "setfacl -m u:1:rw file")
	after, err := ReadDirectory(t.Context(), dir)
	must(t, err)
	if _, changed, _ := after.Compare(before); len(changed) != 1 || after.Lookup("file").Mode != 0o600 {
		t.Errorf("got the changes %q and the mode %o, want file and 600", changed, after.Lookup("file").Mode)
	}
}
