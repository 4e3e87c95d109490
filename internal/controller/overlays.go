package controller

import (
	"cmp"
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
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/boot/netboot"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/node/agentreport"
	"github.com/samara-hpc/samara/internal/overlay"
	"github.com/samara-hpc/samara/internal/swarm/replication"
)

// overlays changes overlays and secret files, and renders the files of nodes. Its methods are safe for concurrent use.
type overlays struct {
	state   func() fleet.State
	blobs   *blob.Store
	manager *replication.Manager
	logger  *slog.Logger

	worker  *overlay.Worker
	sealKey func() ([]byte, error)
	reach   *netboot.AddressTable
	latest  func() map[string]fleet.Boot // the present boot of each node
	server  *api.Server                  // makes changes
	wakeUp  chan struct{}
	images  imageFiles

	boots func(node string) []fleet.Boot // see observe.Journal.Boots
	ran   fleet.LastImages

	mu    sync.Mutex
	site  *overlay.Site // of the newest state that was rendered
	since fleet.Revision
	held  map[fleet.Revision]*overlay.Site // site, with the configurations at which nodes are held
	nodes map[string]wantedFiles           // of the nodes that report to this controller
}

// register answers the endpoints of overlays.
func (o *overlays) register(s *api.Server) {
	o.server = s
	api.Handle(s, api.ListOverlays, o.list)
	api.Handle(s, api.GetOverlayFile, o.file)
	api.Handle(s, api.ChangeOverlay, o.change)
	api.Handle(s, api.ChangeOverlays, o.changeAll)
	api.Handle(s, api.GetNodeFiles, o.filesOfNextBoot)
	api.Handle(s, api.GetAppliedFiles, o.appliedFiles)
	api.Handle(s, api.GetHostFiles, o.hostFiles)
	api.Handle(s, api.ListSecrets, o.secrets)
	api.Handle(s, api.SetSecret, o.setSecret)
	api.Handle(s, api.DeleteSecret, o.deleteSecret)
	api.Handle(s, api.AgentFiles, o.agentFiles)
}

// siteOf returns what templates can read of a state.
func (o *overlays) siteOf(state fleet.State) (*overlay.Site, error) {
	cluster, ok := state.Cluster()
	if !ok {
		return nil, fmt.Errorf("cluster: %w", fleet.ErrNotFound)
	}
	key, err := o.sealKey()
	if err != nil {
		return nil, err
	}
	s := &overlay.Site{State: state, Addresses: map[string]fleet.Addresses{}, Secrets: map[string][]byte{}, Content: o.content,
		ImageFile: func(ref fleet.ImageRef, name string) ([]byte, error) {
			return o.images.read(o.blobs, state, ref, name)
		}}
	s.Holds = o.blobs.Has
	if s.HostKeySeed, err = identity.Unseal(key, cluster.HostKeySeed, aboutHostKeys); err != nil {
		return nil, err
	}
	for f := range state.SecretFiles() {
		if s.Secrets[f.Path], err = identity.Unseal(key, f.Sealed, aboutSecretFile+f.Path); err != nil {
			return nil, err
		}
	}
	for _, c := range cluster.Controllers {
		if a := o.reach.Addresses(c.ID); len(a) > 0 {
			s.Addresses[c.ID] = a
		}
	}
	return s, nil
}

// current returns the site of the present state: the same one until something changes that templates can read.
func (o *overlays) current() (*overlay.Site, error) {
	state := o.state()
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.site != nil && o.since == state.LastChange() && o.sameAddresses(state) {
		return o.site, nil
	}
	s, err := o.siteOf(state)
	if err == nil {
		o.site, o.since, o.held = s, state.LastChange(), map[fleet.Revision]*overlay.Site{}
	}
	return s, err
}

// siteFor returns the site that a node's files are rendered from. The caller has called current, and holds o.mu.
func (o *overlays) siteFor(state fleet.State, node string) *overlay.Site {
	rev := state.HeldAt(node)
	if rev == 0 {
		return o.site
	}
	if o.held[rev] == nil {
		s := *o.site
		s.State = state.For(node)
		o.held[rev] = &s
	}
	return o.held[rev]
}

// sameAddresses reports whether controllers have the addresses that o.site has.
func (o *overlays) sameAddresses(state fleet.State) bool {
	cluster, _ := state.Cluster()
	return !slices.ContainsFunc(cluster.Controllers, func(c fleet.Controller) bool {
		return !maps.Equal(o.reach.Addresses(c.ID), o.site.Addresses[c.ID])
	})
}

// content returns the content of a file of an overlay.
func (o *overlays) content(d fleet.Digest) ([]byte, error) {
	r, err := o.blobs.Open(d)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("content %s: %w: this controller does not hold it yet", d.Short(), fleet.ErrUnavailable)
	}
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(io.NewSectionReader(r, 0, min(r.Size(), fleet.MaxOverlayContent)))
}

