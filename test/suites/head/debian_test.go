//go:build system && long

package head

import (
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/initramfs"
	"github.com/samara-hpc/samara/test/lab"
)

// TestAHeadNodeWithDebian has the stages that need a whole system in the image or an import that takes a while, and
// one that waits a minute for the controller to verify its blobs.
func TestAHeadNodeWithDebian(t *testing.T) {
	h := newHead(t)
	var err error
	if h.tar, err = lab.Rootfs(t.Context(), lab.CacheDir(), t.Logf); err != nil {
		t.Fatal(err)
	}
	runStages(t, []stage{
		{"a broken tar leaves nothing behind", h.brokenTar},
		{"an interrupted import leaves nothing behind", h.interruptedImport},
		{"an import killed with the controller leaves nothing behind", h.killedImport},
		{"an image is imported from a stream", h.imports},
		{"the initramfs fits", h.initramfsFits},
		{"only the node's machine enrolls", h.enrolls},
		{"importing again repairs damaged blobs", h.repairs},
		{"commands change an image", h.changes},
		{"what no version names is removed", h.collects},
	})
}

func (h *head) brokenTar(t *testing.T) {
	for what, size := range map[string]int64{"cut in a file": 100 << 20, "cut at once": 700} {
		broken := filepath.Join(h.dir, "broken.tar")
		copyHead(t, broken, h.tar, size)
		h.refused(t, 1, "ends early", "image", "import", broken, "debian")
		if left := h.blobs(t); len(left) != 0 {
			t.Errorf("%s: left behind: %v", what, left)
		}
	}
	h.refused(t, 1, "no such file", "image", "import", filepath.Join(h.dir, "nothing.tar"), "debian")
	h.refused(t, 2, "Debian", "image", "import", h.tar, "Debian")
}

func copyHead(t *testing.T, to, from string, size int64) {
	t.Helper()
	in, err := os.Open(from)
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	out, err := os.Create(to)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.CopyN(out, in, size); err != nil {
		t.Fatal(err)
	}
	if err := out.Close(); err != nil {
		t.Fatal(err)
	}
}

// startImport begins an import and returns once the controller writes it.
func (h *head) startImport(t *testing.T) *exec.Cmd {
	t.Helper()
	cmd := h.Command("image", "import", h.tar, "debian")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "an import under way", func() (bool, string) {
		files := h.blobs(t)
		return len(files) > 0, fmt.Sprint(files)
	})
	return cmd
}

func (h *head) interruptedImport(t *testing.T) {
	cmd := h.startImport(t)
	if err := cmd.Process.Kill(); err != nil { // the client; the controller sees its connection end
		t.Fatal(err)
	}
	_ = cmd.Wait()
	eventually(t, "an interrupted import to be cleared away", func() (bool, string) {
		files := h.blobs(t)
		return len(files) == 0, fmt.Sprint(files)
	})
	if out := h.samara(t, "image", "list", "-o", "name"); strings.TrimSpace(out) != "" {
		t.Errorf("images: %q", out)
	}
}

func (h *head) killedImport(t *testing.T) {
	cmd := h.startImport(t)
	h.killAndServe(t)
	if err := cmd.Wait(); err == nil {
		t.Error("an import succeeded whose controller was killed")
	}
	eventually(t, "a killed import to be cleared away", func() (bool, string) {
		files := h.blobs(t)
		return len(files) == 0, fmt.Sprint(files)
	})
}

// initramfsFits bounds the initramfs for a machine with an unknown network card, and for one with a ConnectX-5 that
// uses its disks. A machine with an unknown card that uses its disks gets more.
func (h *head) initramfsFits(t *testing.T) {
	whole, err := os.ReadFile(h.BlobPath(h.image(t).Initramfs))
	if err != nil {
		t.Fatal(err)
	}
	for with, parts := range map[string][][]byte{
		"all network drivers":  initramfs.Select(whole, "", true),
		"the drivers of disks": append(initramfs.Select(whole, "15b31017", true), initramfs.SelectDisks(whole)...),
	} {
		size, limit := len(slices.Concat(parts...)), 16<<20
		if t.Logf("with %s: %d of %d bytes", with, size, len(whole)); size > limit {
			t.Errorf("the initramfs with %s has %d bytes, want at most %d", with, size, limit)
		}
	}
}

// changes has commands change the image: only those that succeed and change something make a version of it.
func (h *head) changes(t *testing.T) {
	before := h.image(t)
	h.changesNothing(t)
	// systemctl and invoke-rc.d must not start anything.
	out := h.changed(t, `systemctl start ssh && invoke-rc.d ssh start; ps -e | grep sshd && exit 9
echo changed >/etc/motd && rm /etc/issue && sed -i '/^Package: openssh-server$/,/^Version/s/^Version:.*/Version: 99/' /var/lib/dpkg/status`)
	for _, part := range []string{"installed package openssh-server\t99", "/etc/motd", "0 files added, 2 changed, 1 removed", "added image debian:"} {
		if !strings.Contains(out, part) {
			t.Errorf("a command that changes files prints no %q: %s", part, out)
		}
	}
	h.changed(t, "grep changed /etc/motd && ! test -e /etc/issue")
	if v := h.image(t); v.Number <= before.Number {
		t.Errorf("the current version is %d, as before", v.Number)
	}
}

// repairs damages two blobs on disk, and imports the image once more.
func (h *head) repairs(t *testing.T) {
	v := h.image(t)
	for _, b := range []fleet.Blob{v.Root, v.Kernel} {
		flip(t, h.BlobPath(b))
	}
	h.killAndServe(t) // a controller reads all its blobs once when it starts
	eventually(t, "the damage to be found", func() (bool, string) {
		out := h.samara(t, "status")
		return strings.Contains(out, h.BlobPath(v.Root)) && strings.Contains(out, h.BlobPath(v.Kernel)) && strings.Contains(out, "samara image import"), out
	})
	kernel := "http://10.77.0.1:7601/blob/" + v.Kernel.Digest.String()
	if resp, err := h.client(&http.Transport{}).Get(kernel); err == nil {
		b, err := io.ReadAll(resp.Body)
		_ = resp.Body.Close()
		if resp.StatusCode == http.StatusOK && err == nil {
			t.Errorf("a damaged kernel was served, %d bytes", len(b))
		}
	}
	h.try(t, h.samara(t, "status"), "samara image import --stage SOURCE debian", "SOURCE="+h.tar)
	if out := h.samara(t, "status"); strings.Contains(out, "problem") {
		t.Errorf("after importing again:\n%s", out)
	}
	if sum := sha256.Sum256([]byte(h.get(t, kernel))); fleet.Digest(sum) != v.Kernel.Digest {
		t.Error("the kernel that is served is not the one that was imported")
	}
	root, err := os.ReadFile(h.BlobPath(v.Root))
	if err != nil {
		t.Fatal(err)
	}
	if fleet.Digest(sha256.Sum256(root)) != v.Root.Digest {
		t.Error("the root is still damaged")
	}
	h.refused(t, 1, "in use by node n1", "image", "delete", "debian:1", "--yes")
	h.samara(t, "image", "delete", "debian:2", "--yes")
}

// flip changes one byte in the middle of a file.
func flip(t *testing.T, path string) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		t.Fatal(err)
	}
	b := make([]byte, 1)
	if _, err := f.ReadAt(b, info.Size()/2); err != nil {
		t.Fatal(err)
	}
	b[0] ^= 1
	if _, err := f.WriteAt(b, info.Size()/2); err != nil {
		t.Fatal(err)
	}
}
