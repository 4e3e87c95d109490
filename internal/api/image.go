package api

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/monitor"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/swarm/replication"
	"github.com/samara-hpc/samara/internal/swarm/tracker"
)

var (
	ListImages = Endpoint[None, []ImageView]{route: "GET /v1/images", allow: viewers, reads: consistentRead,
		doc: "All images, by name, with the nodes that run them or boot them next."}
	GetImage = Endpoint[None, ImageView]{route: "GET /v1/images/{image}", allow: viewers, reads: consistentRead,
		doc: "One image with all its versions, or with the one that NAME:VERSION names."}
	getRoot = StreamEndpoint{route: "GET /v1/images/{image}/root", allow: operators, reads: consistentRead,
		doc: "The root filesystem of an image version, a squashfs."}
	PromoteImage = Endpoint[None, Change]{route: "POST /v1/images/{image}/promote", allow: operators, changes: true,
		doc: "Make the version that NAME:VERSION names the current one: nodes without a fixed version boot it next."}
	CopyImage = Endpoint[CopyRequest, Change]{route: "POST /v1/images/{image}/copy", allow: operators, changes: true,
		doc: "Add the version that NAME:VERSION names, or the current one of each architecture, to another image."}
	deleteImage = Endpoint[None, Change]{route: "DELETE /v1/images/{image}", allow: operators, changes: true,
		query: []Parameter{forceParam},
		doc:   "Remove an image, or the version that NAME:VERSION names, unless nodes run it or boot it next."}
	GetSwarm = Endpoint[None, tracker.SwarmView]{route: "GET /v1/images/{image}/swarm", allow: viewers,
		reads: consistentRead,
		doc:   "The swarm of an image version."}
)

// An ImageHandler serves images and their swarms.
type ImageHandler struct {
	Changer *Changer
	View    *monitor.View
	Swarms  Swarms
	// OpenRoot opens the root of an image. The error wraps fleet.ErrNotFound if this controller does not hold it.
	OpenRoot func(fleet.Digest) (replication.BlobReader, error)
}

// Routes implements Handler.
func (h ImageHandler) Routes() []Route {
	return []Route{
		ListImages.Bind(h.listImages),
		GetImage.Bind(h.image),
		getRoot.Bind(h.sendRoot),
		PromoteImage.Bind(h.promoteImage),
		CopyImage.Bind(h.copyImage),
		deleteImage.Bind(h.deleteImage),
		GetSwarm.Bind(h.swarm),
	}
}

// promoteImage makes the version in r's path the current one of its image.
func (h ImageHandler) promoteImage(ctx context.Context, r *Request, _ None) (Change, error) {
	ref, err := fleet.ParseImageRef(r.PathValue("image"))
	if err != nil {
		return Change{}, err
	}
	return h.Changer.Change(ctx, r, fleet.PromoteImage{Image: ref.Name, Version: ref.Version})
}

// A CopyRequest names the image that gets a copy; see fleet.CopyImage.
type CopyRequest struct {
	To    string `json:"to"`
	Stage bool   `json:"stage,omitempty"`
}

// copyImage copies the image or the version in r's path.
func (h ImageHandler) copyImage(ctx context.Context, r *Request, body CopyRequest) (Change, error) {
	ref, err := fleet.ParseImageRef(r.PathValue("image"))
	if err != nil {
		return Change{}, err
	}
	command := fleet.CopyImage{From: ref, To: body.To, Stage: body.Stage}
	harms, err := h.View.ImageSecrets().CopyHarms(r.State, command)
	if err != nil {
		return Change{}, err
	}
	if err := r.refuseHarms(harms...); err != nil {
		return Change{}, err
	}
	done, err := h.Changer.Change(ctx, r, command)
	done.Harms = append(done.Harms, harms...)
	return done, err
}