// files renders the files of a node, with their contents.
func (o *overlays) files(ctx context.Context, s *overlay.Site, node string, image fleet.ImageRef) (all fleet.NodeFiles, err error) {
	failures, err := o.worker.Render(ctx, s, []overlay.NodeImage{{Node: node, Image: image}}, false, func(_ string, files fleet.NodeFiles) { all = files })
	if err == nil && len(failures) > 0 && failures[0].Unavailable {
		err = fmt.Errorf("files are %w: %w", fleet.ErrUnavailable, failures[0])
	} else if err == nil && len(failures) > 0 {
		err = fmt.Errorf("%w files: %w; all such errors: samara overlay check", fleet.ErrInvalid, failures[0])
	}
	for i, f := range all.Files {
		if err == nil && len(f.Content) == 0 && !f.Digest.IsZero() {
			all.Files[i].Content, err = o.content(f.Digest)
		}
	}
	return all, err
}

// filesOfNextBoot returns the files that a node gets at its next boot.
func (o *overlays) filesOfNextBoot(ctx context.Context, r *api.Request, _ api.None) (fleet.NodeFiles, error) {
	s, err := o.current() // which is not older than r.State, and which the worker may have already
	if err != nil {
		return fleet.NodeFiles{}, err
	}
	node := r.PathValue("node")
	n, _ := s.State.Resolve(node) // files reports a node that does not exist
	img, v, _ := s.State.VersionFor(n.Image, s.State.WithArchOf(n, o.ran.Of(node)).Arch)
	all, err := o.files(ctx, s, node, fleet.ImageRef{Name: img.Name, Version: v.Number})
	all.Shadowed, all.SystemOnChange = nil, nil // they are for the agent
	return all, err
}

// appliedFiles returns the files that a running node has: those of the revisions that it reports.
func (o *overlays) appliedFiles(ctx context.Context, r *api.Request, _ api.None) (fleet.NodeFiles, error) {
	n, err := r.Node()
	if err != nil {
		return fleet.NodeFiles{}, err
	}
	node := n.Name
	boot := o.latest()[node]
	if boot.Files.System.ID == "" {
		return fleet.NodeFiles{}, fmt.Errorf("node %s: %w: it has not reported files of overlays; samara node show %s says what it does", node, fleet.ErrUnavailable, node)
	}
	out := fleet.NodeFiles{SystemID: boot.Files.System.ID, RuntimeID: boot.Files.Runtime.ID, Revision: boot.Files.Runtime.Revision}
	for _, runtime := range []bool{false, true} {
		version := boot.Files.System
		if runtime {
			version = boot.Files.Runtime
		}
		then, err := r.State.At(version.Revision)
		if err != nil {
			return fleet.NodeFiles{}, fmt.Errorf("files of node %s: %w", node, err)
		}
		s, err := o.siteOf(then)
		if err != nil {
			return fleet.NodeFiles{}, err
		}
		all, err := o.files(ctx, s, node, boot.Image)
		if err != nil {
			return fleet.NodeFiles{}, err
		}
		if id := map[bool]string{false: all.SystemID, true: all.RuntimeID}[runtime]; id != version.ID {
			return fleet.NodeFiles{}, fmt.Errorf("files of node %s: %w: those of revision %d cannot be made again, since another version of samara rendered them, or a controller has other addresses now", node, fleet.ErrUnavailable, version.Revision)
		}
		out.Files = append(out.Files, slices.DeleteFunc(all.Files, func(f fleet.NodeFile) bool { return f.Runtime != runtime })...)
	}
	slices.SortFunc(out.Files, func(a, b fleet.NodeFile) int { return strings.Compare(a.Path, b.Path) })
	return out, nil
}

// hostFiles returns the names of all nodes, and the host keys of those that the request asks for.
func (o *overlays) hostFiles(_ context.Context, r *api.Request, _ api.None) (files api.HostFiles, err error) {
	s, err := o.siteOf(r.State)
	if err != nil {
		return files, err
	}
	var keysOf []string
	if query := r.URL.Query(); !query.Has(api.KeysOfParam) {
		keysOf = overlay.NodeNames(r.State)
	} else if list := query.Get(api.KeysOfParam); list != "" {
		if keysOf, err = hostlist.Expand(list); err != nil {
			return files, fmt.Errorf("%w %s: %w", fleet.ErrInvalid, api.KeysOfParam, err)
		}
	}
	formerNames := map[string]string{}
	for node, b := range o.latest() {
		if b.EnrolledAs != "" && b.EnrolledAs != node {
			formerNames[node] = b.EnrolledAs
		}
	}
	err = r.WithProgress("derive host keys", func(ctx context.Context, progress func(done, total int)) (err error) {
		files.Hosts, files.KnownHosts, err = overlay.HostFiles(ctx, s, keysOf, formerNames, progress)
		return err
	})
	return files, err
}

// CompareFiles adds to a report what the node needs to get its files, and answers with the id of its runtime files.
func (o *overlays) CompareFiles(x *agentreport.Exchange) {
	files, has := o.wanted(x.Node.Name, x.Report.Image), &x.Report.Files
	has.Failure, has.Needs, has.Held = cmp.Or(files.failure, has.Failure), files.needs(*has), files.heldWith(*has)
	x.Answer.Files = files.runtime
}
