package controller

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/config/netif"
	"github.com/samara-hpc/samara/internal/overlay"
)

// wantedFiles are the files that a node is to have.
type wantedFiles struct {
	image           fleet.ImageRef // that it runs
	system, runtime string         // fleet.NodeFiles.SystemID and RuntimeID; "" if not known yet
	failure         string         // why there are none
	site            *overlay.Site  // that they are of
	held            fleet.Revision // at which the node is held
	asOf            time.Time      // when site was last known to be the newest one
	stale           bool           // site is not the newest one; only in what wanted returns
	retry           time.Time      // when to render them again, since an image or a content was missing; zero if none was
	asked           time.Time      // when the node or somebody for it asked last
}

// needs returns what gives a node the files, if it has those of s. While that is not known, it needs nothing.
func (n wantedFiles) needs(s fleet.OverlayStatus) fleet.Needs {
	switch {
	case n.system == "" || s.System.ID == "":
		return fleet.NeedsNothing
	case n.stale && s.Runtime.Revision > n.site.State.Revision(): // the node has newer ones
		return fleet.NeedsNothing
	case n.system != s.System.ID:
		return fleet.NeedsReboot
	case n.runtime != s.Runtime.ID:
		return fleet.NeedsRefresh
	}
	return fleet.NeedsNothing
}

// heldWith returns fleet.OverlayStatus.Held of a node that has the files of s.
func (n wantedFiles) heldWith(s fleet.OverlayStatus) fleet.Revision {
	if n.runtime == "" || n.runtime != s.Runtime.ID {
		return 0
	}
	return n.held
}

// agentFiles returns the files of the node that asks.
func (o *overlays) agentFiles(ctx context.Context, from *api.Request, r fleet.FilesRequest) (fleet.NodeFiles, error) {
	began := time.Now()
	if _, err := o.current(); err != nil {
		return fleet.NodeFiles{}, err
	}
	o.mu.Lock()
	state := o.state()
	s := o.siteFor(state, from.Name)
	o.mu.Unlock()
	all, err := o.files(ctx, s, from.Name, r.Image)
	if f := (*overlay.Failure)(nil); errors.As(err, &f) && f.Secret { // viewers see what a node reports
		err = fmt.Errorf("%w files: %w", fleet.ErrInvalid, new(f.Public()))
	}
	if err != nil {
		return fleet.NodeFiles{}, err
	}
	o.mu.Lock()
	o.nodes[from.Name] = wantedFiles{
		image:   r.Image,
		system:  all.SystemID,
		runtime: all.RuntimeID,
		site:    s,
		held:    state.HeldAt(from.Name),
		asOf:    began,
		asked:   time.Now(),
	}
	o.mu.Unlock()
	all.Interfaces = netif.DeclaredOf(s.State, from.Name)
	if r.Restores {
		return withShadowed(all, o.content)
	}
	running := slices.ContainsFunc(o.boots(from.Name), func(b fleet.Boot) bool {
		return b.ID == from.Boot.ID && b.Reached(fleet.PhaseSwitched)
	})
	return forDeletingAgent(all, running), nil
}

// withShadowed gives the shadowed files their contents. It leaves out those that do not fit the answer, so that the
// node gets its files in any case; the image's file is restored in their place.
func withShadowed(all fleet.NodeFiles, content func(fleet.Digest) ([]byte, error)) (_ fleet.NodeFiles, err error) {
	left := fleet.MaxNodeFiles
	for _, f := range all.Files {
		left -= len(f.Content)
	}
	shadowed := all.Shadowed
	all.Shadowed = nil
	for _, f := range shadowed {
		if len(f.Content) == 0 && !f.Digest.IsZero() {
			if f.Content, err = content(f.Digest); err != nil {
				return fleet.NodeFiles{}, err
			}
		}
		if len(f.Content) <= left {
			all.Shadowed, left = append(all.Shadowed, f), left-len(f.Content)
		}
	}
	return all, nil
}

// forDeletingAgent returns the files for an agent that deletes a file when it leaves the runtime overlays. Such an
// agent leaves alone what a system overlay has, once its node runs. So the account databases are always listed then,
// and the node keeps those that it has until it boots. At boot it would write these entries, which have no content.
func forDeletingAgent(all fleet.NodeFiles, running bool) fleet.NodeFiles {
	all.Shadowed, all.SystemOnChange = nil, nil
	if !running {
		return all
	}
	byPath := func(f fleet.NodeFile, name string) int { return strings.Compare(f.Path, name) }
	for _, name := range []string{"/etc/passwd", "/etc/group", "/etc/shadow", "/etc/gshadow"} {
		if at, listed := slices.BinarySearchFunc(all.Files, name, byPath); !listed {
			all.Files = slices.Insert(all.Files, at, fleet.NodeFile{Path: name})
		}
	}
	return all
}

