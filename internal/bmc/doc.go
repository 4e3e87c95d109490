// Package bmc has everything that talks to the management controller of a machine.
//
// power switches machines and reads their sensors, and console keeps their serial consoles open. Both run on a
// controller. bmcsetup runs on a node, and configures the node's own BMC.
package bmc
