package main

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/google/pprof/profile"
)

// The stages of a node that more cores do not speed up.
const (
	clientLock = "client_lock" // code that runs under the one lock of the BitTorrent library's client
	inodeLock  = "inode_lock"  // pwrite and fallocate, which hold the lock of the tmpfs file
	wholeHash  = "whole_hash"  // the SHA-256 of the whole image

	// connection is the goroutine that reads a connection, with its part of the other stages. It limits a download
	// from one source, not one from a swarm.
	connection = "connection"
)

// A sample is a stack of a CPU profile: the names of its functions, the innermost first.
type sample struct {
	stack []string
	count int64
}

// loadSamples reads a CPU profile.
func loadSamples(path string) ([]sample, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	p, err := profile.ParseData(data)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	var samples []sample
	for _, s := range p.Sample {
		var stack []string
		for _, l := range s.Location {
			for _, line := range l.Line { // several if functions were inlined
				stack = append(stack, line.Function.Name)
			}
		}
		samples = append(samples, sample{stack, s.Value[0]})
	}
	return samples, nil
}

// stageShares returns which part of the samples is in each stage. A sample can be in several stages, or in none.
func stageShares(samples []sample) map[string]float64 {
	shares := map[string]float64{}
	var total int64
	for _, s := range samples {
		total += s.count
		for _, stage := range stagesOf(s.stack) {
			shares[stage] += float64(s.count)
		}
	}
	for stage := range shares {
		shares[stage] /= float64(total)
	}
	return shares
}

const (
	library  = "github.com/anacrolix/torrent."
	readLoop = library + "(*PeerConn).mainReadLoop"
)

func stagesOf(stack []string) (stages []string) {
	calls := func(names ...string) bool {
		return slices.ContainsFunc(stack, func(f string) bool { return hasSuffix(f, names...) })
	}
	if holdsClientLock(stack) {
		stages = append(stages, clientLock)
	}
	if calls("syscall.Pwrite", "unix.Pwrite", "unix.Pwritev", "unix.Fallocate") {
		stages = append(stages, inodeLock)
	}
	if calls("/fleet.Blob.Verify") {
		stages = append(stages, wholeHash)
	}
	if calls(readLoop) {
		stages = append(stages, connection)
	}
	return stages
}

// holdsClientLock reports whether a stack runs under the client's lock. All code of the library counts as locked, with
// what it calls, except for the calls before which anacrolix/torrent v1.62 releases the lock.
func holdsClientLock(stack []string) bool {
	for i, f := range stack {
		switch {
		case strings.Contains(f, ".initMessageWriter.func"): // the writer's callbacks take the lock
			return true
		case hasSuffix(f, "peer_protocol.(*Decoder).Decode"):
			// The read loop decodes buffered messages itself, and others in a closure that releases the lock.
			return i+1 == len(stack) || !strings.HasPrefix(stack[i+1], readLoop+".func")
		case hasSuffix(f,
			library+"(*lockWithDeferreds).Lock", // waits for it
			library+"(*lockWithDeferreds).RLock",
			library+"(*pendingChunkWrite).write",
			library+"(*Torrent).hashPiece",
			library+"(*PeerConn).readPeerRequestData",
			library+"(*peerConnMsgWriter).run",
			".MarkComplete"):
			return false
		}
	}
	return slices.ContainsFunc(stack, func(f string) bool { return strings.HasPrefix(f, library) })
}

func hasSuffix(s string, suffixes ...string) bool {
	return slices.ContainsFunc(suffixes, func(suffix string) bool { return strings.HasSuffix(s, suffix) })
}
