//go:build system

package head

import (
	"fmt"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"
)

// writeSite returns a directory with the files of an archive.
func writeSite(t *testing.T, archive string) string {
	t.Helper()
	disk := t.TempDir()
	for _, f := range txtar.Parse([]byte(archive)).Files {
		if err := writeSiteFile(disk, f); err != nil {
			t.Fatal(err)
		}
	}
	return disk
}

// TestSitesKeepTheirOwnAccounts imports sites whose overlay replaces a file of accounts beside syncuser.
func TestSitesKeepTheirOwnAccounts(t *testing.T) {
	const site = `
-- etc/passwd --
mia:x:1500:1500::/home/mia:/bin/sh
-- etc/group --
mia:x:1500:
-- etc/warewulf/nodes.conf --
%s
-- var/lib/warewulf/overlays/%s --
own
`
	h := newHead(t)
	for _, c := range []struct{ nodes, file, wantShadow string }{
		{"nodes: {n1: {runtime overlay: [syncuser, users]}}", "users/rootfs/etc/passwd", ""},
		{"nodes: {n1: {system overlay: [root], runtime overlay: [syncuser]}}", "root/rootfs/etc/shadow", "own\n"},
	} {
		disk := writeSite(t, fmt.Sprintf(site, c.nodes, c.file))
		h.samara(t, "import", "warewulf", "--yes", disk)
		if got, _ := h.Command("overlay", "render", "n1", "/etc/shadow").Output(); string(got) != c.wantShadow {
			t.Errorf("with %s: /etc/shadow is %q, want %q", c.file, got, c.wantShadow)
		}
		h.prints(t, "mia:x:1500:", "overlay", "render", "n1", "/etc/group")
		h.prints(t, "nothing to change\n", "import", "warewulf", disk)
	}
}

// TestImportNamesWhatNodesCannotResolve imports a site whose hosts file lacks the name of its NFS server.
func TestImportNamesWhatNodesCannotResolve(t *testing.T) {
	report := newHead(t).samara(t, "import", "warewulf", "--dry-run", writeSite(t, `
-- etc/hosts --
10.77.0.8 listed
-- etc/warewulf/nodes.conf --
nodes:
  n1:
    runtime overlay: [site, absent]
    resources: {fstab: [{spec: "nfs:/home", file: /home}, {spec: "listed:/opt", file: /opt}]}
-- var/lib/warewulf/overlays/site/rootfs/etc/hosts.ww --
{{ Include "/etc/hosts" }}
`))
	for _, want := range []string{"node n1: /etc/fstab: nfs: not in the node's /etc/hosts", `no overlay "absent"`} {
		if !strings.Contains(report, want) {
			t.Errorf("want %q in:\n%s", want, report)
		}
	}
}
