// Package swarm has what moves images between machines, on top of the BitTorrent peers of package seeder.
//
// tracker decides which peers a node gets, and download fetches and verifies an image on a node. replication keeps the
// blobs of all controllers complete. delta decides which blocks an update fetches.
package swarm
