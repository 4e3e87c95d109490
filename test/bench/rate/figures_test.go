package main

import (
	"maps"
	"testing"

	"github.com/samara-hpc/samara/test/suites/swarmlab"
	"github.com/samara-hpc/samara/test/suites/swarmlab/peer"
)

func TestFigures(t *testing.T) {
	http := func(round, nodes int, tmpfs peer.Tmpfs, seconds, cpu float64) run {
		return run{Purpose: timed, Round: round, System: swarmlab.HTTP, Scenario: fromServer, Nodes: nodes,
			Tmpfs: tmpfs, Seconds: seconds, RSS: 99, CPU: map[string]float64{machine: cpu}}
	}
	ours := func(round, nodes int, scenario, hash string, seconds, cpu float64) run {
		return run{Purpose: timed, Round: round, System: swarmlab.Ours, Scenario: scenario, Nodes: nodes, Hash: hash,
			Seconds: seconds, RSS: 10, CPU: map[string]float64{machine: cpu, uploadingNode: 0.25}}
	}
	staged := func(nodes int, stages map[string]float64) run {
		return run{Purpose: profiled, System: swarmlab.Ours, Nodes: nodes, RSS: 99, Stages: stages}
	}
	for name, tc := range map[string]struct {
		runs []run
		want map[string]float64
	}{
		"ratios are paired by round before the median": {
			[]run{
				ours(1, 1, fromController, autoHash, 2, 3), http(1, 1, peer.DefaultTmpfs, 1, 1),
				ours(2, 1, fromController, autoHash, 3, 2), http(2, 1, peer.DefaultTmpfs, 3, 1),
				ours(3, 1, fromController, autoHash, 8, 9), http(3, 1, peer.DefaultTmpfs, 2, 1),
			},
			map[string]float64{"time_ratio": 2, "cpu_ratio": 3, "rss_mib": 10},
		},
		"a swarm is compared with as many clients, on each tmpfs": {
			[]run{
				ours(1, 4, swarm, sha256Hash, 8, 4), http(1, 1, peer.DefaultTmpfs, 1, 1),
				http(1, 4, peer.DefaultTmpfs, 4, 4), http(1, 4, peer.AgentTmpfs, 2, 0.5),
			},
			map[string]float64{"sha256_swarm_time_ratio": 2, "sha256_swarm_cpu_ratio": 1, "rss_mib": 10,
				"sha256_swarm_time_ratio_same_tmpfs": 4, "sha256_swarm_cpu_ratio_same_tmpfs": 8},
		},
		"two rounds from a node": {
			[]run{
				ours(1, 1, fromNode, autoHash, 1, 2), http(1, 1, peer.DefaultTmpfs, 1, 1),
				ours(2, 1, fromNode, autoHash, 2, 4), http(2, 1, peer.DefaultTmpfs, 1, 1),
			},
			map[string]float64{
				"node_time_ratio": 1.5, "node_cpu_ratio": 3, "node_upload_cpu_s_per_gb": 0.25, "rss_mib": 10},
		},
		"the large image counts for memory only": {
			[]run{{Purpose: large, System: swarmlab.Ours, Scenario: fromController, Nodes: 1, RSS: 30}},
			map[string]float64{"rss_mib": 30},
		},
		"the slowest stage of any run is serial, and a connection is not": {
			[]run{
				staged(1, map[string]float64{clientLock: 0.125, inodeLock: 0.25, connection: 1}),
				staged(4, map[string]float64{clientLock: 0.5, connection: 2}),
			},
			map[string]float64{
				"serial_gb_per_s": 2, "client_lock_gb_per_s": 2, "inode_lock_gb_per_s": 4, "connection_gb_per_s": 1},
		},
	} {
		if got := figures(tc.runs); !maps.Equal(got, tc.want) {
			t.Errorf("%s: got %v, want %v", name, got, tc.want)
		}
	}
}
