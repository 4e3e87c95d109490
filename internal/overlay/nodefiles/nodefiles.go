// Package nodefiles knows which files of overlays each node is to have, and whether it needs a refresh or a reboot to
// get them.
package nodefiles

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/internal/lib/patience"
	"github.com/samara-hpc/samara/internal/lib/sealing"
	"github.com/samara-hpc/samara/internal/overlay"
)

// Config is what a Cache renders from.
type Config struct {
	State     func() fleet.State
	Blobs     *blob.Store
	SealKey   func() ([]byte, error)
	Addresses func(controller string) fleet.Addresses // see netboot.AddressTable.Addresses
	ImageFile func(state fleet.State, image fleet.ImageRef, path string) ([]byte, error)
	Worker    *overlay.Worker // Run closes it
	Logger    *slog.Logger

	ImageExcerpt func(state fleet.State, image fleet.ImageRef) ([]byte, error) // see overlay.Site
}

// A Cache renders the files of nodes, and keeps their ids up to date for the nodes that report to this controller. Its
// methods are safe for concurrent use.
type Cache struct {
	Config
	wakeUp chan struct{}

	mu    sync.Mutex
	site  *overlay.Site // of the newest state that was rendered
	since fleet.Revision
	held  map[overlay.Hold]*overlay.Site // site, with the configurations at which nodes are held
	gzip  *gzipCache                     // starts empty with each site
	nodes map[string]Wanted              // of the nodes that report to this controller
	idle  idlePeriod
}

// New returns an empty Cache.
func New(c Config) *Cache {
	return &Cache{Config: c, wakeUp: make(chan struct{}, 1), nodes: map[string]Wanted{}}
}

// SiteOf returns what templates can read of a state.
func (o *Cache) SiteOf(state fleet.State) (*overlay.Site, error) {
	return o.siteOf(state, state.NodeSecrets)
}

// siteOf is SiteOf with another source of the secrets of nodes.
func (o *Cache) siteOf(state fleet.State, secretsOf func(node string) fleet.NodeSecrets) (*overlay.Site, error) {
	cluster, ok := state.Cluster()
	if !ok {
		return nil, fmt.Errorf("cluster: %w", fleet.ErrNotFound)
	}
	key, err := o.SealKey()
	if err != nil {
		return nil, err
	}
	s := &overlay.Site{State: state, Addresses: map[string]fleet.Addresses{}, Secrets: map[string][]byte{},
		Content: o.Content,
		ImageFile: func(ref fleet.ImageRef, name string) ([]byte, error) {
			return o.ImageFile(state, ref, name)
		}}
	s.Holds, s.OwnPaths = o.Blobs.Has, state.NodeSecretPaths()
	s.OwnSecrets = func(node string, from int) (overlay.OwnSecrets, error) {
		return SealKey(key).ownSecrets(secretsOf(node), from)
	}
	s.ImageExcerpt = func(ref fleet.ImageRef) ([]byte, error) { return o.ImageExcerpt(state, ref) }
	if err := unsealSeeds(s, key, cluster); err != nil {
		return nil, err
	}
	for f := range state.SecretFiles() {
		if s.Secrets[f.Path], err = sealing.Unseal(key, f.Sealed, sealing.AboutSecretFile+f.Path); err != nil {
			return nil, err
		}
	}
	for _, c := range cluster.Controllers {
		if a := o.Addresses(c.ID); len(a) > 0 {
			s.Addresses[c.ID] = a
		}
	}
	return s, nil
}

// unsealSeeds gives a site the seeds of a cluster.
func unsealSeeds(s *overlay.Site, key []byte, c fleet.Cluster) (err error) {
	unseal := func(sealed fleet.Secret) (seed []byte) {
		if err == nil {
			seed, err = sealing.Unseal(key, sealed, sealing.AboutHostKeys)
		}
		return seed
	}
	s.HostKeySeed = unseal(c.HostKeySeed)
	if r := c.HostKeyRotation; r.Step != "" {
		s.RotatingSeeds = [][]byte{unseal(r.OldSeed), unseal(r.NewSeed)}
		if err != nil && s.RotatingSeeds[0] != nil && r.Step == fleet.HostKeysStart {
			return fmt.Errorf("the new SSH host keys %w, since a controller with a damaged seal key has made them; "+
				"to discard them: samara cluster rotate-host-keys --cancel", sealing.ErrSealed)
		}
	}
	if len(c.KubernetesSeed) > 0 {
		s.KubernetesSeed = unseal(c.KubernetesSeed)
	}
	return err
}

// Current returns the site of the present state: the same one until something changes that the templates of all nodes
// can read. It takes the secrets of a node from the newest state, so that a change of those makes no other node stale.
func (o *Cache) Current() (*overlay.Site, error) {
	state := o.State()
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.site != nil && o.since < state.LastChange() && onlyOwnSecretsChanged(state, o.since) &&
		slices.Equal(o.site.OwnPaths, state.NodeSecretPaths()) {
		o.since = state.LastChange()
	}
	if o.site != nil && o.since == state.LastChange() && o.sameAddresses(state) {
		return o.site, nil
	}
	s, err := o.siteOf(state, func(node string) fleet.NodeSecrets { return o.State().NodeSecrets(node) })
	if err == nil {
		o.site, o.since, o.held = s, state.LastChange(), map[overlay.Hold]*overlay.Site{}
		o.gzip = &gzipCache{}
	}
	return s, err
}

// siteFor returns the site that a node's files are rendered from. The caller has called Current, and holds o.mu.
func (o *Cache) siteFor(state fleet.State, node string) *overlay.Site {
	key := overlay.HoldOf(state, node)
	if key.Revision == 0 {
		return o.site
	}
	if o.held[key] == nil {
		s := *o.site
		s.State = state.For(node)
		o.held[key] = &s
	}
	return o.held[key]
}

