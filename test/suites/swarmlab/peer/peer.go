// Package peer contains the programs that swarmlab runs in network namespaces: a node, a misbehaving node, a machine
// outside the cluster, a stock BitTorrent client, and an HTTP client and server. They read commands from standard
// input, exit when it is closed, and report events. Commands and events are lines of JSON.
package peer

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/swarm/download"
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

	// Unproved peers compute no SHA-256 of their own and never report Proved: the caller checks Config.ImageFile.
	Unproved bool  `json:"unproved,omitempty"`
	Tmpfs    Tmpfs `json:"tmpfs,omitempty"` // mounted on Dir, in the mount namespace that ip-netns(8) gives the peer
}

// ImageFile returns the name of the file into which a Samara or HTTP peer downloads.
func (c Config) ImageFile() string { return filepath.Join(c.Dir, c.Image.Digest.String()+".squashfs") }

// A Tmpfs is a way to mount a tmpfs for the image. The zero value mounts none.
type Tmpfs string

// The kinds of tmpfs.
const (
	DefaultTmpfs Tmpfs = "default" // with the kernel's default options
	AgentTmpfs   Tmpfs = "agent"   // as the agent mounts it
)

func (t Tmpfs) mount(dir string, size int64) error {
	switch t {
	case DefaultTmpfs:
		return os.NewSyscallError("mount", unix.Mount("tmpfs", dir, "tmpfs", 0, ""))
	case AgentTmpfs:
		return download.Mount(dir, size)
	}
	return nil
}

// A Command is a line of input. One of its fields is set.
type Command struct {
	Begin        bool   `json:"begin,omitempty"`         // start the work
	StartProfile string `json:"start_profile,omitempty"` // write a CPU profile to this file
	StopProfile  bool   `json:"stop_profile,omitempty"`  // complete that file, and report Profiled
}

// A Kind is the kind of an Event.
type Kind string

const (
	Ready    Kind = "ready"    // waits for Command.Begin
	Started  Kind = "started"  // begins to download: a node has enrolled, an HTTP client connects
	Progress Kind = "progress" // has a part of the image
	Whole    Kind = "whole"    // has the image, verified as its system does it
	Proved   Kind = "proved"   // the SHA-256 of the file is right; checked outside of the measured time
	Profiled Kind = "profiled" // has written its profile
	Failed   Kind = "failed"   // failed with Err
)

// An Event is a line of output. Counts are bytes of payload.
type Event struct {
	Kind        Kind      `json:"kind"`
	At          time.Time `json:"at"`
	FirstPiece  time.Time `json:"first_piece,omitzero"` // of Samara: when the first piece was verified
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
	if err := c.Tmpfs.mount(c.Dir, c.Image.Size); err != nil {
		return err
	}
	t := &eventWriter{out: json.NewEncoder(out), begin: make(chan struct{})}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		defer cancel()
		if err := t.obey(in); err != nil {
			t.write(Event{Kind: Failed, Err: err.Error()})
		}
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

// profileRate is in samples per second. Linux checks CPU timers at its ticks, of which most kernels have 250 or more.
const profileRate = 250

// obey executes commands until in is closed.
func (t *eventWriter) obey(in io.Reader) error {
	begin := sync.OnceFunc(func() { close(t.begin) })
	var profile *os.File
	for commands := json.NewDecoder(in); ; {
		var c Command
		err := commands.Decode(&c)
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case c.Begin:
			begin()
		case c.StartProfile != "":
			if profile, err = os.Create(c.StartProfile); err == nil {
				runtime.SetCPUProfileRate(profileRate) // StartCPUProfile then warns, and keeps this rate
				err = pprof.StartCPUProfile(profile)
			}
		case c.StopProfile:
			pprof.StopCPUProfile()
			if err = profile.Close(); err == nil {
				t.write(Event{Kind: Profiled})
			}
		}
		if err != nil {
			return fmt.Errorf("command %+v: %w", c, err)
		}
	}
}

// ready reports Ready and waits for Command.Begin.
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
