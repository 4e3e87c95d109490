// Package client sends requests to the controllers of one cluster, over TLS or over the Unix socket of the local one. It is
// the only HTTP client of the command line, of controllers and of agents: it finds a controller that answers, repeats what
// may be repeated, and decodes errors. Agents link it, so that it must stay small.
//
// It knows no route: those are in package api. It must stay at this path, since the released bootagent.EnrollPeer
// returns its type.
package client
