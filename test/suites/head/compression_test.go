//go:build system

package head

import (
	"regexp"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/internal/image/squashfs"
)

func TestChosenCompressionSurvivesImageExec(t *testing.T) {
	h := newHead(t)
	h.samara(t, "image", "import", smallRoot(t), "debian", "--compression", "gzip")
	out := h.changed(t, "echo changed >/etc/motd")
	if !regexp.MustCompile(`note: 9\d% of the image was reused`).MatchString(out) {
		t.Errorf("got %q, want a note that nearly all blocks were reused", out)
	}
	v := h.image(t)
	fsys, err := squashfs.Open(h.BlobPath(v.Root))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = fsys.Close() }()
	if got := fsys.Compression(); v.Number != 2 || got != squashfs.Gzip {
		t.Errorf("got version %d with %s, want version 2 with gzip", v.Number, got)
	}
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
