// Package swarmlab tests and measures swarms on one machine. Controllers and nodes are real processes in network
// namespaces of their own, with links and rack uplinks limited by tc(8). For comparison it runs a stock BitTorrent
// swarm and a plain HTTP server on the same links.
//
// It needs root. Site.Close removes everything.
package swarmlab
