//go:build system

package head

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/google/go-cmp/cmp"
	"github.com/rogpeppe/go-internal/txtar"

	"github.com/samara-hpc/samara/fleet"
)

var update = flag.Bool("update", false, "write what is wanted in testdata anew")

// TestWarewulfSite imports the Warewulf server in testdata/warewulf.txtar, and compares the report and the files that its overlays give
// each node with what the archive wants.
func TestWarewulfSite(t *testing.T) {
	const archive = "testdata/warewulf.txtar"
	a, err := txtar.ParseFile(archive)
	if err != nil {
		t.Fatal(err)
	}
	h := newHead(t)
	disk := t.TempDir()
	image := filepath.Join(disk, "var/lib/warewulf/chroots/rocky")
	if err := os.MkdirAll(image, 0o755); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("cp", "-a", smallRoot(t), filepath.Join(image, "rootfs")).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	want := &a.Files[len(a.Files)-1]
	for _, f := range a.Files[:len(a.Files)-1] {
		if err := writeSiteFile(disk, f); err != nil {
			t.Fatal(err)
		}
	}
	const large = "var/lib/warewulf/overlays/slurm/rootfs/opt/driver.run"
	err = errors.Join(os.WriteFile(filepath.Join(disk, "etc/munge/munge.key"), []byte("\x00\xff\x01\n\n"), 0o400),
		os.MkdirAll(filepath.Join(disk, filepath.Dir(large)), 0o755), os.WriteFile(filepath.Join(disk, large), nil, 0o755), os.Truncate(filepath.Join(disk, large), 20<<20))
	if err != nil {
		t.Fatal(err)
	}
	var got strings.Builder
	report, _, _ := strings.Cut(h.samara(t, "import", "warewulf", disk, "--dry-run"), "\n\n")
	got.WriteString(report + "\n")
	h.samara(t, "import", "warewulf", disk, "--yes")
	h.prints(t, "a file is wrong or missing on 3 nodes", "overlay", "check") // motd.ww writes tags that are not set
	for _, node := range []string{"n1", "n2", "login"} {
		var all fleet.NodeFiles
		if err := h.Ask(t.Context(), &all, "overlay", "render", node); err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(&got, "\n%s\n", node)
		for _, f := range all.Files {
			if strings.Contains(" slurm site-net users hosts ssh.host_keys broken packaged ", " "+f.Overlay+" ") {
				writeNodeFile(&got, f)
			}
		}
	}
	text := strings.ReplaceAll(got.String(), disk+"/", "")
	if *update {
		want.Data = []byte(text)
		if err := os.WriteFile(archive, txtar.Format(a), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if diff := cmp.Diff(string(want.Data), text); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}

	// Importing again changes nothing. What was changed here stays, unless --overwrite is given.
	if again := h.samara(t, "import", "warewulf", disk); !strings.Contains(again, "nothing to change\n") || strings.Contains(again, "\noverlay ") {
		t.Errorf("the second import says %s", again)
	}
	const motd = "var/lib/warewulf/overlays/users/etc/motd.ww"
	if err := os.WriteFile(filepath.Join(disk, motd), []byte("new\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	h.samara(t, "overlay", "chmod", "users", "/etc/motd.ww", "0600")
	if again := h.samara(t, "import", "warewulf", disk); !strings.Contains(again, "/users: overlay users\n") || !strings.Contains(again, "nothing to change\n") {
		t.Errorf("after a change of an overlay here, the import says %s", again)
	}
	h.samara(t, "import", "warewulf", disk, "--overwrite", "--yes")
	if text := h.samara(t, "overlay", "render", "n1", "/etc/motd"); text != "new\n" {
		t.Errorf("after an import with --overwrite, /etc/motd is %q", text)
	}
	if err := os.WriteFile(filepath.Join(disk, motd), []byte("newer\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	h.samara(t, "import", "warewulf", disk, "--yes")
	if text := h.samara(t, "overlay", "render", "n1", "/etc/motd"); text != "newer\n" {
		t.Errorf("after a change in Warewulf, /etc/motd is %q", text)
	}

	exported := filepath.Join(h.dir, "exported.yaml")
	h.samara(t, "export", "-o", exported)
	if applied := h.samara(t, "apply", "-f", exported); applied != "nothing to change\n" {
		t.Errorf("applying the export says %s", applied)
	}

	// What the report suggests helps.
	h.try(t, got.String(), "samara overlay delete hosts", "--yes")
	if text := h.samara(t, "overlay", "render", "n1", "/etc/hosts"); !strings.Contains(text, "login") {
		t.Errorf("without the overlay of the site, /etc/hosts is %q", text)
	}
	part := t.TempDir() // a copy of the configuration, without the rest of the disk
	for name, content := range map[string]string{"nodes.conf": "nodes: {part: {runtime overlay: [part]}}", "overlays/part/etc/key.ww": `{{ Include "/etc/part.key" }}`, "key": "content\n"} {
		if err := writeSiteFile(part, txtar.File{Name: name, Data: []byte(content)}); err != nil {
			t.Fatal(err)
		}
	}
	h.try(t, h.samara(t, "import", "warewulf", part, "--yes"), "samara secret set /etc/part.key FILE", "FILE="+filepath.Join(part, "key"))
	if text := h.samara(t, "overlay", "render", "part", "/etc/key"); text != "content" {
		t.Errorf("the included file is %q", text)
	}
	old := t.TempDir() // of Warewulf 4.2, whose overlays are in two directories
	for name, content := range map[string]string{"nodes.conf": "nodes: {old: {container: debian, runtime overlay: own, network devices: {eth0: {hwaddr: 02:00:00:00:00:42, default: true}}}}", "overlays/runtime/own/etc/own": "old\n"} {
		if err := writeSiteFile(old, txtar.File{Name: name, Data: []byte(content)}); err != nil {
			t.Fatal(err)
		}
	}
	h.try(t, h.samara(t, "import", "warewulf", old, "--yes"), "samara overlay import DIRECTORY OVERLAY", "DIRECTORY="+filepath.Join(old, "overlays/runtime/own"), "OVERLAY=own")
	if text := h.samara(t, "overlay", "render", "old", "/etc/own"); text != "old\n" {
		t.Errorf("the file of an overlay of Warewulf 4.2 is %q", text)
	}
}

// writeSiteFile writes a file of the archive, whose name is followed by its mode, owner and group.
func writeSiteFile(disk string, f txtar.File) error {
	words := strings.Fields(f.Name)
	name := filepath.Join(disk, words[0])
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		return err
	}
	if target, isLink := strings.CutPrefix(string(f.Data), "-> "); isLink {
		return os.Symlink(strings.TrimSpace(target), name)
	}
	numbers := []int{0o644, 0, 0}
	for i, word := range words[1:] {
		base := 10
		if i == 0 {
			base = 8
		}
		n, err := strconv.ParseInt(word, base, 32)
		if err != nil {
			return err
		}
		numbers[i] = int(n)
	}
	return errors.Join(os.WriteFile(name, f.Data, 0o600), os.Chmod(name, os.FileMode(numbers[0])), os.Chown(name, numbers[1], numbers[2]))
}

// writeNodeFile writes what a node has at a path, and the lines of a file below it.
func writeNodeFile(b *strings.Builder, f fleet.NodeFile) {
	if f.Type == fleet.TypeDirectory {
		return
	}
	fmt.Fprintf(b, "  %s %s\n", f.Path, strings.Join(strings.Fields(fmt.Sprintf("%s %s %s %s %s", f.Type, f.Target, f.Mode, f.Owner, f.Group)), " "))
	content := f.Content
	if !utf8.Valid(content) {
		content = fmt.Appendf(nil, "%q", content)
	}
	for line := range bytes.Lines(content) {
		fmt.Fprintf(b, "    |%s\n", bytes.TrimSuffix(line, []byte("\n")))
	}
}
