// Package bmc has everything that talks to the management controller of a machine. The package itself has what its
// folders share: the Machine, errors that can be grouped by their cause, and the lock of each BMC.
//
// redfish and ipmi are the protocols. With them, power switches machines and queues the requests that a person waits
// for, bios reads and writes BIOS settings, hwinventory reads parts and firmware versions, sensors reads sensors and
// event logs, and console keeps serial consoles open. All of these run on a controller. bmcsetup runs on a node, and
// configures the node's own BMC.
package bmc
