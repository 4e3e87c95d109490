package main

import (
	"fmt"
	"maps"
	"slices"

	"github.com/samara-hpc/samara/test/suites/swarmlab"
	"github.com/samara-hpc/samara/test/suites/swarmlab/peer"
)

// Scenarios.
const (
	fromController = "controller" // one node
	fromNode       = "node"       // one node, from another that has the image
	overHTTPS      = "https"      // one node, from a controller whose port for the swarm is closed
	swarm          = "swarm"      // several nodes at once
	fromServer     = "server"     // HTTP clients
)

// Values of samara cluster set --image-hash.
const (
	autoHash   = "auto"
	sha256Hash = "sha256"
)

// Purposes of runs.
const (
	timed    = "timed"    // for ratios and memory
	profiled = "profiled" // for stages; the profiler costs time and memory
	large    = "large"    // for memory
)

// Roles whose CPU time is counted. The kernel's work on a packet counts for the process that it interrupts, which
// between namespaces is mostly the sender.
const (
	machine         = "machine" // all processes and interrupts, without the time that the hypervisor took
	controller      = "controller"
	downloadingNode = "downloading_node" // in a swarm, with its uploads
	uploadingNode   = "uploading_node"
	httpServer      = "http_server"
	httpClient      = "http_client"
)

// A run is one download by one or several nodes. Figures per GB are per 10⁹ bytes that all nodes together needed.
type run struct {
	Purpose   string          `json:"purpose"`
	Round     int             `json:"round,omitempty"`
	System    swarmlab.System `json:"system"`
	Scenario  string          `json:"scenario"`
	Nodes     int             `json:"nodes"`
	Hash      string          `json:"image_hash,omitempty"` // the cluster's setting
	Algorithm string          `json:"algorithm,omitempty"`  // of the piece sums that the controller offers
	Tmpfs     peer.Tmpfs      `json:"tmpfs"`
	Image     int64           `json:"image_bytes"`

	Seconds    float64 `json:"seconds"`                // from the first node's enrollment to the last verified image
	SinceBegin float64 `json:"seconds_since_begin"`    // the same with DHCP and the enrollment
	FirstPiece float64 `json:"first_piece_s,omitzero"` // from a node's enrollment; the longest of all nodes
	Rate       float64 `json:"mb_per_s"`               // of each node
	Origin     float64 `json:"origin_ratio"`           // images that the controller or the HTTP server sent
	RSS        float64 `json:"rss_mib"`                // the highest RssAnon of a node
	IdleRSS    float64 `json:"idle_rss_mib"`           // RssAnon of a node before it begins: this program's weight

	CPU    map[string]float64 `json:"cpu_s_per_gb"` // by role
	Stolen float64            `json:"stolen_s"`     // by the hypervisor
	// ControllerBefore is the controller's CPU time before the download. It would show verification that CPU lacks.
	ControllerBefore float64 `json:"controller_cpu_before_s,omitzero"`
	Scrubbed         bool    `json:"scrubbed,omitempty"` // the run lasted into the controller's scrub

	Stages   map[string]float64 `json:"stage_s_per_gb,omitempty"` // of the node on which each stage cost most
	Profiles []string           `json:"profiles,omitempty"`
}

func (r run) gigabytes() float64 { return float64(r.Nodes) * float64(r.Image) / 1e9 }

// row names the runs that differ only in their round.
func (r run) row() string {
	name := fmt.Sprintf("%s, %d from %s, %s", r.System, r.Nodes, r.Scenario, r.Algorithm)
	if r.System == swarmlab.HTTP {
		name += string(r.Tmpfs) + " tmpfs"
	}
	if r.Hash == sha256Hash {
		name += " required"
	}
	if r.Purpose != timed {
		name += ", " + r.Purpose
	}
	return name
}

// String names the run for people.
func (r run) String() string {
	if r.Round == 0 {
		return r.row()
	}
	return fmt.Sprintf("round %d: %s", r.Round, r.row())
}

// sameTmpfs ends the names of ratios to HTTP into a tmpfs that is mounted as the agent mounts its own.
const sameTmpfs = "_same_tmpfs"

// figures returns the results by their names in the JSON file. Those for which nothing ran are missing.
// rss_mib is that of the swarm: the fallback to HTTPS adds its buffers.
func figures(runs []run) map[string]float64 {
	all := medians(runs)
	maps.Copy(all, stageRates(runs))
	for _, r := range runs {
		if r.System == swarmlab.Ours && r.Purpose != profiled && r.Scenario != overHTTPS {
			all["rss_mib"] = max(all["rss_mib"], r.RSS)
		}
	}
	return all
}

// medians returns the cost of a node's upload, and the ratios of Samara's runs to the HTTP runs of the same round, each
// as the median of the rounds.
func medians(runs []run) map[string]float64 {
	rounds := map[string][]float64{}
	add := func(name string, v float64) { rounds[name] = append(rounds[name], v) }
	for _, r := range runs {
		if r.System != swarmlab.Ours || r.Purpose != timed {
			continue
		}
		prefix := map[string]string{sha256Hash: "sha256_"}[r.Hash]
		if r.Scenario == fromNode {
			add(prefix+"node_upload_cpu_s_per_gb", r.CPU[uploadingNode])
		}
		prefix += map[string]string{fromNode: "node_", overHTTPS: "https_", swarm: "swarm_"}[r.Scenario]
		for _, base := range runs {
			if base.System != swarmlab.HTTP || base.Round != r.Round || base.Nodes != r.Nodes {
				continue
			}
			suffix := map[peer.Tmpfs]string{peer.AgentTmpfs: sameTmpfs}[base.Tmpfs]
			add(prefix+"time_ratio"+suffix, r.Seconds/base.Seconds)
			if base.CPU[machine] > 0 { // a tiny image may take less than a tick
				add(prefix+"cpu_ratio"+suffix, r.CPU[machine]/base.CPU[machine])
			}
		}
	}
	all := map[string]float64{}
	for name, values := range rounds {
		all[name] = median(values)
	}
	return all
}

// stageRates returns the lowest rate of each stage in any run, and that of the slowest serial stage.
func stageRates(runs []run) map[string]float64 {
	costs := map[string]float64{}
	for _, r := range runs {
		for stage, cost := range r.Stages {
			if stage != connection {
				costs["serial"] = max(costs["serial"], cost)
			} else if r.Nodes > 1 { // the sum of several connections
				continue
			}
			costs[stage] = max(costs[stage], cost)
		}
	}
	rates := map[string]float64{}
	for stage, cost := range costs {
		rates[stage+"_gb_per_s"] = 1 / cost
	}
	return rates
}

// median returns the median of at least one value.
func median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}
