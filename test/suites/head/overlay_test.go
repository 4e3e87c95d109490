//go:build system

package head

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
)

// fails runs the command line, which must fail, and returns what it says.
func (h *head) fails(t *testing.T, args ...string) string {
	t.Helper()
	cmd := h.Command(args...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	if err := cmd.Run(); err == nil {
		t.Fatalf("samara %v: no error", args)
	}
	return stderr.String()
}

// overlayWith returns a directory with one file of an overlay.
func (h *head) overlayWith(t *testing.T, path, text string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	name := filepath.Join(dir, "rootfs", path)
	if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, []byte(text), 0o640)); err != nil {
		t.Fatal(err)
	}
	return dir
}

// overlays goes the way of somebody who writes a first template, with the mistakes that are made on it.
func (h *head) overlays(t *testing.T) {
	h.samara(t, "overlay", "import", h.overlayWith(t, "/etc/motd.ww", "{{ .Id }} of {{ len .AllNodes }}\n"), "site")
	h.samara(t, "node", "add", "o[1-3]", "--ip", "10.77.0.51", "--runtime-overlays", "site")
	if got := h.samara(t, "overlay", "render", "o2", "/etc/motd"); !strings.HasPrefix(got, "o2 of ") {
		t.Errorf("/etc/motd of o2: %q", got)
	}
	var rendered fleet.NodeFiles
	if err := h.Ask(t.Context(), &rendered, "overlay", "render", "o2"); err != nil {
		t.Fatal(err)
	}
	for _, f := range rendered.Files {
		if f.Path == "/etc/motd" && (f.Mode != 0o640 || !f.Runtime || f.Overlay != "site") {
			t.Errorf("/etc/motd of o2: %+v", f)
		}
	}

	// An overlay that cannot be rendered is rejected with the line, and the present one stays.
	bad := h.overlayWith(t, "/etc/motd.ww", "a\n{{ .Hostnam }}\n")
	h.refused(t, 2, "motd.ww:2:", "overlay", "import", bad, "site")
	h.refused(t, 2, "nodes o[1-3]", "overlay", "import", bad, "site", "--dry-run")
	h.refused(t, 2, "4000000000", "overlay", "import", h.overlayWith(t, "/etc/motd.ww", `{{ repeat 4000000000 "x" }}`), "site")
	h.refused(t, 2, "processor time", "overlay", "import", h.overlayWith(t, "/etc/motd.ww", `{{ range until 1000000 }}{{ range until 1000000 }}{{ end }}{{ end }}`), "site")
	h.refused(t, 2, "node's root", "overlay", "import", h.overlayWith(t, "/etc/motd.ww", `{{ file "../../../etc/shadow" }}`), "site")
	if got := h.samara(t, "overlay", "render", "o2", "/etc/motd"); !strings.HasPrefix(got, "o2 of ") {
		t.Errorf("/etc/motd of o2 after rejected changes: %q", got)
	}

	// What messages suggest helps.
	h.try(t, h.fails(t, "overlay", "show", "nothing"), "samara overlay list")
	h.try(t, h.fails(t, "overlay", "show", "site", "/nothing"), "samara overlay show site")
	h.try(t, h.fails(t, "overlay", "chmod", "site", "/nothing", "0600"), "samara overlay show site")
	h.try(t, h.fails(t, "overlay", "render", "o1", "/nothing"), "samara overlay render o1")
	said := h.fails(t, "overlay", "import", h.overlayWith(t, "/etc/key.ww", `{{ genPrivateKey "rsa" }}`), "site")
	secret := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(secret, []byte("\x00\xffSECRET\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	h.try(t, said, "samara secret set PATH", "PATH=/etc/site.key", secret)

	// A secret reaches the nodes whose overlays include it, and nobody else.
	h.samara(t, "overlay", "import", h.overlayWith(t, "/etc/key.ww", `{{ if eq .Id "o1" }}{{ $key := Include "/etc/site.key" }}{{ if not $key }}{{ fail "no key" }}{{ end }}{{ $key }}{{ end }}`), "site")
	if got := h.samara(t, "overlay", "render", "o1", "/etc/key"); got != "\x00\xffSECRET" {
		t.Errorf("the secret on o1 is %q", got)
	}
	for _, args := range [][]string{{"overlay", "render", "o2", "/etc/key"}, {"secret", "list", "-o", "json"}, {"history", "-o", "json"}, {"export"}, {"overlay", "show", "site", "/etc/key.ww"}} {
		if out := h.samara(t, args...); strings.Contains(out, "SECRET") {
			t.Errorf("samara %v shows the secret", args)
		}
	}
	h.refused(t, 2, "no key", "secret", "delete", "/etc/site.key", "--yes")

	// The site's file stands in the place of the one that comes with Samara until it is deleted.
	h.samara(t, "overlay", "import", h.overlayWith(t, "/etc/hosts", "10.77.0.1 only\n"), "hosts")
	if got := h.samara(t, "overlay", "render", "o2", "/etc/hosts"); got != "10.77.0.1 only\n" {
		t.Errorf("/etc/hosts of o2: %q", got)
	}
	h.samara(t, "overlay", "delete", "hosts", "--yes")
	if got := h.samara(t, "overlay", "render", "o2", "/etc/hosts"); !strings.Contains(got, "10.77.0.53\to3\n") {
		t.Errorf("/etc/hosts of o2: %q", got)
	}

	// An overlay without files, and what a node runs after they have changed.
	h.samara(t, "overlay", "create", "empty", "--comment", "none yet")
	h.try(t, h.fails(t, "overlay", "create", "empty"), "samara overlay show empty")
	h.samara(t, "overlay", "set", "empty", "--on-change", "true")
	var all []api.OverlayView
	if err := h.Ask(t.Context(), &all, "overlay", "list"); err != nil {
		t.Fatal(err)
	}
	if i := slices.IndexFunc(all, func(o api.OverlayView) bool { return o.Name == "empty" }); i < 0 || all[i].Comment != "none yet" || all[i].OnChange != "true" {
		t.Errorf("overlay empty is not as it was set: %+v", all)
	}

	// Nodes that do not run are refreshed at boot.
	if said := h.fails(t, "node", "refresh", "o[1-3]"); !strings.Contains(said, "3 nodes not refreshed") {
		t.Errorf("a refresh of nodes that do not run: %q", said)
	}
	h.try(t, h.fails(t, "overlay", "diff", "o1"), "samara node show o1")
	wantTexts(t, h.fails(t, "overlay", "diff", "nosuch"), `node "nosuch": not found`, "!last known state")
	if said := h.fails(t, "ssh", "o[1-3]", "--", "true"); !strings.Contains(said, "failed on 3 nodes of 3") {
		t.Errorf("ssh to nodes that do not run: %q", said)
	}

	// What was acknowledged survives a kill, and a rollback brings contents back.
	h.samara(t, "overlay", "import", h.overlayWith(t, "/etc/motd", "first\n"), "kept")
	var status struct{ Revision fleet.Revision }
	if err := h.Ask(t.Context(), &status, "status"); err != nil {
		t.Fatal(err)
	}
	h.samara(t, "overlay", "delete", "kept", "--yes")
	h.killAndServe(t)
	h.samara(t, "rollback", strconv.FormatUint(uint64(status.Revision), 10))
	if got := h.samara(t, "overlay", "show", "kept", "/etc/motd"); got != "first\n" {
		t.Errorf("after a rollback, /etc/motd is %q", got)
	}
}
