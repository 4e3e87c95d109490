//go:build system

package head

import (
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
)

func TestChangesAreShownAndTakenBack(t *testing.T) {
	h := newHead(t)
	runStages(t, []stage{
		{"files of overlays are compared as text", h.textDifferences},
		{"a replaced secret can be restored", h.previousSecrets},
		{"a rollback restores secrets on request", h.rollbackOfSecrets},
		{"a huge secret is refused unread", h.hugeSecret},
	})
}

// wantTexts checks that an output has each text, and none of those that begin with "!".
func wantTexts(t *testing.T, output string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if text, not := strings.CutPrefix(text, "!"); strings.Contains(output, text) == not {
			t.Errorf("%q is there: %t, want %t, in:\n%s", text, not, !not, output)
		}
	}
}

// latestRevision returns the revision of the last change.
func (h *head) latestRevision(t *testing.T) string {
	t.Helper()
	return strings.TrimSpace(h.samara(t, "history", "-n", "1", "-o", "name"))
}

// writeMode writes a file with exactly that mode, and its directories.
func writeMode(t *testing.T, name, text string, mode os.FileMode) string {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(name, []byte(text), mode); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(name, mode); err != nil {
		t.Fatal(err)
	}
	return name
}

func (h *head) textDifferences(t *testing.T) {
	dir := t.TempDir()
	write := func(day, secret string) {
		writeMode(t, dir+"/etc/motd", "Welcome.\nMaintenance is on "+day+".\n", 0o644)
		writeMode(t, dir+"/etc/license", secret+"\n", 0o400)
		writeMode(t, dir+"/etc/db.conf", "password = "+secret+"\n", 0o644)
	}
	write("Friday", "canary1")
	wantTexts(t, h.samara(t, "overlay", "import", dir, "site", "--dry-run"), "+Welcome.", "!canary", "!digest")
	wantTexts(t, h.samara(t, "overlay", "import", dir, "site"), "added overlay site", "!Welcome")
	friday := h.latestRevision(t)

	write("Monday", "canary2")
	const forward = `
    --- site/etc/motd
    +++ site/etc/motd
    @@ -1,2 +1,2 @@
     Welcome.
    -Maintenance is on Friday.
    +Maintenance is on Monday.
    set /etc/db.conf: hidden, since it seems to hold a key, a password or a token
    set /etc/license: hidden, since not every user of a node may read it
`
	for _, args := range [][]string{
		{"overlay", "import", dir, "site", "--dry-run"}, {"overlay", "import", dir, "site"}, {"diff", friday},
	} {
		wantTexts(t, h.samara(t, args...), forward, "!canary", "!digest")
	}
	wantTexts(t, h.samara(t, "diff", friday, "-o", "json"), `+Maintenance is on Monday.\n`, ".digest", "!canary")

	identity := filepath.Join(t.TempDir(), "eva")
	h.samara(t, "user", "add", "eva", "--role", "viewer", "--dir", identity)
	for _, args := range [][]string{
		{"diff", friday}, {"diff", friday, "-o", "json"}, {"rollback", friday, "--dry-run"},
		{"overlay", "delete", "site", "--dry-run"},
	} {
		said := h.samara(t, append(args, "--server", h.Host.Address.String(), "--identity", identity)...)
		wantTexts(t, said, "hidden from viewers", "!Maintenance", "!canary", "!seems")
	}

	wantTexts(t, h.samara(t, "rollback", friday), "-Maintenance is on Monday.\n    +Maintenance is on Friday.", "!canary")
	wantTexts(t, h.samara(t, "overlay", "delete", "site", "--dry-run"), "+++ /dev/null", "-Welcome.", "!canary")

	checkout := t.TempDir()
	h.samara(t, "export", "--dir", checkout)
	dir = checkout + "/overlays/site/rootfs"
	write("Monday", "canary2")
	wantTexts(t, h.samara(t, "plan", "-f", checkout), forward, "!canary")
	wantTexts(t, h.samara(t, "apply", "-f", checkout), forward, "!canary")

	lost := fleet.Digest(sha256.Sum256([]byte("Welcome.\nMaintenance is on Friday.\n")))
	for _, name := range h.blobs(t) {
		if strings.Contains(name, lost.String()) {
			if err := os.Remove(name); err != nil {
				t.Fatal(err)
			}
		}
	}
	wantTexts(t, h.samara(t, "diff", friday), "set /etc/motd: cannot be compared: content "+lost.Short(), "!Monday")
}

// storeSecret runs samara secret set, and returns what it says.
func (h *head) storeSecret(t *testing.T, path, content string) string {
	t.Helper()
	return h.samara(t, "secret", "set", path, writeMode(t, filepath.Join(t.TempDir(), "key"), content, 0o600))
}

