package main

import (
	"fmt"
	"os"
	"strings"

	"github.com/samara-hpc/samara/fleet"
)

// swarmLinks returns how many connections a process has to other nodes and to controllers of the swarm, each of which may
// wake it. Its network namespace has no other process.
func swarmLinks(pid int) (int, error) {
	tcp, err := os.ReadFile(fmt.Sprintf("/proc/%d/net/tcp", pid))
	return countLinks(string(tcp), fleet.DefaultPorts.Swarm), err
}

// countLinks reads the table of proc_net(5), in which addresses and states are hexadecimal.
func countLinks(tcp string, port uint16) int {
	const established = "01"
	links, swarm := 0, fmt.Sprintf(":%04X", port)
	for line := range strings.Lines(tcp) {
		f := strings.Fields(line)
		if len(f) > 3 && f[3] == established && (strings.HasSuffix(f[1], swarm) || strings.HasSuffix(f[2], swarm)) {
			links++
		}
	}
	return links
}
