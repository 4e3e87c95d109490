package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/bench/harness"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/swarmlab"
	"github.com/samara-hpc/samara/test/suites/swarmlab/peer"
)

const (
	controllers = 3
	nodes       = 3
	diskSize    = 32 << 30 // sparse
)

// A cluster has controllers on one XFS, and nodes that run an image.
type cluster struct {
	*swarmlab.Samara
	site  *swarmlab.Site
	disk  string // where the XFS is mounted
	peers []*swarmlab.Peer
}

// measureUpdates returns the cost of each change in a new cluster, whose nodes run the root in the directory first. If
// that is "", they run a small image of noise.
func measureUpdates(ctx context.Context, o options, all roots, first string) (costs []cost, err error) {
	c := &cluster{}
	layout := swarmlab.Layout{Heads: controllers, Nodes: nodes, Racks: 1}
	if c.site, err = swarmlab.OpenSite("samara-delta", layout); err != nil {
		return nil, err
	}
	c.disk = filepath.Join(c.site.Dir, "c")
	defer func() {
		_ = unix.Unmount(c.disk, unix.MNT_DETACH) // it fails if the mount has
		err = errors.Join(err, c.site.Close())
	}()
	if err := mountXFS(ctx, filepath.Join(o.out, "bench-delta.xfs"), c.disk); err != nil {
		return nil, err
	}
	if err := c.form(ctx, o.samara, first); err != nil {
		return nil, err
	}
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	group := swarmlab.NewPeerGroup(c.site, self)
	defer group.Close()
	if err := c.boot(ctx, group); err != nil {
		return nil, err
	}
	for _, change := range o.changes {
		err := all.withChanged(change, func(root string) error {
			took, err := c.update(ctx, root)
			harness.Logf("%s: %+v", change.name, took)
			costs = append(costs, took)
			return err
		})
		if err != nil {
			return nil, fmt.Errorf("change %s: %w", change.name, err)
		}
	}
	return costs, nil
}

// mountXFS mounts a new XFS on dir. Its file has no name afterwards, and so goes with the mount.
func mountXFS(ctx context.Context, file, dir string) error {
	const script = `set -eu; mkdir -p "$(dirname "$1")" "$2"; trap 'rm -f "$1"' EXIT
		truncate -s "$3" "$1"; mkfs.xfs -qf "$1"; mount -o loop,discard "$1" "$2"`
	return run(exec.CommandContext(ctx, "sh", "-c", script, "sh", file, dir, strconv.Itoa(diskSize)))
}

// form starts the controllers, and imports the image that the nodes boot.
func (c *cluster) form(ctx context.Context, samara, first string) (err error) {
	if c.Samara, err = swarmlab.FormSamara(ctx, c.site, samara, filepath.Base(c.disk), c.site.Heads...); err != nil {
		return err
	}
	for _, head := range c.Controllers {
		head.Flags = []string{"--keep-blobs", "1s"}
		if err := head.Restart(ctx); err != nil {
			return err
		}
	}
	if err := c.WaitWhole(ctx); err != nil {
		return err
	}
	if first == "" {
		return c.Import(ctx, 1<<20, 1)
	}
	harness.Logf("importing the first root")
	c.Image, err = c.importRoot(ctx, first)
	return err
}

// boot starts the agents of all nodes, and returns once they take orders to prefetch.
func (c *cluster) boot(ctx context.Context, group *swarmlab.PeerGroup) error {
	if err := c.AddNodes(ctx, 0, 1, 2); err != nil {
		return err
	}
	if _, err := c.Controllers[0].Run(ctx, "node", "set", "@all", "--prefetch-ram"); err != nil {
		return err
	}
	for i, h := range c.site.Nodes {
		config, err := c.Config(ctx, i)
		if err != nil {
			return err
		}
		config.Tmpfs = peer.AgentTmpfs
		p, err := group.Start(h, config)
		if err != nil {
			return err
		}
		c.peers = append(c.peers, p)
	}
	err := group.WaitReady(ctx)
	for _, p := range c.peers {
		err = errors.Join(err, p.Begin())
	}
	if err := errors.Join(err, group.WaitProved(ctx, c.peers)); err != nil {
		return err
	}
	return c.waitForNodes(ctx, func(p fleet.PrefetchReport) bool { return p.Store != "" })
}

