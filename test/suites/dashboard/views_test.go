//go:build system && long

package dashboard_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/suites/crowd"
)

// TestEveryViewFitsAndIsAccessible saves screenshots in the directory SAMARA_SCREENSHOTS, if that is set.
func TestEveryViewFitsAndIsAccessible(t *testing.T) {
	for _, config := range []crowd.Config{
		{Nodes: 4, Pace: 10 * time.Second},
		{Nodes: 600, Pace: 20 * time.Second, RackDelay: time.Second, Off: func(node int) bool { return node >= 595 }},
		{Nodes: 5000, Pace: 30 * time.Second, RackDelay: time.Second, Off: func(node int) bool { return node >= 4960 }},
	} {
		t.Run(fmt.Sprint(config.Nodes), func(t *testing.T) {
			config.Health = func(node int, _ fleet.ImageRef) string {
				return map[bool]string{true: "7 GPUs instead of 8"}[node%1700 == 1234]
			}
			controllers := 3
			if config.Nodes > 1000 {
				controllers = 1 // two cores are too few for three controllers, 5,000 nodes and a browser
			}
			s := newScene(t, controllers)
			s.boot(t, config, "no such device")
			env := []string{fmt.Sprint("NODES=", config.Nodes), "SCREENSHOTS=" + os.Getenv("SAMARA_SCREENSHOTS")}
			s.browse(t, env, "views.test.js")
		})
	}
}

// TestBurnInRepairAndClusterStop saves screenshots too.
func TestBurnInRepairAndClusterStop(t *testing.T) {
	burnIns := map[int]fleet.BurnInReport{
		4: {Passed: "memory", Seconds: 5400},
		5: {Running: "memory"},
	}
	s := newScene(t, 1)
	burnIn := func(node int) fleet.BurnInReport { return burnIns[node] }
	nodes := s.boot(t, crowd.Config{Nodes: 12, Pace: time.Second, BurnIn: burnIn}, "no such device")
	check(t, nodes.WaitUp(t.Context()))
	s.samara(t, "cluster", "set", "--repair-after", "30s")
	s.samara(t, "node", "set", "c0007", "--repair")
	nodes.Nodes[7].SwitchOff()
	s.browse(t, []string{"SCREENSHOTS=" + os.Getenv("SAMARA_SCREENSHOTS")}, "service.test.js")

	const slurm = `#!/bin/sh
case "$0 $*" in
*squeue*) echo 'c0008|4711|RUNNING|NONE|<i>mia' ;;
*show*) printf 'NodeName=%s\n   State=IDLE+DRAIN\n' c0008 c0009 ;;
esac`
	check(t, os.MkdirAll(s.Controllers[0].Bin, 0o755))
	for _, name := range []string{"scontrol", "squeue"} {
		check(t, os.WriteFile(filepath.Join(s.Controllers[0].Bin, name), []byte(slurm), 0o755))
	}
	s.samara(t, "node", "set", "c[0008-0009]", "--scheduler", "slurm")
	nodes.Nodes[failingIndex].SwitchOff()
	s.samara(t, "power", "off", failingNode, "--yes")
	s.browse(t, []string{"SCREENSHOTS=" + os.Getenv("SAMARA_SCREENSHOTS")}, "jobs.test.js")
}
