// Package config reads and writes the configuration of a cluster as YAML documents: nodes, profiles, networks, and the
// settings of the cluster.
//
// A document has the form of Warewulf's nodes.conf, with two more sections:
//
//	nodeprofiles:
//	  default:
//	    image name: rocky-9
//	    kernel: {args: [quiet, console=ttyS0]}
//	nodes:
//	  n[001-100]:                 # every node of the range; addresses are counted up
//	    profiles: [default]
//	    network devices:
//	      default: {ipaddr: 10.1.0.1, netmask: 255.255.0.0}
//	networks:
//	  boot: {subnet: 10.1.0.0/16, dhcp: full}
//	cluster:
//	  authorized_keys: [ssh-ed25519 AAAA… root@head]
//
// Keys are those of fleet.Fields: Warewulf's name where there is one, else the path in JSON. Parse accepts either, and "_" in
// the place of a blank; Encode writes the first. An object is defined in one place, with all its fields.
//
// The packages below it each read one kind of setting into typed values: accounts, mounts, netif, nodetime, slurm and
// others, with tagvalue for what they share. The checks of a change and the shipped overlays both use them, so a new
// setting with a syntax of its own gets its parser here.
package config
