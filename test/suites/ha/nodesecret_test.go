//go:build system && long

package ha

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/internal/api"
)

const (
	keytab      = "/etc/krb5.keytab"
	keytabNodes = 10_000
)

// newKeytabs returns a directory with 4 KiB for each node.
func newKeytabs(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	for i := 1; i <= keytabNodes; i++ {
		content := make([]byte, 4096)
		_, _ = rand.Read(content) // never fails
		must(t, os.WriteFile(filepath.Join(dir, fmt.Sprint("n", i)), content, 0o600))
	}
	return dir
}

// hasKeytabs reports whether a controller gives the first and the last node the keytabs of a directory. All nodes must
// have theirs from one revision.
func (h *head) hasKeytabs(t *testing.T, dir string) bool {
	t.Helper()
	var all []api.NodeSecretFile
	must(t, json.Unmarshal([]byte(h.samara(t, "secret", "list", "--nodes", "n[1-10000]", "-o", "json")), &all))
	revisions := map[uint64]int{}
	for _, f := range all {
		revisions[uint64(f.Revision)]++
	}
	if len(revisions) != 1 || len(all) != keytabNodes {
		t.Fatalf("%s has secrets of these revisions: %v; want one for all nodes", h.Host.ID, revisions)
	}
	has := true
	for _, node := range []string{"n1", "n10000"} {
		want, err := os.ReadFile(filepath.Join(dir, node))
		must(t, err)
		has = has && h.samara(t, "overlay", "render", node, keytab) == string(want)
	}
	return has
}

func TestTenThousandSecretsOutlastTheLeaderAndTheCluster(t *testing.T) {
	s := newSite(t, "samara-ha-secrets")
	heads := s.form(t, 3)
	files := t.TempDir()
	must(t, os.Mkdir(filepath.Join(files, "etc"), 0o755))
	must(t, os.WriteFile(filepath.Join(files, keytab+".ww"), []byte(`{{ Secret "`+keytab+`" }}`), 0o600))
	heads[0].samara(t, "overlay", "import", files, "kerberos")
	heads[0].samara(t, "node", "add", "n[1-10000]", "--system-overlays", "kerberos")
	first, second := newKeytabs(t), newKeytabs(t)
	heads[1].samara(t, "secret", "set", keytab, first)
	if history := heads[2].samara(t, "history"); strings.Count(history, "secret") != 1 {
		t.Errorf("want one record of the secrets:\n%s", history)
	}

	// The controller that stages the pieces is killed among them, and the command with it.
	leader, others := leaderOf(t, heads...)
	began := leader.status(t).Revision
	upload := leader.Command("secret", "set", keytab, second)
	must(t, upload.Start())
	eventually(t, "the first pieces", func() (bool, string) {
		now := others[0].status(t).Revision
		return now > began+2, fmt.Sprint("revision ", now)
	})
	leader.Kill()
	_ = upload.Process.Kill() // it may have ended by itself
	_ = upload.Wait()
	leaderOf(t, others...)
	if !others[0].hasKeytabs(t, first) && !others[0].hasKeytabs(t, second) {
		t.Fatal("the nodes have neither the old nor the new keytabs")
	}
	others[0].samara(t, "secret", "set", keytab, second)
	leader.serve(t)
	whole(t, heads...)
	if !leader.hasKeytabs(t, second) {
		t.Error("the controller that was killed lacks the new keytabs")
	}

	one, err := os.ReadFile(filepath.Join(second, "n1"))
	must(t, err)
	for name, content := range others[0].bundle(t, "n1") {
		if bytes.Contains([]byte(content), one[:16]) || strings.Contains(content, `"sealed"`) {
			t.Errorf("%s of the support bundle has a secret", name)
		}
	}

	backup := filepath.Join(s.dir, "backup")
	others[0].samara(t, "backup", backup)
	for _, h := range heads {
		h.Kill()
	}
	restored, joined := s.head(t, 4), s.head(t, 5)
	restored.samara(t, "restore", backup, "--dir", restored.Dir, "--id", restored.Host.ID,
		"--address", restored.Host.Address.String())
	restored.serve(t)
	joined.join(t, restored) // which sends it a snapshot
	whole(t, restored, joined)
	if !joined.hasKeytabs(t, second) {
		t.Error("the restored cluster lacks the keytabs")
	}
	if joined.samara(t, "secret", "restore", keytab); !restored.hasKeytabs(t, first) {
		t.Error("the restored cluster lacks the previous keytabs")
	}
}
