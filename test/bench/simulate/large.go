package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/samara-hpc/samara/test/fakes/simulate"
)

// A largeRun is the simulation of a large swarm.
type largeRun struct {
	name   string
	nodes  int
	result simulate.Result
}

// The swarms that start in several ways.
const (
	image      = 1 << 30
	imagePiece = 4 << 20
	imageLink  = 10 // Gbit/s
	atOnce     = "at once"
	staggered  = "over 30 s"
	failing    = "2 % die"
)

var sizes = [...]int{64, 1000, 10_000}

// writeLarge simulates swarms that start at once, start slowly and lose nodes, and writes their table and drawing.
func writeLarge(ctx context.Context, docs string, m measured) error {
	runs, err := simulateLarge(ctx, m.costs)
	if err != nil {
		return err
	}
	return errors.Join(largeTable.write(docs, table(runs)),
		os.WriteFile(filepath.Join(docs, "pictures/swarm-simulated.svg"), []byte(draw(runs)), 0o644))
}

func simulateLarge(ctx context.Context, costs simulate.Costs) ([]largeRun, error) {
	var runs []largeRun
	for _, name := range []string{atOnce, staggered, failing} {
		for _, nodes := range sizes {
			s := cluster(nodes, image, imageLink, costs)
			s.PieceLength = imagePiece
			switch name {
			case staggered:
				s.Arrivals = []simulate.Arrival{{Nodes: nodes, Over: 30 * time.Second}}
			case failing:
				s.Failures = []simulate.Failure{{Kind: simulate.Dies, Count: max(1, nodes/50), At: time.Second / 2}}
			}
			r, err := runLogged(ctx, s)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", name, err)
			}
			runs = append(runs, largeRun{name, nodes, r})
		}
	}
	return runs, nil
}

// table returns a table of large runs.
func table(runs []largeRun) string {
	var b strings.Builder
	b.WriteString("An image of 1 GiB on 10 GbE, in [that cluster](#how-long-a-cluster-needs) and with its " +
		"costs. Pieces have\n4 MiB, four times their real length, which makes the times a little too long. " +
		"HTTP is computed for three servers.\nPercentiles count from each node's own start.\n\n")
	b.WriteString("| nodes | | last, s | limit, s | HTTP, s | p50, s | p99, s " +
		"| first byte p50, s | images sent | pieces advertised again | across racks |\n" +
		"|--:|:--|--:|--:|--:|--:|--:|--:|--:|--:|--:|\n")
	for _, f := range runs {
		r := f.result
		fmt.Fprintf(&b, "| %d | %s | %.1f | %.1f | %.0f | %.1f | %.1f | %.1f | %.2f | %d | %.0f %% |\n",
			f.nodes, f.name, r.Makespan.Seconds(), r.Limit.Seconds(),
			r.HTTP.Seconds(), r.Completion.P50.Seconds(), r.Completion.P99.Seconds(),
			r.FirstByte.P50.Seconds(), r.Origin, r.Starving, r.CrossRack*100)
	}
	return b.String()
}