func (c *cluster) waitForNodes(ctx context.Context, wanted func(fleet.PrefetchReport) bool) error {
	for _, h := range c.site.Nodes {
		_, err := c.Controllers[0].WaitBoot(ctx, h.ID, func(b fleet.Boot) bool { return wanted(b.Prefetch) })
		if err != nil {
			return err
		}
	}
	return nil
}

// importRoot imports a directory, and returns the version once every controller holds it.
func (c *cluster) importRoot(ctx context.Context, dir string, flags ...string) (fleet.ImageVersion, error) {
	head := c.Controllers[0]
	if _, err := head.Run(ctx, append([]string{"image", "import", dir, swarmlab.ImageName}, flags...)...); err != nil {
		return fleet.ImageVersion{}, err
	}
	var image fleet.Image
	if err := head.Ask(ctx, &image, "image", "show", swarmlab.ImageName); err != nil {
		return fleet.ImageVersion{}, err
	}
	v := image.Versions[len(image.Versions)-1]
	return v, c.waitForBlob(ctx, v.Root, c.Controllers, true)
}

// waitForBlob waits until some controllers all hold a blob, or none of them does.
func (c *cluster) waitForBlob(ctx context.Context, b fleet.Blob, heads []*lab.Controller, held bool) error {
	return lab.PollProgress(ctx, 100*time.Millisecond, func(context.Context) (bool, int, string) {
		count := 0
		for _, head := range heads {
			if _, err := os.Stat(head.BlobPath(b)); (err == nil) != held {
				count++
			}
		}
		used, _ := c.used() // it only shows progress
		return count == 0, int(used >> 20), fmt.Sprintf("waiting for %d controllers", count)
	})
}

// update imports a root and has the nodes prefetch it. Afterwards it deletes that version.
func (c *cluster) update(ctx context.Context, root string) (took cost, err error) {
	head := c.Controllers[0]
	before, err := c.readMeters(ctx)
	if err != nil {
		return took, err
	}
	v, err := c.importRoot(ctx, root, "--stage")
	if err != nil {
		return took, err
	}
	imported, err := c.readMeters(ctx)
	if err != nil {
		return took, err
	}
	ref := fmt.Sprintf("%s:%d", swarmlab.ImageName, v.Number)
	if _, err := head.Run(ctx, "image", "prefetch", ref, "--wait"); err != nil {
		return took, err
	}
	prefetched, err := c.readMeters(ctx)
	if err != nil {
		return took, err
	}
	took = cost{
		Root:        v.Root,
		ImportCPU:   (imported.cpu - before.cpu).Seconds(),
		Import:      imported.at.Sub(before.at).Seconds(),
		Replication: (imported.toControllers - before.toControllers) / (controllers - 1),
		Storage:     (imported.used - before.used) / controllers,
		NodeBytes:   (prefetched.toNodes - imported.toNodes) / nodes,
		Prefetch:    prefetched.at.Sub(imported.at).Seconds(),
		Origin:      prefetched.origin - imported.origin,
	}
	for _, other := range c.Controllers[1:] {
		writing, err := writingTime(other.BlobPath(v.Root))
		if err != nil {
			return took, err
		}
		took.Replicating = max(took.Replicating, writing.Seconds())
	}
	for _, p := range c.peers {
		held, err := prefetchRAM(p.PID())
		if err != nil {
			return took, err
		}
		took.PrefetchRAM = max(took.PrefetchRAM, held)
	}
	if _, err := head.Run(ctx, "image", "delete", ref, "--yes"); err != nil { // which ends the prefetch
		return took, err
	}
	if err := c.waitForNodes(ctx, func(p fleet.PrefetchReport) bool { return p.Image.IsZero() }); err != nil {
		return took, err
	}
	// The others keep what they have replicated for an hour, so their disks do not shrink during the next change.
	return took, c.waitForBlob(ctx, v.Root, c.Controllers[:1], false)
}
