// Package overlays answers the endpoints of overlays and secret files, checks the files of nodes, and has running nodes
// compare and refresh them. Which files a node is to have is decided in overlay/nodefiles.
package overlays

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/change/precheck"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/internal/lib/patience"
	"github.com/samara-hpc/samara/internal/monitor/events"
	"github.com/samara-hpc/samara/internal/node/agentreport"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/internal/overlay"
	"github.com/samara-hpc/samara/internal/overlay/nodefiles"
	"github.com/samara-hpc/samara/internal/swarm/replication"
)

// Config configures a Service.
type Config struct {
	State     func() fleet.State
	Blobs     *blob.Store
	Manager   *replication.Manager
	Journal   *observe.Journal
	Events    *events.Log
	SealKey   func() ([]byte, error)
	Addresses func(controller string) fleet.Addresses // see netboot.AddressTable.Addresses
	Live      func() []fleet.Controller               // returns the controllers that are alive, this one first
	Source    agentreport.Source                      // of wake-ups
	Client    *api.PeerClient
	Program   string // path of the program that renders overlays
	Logger    *slog.Logger
}

// A Service serves the overlays of one controller. Its methods are safe for concurrent use.
type Service struct {
	Config
	images    *imageFiles
	files     *nodefiles.Cache
	checker   *overlayChecker
	inspector *inspector
}

// New returns a Service.
func New(c Config) *Service {
	images := &imageFiles{blobs: c.Blobs}
	files := nodefiles.New(nodefiles.Config{
		State:     c.State,
		Blobs:     c.Blobs,
		SealKey:   c.SealKey,
		Addresses: c.Addresses,
		ImageFile: images.read,
		Worker:    overlay.NewWorker(c.Program),
		Logger:    c.Logger,

		ImageExcerpt: images.excerpt,
	})
	return &Service{
		Config:    c,
		images:    images,
		files:     files,
		checker:   &overlayChecker{Cache: files, checker: overlay.NewChecker(c.Program), due: make(chan struct{}, 1)},
		inspector: &inspector{Config: c, latest: c.Journal.Latest, wanted: files.Wanted},
	}
}

// An editor makes the changes of overlays and secrets.
type editor struct {
	*Service
	changer *api.Changer
}

// Handler returns the handler of overlays, which makes its changes with changer.
func (o *Service) Handler(changer *api.Changer) api.RouteList {
	edit := editor{o, changer}
	return append(o.inspector.Routes(),
		api.ListOverlays.Bind(o.list),
		api.GetOverlayFile.Bind(o.file),
		api.ChangeOverlay.Bind(edit.change),
		api.ChangeOverlays.Bind(edit.changeAll),
		api.GetNodeFiles.Bind(o.filesOfNextBoot),
		api.GetAppliedFiles.Bind(o.appliedFiles),
		api.GetHostFiles.Bind(o.hostFiles),
		api.ListSecrets.Bind(o.secrets),
		api.SetSecret.Bind(edit.setSecret),
		api.DeleteSecret.Bind(edit.deleteSecret),
		api.SetNodeSecrets.Bind(edit.setNodeSecrets),
		api.AgentFiles.Bind(o.agentFiles),
		api.CheckOverlays.Bind(o.checker.checkAll),
	)
}

// Run renders and checks files in the background until ctx ends.
func (o *Service) Run(ctx context.Context) error {
	var checking sync.WaitGroup
	defer checking.Wait()
	checking.Go(func() { o.checker.run(ctx) })
	return o.files.Run(ctx)
}

// Checker returns what checks the files of nodes.
func (o *Service) Checker() precheck.FileChecker { return o.checker }

// Content returns the content of a file of an overlay.
func (o *Service) Content(d fleet.Digest) ([]byte, error) { return o.files.Content(d) }

// FileIDs returns the ids of the files that some nodes are to have now; see nodefiles.Cache.IDs.
func (o *Service) FileIDs(ctx context.Context, nodes []overlay.NodeImage) (map[string]fleet.NodeFiles, error) {
	return o.files.IDs(ctx, nodes)
}

// CompareFiles adds to a report what the node needs to get its files, and answers with the id of its runtime files.
func (o *Service) CompareFiles(x *agentreport.Exchange) {
	wanted := o.files.Wanted(x.Node.Name, x.Report.Image)
	x.Report.Files, x.Answer.Files = wanted.Compare(x.Report.Files), wanted.Runtime
}

// AnswerInspections answers a report with the node's drift mode, and with the inspections that wait for it.
func (o *Service) AnswerInspections(x *agentreport.Exchange) {
	x.Answer.Drift, x.Answer.Inspections = x.State.DriftOf(x.Node), o.inspector.broker.Pending(x.Node.Name)
}

func (o *Service) agentFiles(ctx context.Context, from *api.Request, r fleet.FilesRequest) (fleet.NodeFiles, error) {
	return o.files.ForAgent(ctx, from.Name, r, func() bool {
		return slices.ContainsFunc(o.Journal.Boots(from.Name), func(b fleet.Boot) bool {
			return b.ID == from.Boot.ID && b.Reached(fleet.PhaseSwitched)
		})
	})
}

func (o *Service) filesOfNextBoot(ctx context.Context, r *api.Request, _ api.None) (fleet.NodeFiles, error) {
	return o.files.OfNextBoot(ctx, r.PathValue("node"), o.Journal.LastImage)
}

func (o *Service) appliedFiles(ctx context.Context, r *api.Request, _ api.None) (fleet.NodeFiles, error) {
	n, err := r.Node()
	if err != nil {
		return fleet.NodeFiles{}, err
	}
	return o.files.Applied(ctx, r.State, n.Name, o.Journal.Latest()[n.Name])
}

// hostFiles returns the names of all nodes, and the host keys of those that the request asks for.
func (o *Service) hostFiles(ctx context.Context, r *api.Request, _ api.None) (files api.HostFiles, err error) {
	s, err := o.files.SiteOf(r.State)
	if err != nil {
		return files, err
	}
	var keysOf []string
	if !r.Has(api.KeysOfParam) {
		keysOf = overlay.NodeNames(r.State)
	} else if list := r.Param(api.KeysOfParam); list != "" {
		if keysOf, err = hostlist.Expand(list); err != nil {
			return files, fmt.Errorf("%w %s: %w", fleet.ErrInvalid, api.KeysOfParam.Name, err)
		}
	}
	formerNames := map[string]string{}
	for node, b := range o.Journal.Latest() {
		if b.EnrolledAs != "" && b.EnrolledAs != node {
			formerNames[node] = b.EnrolledAs
		}
	}
	progress, derived := patience.Count(ctx, "derive host keys", "nodes")
	defer derived()
	files.Hosts, files.KnownHosts, err = overlay.HostFiles(ctx, s, keysOf, formerNames, progress)
	return files, err
}
