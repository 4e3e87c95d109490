//go:build system

package head

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/test/lab/suggested"
)

// prints runs the command line, whose output must have a text. It returns the output.
func (h *head) prints(t *testing.T, want string, args ...string) string {
	t.Helper()
	out, _ := h.Command(args...).CombinedOutput() // the text decides
	if !strings.Contains(string(out), want) {
		t.Fatalf("samara %v: %q, want %q", args, out, want)
	}
	return string(out)
}

// hasProblem waits until the status has checked the files of nodes and has a problem with a text, or none with it.
func (h *head) hasProblem(t *testing.T, text string, want bool) {
	t.Helper()
	eventually(t, "the status to know about "+text, func() (bool, string) {
		var status api.Status
		if err := h.Ask(t.Context(), &status, "status"); err != nil {
			t.Fatal(err)
		}
		var all string
		for _, p := range status.Problems {
			all += p.What + "\n"
		}
		return !status.CheckingFiles && strings.Contains(all, text) == want, all
	})
}

func TestChangesAreProved(t *testing.T) {
	h := newHead(t)
	root := smallRoot(t)
	h.samara(t, "image", "import", root, "small")
	h.samara(t, "profile", "add", "default", "--image", "small", "--tagadd", "role=compute")
	h.samara(t, "node", "add", "n[1-3]", "--ip", "10.77.0.51", "--mac",
		"52:54:00:00:00:01,52:54:00:00:00:02,52:54:00:00:00:03")
	key := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(key, []byte(strings.Repeat("k", 63)+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	t.Log("names that refer to nothing")
	h.samara(t, "overlay", "import", h.overlayWith(t, "/etc/hosts", "10.77.0.8 store1\n"), "site")
	h.refused(t, 2, "did you mean site?", "profile", "set", "default", "--system-overlays", "stie")
	h.samara(t, "profile", "set", "default", "--system-overlays", "site")
	h.prints(t, "in use by nodes n[1-3]", "overlay", "delete", "site", "--yes")
	h.refused(t, 2, "did you mean role?", "overlay", "import", h.overlayWith(t, "/etc/x.ww", "{{ .Tags.rol }}"), "site")
	h.samara(t, "overlay", "import", h.overlayWith(t, "/etc/x.ww", `{{ Include "/etc/nosuch" }}`), "extra")
	h.prints(t, "node n1: overlay extra: x.ww includes nothing", "node", "set", "n1", "--runtime-overlays", "extra")
	said := h.prints(t, "includes nothing", "overlay", "check")
	h.try(t, said, "samara secret set /etc/nosuch FILE", "FILE="+key)

	t.Log("the key of munge, and its owner")
	said = h.samara(t, "node", "set", "n1", "--system-overlays", "munge")
	h.hasProblem(t, "node n1: overlay munge: there is no secret file", true)
	h.samara(t, "node", "unset", "n1", "--system-overlays")
	h.try(t, said, "samara secret set /etc/munge/munge.key FILE", "FILE="+key)
	h.refused(t, 2, "has no user munge", "node", "set", "n1", "--system-overlays", "munge")
	h.samara(t, "image", "exec", "small", "--", "sh", "-c",
		"echo munge:x:998:998::/:/bin/false >>/etc/passwd; echo munge:x:998: >>/etc/group")
	h.samara(t, "profile", "set", "default", "--system-overlays", "site,munge")
	h.refused(t, 2, "there is no secret file /etc/munge/munge.key", "secret", "delete", "/etc/munge/munge.key", "--yes")
	h.refused(t, 2, "is empty", "secret", "set", "/etc/munge/munge.key", "/dev/null")
	source := filepath.Join(t.TempDir(), "license.ww")
	if err := os.WriteFile(source, []byte(`{{ Secret "/etc/nosuch" }}`), 0o644); err != nil {
		t.Fatal(err)
	}
	h.prints(t, "only a path that ends with .ww", "overlay", "import", source, "extra", "/etc/license", "--dry-run")
	h.samara(t, "overlay", "import", source, "extra", "/etc/license.ww")
	if got := h.samara(t, "overlay", "render", "n2", "/etc/munge/munge.key"); len(got) != 64 {
		t.Errorf("the key has %d bytes on the node, want 64", len(got))
	}

	t.Log("an earlier overlay version")
	h.samara(t, "profile", "set", "default", "--system-overlays", "munge")
	h.prints(t, "/etc/munge/munge.key on nodes n[1-3]", "overlay", "upgrade", "--to", "1", "--yes")
	h.try(t, h.samara(t, "status"), "samara overlay upgrade --dry-run")
	said = h.fails(t, "profile", "set", "default", "--system-overlays", "site,munge")
	upgrade, err := suggested.Command(said, "samara overlay upgrade")
	if err != nil {
		t.Fatal(err)
	}
	h.prints(t, "not confirmed", upgrade...)
	h.prints(t, "overlay_version 1 -> 4", append(upgrade, "--yes")...)
	h.prints(t, "nothing to change", upgrade...)
	h.samara(t, "profile", "set", "default", "--system-overlays", "site,munge")
	h.prints(t, "store1", "overlay", "render", "n1", "/etc/hosts")

	t.Log("an image that loses the owner")
	h.hasProblem(t, "overlay munge", false)
	h.refused(t, 2, "has no user munge", "rollout", "start", "small:1", "n[1-3]", "--yes")
	h.samara(t, "image", "promote", "small:1")
	h.hasProblem(t, "nodes n[1-3] cannot boot or get new files: overlay munge", true)
	checkAll, err := suggested.Command(h.samara(t, "status"), "samara overlay check")
	if err != nil {
		t.Fatal(err)
	}
	h.prints(t, "3 nodes could not have their files", checkAll...)
	h.prints(t, "/etc/passwd of image small:1 has no user munge", "explain", "n1")
	h.samara(t, "node", "set", "n1", "--comment", "other changes go on")
	h.samara(t, "image", "promote", "small:2")
	h.hasProblem(t, "overlay munge", false)
}
