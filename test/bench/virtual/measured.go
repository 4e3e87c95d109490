package main

import (
	"errors"
	"fmt"
	"slices"

	"github.com/samara-hpc/samara/test/fakes/virtualswarm"
)

// measured is what bench-rate found.
type measured struct {
	processor string
	costs     virtualswarm.Costs
}

// rateFile is the part of out/bench-rate.json that has the costs.
type rateFile struct {
	Processor  struct{ Name string } `json:"processor"`
	Serial     float64               `json:"serial_gb_per_s"`
	Connection float64               `json:"connection_gb_per_s"`
	Upload     float64               `json:"node_upload_cpu_s_per_gb"`
	Runs       []struct {
		Purpose  string             `json:"purpose"`
		Scenario string             `json:"scenario"`
		Nodes    int                `json:"nodes"`
		Hash     string             `json:"image_hash"`
		CPU      map[string]float64 `json:"cpu_s_per_gb"`
	} `json:"runs"`
}

// loadMeasured reads the file of bench-rate. Costs are the medians of the timed downloads by one node from a
// controller with the default hash. A cost that is missing is an error.
func loadMeasured(path string, cores int) (measured, error) {
	var f rateFile
	if err := readJSON(path, &f); err != nil {
		return measured{}, err
	}
	byRole := map[string][]float64{}
	for _, r := range f.Runs {
		if r.Purpose == "timed" && r.Nodes == 1 && r.Scenario == "controller" && r.Hash == "auto" {
			for role, cost := range r.CPU {
				byRole[role] = append(byRole[role], cost)
			}
		}
	}
	var err error
	median := func(name string, values ...float64) float64 {
		slices.Sort(values)
		if len(values) == 0 || values[len(values)/2] <= 0 {
			err = errors.Join(err, fmt.Errorf("%s has no figure for %s", path, name))
			return 0
		}
		return (values[(len(values)-1)/2] + values[len(values)/2]) / 2
	}
	role := func(name string) float64 { return median(name, byRole[name]...) }
	costs := virtualswarm.Costs{
		Cores:      cores,
		Download:   role("downloading_node"),
		Upload:     median("node_upload_cpu_s_per_gb", f.Upload),
		Controller: role("controller"),
		Serial:     median("serial_gb_per_s", f.Serial) * 1e9,
		Connection: median("connection_gb_per_s", f.Connection) * 1e9,
	}
	return measured{f.Processor.Name, costs}, err
}

// table returns the costs as Markdown.
func (m measured) table() string {
	c := m.costs
	return fmt.Sprintf(`| measured on %s | |
|---|--:|
| a node downloads, CPU-seconds per GB | %.2f |
| a node uploads, CPU-seconds per GB | %.2f |
| a controller verifies and sends, CPU-seconds per GB | %.2f |
| a node's slowest serial stage, GB/s, from CPU profiles | %.1f |
| one connection, GB/s, from CPU profiles | %.1f |
`, m.processor, c.Download, c.Upload, c.Controller, c.Serial/1e9, c.Connection/1e9)
}

// A labRun is a swarm of real processes, as in out/bench-swarm.json.
type labRun struct {
	System   string  `json:"system"`
	Scenario string  `json:"scenario"`
	Nodes    int     `json:"nodes"`
	Racks    int     `json:"racks"`
	Origins  int     `json:"origins"`
	Size     int64   `json:"image_bytes"`
	Link     float64 `json:"link_bytes_per_s"`
	Makespan float64 `json:"makespan_s"`
}

// loadLabRun returns the run of bench-swarm in which 16 nodes of Samara start at once.
func loadLabRun(path string) (labRun, error) {
	var f struct {
		Runs []labRun `json:"runs"`
	}
	if err := readJSON(path, &f); err != nil {
		return labRun{}, err
	}
	for _, r := range f.Runs {
		if r.System == "samara" && r.Scenario == "at once" && r.Nodes == 16 && r.Racks > 0 && r.Makespan > 0 {
			return r, nil
		}
	}
	return labRun{}, fmt.Errorf("%s has no run in which 16 nodes of Samara start at once", path)
}

// labOverhead is headers and the acknowledgements, which share the lab's links with data in both directions.
const labOverhead = 0.06

// scenario returns the same swarm in virtual time.
func (r labRun) scenario() virtualswarm.Scenario {
	return virtualswarm.Scenario{
		Nodes:       r.Nodes,
		RackSize:    r.Nodes / r.Racks,
		Controllers: r.Origins,
		Size:        r.Size,
		Link:        r.Link,
		Overhead:    labOverhead,
		Over:        startsOver,
	}
}
