// Command delta measures what an update of a large image costs: its import, its replication to two more controllers,
// the room on their XFS, and its prefetch by running nodes. It does so in a cluster that runs the version before the
// update, and in one that runs an unrelated image, which is the full way.
//
// It needs root, a Debian mirror the first time, 30 GB of disk and 12 GB of RAM.
//
//	make bench-delta
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/bench/harness"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/swarmlab/peer"
)

// A cost is what one update took.
type cost struct {
	Root        fleet.Blob `json:"root"`
	ImportCPU   float64    `json:"import_cpu_s"`      // of the command, the importing controller and its mksquashfs
	Import      float64    `json:"import_s"`          // until all controllers have the version
	Replication int64      `json:"replication_bytes"` // that the link of each other controller has carried to it
	Replicating float64    `json:"replication_s"`     // is how long the slower of them fetched the root
	Storage     int64      `json:"storage_bytes"`     // that each controller's disk has grown by, on average
	NodeBytes   int64      `json:"node_bytes"`        // that each node's link has carried to it, on average
	PrefetchRAM int64      `json:"prefetch_ram"`      // bytes, of the node that needs the most
	Prefetch    float64    `json:"prefetch_s"`        // until all nodes have the version
	Origin      int64      `json:"origin_bytes"`      // that controllers have sent to all nodes together
}

// ratios are the costs of an update with reuse, each as a share of the full way.
type ratios struct {
	ImportCPU   float64 `json:"import_cpu_ratio"`
	Replication float64 `json:"replication_ratio"`
	NodeBytes   float64 `json:"node_bytes_ratio"`
	PrefetchRAM float64 `json:"prefetch_ram_ratio"`
	Storage     float64 `json:"storage_ratio"`
	SameDigest  int     `json:"same_digest"`   // 1 if both ways gave the same root
	OriginSends float64 `json:"origin_copies"` // how often controllers sent the difference
}

// An update has the figures of one change.
type update struct {
	ratios
	Reuse cost `json:"with_reuse"`
	Full  cost `json:"in_full"`
}

func compare(reuse, full cost) update {
	share := func(a, b int64) float64 { return float64(a) / float64(b) }
	u := update{Reuse: reuse, Full: full, ratios: ratios{
		ImportCPU:   reuse.ImportCPU / full.ImportCPU,
		Replication: share(reuse.Replication, full.Replication),
		NodeBytes:   share(reuse.NodeBytes, full.NodeBytes),
		PrefetchRAM: share(reuse.PrefetchRAM, full.PrefetchRAM),
		Storage:     share(reuse.Storage, full.Storage),
		OriginSends: share(reuse.Origin, reuse.PrefetchRAM),
	}}
	if reuse.Root == full.Root {
		u.SameDigest = 1
	}
	return u
}

// A result is what is written as JSON. Its own ratios are those of the first change.
type result struct {
	ratios
	Files   int64             `json:"files_bytes"` // of the first root
	Updates map[string]update `json:"changes"`
}

type options struct {
	samara, out string
	changes     []change
}

func main() {
	harness.Main("bench-delta", func(ctx context.Context) error {
		if args := os.Args[1:]; len(args) > 0 && args[0] == peer.Word {
			return peer.Main(ctx, args, os.Stdin, os.Stdout)
		}
		var o options
		flag.StringVar(&o.samara, "samara", "bin/samara", "the controller's `file`; nodes run the code of this program")
		flag.StringVar(&o.out, "out", "out", "`directory` for bench-delta.json, and for the XFS while it runs")
		count := flag.Int("changes", len(changes), "`number` of changes to measure")
		flag.Parse()
		o.changes = changes[:min(max(*count, 1), len(changes))]
		return measure(ctx, o)
	})
}

func measure(ctx context.Context, o options) (err error) {
	if os.Geteuid() != 0 {
		return errors.New("the controllers serve in network namespaces: run it as root, such as with sudo")
	}
	if o.samara, err = filepath.Abs(o.samara); err != nil {
		return err
	}
	all, err := openRoots(ctx, lab.CacheDir())
	if err != nil {
		return err
	}
	r := result{Updates: map[string]update{}}
	if r.Files, err = filesSize(all.first()); err != nil {
		return err
	}
	if r.Files < minRoot {
		return fmt.Errorf("the root has only %d bytes of files: add packages to firstRelease", r.Files)
	}
	reuse, err := measureUpdates(ctx, o, all, all.first())
	if err != nil {
		return fmt.Errorf("with reuse: %w", err)
	}
	full, err := measureUpdates(ctx, o, all, "")
	if err != nil {
		return fmt.Errorf("in full: %w", err)
	}
	for i, c := range o.changes {
		r.Updates[c.name] = compare(reuse[i], full[i])
	}
	r.ratios = r.Updates[o.changes[0].name].ratios
	text, err := harness.WriteJSON(filepath.Join(o.out, "bench-delta.json"), r)
	fmt.Printf("%s", text)
	return err
}