// deleteImage removes an image or one version of it. The state knows which nodes would boot it next; which run it now is
// observed, and is asked here: a version that nodes run is what a rollback goes back to.
func (h ImageHandler) deleteImage(ctx context.Context, r *Request, _ None) (Change, error) {
	ref, err := fleet.ParseImageRef(r.PathValue("image"))
	if err != nil {
		return Change{}, err
	}
	force, err := r.Flag(forceParam)
	if err != nil {
		return Change{}, err
	}
	var nodes []string
	running := h.View.Running()
	for n := range r.State.Nodes() {
		if nodestate.Matches(ref, running(n.Name)) {
			nodes = append(nodes, n.Name)
		}
	}
	if len(nodes) > 0 && !force && len(r.State.NodesBooting(ref)) == 0 { // the state rejects it if nodes boot it
		return Change{}, fmt.Errorf("image %s: %w by %s, which run it now; boot them into another image first, "+
			"or add --force", ref, fleet.ErrInUse, fleet.NodeRange(nodes))
	}
	done, err := h.Changer.Change(ctx, r, fleet.DeleteImage{Image: ref.Name, Version: ref.Version, Force: force})
	if err == nil && len(nodes) > 0 {
		done.Warnings = append(done.Warnings, fmt.Sprintf("%s: running image %s now; such a node keeps running, "+
			"and cannot boot that image again", fleet.FoldNames(nodes), ref))
	}
	return done, err
}

// Swarms tell how images spread. It is a *tracker.Swarms.
type Swarms interface {
	// Swarm returns how an image version spreads. The error is fleet.ErrNotFound if there is no such version.
	Swarm(fleet.ImageRef) (tracker.SwarmView, error)
	// BannedPeers returns the peers that nodes banned, of all images, by node and address.
	BannedPeers() []problem.BannedPeer
}

// An ImageView is an image, and the nodes that run it or boot it next.
type ImageView struct {
	fleet.Image
	Boots []NextBoot `json:"boots"`
}

// A NextBoot is nodes that run one image version and boot one next.
type NextBoot struct {
	Image   fleet.ImageRef `json:"image,omitzero"`   // that they boot next; none if they cannot boot
	Running fleet.ImageRef `json:"running,omitzero"` // that they run or are booting; none if their agents do not report
	Nodes   []string       `json:"nodes"`            // by name
}

// groupBoots returns nodes by what they run and boot next.
func groupBoots(names []string, running, next func(node string) fleet.ImageRef) []NextBoot {
	type versions struct{ next, running fleet.ImageRef }
	groups := map[versions][]string{}
	for _, name := range names {
		v := versions{next(name), running(name)}
		groups[v] = append(groups[v], name)
	}
	all := make([]NextBoot, 0, len(groups))
	for v, names := range groups {
		all = append(all, NextBoot{v.next, v.running, names})
	}
	slices.SortFunc(all, func(a, b NextBoot) int { return cmp.Compare(a.Nodes[0], b.Nodes[0]) })
	return all
}

// changedBoots returns what becomes of the next boots of some nodes by a change: those that get another image version,
// and why others cannot boot. Of an edit, those that do not run are left out: its differences say it all.
func (ch *Changer) changedBoots(before, after fleet.State, names []string, edit bool) ([]NextBoot, []string) {
	slices.Sort(names)
	names = slices.Compact(names)
	previous, _ := nodestate.NextImages(before, nodestate.Resolve(before, names), ch.View.LastImage)
	next, missing := nodestate.NextImages(after, nodestate.Resolve(after, names), ch.View.LastImage)
	running := ch.View.Running()
	names = slices.DeleteFunc(names, func(name string) bool {
		_, existed := before.Node(name)
		return !existed || next[name].IsZero() || next[name] == previous[name] || edit && running(name).IsZero()
	})
	boots := groupBoots(names, running, func(name string) fleet.ImageRef { return next[name] })
	return boots, problem.MissingImageWarnings(missing)
}

// affectedNodes returns the nodes whose image or kernel may differ by a command.
func affectedNodes(before, after fleet.State, command fleet.Command, changed []Difference, effects []Effect) []string {
	var names []string
	switch command := command.(type) {
	case fleet.DeleteImage:
		names = before.NodesBooting(fleet.ImageRef{Name: command.Image, Version: command.Version})
	case fleet.CopyImage:
		names = after.NodesBooting(fleet.ImageRef{Name: command.To})
	case fleet.PromoteRollout:
		one, _ := after.Rollout(command.Name)
		names = after.NodesBooting(one.Image)
	case fleet.PromoteImage:
		names = after.NodesBooting(fleet.ImageRef{Name: command.Image, Version: command.Version})
	}
	decides := func(f Field) bool { return f.Name == "image" || f.Name == "kernel_version" || f.Name == "arch" }
	for _, d := range changed {
		if d.Kind == fleet.ObjectNode && slices.ContainsFunc(d.Fields, decides) {
			names = append(names, d.Name)
		}
	}
	for _, e := range effects {
		if slices.ContainsFunc(e.Fields, decides) {
			names = append(names, e.Nodes...)
		}
	}
	return names
}