// sameAddresses reports whether controllers have the addresses that o.site has.
func (o *Cache) sameAddresses(state fleet.State) bool {
	cluster, _ := state.Cluster()
	return !slices.ContainsFunc(cluster.Controllers, func(c fleet.Controller) bool {
		return !maps.Equal(o.Addresses(c.ID), o.site.Addresses[c.ID])
	})
}

// Content returns the content of a file of an overlay.
func (o *Cache) Content(d fleet.Digest) ([]byte, error) {
	r, err := o.Blobs.Open(d)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("content %s: %w: this controller does not hold it yet", d.Short(), fleet.ErrUnavailable)
	}
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(io.NewSectionReader(r, 0, min(r.Size(), fleet.MaxOverlayContent)))
}

// files renders the files of a node, with their contents. It takes a content from compressed if that has it.
func (o *Cache) files(
	ctx context.Context, s *overlay.Site, node string, image fleet.ImageRef, compressed map[fleet.Digest][]byte,
) (fleet.NodeFiles, error) {
	known := slices.Collect(maps.Keys(compressed))
	all, failures, err := o.Worker.RenderNode(ctx, s, overlay.NodeImage{Node: node, Image: image}, known)
	if err == nil && len(failures) > 0 && failures[0].Unavailable {
		err = fmt.Errorf("files are %w: %w", fleet.ErrUnavailable, failures[0])
	} else if err == nil && len(failures) > 0 {
		err = fmt.Errorf("%w files: %w; all such errors: samara overlay check", fleet.ErrInvalid, failures[0])
	}
	for i, f := range all.Files {
		if content, ok := compressed[f.Digest]; ok {
			all.Files[i].Content, all.Files[i].Gzip = content, true
		} else if err == nil && len(f.Content) == 0 && !f.Digest.IsZero() {
			all.Files[i].Content, err = o.Content(f.Digest)
		}
	}
	return all, err
}

// IDs renders the files that some nodes are to have now, and returns only their ids. It leaves out the nodes whose
// files cannot be rendered.
func (o *Cache) IDs(ctx context.Context, nodes []overlay.NodeImage) (map[string]fleet.NodeFiles, error) {
	if _, err := o.Current(); err != nil {
		return nil, err
	}
	bySite := map[*overlay.Site][]overlay.NodeImage{}
	o.mu.Lock()
	state := o.State()
	for _, n := range nodes {
		s := o.siteFor(state, n.Node)
		bySite[s] = append(bySite[s], n)
	}
	o.mu.Unlock()
	progress, rendered := patience.Count(ctx, "render files", "nodes")
	defer rendered()
	ids := map[string]fleet.NodeFiles{}
	keep := func(node string, files fleet.NodeFiles) { ids[node] = files }
	for s, ofSite := range bySite {
		for some := range slices.Chunk(ofSite, chunk) {
			if _, err := o.Worker.Render(ctx, s, some, true, keep); err != nil {
				return nil, err
			}
			progress(len(ids), len(nodes))
		}
	}
	return ids, nil
}

// OfNextBoot returns the files that a node gets at its next boot.
func (o *Cache) OfNextBoot(ctx context.Context, node string, ran fleet.LastImages) (fleet.NodeFiles, error) {
	s, err := o.Current() // which is not older than the caller's state, and which the worker may have already
	if err != nil {
		return fleet.NodeFiles{}, err
	}
	n, _ := s.State.Resolve(node) // files reports a node that does not exist
	img, v, _ := s.State.VersionFor(n.Image, s.State.WithArchOf(n, ran.Of(node)).Arch)
	all, err := o.files(ctx, s, node, fleet.ImageRef{Name: img.Name, Version: v.Number}, nil)
	all.Shadowed, all.SystemOnChange = nil, nil // they are for the agent
	return all, err
}

// Applied returns the files that a running node has: those of the revisions that its boot reports.
func (o *Cache) Applied(ctx context.Context, state fleet.State, node string, boot fleet.Boot) (fleet.NodeFiles, error) {
	if boot.Files.System.ID == "" {
		return fleet.NodeFiles{}, fmt.Errorf("node %s: %w: it has not reported files of overlays; "+
			"samara node show %s says what it does", node, fleet.ErrUnavailable, node)
	}
	out := fleet.NodeFiles{
		SystemID: boot.Files.System.ID, RuntimeID: boot.Files.Runtime.ID, Revision: boot.Files.Runtime.Revision,
	}
	for _, runtime := range []bool{false, true} {
		version := boot.Files.System
		if runtime {
			version = boot.Files.Runtime
		}
		then, err := state.At(version.Revision)
		if err != nil {
			return fleet.NodeFiles{}, fmt.Errorf("files of node %s: %w", node, err)
		}
		s, err := o.SiteOf(then)
		if err != nil {
			return fleet.NodeFiles{}, err
		}
		all, err := o.files(ctx, s, node, boot.Image, nil)
		if err != nil {
			return fleet.NodeFiles{}, err
		}
		if id := map[bool]string{false: all.SystemID, true: all.RuntimeID}[runtime]; id != version.ID {
			return fleet.NodeFiles{}, fmt.Errorf("files of node %s: %w: those of revision %d cannot be made again, "+
				"since another version of samara rendered them, the SSH host keys were rotated, "+
				"or a controller has other addresses now",
				node, fleet.ErrUnavailable, version.Revision)
		}
		other := func(f fleet.NodeFile) bool { return f.Runtime != runtime }
		out.Files = append(out.Files, slices.DeleteFunc(all.Files, other)...)
	}
	slices.SortFunc(out.Files, func(a, b fleet.NodeFile) int { return strings.Compare(a.Path, b.Path) })
	return out, nil
}
