//go:build system && long

package upgrade

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/lab/suggested"
)

// buildWithoutAgent builds cf7c2ef in half the time. No machine boots its agent: a restored controller replaces it.
const buildWithoutAgent = `echo 'stand-in for the agent' | gzip -n >cmd/samara/agent/samara-agent-amd64.gz &&
	go build -trimpath -tags=noboltdb,nosqlite -ldflags '-X main.version=cf7c2ef' -o bin/samara ./cmd/samara`

// TestMoveFromPrerelease follows what samara serve says about a directory of cf7c2ef, and boots a node afterwards.
func TestMoveFromPrerelease(t *testing.T) {
	current, old := lab.Binary(t), build(t, "cf7c2ef", buildWithoutAgent)
	s := newScene(t, "prerelease", 1, old)
	c, ctx := s.Controllers[0], t.Context()
	machine := s.addNode(t, 1)
	identity := filepath.Join(s.dir, "operator")
	run(t, c, "user", "add", "operator1", "--role", "operator", "--dir", identity)
	must(t, c.Process().Terminate(lab.StallTimeout))

	_, refusal := with(c, current).Run(ctx, "serve", "--dir", c.Dir)
	if refusal == nil {
		t.Fatal("samara serve has accepted a directory of cf7c2ef")
	}
	path := filepath.Join(s.dir, "full.backup")
	advice, file := refusal.Error(), "full.backup="+path
	backup, err := suggested.Command(advice, "samara backup full.backup --blobs", file)
	must(t, err)
	restore, err := suggested.Command(advice, fmt.Sprintf("samara restore full.backup --dir %s --id head1 --address %s",
		c.Dir, c.Host.Address), file)
	must(t, err)

	// Other commands that open the directory name the same way.
	_, refusal = with(c, current).Run(ctx, "controller", "recover", "--dry-run", "--dir", c.Dir)
	dryRun, err := suggested.Command(fmt.Sprint(refusal), "samara restore FILE", "FILE="+path,
		"--dry-run", "--dir", c.Dir, "--id", c.Host.ID, "--address", c.Host.Address.String())
	must(t, err)

	must(t, c.Serve(ctx))
	run(t, c, backup...)
	must(t, c.Process().Terminate(lab.StallTimeout))
	must(t, os.Rename(c.Dir, c.Dir+".old"))
	c.Binary = current
	t.Log(run(t, c, dryRun...))
	run(t, c, restore...)
	must(t, c.Serve(ctx))

	waitForNewAgent(t, c)
	s.waitReady(t, s.switchOn(t, load(t, c, machine)))

	// A user's certificate works, also while the keys are being rotated.
	remote := func() {
		t.Helper()
		out, err := c.Host.Output(ctx, current, "node", "list", "--server", c.Host.Address.String(), "--identity", identity)
		if err != nil || !strings.Contains(out, "ready") {
			t.Errorf("node list by a user of cf7c2ef: got %q, %v, want a ready node", out, err)
		}
	}
	remote()
	run(t, c, "cluster", "rotate-keys", "--yes")
	remote()
}
