//go:build system

package head

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/internal/image/squashfs"
	"github.com/samara-hpc/samara/test/lab/suggested"
	"github.com/samara-hpc/samara/test/suites/swarmlab"
)

// wantCompression fails unless the current version of the image has a number and a compression.
func (h *head) wantCompression(t *testing.T, number int, compression string) {
	t.Helper()
	v := h.image(t)
	fsys, err := squashfs.Open(h.BlobPath(v.Root))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = fsys.Close() }()
	if got := fsys.Compression(); v.Number != number || got != compression {
		t.Errorf("got version %d with %s, want version %d with %s", v.Number, got, number, compression)
	}
}

func TestChosenCompressionSurvivesImageExec(t *testing.T) {
	h := newHead(t)
	h.samara(t, "image", "import", smallRoot(t), "debian", "--compression", "gzip")
	out := h.changed(t, "echo changed >/etc/motd")
	if !regexp.MustCompile(`(?s)keeps its compression gzip.*note: 9\d% of the image was reused`).MatchString(out) {
		t.Errorf("got %q, want notes that the compression was kept, and that nearly all blocks were reused", out)
	}
	h.wantCompression(t, 2, squashfs.Gzip)
}

func TestAnImageKeepsXZUntilTheAdviceIsFollowed(t *testing.T) {
	h, root := newHead(t), filepath.Join(t.TempDir(), "root.tar")
	if err := swarmlab.WriteRootfs(root, 1<<10, 1); err != nil {
		t.Fatal(err)
	}
	h.samara(t, "image", "import", root, "debian", "--compression", "xz")
	out, err := h.Command("image", "import", root, "debian").CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	h.wantCompression(t, 2, squashfs.XZ)
	advice, err := suggested.Command(string(out), "samara image import --compression gzip SOURCE IMAGE",
		"SOURCE="+root, "IMAGE=debian")
	if err != nil {
		t.Fatal(err)
	}
	h.samara(t, advice...)
	h.wantCompression(t, 3, squashfs.Gzip)
}

func TestImportNotesTheLabels(t *testing.T) {
	h := newHead(t)
	h.samara(t, "image", "import", smallRoot(t), "debian")
	out := h.changed(t, `d=/etc/selinux/targeted; busybox mkdir -p $d/policy $d/contexts/files
		echo compiled >$d/policy/policy.33; echo '/.* default_t' >$d/contexts/files/file_contexts`)
	if !strings.Contains(out, "\nnote: the files got the labels") || strings.Contains(out, "warning: note") {
		t.Errorf("got %q, want a note of the labels", out)
	}
}