// wantKey checks what the node k1 gets of the secret /k.
func (h *head) wantKey(t *testing.T, want string) {
	t.Helper()
	if got := h.samara(t, "overlay", "render", "k1", "/etc/k"); got != want {
		t.Errorf("k1 gets the secret %q, want %q", got, want)
	}
}

func (h *head) previousSecrets(t *testing.T) {
	wantTexts(t, h.storeSecret(t, "/k", "one"), "added secret /k", "!restore")
	h.samara(t, "overlay", "import", h.overlayWith(t, "/etc/k.ww", `{{ Include "/k" }}`), "keys")
	h.samara(t, "node", "add", "k1", "--ip", "10.77.0.71", "--runtime-overlays", "keys")

	said := h.storeSecret(t, "/k", "second")
	replaced := h.latestRevision(t)
	wantTexts(t, h.storeSecret(t, "/k", "second"), "nothing to change")
	wantTexts(t, h.samara(t, "secret", "list"), "3 B until revision "+replaced)
	h.wantKey(t, "second")
	h.killAndServe(t)
	h.try(t, said, "samara secret restore /k")
	h.wantKey(t, "one")

	h.storeSecret(t, "/unused", "x")
	said = h.samara(t, "secret", "delete", "/unused", "--yes")
	wantTexts(t, h.samara(t, "secret", "list"), "/unused  deleted")
	wantTexts(t, h.samara(t, "secret", "list", "-o", "json"), `"previous"`, "!/unused")
	h.try(t, said, "samara secret restore /unused")
	wantTexts(t, h.samara(t, "secret", "list", "-o", "name"), "/unused")

	wantTexts(t, h.samara(t, "secret", "forget", "/k", "--yes"), "deleted previous secret /k")
	h.try(t, h.fails(t, "secret", "restore", "/k"), "samara secret list")
	h.wantKey(t, "one")
}

func (h *head) rollbackOfSecrets(t *testing.T) {
	then := h.latestRevision(t)
	h.storeSecret(t, "/k", "two")
	h.storeSecret(t, "/new", "x")
	h.storeSecret(t, "/unused", "y")
	h.storeSecret(t, "/unused", "z")
	wantTexts(t, h.samara(t, "diff", then), "set secret /k,/unused\n", "add secret /new\n")
	h.samara(t, "node", "set", "k1", "--rack", "r1")
	wantTexts(t, h.samara(t, "rollback", then, "--dry-run"), "secret /k was replaced", "secret /new was added")
	said := h.samara(t, "rollback", then)
	h.wantKey(t, "two")

	h.samara(t, "node", "set", "k1", "--rack", "r1")
	h.try(t, strings.ReplaceAll(said, "rollback "+then, "rollback REVISION"), "samara rollback REVISION --secrets",
		"REVISION="+then, "--yes")
	h.wantKey(t, "one")
	var entries []api.HistoryEntry
	if err := h.Ask(t.Context(), &entries, "history", "secret//new", "-n", "1"); err != nil {
		t.Fatal(err)
	}
	if e := entries[0]; fmt.Sprint(e.Revision) != h.latestRevision(t) || len(e.Changed) != 1 {
		t.Errorf("got %+v, want one revision with the node and the secrets", e)
	}

	said = h.samara(t, "rollback", then, "--secrets")
	wantTexts(t, said, "nothing to change", "secret /unused was replaced", "not kept", "!/new", "!secret /k")
	h.try(t, said, "samara secret set /unused FILE", "FILE="+writeMode(t, filepath.Join(t.TempDir(), "x"), "x", 0o600))
}

func (h *head) hugeSecret(t *testing.T) {
	huge := writeMode(t, filepath.Join(t.TempDir(), "huge"), "", 0o600)
	if err := os.Truncate(huge, 1<<30); err != nil {
		t.Fatal(err)
	}
	for _, script := range []string{`exec "$@" "$0"`, `exec "$@" /dev/zero`, `cat "$0" | "$@" -`} {
		samara := h.Command("secret", "set", "/huge")
		args := append([]string{"-c", "ulimit -d 500000 && " + script, huge}, samara.Args...)
		cmd := exec.CommandContext(t.Context(), "sh", args...)
		cmd.Env = samara.Env
		out, err := cmd.CombinedOutput()
		if cmd.ProcessState.ExitCode() != 2 || !strings.Contains(string(out), "at most 256 KiB") {
			t.Errorf("%s: %v, %q; want exit status 2 and the limit", script, err, out)
		}
	}
	wantTexts(t, h.samara(t, "secret", "list"), "!/huge")
}
