package machines

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/node/nodelog"
)

const (
	peerLogsTimeout   = 5 * time.Second
	pruneLogsInterval = 10 * time.Minute // also after the start, when the replica may not have all nodes yet
)

// Logs stores the log lines that agents send to this controller, and collects those of all controllers for readers.
type Logs struct {
	Store  *nodelog.Store
	State  func() fleet.State
	Boots  func(node string) []fleet.Boot // returns them newest first
	Live   func() []fleet.Controller      // returns the controllers that are alive, this one first
	Client *api.PeerClient
	Logger *slog.Logger
}

// Routes implements api.Handler.
func (l *Logs) Routes() []api.Route {
	return []api.Route{
		api.AgentLogs.Bind(l.store).After(l.admit),
		api.ReadLogs.Bind(l.read),
		api.PeerLogs.Bind(l.readOwn),
	}
}

// Run removes the logs of deleted nodes until ctx ends.
func (l *Logs) Run(ctx context.Context) error {
	isNode := func(mac fleet.MAC) bool { _, ok := l.State().NodeByMAC(mac); return ok }
	for retry.Sleep(ctx, pruneLogsInterval) == nil {
		if err := l.Store.Prune(isNode); err != nil {
			l.Logger.Warn("cannot remove the logs of deleted nodes", "err", err)
		}
	}
	return nil
}

func macsOf(n fleet.Node) (macs []fleet.MAC) {
	for _, i := range n.Interfaces {
		if i.MAC != (fleet.MAC{}) {
			macs = append(macs, i.MAC)
		}
	}
	return macs
}

// macOf returns the MAC address under which new lines of a node are stored.
func (l *Logs) macOf(node string) (fleet.MAC, error) {
	n, _ := l.State().Node(node)
	if macs := macsOf(n); len(macs) > 0 {
		return macs[0], nil
	}
	return fleet.MAC{}, fmt.Errorf("MAC address of node %s: %w", node, fleet.ErrNotFound)
}

// RecordPanic adds a kernel panic that the console of a node shows to the log of its present boot.
func (l *Logs) RecordPanic(node, reason string) {
	boots := l.Boots(node)
	mac, err := l.macOf(node)
	if err != nil || len(boots) == 0 || boots[0].ID == "" {
		return // a boot without an agent has no log
	}
	if err := l.Store.AppendPanic(mac, boots[0].ID, "Kernel panic - not syncing: "+reason, time.Now()); err != nil {
		l.Logger.Warn("cannot add a kernel panic to the node's log", "node", node, "err", err)
	}
}

func (l *Logs) admit(r *api.Request) error {
	mac, err := l.macOf(r.Name)
	if err != nil {
		return err
	}
	return l.Store.Admit(mac, r.ContentLength, time.Now())
}

func (l *Logs) store(ctx context.Context, r *api.Request, b nodelog.Batch) (api.None, error) {
	mac, err := l.macOf(r.Name)
	if err != nil {
		return api.None{}, err
	}
	return api.None{}, l.Store.Append(ctx, mac, r.Boot.ID, b, time.Now())
}

func (l *Logs) readOwn(_ context.Context, r *api.Request, _ api.None) (nodelog.Stored, error) {
	n, err := r.Node()
	if err != nil {
		return nodelog.Stored{}, err
	}
	from, err := nodelog.ParseCursor(r.Param(api.AfterParam))
	if err != nil {
		return nodelog.Stored{}, err
	}
	return l.Store.Read(macsOf(n), from), nil
}

func (l *Logs) read(ctx context.Context, r *api.Request, _ api.None) (nodelog.Log, error) {
	n, err := r.Node()
	if err != nil {
		return nodelog.Log{}, err
	}
	boots := l.Boots(n.Name)
	from, err := nodelog.Start(boots, r.Param(api.BootParam))
	if after := r.Param(api.AfterParam); after != "" {
		from, err = nodelog.ParseCursor(after)
	}
	if err != nil {
		return nodelog.Log{}, fmt.Errorf("logs of node %s: %w", n.Name, err)
	}
	if from.Boot == "" {
		return nodelog.Log{Lines: []nodelog.Line{}}, nil
	}
	lines, notes := l.collect(ctx, r.State, n, from)
	log := nodelog.Merge(boots, from, lines)
	log.Notes = notes
	return log, nil
}

// lastLines returns the last lines that a node has logged in its last boot with an agent.
func (l *Logs) lastLines(ctx context.Context, node string, count int) (texts []string) {
	state, boots := l.State(), l.Boots(node)
	n, _ := state.Node(node)
	from, err := nodelog.Start(boots, "")
	if err != nil || from.Boot == "" {
		return nil
	}
	lines, _ := l.collect(ctx, state, n, from)
	lines = nodelog.Merge(boots, from, lines).Lines
	for _, line := range lines[max(0, len(lines)-count):] {
		texts = append(texts, line.Text)
	}
	return texts
}

// collect returns the lines that all controllers have of a node, and a note for each controller that may lack some.
func (l *Logs) collect(
	ctx context.Context, state fleet.State, n fleet.Node, from nodelog.Cursor,
) (lines []nodelog.Line, notes []string) {
	ctx, cancel := context.WithTimeout(ctx, peerLogsTimeout)
	defer cancel()
	cluster, _ := state.Cluster()
	live := l.Live()
	stored, errs := make([]nodelog.Stored, len(cluster.Controllers)), make([]error, len(cluster.Controllers))
	var asking sync.WaitGroup
	for i, c := range cluster.Controllers {
		switch slices.IndexFunc(live, func(other fleet.Controller) bool { return other.ID == c.ID }) {
		case -1:
			errs[i] = fleet.ErrNoAnswer
		case 0:
			stored[i] = l.Store.Read(macsOf(n), from)
		default:
			asking.Go(func() { stored[i], errs[i] = l.Client.Logs(ctx, controlAddress(c), n.Name, from) })
		}
	}
	asking.Wait()
	for i, c := range cluster.Controllers {
		lines = append(lines, stored[i].Lines...)
		switch {
		case errors.Is(errs[i], fleet.ErrNoRoute):
			notes = append(notes, fmt.Sprintf("controller %s runs an earlier release, which stores no logs", c.ID))
		case errs[i] != nil:
			const note = "controller %s does not answer, so any lines that %s sent to it are missing"
			notes = append(notes, fmt.Sprintf(note, c.ID, n.Name))
		case stored[i].Failure != "":
			const note = "controller %s cannot keep logs, so lines may be missing: %s"
			notes = append(notes, fmt.Sprintf(note, c.ID, stored[i].Failure))
		}
	}
	return lines, notes
}
