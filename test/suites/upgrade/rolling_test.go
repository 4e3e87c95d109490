//go:build system && long

package upgrade

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/test/lab"
)

// A rolling is a cluster whose controllers are replaced one by one, and what must stay as it is meanwhile.
type rolling struct {
	*scene
	writer *writer
	files  map[string]fleet.NodeFiles // by node, without the revision
	boots  map[string]string          // the id of each running node's boot
}

func TestRollingUpgradeAndBack(t *testing.T) { eachRelease(t, upgradeAndBack) }

func upgradeAndBack(t *testing.T, from release) {
	current, released := lab.Binary(t), from.binary(t)
	r := &rolling{scene: newScene(t, "upgrade", 3, released), boots: map[string]string{}}
	first := r.Controllers[0]
	running, middle, late := r.addNode(t, 1), r.addNode(t, 2), r.addNode(t, 3)
	r.addOverlay(t)
	r.up(t, r.switchOn(t, load(t, first, running)))
	r.files = renderedBy(t, first)
	r.writer = startWriter(t, r.Controllers)

	order := r.followersFirst(t)
	r.replace(t, order[0], current)
	r.check(t)
	if from.format == 1 { // clusters of later releases have the formats that these changes need
		r.needsAllUpgraded(t, order[0])
	}
	booting := r.switchOn(t, load(t, order[0], middle))
	r.replace(t, order[1], current)
	r.up(t, booting)
	r.check(t)
	r.replace(t, order[2], current)
	waitForNewAgent(t, first)
	r.check(t)

	t.Log("the command line and the agents of the release work with new controllers")
	r.useCommandLine(t, from)
	r.check(t)

	t.Log("no change has needed a new format, so the release can be installed again")
	late = load(t, first, late)
	for _, c := range r.followersFirst(t) {
		r.replace(t, c, released)
		r.check(t)
	}

	t.Log("a new agent boots from controllers of the release, and gets changes from them")
	r.up(t, r.switchOn(t, late))
	r.changeFiles(t, released, "third")
	r.check(t)

	t.Log("once all are upgraded, the cluster can switch to the new overlays")
	for _, c := range r.followersFirst(t) {
		r.replace(t, c, current)
	}
	r.check(t)
	defer r.writer.pause()() // the switch holds only for the revision whose differences it has shown
	eventually(t, func(ctx context.Context) error {
		_, err := first.Run(ctx, "overlay", "upgrade", "--yes")
		return err
	})
	var status api.Status
	must(t, first.Ask(t.Context(), &status, "status"))
	needed, _ := fleet.Entry{Command: fleet.SetOverlayVersion{Version: fleet.OverlayVersion}}.Format()
	needed = max(needed, from.format)
	if status.Format != needed || status.OverlayVersion != fleet.OverlayVersion {
		t.Errorf("format %d and overlay version %d, want the newest version and its format %d",
			status.Format, status.OverlayVersion, needed)
	}
}

// needsAllUpgraded tries what needs a new format on an upgraded controller, while the others run the release.
func (r *rolling) needsAllUpgraded(t *testing.T, upgraded *lab.Controller) {
	t.Helper()
	_, err := upgraded.Run(t.Context(), "overlay", "upgrade", "--yes")
	if err == nil || !strings.Contains(err.Error(), fleet.ErrFormat.Error()) {
		t.Errorf("overlay upgrade: %v, want it to need newer controllers", err)
	}
	var said string
	for _, content := range []string{"one", "two"} {
		file := filepath.Join(t.TempDir(), "secret")
		must(t, os.WriteFile(file, []byte(content), 0o600))
		said, err = upgraded.Run(t.Context(), "secret", "set", "/etc/unused", file)
		must(t, err)
	}
	if !strings.Contains(said, "is not kept") {
		t.Errorf("replacing a secret: %q, want a warning that the previous content is not kept", said)
	}
}

// addOverlay gives all nodes a template that reads a tag and a secret.
func (r *rolling) addOverlay(t *testing.T) {
	t.Helper()
	c, dir := r.Controllers[0], t.TempDir()
	template := `{{ .Id }} {{ .Tags.word }} {{ Include "/etc/site.key" }}`
	must(t, os.WriteFile(filepath.Join(dir, "site.ww"), []byte(template), 0o600))
	secret := filepath.Join(t.TempDir(), "key")
	must(t, os.WriteFile(secret, []byte("throw-away"), 0o600))
	run(t, c, "secret", "set", "/etc/site.key", secret)
	run(t, c, "overlay", "create", "site")
	run(t, c, "overlay", "import", dir, "site")
	// Releases up to format 9 lack names of localhost in /etc/hosts. The suite releases compares the rest of that file.
	run(t, c, "node", "set", "n[1-3]", "--runtime-overlays", "site,~hosts", "--tagadd", "word=first")
}

// up waits until a machine is ready. From then on it must stay in that boot.
func (r *rolling) up(t *testing.T, vm *lab.VM) {
	t.Helper()
	r.boots[vm.Name] = r.waitReady(t, vm).ID
}

// followersFirst returns the controllers in the order in which the manual upgrades them.
func (r *rolling) followersFirst(t *testing.T) []*lab.Controller {
	t.Helper()
	var leader *lab.Controller
	eventually(t, func(ctx context.Context) (err error) {
		leader, err = r.Leader(ctx)
		return err
	})
	isLeader := func(c *lab.Controller) bool { return c == leader }
	return append(slices.DeleteFunc(slices.Clone(r.Controllers), isLeader), leader)
}

