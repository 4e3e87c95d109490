package rollout

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// A Download is how much of a rollout's image each of some nodes will fetch.
type Download struct {
	Nodes []string `json:"nodes"`
	Bytes int64    `json:"bytes"` // for each node; 0 if it holds the image already

	// From is the version from which the nodes take the rest of the image. It is zero if they fetch all or nothing.
	From fleet.ImageRef `json:"from,omitzero"`
}

// Downloads returns what the nodes of a rollout will fetch of its image, the smallest download first.
func (c Cluster) Downloads(r fleet.Rollout) []Download {
	_, next, err := c.State.ImageVersion(r.Image)
	if r.Image.IsZero() || err != nil {
		return nil
	}
	var all []Download
	fromVersion := map[fleet.ImageRef]Download{}
	for n := range nodestate.Resolve(c.State, slices.Concat(r.Waves...)) {
		d := Download{Bytes: next.Root.Size}
		if b := c.Latest[n.Name]; c.keepsImage(r, n, b) {
			if _, known := fromVersion[b.Image]; !known {
				fromVersion[b.Image] = c.downloadFrom(b.Image, next.Root)
			}
			if d = fromVersion[b.Image]; b.Prefetch.Of(r.Image).Swarm.Complete {
				d = Download{}
			}
		}
		at := slices.IndexFunc(all, func(e Download) bool { return e.Bytes == d.Bytes && e.From == d.From })
		if at < 0 {
			at, all = len(all), append(all, d)
		}
		all[at].Nodes = append(all[at].Nodes, n.Name)
	}
	for _, d := range all {
		slices.SortFunc(d.Nodes, hostlist.Compare)
	}
	slices.SortStableFunc(all, func(a, b Download) int { return cmp.Compare(a.Bytes, b.Bytes) })
	return all
}

// keepsImage reports whether a resolved node still has its present image when it fetches that of a rollout. A cache
// outlasts every reboot, and RAM only a soft one.
func (c Cluster) keepsImage(r fleet.Rollout, n fleet.Node, b fleet.Boot) bool {
	switch {
	case !b.Prefetch.KeepsImage || c.hasOpenWipe(n.Name):
		return false
	case b.Prefetch.Store == fleet.PrefetchToCache:
		return true
	}
	n.Image = r.Image
	return r.Method == fleet.MethodSoftReboot && nodestate.IsAlive(b, c.Now) && obstacleOf(c.State, n, b) == ""
}

// downloadFrom returns the download of a node that has another version.
func (c Cluster) downloadFrom(have fleet.ImageRef, next fleet.Blob) Download {
	_, old, err := c.State.ImageVersion(have)
	switch {
	case err != nil || c.Difference == nil:
	case old.Root == next:
		return Download{}
	default:
		if bytes := c.Difference(old.Root, next); bytes < next.Size {
			return Download{Bytes: bytes, From: have}
		}
	}
	return Download{Bytes: next.Size}
}

// String returns "38 MB for each of n[1-9]: the difference from debian:4".
func (d Download) String() string {
	nodes := fleet.FoldNames(d.Nodes)
	if d.Bytes == 0 {
		return "nothing for " + nodes + ": the image is there already"
	}
	if len(d.Nodes) > 1 {
		nodes = "each of " + nodes
	}
	if d.From.IsZero() {
		return fmt.Sprintf("%s for %s: the whole image", phrase.Size(d.Bytes), nodes)
	}
	return fmt.Sprintf("%s for %s: the difference from %s", phrase.Size(d.Bytes), nodes, d.From)
}
