package main

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/test/fakes/simulate"
	"github.com/samara-hpc/samara/test/fakes/virtualswarm"
)

// The cluster of all runs but the one that repeats bench-swarm.
const (
	rackSize    = 40
	rackLinks   = 10 // a rack's uplink, in links of a node
	controllers = 3
	startsOver  = 100 * time.Millisecond
	gigabit     = 1e9 / 8 // bytes per second
	headers     = 0.045   // of Ethernet, IP and TCP with an MTU of 1500, for each byte of data
)

// cluster returns nodes that start at once. Nodes and controllers have links of that many Gbit/s.
func cluster(nodes int, size int64, link float64, costs virtualswarm.Costs) virtualswarm.Scenario {
	return virtualswarm.Scenario{
		Nodes:       nodes,
		RackSize:    rackSize,
		Controllers: controllers,
		Size:        size,
		Link:        link * gigabit,
		Uplink:      rackLinks * link * gigabit,
		Overhead:    headers,
		Costs:       costs,
		Over:        startsOver,
	}
}

// losingPower returns s with 2 % of its nodes losing power.
func losingPower(s virtualswarm.Scenario) virtualswarm.Scenario {
	s.Fault = virtualswarm.Fault{Kind: virtualswarm.PowerLoss, Count: s.Nodes / 50}
	return s
}

// A row is a scenario that both the real code and the model run.
type row struct {
	Name     string                `json:"name"`
	Scenario virtualswarm.Scenario `json:"scenario"`
	Real     virtualswarm.Result   `json:"real"`
	Model    simulate.Result       `json:"model"`
}

// modelOff returns the relative error of the model's time.
func (r row) modelOff() float64 { return r.Model.Last/r.Real.Last - 1 }

// realRows returns the scenarios for the real code. A run costs time for each node and piece. So the largest cluster
// gets a small image, in the pieces of an image of 1 GiB.
func realRows(costs virtualswarm.Costs, lab labRun) []row {
	small := func(nodes int) virtualswarm.Scenario {
		s := cluster(nodes, 128<<20, 10, costs)
		s.PieceLength = 1 << 20
		return s
	}
	return []row{
		{Name: "lab", Scenario: lab.scenario()},
		{Name: "nodes-256", Scenario: cluster(256, 1<<30, 10, costs)},
		{Name: "power-loss", Scenario: losingPower(cluster(256, 1<<30, 10, costs))},
		{Name: "large-image", Scenario: cluster(256, 5e9, 10, costs)},
		{Name: "nodes-1000", Scenario: cluster(1000, 1<<30, 10, costs)},
		{Name: "nodes-250", Scenario: small(250)},
		{Name: "nodes-4000", Scenario: small(4000)},
	}
}

// compareAll fills in the results of rows.
func (r runner) compareAll(ctx context.Context, rows []row) (_ []row, err error) {
	for i := range rows {
		if rows[i].Real, err = r.real(ctx, rows[i].Name, rows[i].Scenario); err != nil {
			return nil, err
		}
		if rows[i].Model, err = r.model(ctx, rows[i].Scenario); err != nil {
			return nil, err
		}
	}
	return rows, nil
}

// figures are the file bench-virtual.json.
type figures struct {
	Nodes1000       float64 `json:"nodes_1000_s"`
	LargeImageRatio float64 `json:"large_image_ratio"` // to the time that the links need
	Nodes4000Ratio  float64 `json:"nodes_4000_ratio"`  // to the time of 250 nodes
	OriginCopies    float64 `json:"origin_copies"`     // the most in any run without a fault
	OriginPeers     int     `json:"origin_peers"`      // the most in any run
	CrossRackShare  float64 `json:"cross_rack_share"`  // of 1,000 nodes
	PowerLossExtra  float64 `json:"power_loss_extra_s"`
	PowerLossCopies float64 `json:"power_loss_copies"`

	LabOff   float64 `json:"lab_off"`   // the relative error of the real code's time, against bench-swarm
	ModelOff float64 `json:"model_off"` // the largest relative error of the model's time, against the real code

	Rows  []row      `json:"rows"`
	Large []largeRow `json:"model_only"`
}

func figuresOf(rows []row, large []largeRow, lab labRun) figures {
	named := func(name string) row {
		return rows[slices.IndexFunc(rows, func(r row) bool { return r.Name == name })]
	}
	largeImage, powerLoss := named("large-image"), named("power-loss").Real
	f := figures{
		Nodes1000:       named("nodes-1000").Real.Last,
		LargeImageRatio: largeImage.Real.Last / largeImage.Scenario.LinkTime().Seconds(),
		Nodes4000Ratio:  named("nodes-4000").Real.Last / named("nodes-250").Real.Last,
		CrossRackShare:  named("nodes-1000").Real.CrossRack,
		PowerLossExtra:  powerLoss.Last - named("nodes-256").Real.Last,
		PowerLossCopies: powerLoss.OriginCopies,
		LabOff:          named("lab").Real.Last/lab.Makespan - 1,
		Rows:            rows,
		Large:           large,
	}
	for _, r := range rows {
		f.OriginPeers, f.ModelOff = max(f.OriginPeers, r.Real.OriginPeers), max(f.ModelOff, math.Abs(r.modelOff()))
		if r.Scenario.Fault.Count == 0 {
			f.OriginCopies = max(f.OriginCopies, r.Real.OriginCopies)
		}
	}
	return f
}

// formatReal returns the table of the real code. Its first row is the one of bench-swarm.
func formatReal(rows []row, lab labRun) string {
	var b strings.Builder
	b.WriteString("| nodes | image | link | the links need | last node | images sent | connections of a controller " +
		"| across racks | the model is off by |\n|--:|---|--:|--:|--:|--:|--:|--:|--:|\n")
	for _, r := range rows {
		s := r.Scenario
		fmt.Fprintf(&b, "| %s | %s | %s | %.2f s | **%.2f s** | %.2f | %d | %.0f %% | %+d %% |\n",
			count(s.Nodes), imageOf(s), linkOf(s), s.LinkTime().Seconds(), r.Real.Last, r.Real.OriginCopies,
			r.Real.OriginPeers, 100*r.Real.CrossRack, int(math.Round(100*r.modelOff())))
	}
	fmt.Fprintf(&b, "\nThe first row repeats a run of `make bench-swarm`, which took %.1f s with real processes and "+
		"sockets.\n", lab.Makespan)
	return b.String()
}