// BootWarnings names the nodes that boot an image version and ask for a kernel that it lacks.
func BootWarnings(state fleet.State, ref fleet.ImageRef, ran fleet.LastImages) []string {
	_, missing := nodestate.NextImages(state, nodestate.Resolve(state, state.NodesBooting(ref)), ran)
	return problem.MissingImageWarnings(missing)
}

// viewImages returns views of images.
func (h ImageHandler) viewImages(state fleet.State, images ...fleet.Image) []ImageView {
	running := h.View.Running()
	next, _ := nodestate.NextImages(state, state.ResolveAll(), h.View.LastImage)
	views := make([]ImageView, len(images))
	for i, image := range images {
		has := func(ref fleet.ImageRef) bool {
			_, ok := image.Version(ref.Version)
			return ok && ref.Name == image.Name
		}
		var names []string
		for n := range state.Nodes() {
			if has(next[n.Name]) || has(running(n.Name)) {
				names = append(names, n.Name)
			}
		}
		views[i] = ImageView{image, groupBoots(names, running, func(name string) fleet.ImageRef { return next[name] })}
	}
	return views
}

// sendRoot sends the root of an image version.
func (h ImageHandler) sendRoot(_ context.Context, r *Request, w *StreamWriter) error {
	ref, err := fleet.ParseImageRef(r.PathValue("image"))
	if err != nil {
		return err
	}
	_, v, err := r.State.ImageVersion(ref)
	if err != nil {
		return err
	}
	root, err := h.OpenRoot(v.Root.Digest)
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }() // it was read only
	w.SetSize(root.Size())
	_, err = io.Copy(w, io.NewSectionReader(root, 0, root.Size()))
	return err
}

func (h ImageHandler) listImages(_ context.Context, r *Request, _ None) ([]ImageView, error) {
	return h.viewImages(r.State, slices.Collect(r.State.Images())...), nil
}

func (h ImageHandler) image(_ context.Context, r *Request, _ None) (ImageView, error) {
	ref, err := fleet.ParseImageRef(r.PathValue("image"))
	if err != nil {
		return ImageView{}, err
	}
	img, v, err := r.State.ImageVersion(ref)
	if err != nil {
		return ImageView{}, err
	}
	if ref.Version != 0 {
		img.Versions = []fleet.ImageVersion{v}
	}
	return h.viewImages(r.State, img)[0], nil
}

func (h ImageHandler) swarm(_ context.Context, r *Request, _ None) (tracker.SwarmView, error) {
	ref, err := fleet.ParseImageRef(r.PathValue("image"))
	if err != nil {
		return tracker.SwarmView{}, err
	}
	_, v, err := r.State.ImageVersion(ref)
	if err != nil {
		return tracker.SwarmView{}, err
	}
	view, err := h.Swarms.Swarm(fleet.ImageRef{Name: ref.Name, Version: v.Number})
	if err != nil {
		return tracker.SwarmView{}, err
	}
	return filledSwarm(view), nil
}

// filledSwarm replaces nil by empty lists, for JSON.
func filledSwarm(v tracker.SwarmView) tracker.SwarmView {
	v.Controllers = append([]replication.SwarmController{}, v.Controllers...)
	v.Racks = append([]tracker.SwarmRack{}, v.Racks...)
	v.Stragglers = append([]tracker.Straggler{}, v.Stragglers...)
	v.BannedPeers = append([]problem.BannedPeer{}, v.BannedPeers...)
	return v
}

// ImageRoot writes the root filesystem of an image version to w. The caller verifies its digest.
func (c *Client) ImageRoot(ctx context.Context, ref fleet.ImageRef, w io.Writer) error {
	resp, err := c.Do(ctx, newRequest(getRoot, None{}, nil, ref.String()))
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	_, err = io.Copy(w, resp.Body)
	return err
}

// DeleteImage removes an image, or the version of it that ref names. Unless forced, the error is fleet.ErrInUse if nodes run
// it or boot it next.
func (c *Client) DeleteImage(ctx context.Context, ref fleet.ImageRef, force bool, o ChangeOptions) (Change, error) {
	o.more = params{forceParam: force}
	return deleteImage.Send(ctx, c, None{}, o, ref.String())
}
