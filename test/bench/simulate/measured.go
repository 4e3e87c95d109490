package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/samara-hpc/samara/test/fakes/simulate"
)

// measured is what bench-rate found.
type measured struct {
	processor string
	costs     simulate.Costs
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
		Tmpfs    string             `json:"tmpfs"`
		CPU      map[string]float64 `json:"cpu_s_per_gb"`
	} `json:"runs"`
}

// loadMeasured reads the file of bench-rate. Costs are the medians of the timed downloads by one node: from a
// controller with the default hash, and by HTTP into a default tmpfs. A cost that is missing is an error.
func loadMeasured(path string, cores int) (measured, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return measured{}, err
	}
	var f rateFile
	if err := json.Unmarshal(text, &f); err != nil {
		return measured{}, fmt.Errorf("%s: %w", path, err)
	}
	byRole := map[string][]float64{}
	for _, r := range f.Runs {
		ours, http := r.Scenario == "controller" && r.Hash == "auto", r.Scenario == "server" && r.Tmpfs == "default"
		if r.Purpose == "timed" && r.Nodes == 1 && (ours || http) {
			for role, cost := range r.CPU {
				byRole[role] = append(byRole[role], cost)
			}
		}
	}
	median := func(name string, values ...float64) float64 {
		slices.Sort(values)
		if len(values) == 0 || values[len(values)/2] <= 0 {
			err = errors.Join(err, fmt.Errorf("%s has no figure for %s", path, name))
			return 0
		}
		return (values[(len(values)-1)/2] + values[len(values)/2]) / 2
	}
	role := func(name string) float64 { return median(name, byRole[name]...) }
	costs := simulate.Costs{
		Cores:      cores,
		Download:   role("downloading_node"),
		Upload:     median("node_upload_cpu_s_per_gb", f.Upload),
		Controller: role("controller"),
		HTTPServer: role("http_server"),
		HTTPClient: role("http_client"),
		Serial:     median("serial_gb_per_s", f.Serial) * 1e9,
		Connection: median("connection_gb_per_s", f.Connection) * 1e9,
	}
	return measured{f.Processor.Name, costs}, err
}

// table returns the costs as Markdown.
func (m measured) table() string {
	c := m.costs
	return fmt.Sprintf(`**Measured** by %s, on %s:

| | Samara | HTTP without a hash |
|---|--:|--:|
| a node downloads, CPU-seconds per GB | %.2f | %.2f |
| a node uploads, CPU-seconds per GB | %.2f | |
| a server sends, CPU-seconds per GB; a controller also verifies | %.2f | %.2f |
| a node's slowest serial stage, GB/s, from CPU profiles | %.1f | |
| one connection, GB/s, from CPU profiles | %.1f | |
`, "`make bench-rate`", m.processor, c.Download, c.HTTPClient, c.Upload, c.Controller, c.HTTPServer,
		c.Serial/1e9, c.Connection/1e9)
}
