//go:build system

package head

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
)

// shell runs a script in a directory.
func shell(t *testing.T, dir, script string) {
	t.Helper()
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "GIT_CONFIG_GLOBAL=/dev/null")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
}

// says runs the command line, and returns all that it prints.
func (h *head) says(t *testing.T, args ...string) string {
	t.Helper()
	out, err := h.Command(args...).CombinedOutput()
	if err != nil {
		t.Fatalf("samara %v: %v: %s", args, err, out)
	}
	return string(out)
}

// wantSiteFiles compares the files that the node n1 gets from the overlay site.
func (h *head) wantSiteFiles(t *testing.T, want ...string) {
	t.Helper()
	var all fleet.NodeFiles
	if err := h.Ask(t.Context(), &all, "overlay", "render", "n1"); err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, f := range all.Files {
		if f.Overlay == "site" {
			line := fmt.Sprint(f.Path, " ", f.Mode, " ", f.Owner, " ", string(f.Content))
			got = append(got, strings.Join(strings.Fields(line), " "))
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("n1 gets %q, want %q", got, want)
	}
}

// revision returns the revision of the last change.
func (h *head) revision(t *testing.T) fleet.Revision {
	t.Helper()
	var history []struct{ Revision fleet.Revision }
	if err := h.Ask(t.Context(), &history, "history"); err != nil || len(history) == 0 {
		t.Fatalf("history: %v, %d changes", err, len(history))
	}
	return history[0].Revision
}

func TestOverlaysInDirectories(t *testing.T) {
	h := newHead(t)
	h.samara(t, "node", "add", "n1", "--ip", "10.77.0.51")
	runStages(t, []stage{
		{"a checkout is imported without its owner and umask", h.importsCheckout},
		{"an export goes through git", h.exportsToGit},
		{"bad input leaves nothing behind", h.refusesBadInput},
		{"a file needs a content", h.refusesUnknownContents},
	})
}

func (h *head) importsCheckout(t *testing.T) {
	dir := t.TempDir()
	shell(t, dir, `umask 002; mkdir -p etc/app root; git init -q
		echo a >etc/app/key.ww; echo b >root/run; chown -R 1000:1000 .`)
	said := h.samara(t, "overlay", "import", dir, "site")
	h.samara(t, "node", "set", "n1", "--runtime-overlays", "site")
	h.wantSiteFiles(t, "/etc/app/key 0644 a", "/root/run 0644 b")

	h.try(t, said, "samara overlay chmod site PATH MODE", "PATH=/etc/app/key.ww", "MODE=0400")
	h.try(t, said, "samara overlay chown site PATH OWNER", "PATH=/etc/app/key", "OWNER=7")
	h.samara(t, "overlay", "chmod", "site", "/etc/app", "0750")
	h.refused(t, 2, "use 0400", "overlay", "chmod", "site", "/etc/app/key.ww", "0")
	shell(t, dir, "rm etc/app/key.ww; echo c >etc/app/key; chmod +x root/run")
	h.samara(t, "overlay", "import", dir, "site")
	h.wantSiteFiles(t, "/etc/app 0750 root", "/etc/app/key 0400 7 c", "/root/run 0755 b")

	// An editor and the import of one file keep the attributes, and the other files.
	edit := h.Command("overlay", "edit", "site", "/etc/app/key.ww")
	edit.Env = append(edit.Environ(), "VISUAL=sed -i s/c/{{.Id}}/")
	piped := h.Command("overlay", "import", "-", "site", "/root/run")
	piped.Stdin = strings.NewReader("d")
	if err := errors.Join(edit.Run(), piped.Run()); err != nil {
		t.Fatal(err)
	}
	h.samara(t, "overlay", "import", filepath.Join(dir, "root/run"), "site", "/opt/")
	h.wantSiteFiles(t, "/etc/app 0750 root", "/etc/app/key 0400 7 n1", "/opt/run 0755 b", "/root/run 0755 d")

	// An edit drops no change that was made while the editor was open.
	edit = h.Command("overlay", "edit", "site", "/root/run")
	other := fmt.Sprintf("echo e | %s --socket %s overlay import - site /root/run", h.Binary, h.Socket)
	edit.Env = append(edit.Environ(), "TMPDIR="+t.TempDir(), "VISUAL="+other+"; sed -i s/d/mine/")
	if out, err := edit.CombinedOutput(); err == nil || !strings.Contains(string(out), "your text was saved to") {
		t.Errorf("an edit of a file that has changed meanwhile: %v: %s", err, out)
	}
	h.prints(t, "e\n", "overlay", "show", "site", "/root/run")

	// The first release stored all directories, as these attributes do.
	old := t.TempDir()
	shell(t, old, `mkdir -p rootfs/etc/own; echo x >rootfs/etc/own/x
		echo 'files: {/etc: {mode: 0755}, /etc/own: {mode: 0700}}' >samara-overlay.yaml`)
	h.samara(t, "overlay", "import", old, "old")
	said = h.samara(t, "overlay", "import", filepath.Join(old, "rootfs"), "old")
	h.try(t, said, "samara overlay delete old PATH", "PATH=/etc/own", "--yes")
	if got := h.samara(t, "overlay", "show", "old"); strings.Contains(got, "directory") {
		t.Errorf("the overlay still has directories:\n%s", got)
	}
}

func (h *head) exportsToGit(t *testing.T) {
	dir := t.TempDir()
	repository, clone := filepath.Join(dir, "repository"), filepath.Join(dir, "clone")
	shell(t, dir, `mkdir -p more/etc/skel more/mnt/empty; echo '*' >more/etc/skel/.gitignore; echo x >more/etc/skel/x
		echo 'no: configuration' >more/site.yaml; ln -s /usr/lib more/lib; echo SECRET >secret`)
	h.samara(t, "overlay", "import", filepath.Join(dir, "more"), "more")
	h.samara(t, "overlay", "set", "more", "--on-change", "true", "--warewulf", "4.5")
	h.samara(t, "overlay", "chmod", "hosts", "/etc/hosts.ww", "0664")
	h.samara(t, "secret", "set", "/etc/secret", filepath.Join(dir, "secret"))
	h.try(t, h.says(t, "export"), "samara export --dir DIRECTORY", "DIRECTORY="+repository)
	shell(t, repository, `if grep -r SECRET .; then exit 1; fi
		grep -q '^warewulf: "4.5"' overlays/more/samara-overlay.yaml || exit 1
		git init -q; git add .; git -c user.name=test -c user.email=test@example.org commit -qm export`)
	for _, umask := range []string{"002", "077"} {
		shell(t, dir, "rm -rf clone; umask "+umask+"; git clone -q repository clone; chown -R 1000:1000 clone")
		if got := h.says(t, "plan", "-f", clone, "--prune"); got != "nothing to change\n" {
			t.Errorf("the plan of a clone with umask %s: %s", umask, got)
		}
	}

	// One change brings everything back, and the export of that is the same.
	before := h.revision(t)
	h.samara(t, "node", "delete", "n1", "--yes")
	for _, name := range []string{"site", "more", "hosts", "old"} {
		h.samara(t, "overlay", "delete", name, "--yes")
	}
	const unchanged = `git status --short; test -z "$(git status --short)"`
	h.samara(t, "export", "--dir", repository, "--revision", fmt.Sprint(before))
	shell(t, repository, unchanged)
	h.samara(t, "export", "--dir", repository)
	shell(t, repository, "test ! -e overlays")
	empty := h.revision(t)
	h.samara(t, "apply", "-f", clone)
	if got := h.revision(t); got != empty+1 {
		t.Errorf("apply went from revision %d to %d, want one change", empty, got)
	}
	h.samara(t, "export", "--dir", repository)
	shell(t, repository, unchanged)

	// Only files that have overlays prune overlays.
	shell(t, clone, "rm -r overlays/old")
	if got := h.says(t, "apply", "-f", filepath.Join(clone, "site.yaml"), "--prune", "-y"); got != "nothing to change\n" {
		t.Errorf("pruning with files without overlays: %s", got)
	}
	if got := h.says(t, "apply", "-f", clone, "--prune", "-y"); !strings.HasPrefix(got, "deleted overlay old\n") {
		t.Errorf("pruning with files that lack an overlay: %s", got)
	}

	identity := filepath.Join(dir, "viewer")
	h.samara(t, "user", "add", "viewer", "--role", "viewer", "--dir", identity)
	h.refused(t, 1, "viewers cannot read", "export", "--dir", filepath.Join(dir, "viewed"),
		"--server", h.Host.Address.String(), "--identity", identity)
	shell(t, dir, "test ! -e viewed")
}

func (h *head) refusesBadInput(t *testing.T) {
	dir := t.TempDir()
	shell(t, dir, `for d in large many failing; do
			mkdir -p $d/rootfs $d-site/overlays/bad; touch $d-site/overlays/bad/samara-overlay.yaml
			ln -s ../../../$d/rootfs $d-site/overlays/bad/rootfs
		done
		truncate -s 1G large/rootfs/file
		(cd many/rootfs; seq 10000 | xargs touch)
		echo '{{ fail "on purpose" }}' >failing/rootfs/x.ww; echo new >failing/rootfs/y`)
	blobs, revision := h.blobs(t), h.revision(t)
	const large, many = "file: it has 1024 MiB, at most 16 in an overlay", "more than 4096 files in one overlay"
	for args, says := range map[string]string{
		"overlay import large bad":                   large,
		"overlay import large/rootfs/file bad /file": large,
		"overlay import - bad /file":                 "standard input: it has more than 16 MiB",
		"apply -f large-site":                        large,
		"overlay import many bad":                    many,
		"apply -f many-site":                         many,
		"overlay import failing site":                "on purpose",
		"overlay import failing other --if 1":        "revision",
	} {
		// The Go runtime reserves more addresses than it uses, so the cap is on data and not on addresses.
		capped := []string{"-c", `ulimit -d 524288; exec "$@" </dev/zero`, "sh"}
		samara := h.Command(strings.Fields(args)...)
		cmd := exec.Command("sh", append(capped, samara.Args...)...)
		cmd.Dir, cmd.Env = dir, samara.Env
		if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), says) {
			t.Errorf("samara %s: %v, %q; want a refusal with %q", args, err, out, says)
		}
	}
	isNew := func(name string) bool { return !slices.Contains(blobs, name) }
	if slices.ContainsFunc(h.blobs(t), isNew) || h.revision(t) != revision {
		t.Errorf("refused changes left blobs or a revision: %q, revision %d after %d", h.blobs(t), h.revision(t), revision)
	}
}

// refusesUnknownContents sends a digest in place of a content that no overlay has.
func (h *head) refusesUnknownContents(t *testing.T) {
	c := h.Client()
	defer c.Close()
	file := api.OverlayContent{OverlayFile: fleet.OverlayFile{Path: "/x", Digest: fleet.Digest{1}, Size: 1}}
	change := api.OverlayChange{Files: []api.OverlayContent{file}}
	_, err := api.ChangeOverlay.Send(t.Context(), c, change, api.ChangeOptions{}, "bad")
	if !errors.Is(err, fleet.ErrInvalid) {
		t.Errorf("got %v, want %v", err, fleet.ErrInvalid)
	}
}
