// Package peer contains the programs that swarmlab runs in network namespaces: a node, a misbehaving node, a machine
// outside the cluster, a stock BitTorrent client, and an HTTP client and server. They start their work when they read a
// line from standard input, exit when it is closed, and report events as lines of JSON.
package peer

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// Word is the first argument of a program that becomes a peer. The second is its Config as JSON.
const Word = "swarm-peer"

// A Role is the kind of a peer.
type Role string

// The roles. Origins have the image at the start.
const (
	Samara      Role = "samara"       // like the agent of a booted node
	Stock       Role = "stock"        // anacrolix/torrent with its own settings
	StockOrigin Role = "stock-origin" // the same with the image
	HTTP        Role = "http"         // one GET
	HTTPOrigin  Role = "http-origin"
	Rogue       Role = "rogue"    // a node that misbehaves
	Stranger    Role = "stranger" // outside the cluster
)

var roles = map[Role]func(context.Context, Config, *eventWriter) error{
	Samara:      runSamara,
	Stock:       runStock,
	StockOrigin: runStockOrigin,
	HTTP:        runHTTP,
	HTTPOrigin:  runHTTPOrigin,
	Rogue:       runRogue,
	Stranger:    runStranger,
}

// A Config configures a peer.
type Config struct {
	Role    Role             `json:"role"`
	Address netip.Addr       `json:"address"` // of its interface
	Dir     string           `json:"dir"`     // for its image
	Image   fleet.Blob       `json:"image"`
	Origins []netip.AddrPort `json:"origins,omitempty"` // address of the origin
	Boot    string           `json:"boot,omitempty"`    // of Samara and Rogue: the kernel's command line, from the boot script
	Others  []netip.AddrPort `json:"others,omitempty"`  // of Stock: the other nodes; of Stranger: addresses to connect to; of Rogue: addresses for peer exchange
	Torrent string           `json:"torrent,omitempty"` // a file with the info dictionary
	Play    Play             `json:"play,omitempty"`    // of Rogue
	Blob    string           `json:"blob,omitempty"`    // of Rogue: a file with the image
}

// A Kind is the kind of an Event.
type Kind string

const (
	Ready    Kind = "ready"    // waits for its line on standard input
	Progress Kind = "progress" // has a part of the image
	Whole    Kind = "whole"    // has the image, verified as its system does it
	Proved   Kind = "proved"   // the SHA-256 of the file is right; checked outside of the measured time
	Failed   Kind = "failed"   // failed with Err
)

// An Event is a line of output. Counts are bytes of payload.
type Event struct {
	Kind        Kind      `json:"kind"`
	At          time.Time `json:"at"`
	Have        int64     `json:"have,omitempty"`
	FromOrigin  int64     `json:"from_origin,omitempty"`
	FromPeers   int64     `json:"from_peers,omitempty"`
	FromControl int64     `json:"from_control,omitempty"`
	Uploaded    int64     `json:"uploaded,omitempty"`
	Calls       int64     `json:"calls,omitempty"`   // of Stranger: connections to peers
	Callers     int64     `json:"callers,omitempty"` // of Stranger: connections from peers
	Heard       int64     `json:"heard,omitempty"`   // of Stranger: received bytes
	Err         string    `json:"err,omitempty"`
}

// Main runs a peer until standard input is closed.
func Main(ctx context.Context, args []string, in io.Reader, out io.Writer) error {
	if len(args) != 2 || args[0] != Word {
		return fmt.Errorf("want %s and a configuration, not %q", Word, args)
	}
	var c Config
	if err := json.Unmarshal([]byte(args[1]), &c); err != nil {
		return fmt.Errorf("configuration: %w", err)
	}
	run := roles[c.Role]
	if run == nil {
		return fmt.Errorf("configuration: no role %q", c.Role)
	}
	t := &eventWriter{out: json.NewEncoder(out), begin: make(chan struct{})}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		defer cancel()
		lines := bufio.NewReader(in)
		if _, err := lines.ReadString('\n'); err != nil {
			return
		}
		close(t.begin)
		_, _ = io.Copy(io.Discard, lines) // until it closes
	}()
	err := run(ctx, c, t)
	if ctx.Err() != nil {
		return nil
	}
	if err == nil {
		err = errors.New("it ended by itself")
	}
	t.write(Event{Kind: Failed, Err: err.Error()})
	return fmt.Errorf("%s at %s: %w", c.Role, c.Address, err)
}

// An eventWriter writes events.
type eventWriter struct {
	mu    sync.Mutex
	out   *json.Encoder
	begin chan struct{}
}

func (t *eventWriter) write(e Event) {
	e.At = time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	_ = t.out.Encode(e) // fails if the parent is gone; then standard input is closed too
}

// ready reports Ready and waits for the line.
func (t *eventWriter) ready(ctx context.Context) error {
	t.write(Event{Kind: Ready})
	select {
	case <-t.begin:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// without returns the addresses except those of one host.
func without(list []netip.AddrPort, one netip.Addr) []netip.AddrPort {
	return slices.DeleteFunc(slices.Clone(list), func(a netip.AddrPort) bool { return a.Addr() == one })
}

// Lines parses the output of a peer.
func Lines(in io.Reader, each func(Event)) error {
	lines := bufio.NewScanner(in)
	for lines.Scan() {
		var e Event
		if err := json.Unmarshal(lines.Bytes(), &e); err != nil {
			return fmt.Errorf("a peer says %q: %w", strings.TrimSpace(lines.Text()), err)
		}
		each(e)
	}
	return lines.Err()
}
