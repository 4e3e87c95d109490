package nodefiles

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/netif"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/overlay"
)

// Wanted are the files that a node is to have.
type Wanted struct {
	System, Runtime string         // fleet.NodeFiles.SystemID and RuntimeID; "" if not known yet
	Failure         string         // why there are none
	Held            fleet.Revision // at which the node is held
	AsOf            time.Time      // when site was last known to be the newest one

	image fleet.ImageRef // that it runs
	own   fleet.Revision // of its own secrets
	site  *overlay.Site  // that they are of
	stale bool           // site is not the newest one; only in what Cache.Wanted returns
	retry time.Time      // when to render them again, since an image or a content was missing; zero if none was
	asked time.Time      // when the node or somebody for it asked last
}

// isFor reports whether n is for the hold and the secrets that a node has in a state.
func (n Wanted) isFor(state fleet.State, node string) bool {
	return n.Held == state.HeldAt(node) && n.own == state.NodeSecrets(node).Revision
}

// unrendered returns the Wanted of a node whose files are not known yet.
func unrendered(state fleet.State, node string, image fleet.ImageRef, asked time.Time) Wanted {
	return Wanted{image: image, Held: state.HeldAt(node), own: state.NodeSecrets(node).Revision, asked: asked}
}

// Compare adds to the status that a node reports what it needs to get these files, and why there are none.
func (n Wanted) Compare(s fleet.OverlayStatus) fleet.OverlayStatus {
	s.Failure, s.Needs, s.Held = cmp.Or(n.Failure, s.Failure), n.needs(s), n.heldWith(s)
	return s
}

// needs reports whether a node with the files of s needs a refresh or a reboot to get these. While that is not known,
// it needs nothing.
func (n Wanted) needs(s fleet.OverlayStatus) fleet.Needs {
	switch {
	case n.System == "" || s.System.ID == "":
		return fleet.NeedsNothing
	case n.stale && s.Runtime.Revision > n.site.State.Revision(): // the node has newer ones
		return fleet.NeedsNothing
	case n.System != s.System.ID:
		return fleet.NeedsReboot
	case n.Runtime != s.Runtime.ID:
		return fleet.NeedsRefresh
	}
	return fleet.NeedsNothing
}

// heldWith returns fleet.OverlayStatus.Held of a node that has the files of s.
func (n Wanted) heldWith(s fleet.OverlayStatus) fleet.Revision {
	if n.Runtime == "" || n.Runtime != s.Runtime.ID {
		return 0
	}
	return n.Held
}

// ForAgent returns the files that the agent of a node asks for. running reports whether its boot has switched to the
// image.
func (o *Cache) ForAgent(
	ctx context.Context, node string, r fleet.FilesRequest, running func() bool,
) (fleet.NodeFiles, error) {
	began := time.Now()
	if _, err := o.Current(); err != nil {
		return fleet.NodeFiles{}, err
	}
	o.mu.Lock()
	state := o.State()
	s, cache := o.siteFor(state, node), o.gzip
	o.mu.Unlock()
	var compressed map[fleet.Digest][]byte
	if r.Gzip {
		compressed = cache.snapshot()
	}
	all, err := o.files(ctx, s, node, r.Image, compressed)
	if f := (*overlay.Failure)(nil); errors.As(err, &f) && f.Secret { // viewers see what a node reports
		err = fmt.Errorf("%w files: %w", fleet.ErrInvalid, new(f.Public()))
	}
	if err != nil {
		return fleet.NodeFiles{}, err
	}
	o.mu.Lock()
	o.idle = idlePeriod{}
	o.nodes[node] = Wanted{
		image:   r.Image,
		own:     state.NodeSecrets(node).Revision,
		System:  all.SystemID,
		Runtime: all.RuntimeID,
		site:    s,
		Held:    state.HeldAt(node),
		AsOf:    began,
		asked:   time.Now(),
	}
	o.mu.Unlock()
	if r.Gzip {
		cache.count(all.Files)
	}
	all.Interfaces = netif.DeclaredOf(s.State, node)
	if r.Restores {
		return withShadowed(all, o.Content)
	}
	return forDeletingAgent(all, running()), nil
}