// replace restarts a controller with another program, and waits until all controllers vote.
func (r *rolling) replace(t *testing.T, c *lab.Controller, binary string) {
	t.Helper()
	t.Logf("%s gets %s", c.Host.ID, binary)
	must(t, c.Process().Ended())
	c.Binary = binary
	must(t, c.Restart(t.Context()))
	must(t, r.WaitWhole(t.Context()))
}

// check requires that all controllers run, have lost no write and render the same files as before, and that each
// running node reports again, in the same boot and with these files.
func (r *rolling) check(t *testing.T) {
	t.Helper()
	began := time.Now()
	r.writer.check(t, r.Controllers)
	defer r.writer.pause()() // after each write, controllers of 29ba863 forget for a moment what a node needs
	for _, c := range r.Controllers {
		must(t, c.Process().Ended())
		for node, got := range renderedBy(t, c) {
			if want := r.files[node]; !reflect.DeepEqual(got, want) {
				t.Fatalf("%s renders other files for %s:\ngot  %+v\nwant %+v", c.Host.ID, node, got, want)
			}
		}
	}
	for node, id := range r.boots {
		// This makes the agent report at once. Had it to fetch files, their ids would differ below.
		eventually(t, func(ctx context.Context) error {
			_, err := r.Controllers[0].Run(ctx, "node", "refresh", node)
			return err
		})
		for _, c := range r.Controllers {
			boot := reportAfter(t, c, node, began)
			want, got := r.files[node], boot.Files
			if boot.ID != id || got.System.ID != want.SystemID || got.Runtime.ID != want.RuntimeID ||
				got.Needs != fleet.NeedsNothing || got.Failure != "" {
				t.Fatalf("%s, as %s sees it: got boot %s with %+v, want boot %s with the files %s and %s, needing nothing",
					node, c.Host.ID, boot.ID, got, id, want.SystemID, want.RuntimeID)
			}
		}
	}
}

// reportAfter returns a node's boot once a controller knows of a report after a time.
func reportAfter(t *testing.T, c *lab.Controller, node string, after time.Time) (boot fleet.Boot) {
	t.Helper()
	eventually(t, func(ctx context.Context) (err error) {
		if boot, _, err = c.Boot(ctx, node); err == nil && !boot.LastSeen.After(after) {
			err = fmt.Errorf("%s has no new report of %s", c.Host.ID, node)
		}
		return err
	})
	return boot
}

// renderedBy returns the files that a controller renders for the three machines.
func renderedBy(t *testing.T, c *lab.Controller) map[string]fleet.NodeFiles {
	t.Helper()
	client := c.Client()
	defer client.Close()
	all := map[string]fleet.NodeFiles{}
	for _, node := range []string{"n1", "n2", "n3"} {
		eventually(t, func(ctx context.Context) error { // a consistent read fails during an election
			files, err := api.GetNodeFiles.Get(ctx, client, node)
			files.Revision = 0
			for i := range files.Files {
				files.Files[i].Secret = false // which the release does not tell, and which is not written to the node
			}
			all[node] = files
			return err
		})
	}
	return all
}

// with returns a controller whose commands are run by another samara.
func with(c *lab.Controller, binary string) *lab.Controller {
	return &lab.Controller{Host: c.Host, Binary: binary, Socket: c.Socket}
}

// changeFiles changes a runtime file of all nodes with a command line, and waits until running nodes have it.
func (r *rolling) changeFiles(t *testing.T, binary, word string) {
	t.Helper()
	c := with(r.Controllers[0], binary)
	run(t, c, "node", "set", "n[1-3]", "--tagadd", "word="+word)
	if got, want := run(t, c, "overlay", "render", "n1", "/site"), "n1 "+word+" throw-away"; !strings.Contains(got, want) {
		t.Fatalf("/site of n1: got %q, want %q", got, want)
	}
	r.files = renderedBy(t, c)
	defer r.writer.pause()()
	for node := range r.boots {
		run(t, c, "node", "refresh", node)
	}
}

// useCommandLine reads and changes the cluster with the samara of the release that has created it.
func (r *rolling) useCommandLine(t *testing.T, old release) {
	t.Helper()
	binary := old.binary(t)
	c := with(r.Controllers[0], binary)
	for command, want := range map[string]string{
		"node list n1":     "ready",
		"node show n1":     "word",
		"node timeline n1": "ready",
		"explain n3":       "10.77.0.23",
		"image list":       image,
		"overlay list":     "site",
		"controller list":  "leader",
		"history":          "root@local",
		"export":           "word: first",
		"backup -":         "SHA256SUMS",
	} {
		if got := run(t, c, strings.Fields(command)...); !strings.Contains(got, want) {
			t.Errorf("samara %s: got %.2000q, want %q in it", command, got, want)
		}
	}
	var status api.Status
	must(t, c.Ask(t.Context(), &status, "status"))
	if status.Format != old.format || status.Version == old.commit {
		t.Errorf("status: got format %d and version %s, want format %d and a new version",
			status.Format, status.Version, old.format)
	}
	r.changeFiles(t, binary, "second")
}
