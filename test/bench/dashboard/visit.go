package main

import (
	"context"
	"fmt"

	"github.com/samara-hpc/samara/test/bench/harness"
)

const fewNodes = 10 // in the cluster that the large one is compared with

// visits is what opening the page costs, while no node changes its state.
//
// A visit lasts from the start of a browser that has a session until the map is drawn. Its kilobytes are whole
// Ethernet frames in both directions: TCP, the handshake of TLS, the files and the cluster's data.
type visits struct {
	First     float64 `json:"first_visit_kb"`            // with an empty cache
	Later     float64 `json:"later_views_kb"`            // what follows First, until all views have loaded
	Second    float64 `json:"second_visit_kb"`           // after a restart of the browser
	Untrusted float64 `json:"untrusted_second_visit_kb"` // the same if the user has only accepted a warning

	// MainThreads has, for each round, the processor time of the page's main thread from the start of the document
	// until the frame with the map is complete. The cache is empty.
	MainThreads []float64 `json:"main_threads_ms"`
}

// A comparison has the visits of a small and a large cluster.
type comparison struct {
	FirstVisit  float64 `json:"first_visit_kb"`    // of Few
	SecondVisit float64 `json:"second_visit_kb"`   // of Few
	LaterViews  float64 `json:"later_views_kb"`    // of Few
	ClusterData float64 `json:"cluster_data_kb"`   // what the large cluster adds to each visit
	MainThread  float64 `json:"main_thread_ratio"` // the median of Many.MainThreads over that of Few

	Few  visits `json:"few_nodes"`
	Many visits `json:"many_nodes"`
}

// compareVisits measures the visits of b, whose nodes are up, and of a cluster with fewNodes. That one runs beside b,
// so that both have the same load around them.
func (b *bench) compareVisits(ctx context.Context) (c comparison, err error) {
	harness.Logf("Chromium visits a cluster of %d nodes, and the one of %d", fewNodes, b.nodes)
	small := b.options
	small.nodes = fewNodes
	err = withCluster(ctx, small, b.browser, func(ctx context.Context, few *bench) error {
		return few.runScript(ctx, "visit.js", &c.Few, fmt.Sprint("ROUNDS=", b.rounds))
	})
	if err != nil {
		return c, err
	}
	if err := b.runScript(ctx, "visit.js", &c.Many, fmt.Sprint("ROUNDS=", b.rounds)); err != nil {
		return c, err
	}
	c.FirstVisit, c.SecondVisit, c.LaterViews = c.Few.First, c.Few.Second, c.Few.Later
	c.ClusterData = c.Many.Second - c.Few.Second
	c.MainThread = median(c.Many.MainThreads) / median(c.Few.MainThreads)
	return c, nil
}
