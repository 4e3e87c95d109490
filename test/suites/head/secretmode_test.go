//go:build system

package head

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
)

// wantModes checks the modes of the files that n1 gets. Each is given as PATH=MODE.
func (h *head) wantModes(t *testing.T, all ...string) {
	t.Helper()
	var rendered fleet.NodeFiles
	if err := h.Ask(t.Context(), &rendered, "overlay", "render", "n1"); err != nil {
		t.Fatal(err)
	}
	modes := map[string]string{}
	for _, f := range rendered.Files {
		modes[f.Path] = f.Mode.String()
	}
	for _, one := range all {
		if path, want, _ := strings.Cut(one, "="); modes[path] != want {
			t.Errorf("%s has the mode %q, want %s", path, modes[path], want)
		}
	}
}

func TestOnlyRootReadsASecretUnlessAModeIsChosen(t *testing.T) {
	const secret, include = `{{ Secret "/k" }}`, `{{ Include "/k" }}`
	h := newHead(t)
	h.storeSecret(t, "/k", "one")
	h.storeSecret(t, "/other", "two")
	h.samara(t, "overlay", "create", "site")
	h.samara(t, "node", "add", "n1", "--ip", "10.77.0.51", "--runtime-overlays", "site")
	client := h.Client()
	defer client.Close()

	t.Log("an import, whatever the umask was")
	dir := directory(t, "a.ww="+secret, "b.ww="+include, "run.ww="+secret, "open.ww="+include, "later.ww=x", "plain=x",
		"id.pub.ww="+include)
	for name, mode := range map[string]os.FileMode{
		"a.ww": 0o664, "b.ww": 0o640, "run.ww": 0o755, "later.ww": 0o755, "plain": 0o600, "id.pub.ww": 0o644,
	} {
		if err := os.Chmod(filepath.Join(dir, name), mode); err != nil {
			t.Fatal(err)
		}
	}
	wantTexts(t, h.prints(t, "site", "overlay", "import", dir, "site"), "!warning")
	h.samara(t, "overlay", "chmod", "site", "/open.ww", "0644")
	if err := os.WriteFile(filepath.Join(dir, "later.ww"), []byte(include), 0); err != nil {
		t.Fatal(err)
	}
	h.samara(t, "overlay", "import", dir, "site")
	modes := []string{"/a=0600", "/b=0600", "/run=0700", "/later=0700", "/open=0644", "/id.pub=0644"}
	h.wantModes(t, modes...)
	h.hasProblem(t, "can read the secret", false)

	t.Log("an export, and files without attributes")
	exported := filepath.Join(t.TempDir(), "site")
	h.samara(t, "export", "--dir", exported)
	h.samara(t, "overlay", "import", directory(t, "plain=x"), "site")
	tree := filepath.Join(exported, "overlays/site/rootfs")
	if err := errors.Join(os.WriteFile(filepath.Join(tree, "new.ww"), []byte(include), 0o644),
		os.WriteFile(filepath.Join(tree, "newrun.ww"), []byte(include), 0o755)); err != nil {
		t.Fatal(err)
	}
	h.samara(t, "apply", "-f", exported, "--yes")
	h.wantModes(t, append(modes, "/new=0600", "/newrun=0700")...)
	h.prints(t, "nothing to change", "apply", "-f", exported, "--yes")

	t.Log("the API, and a template that is stored as earlier releases did")
	send := func(path, template string, edit fleet.Edit) {
		t.Helper()
		file := api.OverlayContent{OverlayFile: fleet.OverlayFile{Path: path}, Content: []byte(template)}
		site := api.OverlayChange{Files: []api.OverlayContent{file}}
		change := api.OverlaysChange{Overlays: map[string]api.OverlayChange{"site": site}, Edit: edit}
		if _, err := api.ChangeOverlays.Send(t.Context(), client, change, api.ChangeOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	send("/api.ww", include, fleet.Edit{})
	send("/old.ww", include, fleet.Edit{Import: true})
	send("/old.ww", "edited "+include, fleet.Edit{})
	h.wantModes(t, "/api=0600", "/old=0644")
	exposed, _ := strconv.ParseUint(h.lastRevision(t), 10, 64)
	h.hasProblem(t, "all users can read the secret in /old.ww", true)
	said := h.samara(t, "status")
	h.try(t, said, "samara overlay chmod site /old.ww 0444")
	h.hasProblem(t, "can read the secret", false)
	h.try(t, said, "samara overlay chmod site /old.ww 0600")

	t.Log("a rollback to that, and another secret")
	back := api.RollbackRequest{Revision: fleet.Revision(exposed)}
	_, err := api.RollbackConfig.Send(t.Context(), client, back, api.ChangeOptions{})
	if harms, _ := errors.AsType[fleet.Harms](err); len(harms) != 1 || harms[0].Kind != fleet.HarmExposeSecrets {
		t.Errorf("rollback: got %v, want it refused since it exposes a secret", err)
	}
	h.samara(t, "rollback", strconv.FormatUint(exposed, 10), "--yes", "--expose-secrets")
	stored, err := client.Configuration(t.Context(), 0)
	if err != nil {
		t.Fatal(err)
	}
	copied, _ := stored.Overlays[0].File("/old.ww")
	copied.Path = "/zcopy.ww"
	stored.Overlays[0].Files = append(stored.Overlays[0].Files, copied)
	_, err = client.Edit(t.Context(), fleet.Put(stored.Overlays...), api.ChangeOptions{})
	if harms, _ := errors.AsType[fleet.Harms](err); len(harms) != 1 {
		t.Errorf("a whole overlay with a new template: got %v, want it refused since it exposes a secret", err)
	}
	send("/old.ww", include+`{{ Include "/other" }}`, fleet.Edit{})
	h.wantModes(t, "/old=0600")
}
