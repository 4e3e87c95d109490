// Package node has what is known about running nodes. None of it is in the replicated log.
//
// faults and parts run on a node: the first compares its mounts, interfaces and units with what it should have, and the
// second reads the parts of its machine. observe stores what controllers saw and what agents reported. nodestate
// computes the state of each node from that, for lists, the dashboard and inventories. What an administrator must be
// told about it is decided in monitor. inventory keeps and compares the parts, firmware and BIOS settings of machines.
// nodelog keeps the lines that nodes log. scheduler asks a workload manager about nodes, and drains them there.
// kubernetes is one of those, and also lets kubelets join. prober sends probes, and observe decides who is dead.
// packages finds the versions of a package that nodes run.
package node