// withShadowed gives the shadowed files their contents. It leaves out those that do not fit the answer, so that the
// node gets its files in any case; the image's file is restored in their place.
func withShadowed(all fleet.NodeFiles, content func(fleet.Digest) ([]byte, error)) (_ fleet.NodeFiles, err error) {
	left := fleet.MaxNodeFiles
	for _, f := range all.Files {
		left -= plainSize(f)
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

// Wanted returns the files that a node is to have. After a change they are those of the state before, until they have
// been rendered again: most changes leave them as they are, and frequent ones must not keep them unknown.
func (o *Cache) Wanted(node string, image fleet.ImageRef) Wanted {
	now := time.Now()
	if _, err := o.Current(); err != nil {
		return Wanted{Failure: err.Error(), AsOf: now}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	state, n := o.State(), o.nodes[node]
	if n.image != image || !n.isFor(state, node) {
		n = unrendered(state, node, image, now)
	}
	stale := n.site != o.siteFor(state, node)
	if n.asked = now; stale {
		o.idle = idlePeriod{}
		retry.Wake(o.wakeUp)
	} else {
		n.AsOf = now
	}
	o.nodes[node] = n
	if n.stale = stale; stale {
		n.Failure = "" // the change may be its cure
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

// Run renders the files of all nodes that report, after each change, until ctx ends.
func (o *Cache) Run(ctx context.Context) error {
	defer o.Worker.Close()
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-o.wakeUp:
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
		pass := renderPass{time.Now(), o.State()}
		if _, err := o.Current(); err != nil {
			continue // status has it
		}
		if s, stale := o.stale(pass.state); len(stale) > 0 {
			if o.renderIDs(ctx, s, stale, pass) {
				retry.Wake(o.wakeUp)
			}
		}
	}
}

// An idlePeriod is a time in which no files need rendering, unless the state or the site changes. The zero value has
// ended.
type idlePeriod struct {
	revision fleet.Revision
	site     *overlay.Site
	until    time.Time // the first retry is due then, or the first node may have fallen silent
}

// endBy ends the period at t at the latest, unless t is zero.
func (p *idlePeriod) endBy(t time.Time) {
	if !t.IsZero() && t.Before(p.until) {
		p.until = t
	}
}

// stale returns a site, and some nodes whose files of it are not known. The newest site goes first: changing sites is
// slow for the worker.
func (o *Cache) stale(state fleet.State) (newest *overlay.Site, some []overlay.NodeImage) {
	o.mu.Lock()
	defer o.mu.Unlock()
	now := time.Now()
	if o.idle.revision == state.Revision() && o.idle.site == o.site && now.Before(o.idle.until) {
		return nil, nil
	}
	o.idle = idlePeriod{state.Revision(), o.site, now.Add(fleet.SilentAfter)}
	type candidate struct {
		overlay.NodeImage
		asOf time.Time
	}
	var all []candidate
	for name, n := range o.nodes {
		_, exists := state.Object(fleet.Ref{Kind: fleet.ObjectNode, Name: name}) // State.Node would copy the node
		if !exists || now.Sub(n.asked) > fleet.SilentAfter {
			delete(o.nodes, name) // it is gone, or reports to another controller
			continue
		}
		if !n.isFor(state, name) {
			n = unrendered(state, name, n.image, n.asked)
			o.nodes[name] = n
		}
		s := o.siteFor(state, name)
		if n.site == s && (n.retry.IsZero() || now.Before(n.retry)) {
			o.idle.endBy(n.retry)
			o.idle.endBy(n.asked.Add(fleet.SilentAfter))
			continue
		}
		o.idle.endBy(now)
		if newest == nil || s.State.Revision() > newest.State.Revision() {
			newest, all = s, nil
		}
		if s == newest {
			all = append(all, candidate{overlay.NodeImage{Node: name, Image: n.image}, n.AsOf})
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
func (o *Cache) renderIDs(ctx context.Context, s *overlay.Site, nodes []overlay.NodeImage, pass renderPass) bool {
	rendered := map[string]fleet.NodeFiles{}
	keep := func(node string, files fleet.NodeFiles) { rendered[node] = files }
	failures, err := o.Worker.Render(ctx, s, nodes, true, keep)
	if err != nil {
		o.Logger.Error("cannot render overlays, retrying", "err", err)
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
		// The node may have fetched newer files meanwhile, or have got another image, hold or secret.
		now, ok := o.nodes[n.Node]
		if ok && now.image == n.Image && now.isFor(pass.state, n.Node) && !now.AsOf.After(pass.began) {
			now.System, now.Runtime = rendered[n.Node].SystemID, rendered[n.Node].RuntimeID
			now.Failure, now.retry, now.site, now.AsOf = reasons[n.Node], retries[n.Node], s, pass.began
			o.nodes[n.Node] = now
		}
	}
	return true
}