// wanted returns the files that a node is to have. After a change they are those of the state before, until they have
// been rendered again: most changes leave them as they are, and frequent ones must not keep them unknown.
func (o *overlays) wanted(node string, image fleet.ImageRef) wantedFiles {
	if o.worker == nil {
		return wantedFiles{}
	}
	now := time.Now()
	if _, err := o.current(); err != nil {
		return wantedFiles{failure: err.Error(), asOf: now}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	state, n := o.state(), o.nodes[node]
	if held := state.HeldAt(node); n.image != image || n.held != held {
		n = wantedFiles{image: image, held: held}
	}
	stale := n.site != o.siteFor(state, node)
	if n.asked = now; stale {
		wake(o.wakeUp)
	} else {
		n.asOf = now
	}
	o.nodes[node] = n
	if n.stale = stale; stale {
		n.failure = "" // the change may be its cure
	}
	return n
}

// chunk is the number of nodes that are rendered together in the background. Nodes that ask wait for one chunk at most.
const chunk = 50

// renderRetry is the time after which files are rendered again for which an image or a content was missing.
const renderRetry = 10 * time.Second

// A renderPass is when a chunk was chosen, and the state that says which nodes were held then.
type renderPass struct {
	began time.Time
	state fleet.State
}

// run renders the files of all nodes that report, after each change, until ctx ends.
func (o *overlays) run(ctx context.Context) error {
	if o.worker == nil {
		<-ctx.Done()
		return nil
	}
	defer o.worker.Close()
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-o.wakeUp:
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
		pass := renderPass{time.Now(), o.state()}
		if _, err := o.current(); err != nil {
			continue // status has it
		}
		if s, stale := o.stale(pass.state); len(stale) > 0 {
			if o.renderIDs(ctx, s, stale, pass) {
				wake(o.wakeUp)
			}
		}
	}
}

// stale returns a site, and some nodes whose files of it are not known. The newest site goes first: changing sites is
// slow for the worker.
func (o *overlays) stale(state fleet.State) (newest *overlay.Site, some []overlay.NodeImage) {
	o.mu.Lock()
	defer o.mu.Unlock()
	type candidate struct {
		overlay.NodeImage
		asOf time.Time
	}
	var all []candidate
	for name, n := range o.nodes {
		if _, exists := state.Node(name); !exists || time.Since(n.asked) > fleet.SilentAfter {
			delete(o.nodes, name) // it is gone, or reports to another controller
			continue
		}
		if held := state.HeldAt(name); n.held != held {
			n = wantedFiles{image: n.image, held: held, asked: n.asked}
			o.nodes[name] = n
		}
		s := o.siteFor(state, name)
		if n.site == s && (n.retry.IsZero() || time.Now().Before(n.retry)) {
			continue
		}
		if newest == nil || s.State.Revision() > newest.State.Revision() {
			newest, all = s, nil
		}
		if s == newest {
			all = append(all, candidate{overlay.NodeImage{Node: name, Image: n.image}, n.asOf})
		}
	}
	// Those that have waited longest are next, or the same few might get their turn after each change.
	slices.SortFunc(all, func(a, b candidate) int { return a.asOf.Compare(b.asOf) })
	for _, c := range all[:min(len(all), chunk)] {
		some = append(some, c.NodeImage)
	}
	return newest, some
}

// renderIDs renders the files of nodes and keeps their ids. It reports whether it should be called for the next ones at
// once.
func (o *overlays) renderIDs(ctx context.Context, s *overlay.Site, nodes []overlay.NodeImage, pass renderPass) bool {
	rendered := map[string]fleet.NodeFiles{}
	keep := func(node string, files fleet.NodeFiles) { rendered[node] = files }
	failures, err := o.worker.Render(ctx, s, nodes, true, keep)
	if err != nil {
		o.logger.Error("cannot render overlays, retrying", "err", err)
		return false
	}
	reasons, retries := map[string]string{}, map[string]time.Time{}
	for _, f := range failures {
		if reasons[f.Node] = new(f.Public()).Error(); f.Unavailable {
			retries[f.Node] = time.Now().Add(renderRetry)
		}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, n := range nodes {
		// The node may have fetched newer files meanwhile, or have got another image or hold.
		now, ok := o.nodes[n.Node]
		if ok && now.image == n.Image && now.held == pass.state.HeldAt(n.Node) && !now.asOf.After(pass.began) {
			now.system, now.runtime = rendered[n.Node].SystemID, rendered[n.Node].RuntimeID
			now.failure, now.retry, now.site, now.asOf = reasons[n.Node], retries[n.Node], s, pass.began
			o.nodes[n.Node] = now
		}
	}
	return true
}
