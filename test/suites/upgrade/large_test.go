//go:build system && long

package upgrade

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/lab"
)

// TestReleaseFollowsALargeChange makes one change that is larger than the first release could write, while two of
// three controllers run that release.
func TestReleaseFollowsALargeChange(t *testing.T) {
	current, released := lab.Binary(t), releases[0].binary(t)
	r := &rolling{scene: newScene(t, "large", 3, released)}
	order := r.followersFirst(t)
	upgraded := order[0]
	r.replace(t, upgraded, current)

	const nodes = 8000 // of 500 bytes that cannot be compressed: half of fleet.MaxCompressed
	var document strings.Builder
	var last string
	document.WriteString("nodes:\n")
	for i := range nodes {
		fmt.Fprintf(&document, "  n%d:\n    tags:\n", i+1)
		for tag := range 10 {
			last = rand.Text() + rand.Text() + rand.Text()
			fmt.Fprintf(&document, "      t%d: %s\n", tag, last)
		}
	}
	file := filepath.Join(t.TempDir(), "nodes.yaml")
	must(t, os.WriteFile(file, []byte(document.String()), 0o600))

	lead := func(c *lab.Controller) {
		if r.followersFirst(t)[2] != c {
			run(t, upgraded, "controller", "transfer", c.Host.ID)
		}
	}
	lead(order[2])
	_, err := upgraded.Run(t.Context(), "apply", "-f", file)
	if err == nil || !strings.Contains(err.Error(), "runs an earlier release") {
		t.Errorf("under a leader of the release: %v, want it refused for that", err)
	}
	lead(upgraded)
	run(t, upgraded, "apply", "-f", file)
	r.replace(t, order[1], released) // which then reads the entry from its disk
	for _, c := range r.Controllers {
		var n fleet.Node
		eventually(t, func(ctx context.Context) error { return c.Ask(ctx, &n, "node", "show", fmt.Sprint("n", nodes)) })
		if n.Tags["t9"] != last {
			t.Errorf("%s has the tags %v, want t9=%s", c.Host.ID, n.Tags, last)
		}
	}
}
