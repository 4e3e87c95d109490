package api

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/squashfs"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

var (
	listImages = Endpoint[None, []ImageView]{method: http.MethodGet, pattern: "/v1/images", allow: viewers, reads: consistentRead,
		doc: "All images, by name, with the nodes that run them or boot them next."}
	getImage = Endpoint[None, ImageView]{method: http.MethodGet, pattern: "/v1/images/{image}", allow: viewers, reads: consistentRead,
		doc: "One image with all its versions, or with the one that NAME:VERSION names."}
	getRoot = Endpoint[None, Stream]{method: http.MethodGet, pattern: "/v1/images/{image}/root", allow: operators, reads: consistentRead,
		doc: "The root filesystem of an image version, a squashfs."}
	ImportImage = Endpoint[ImportRequest, ProgressLine[fleet.ImageVersion]]{method: http.MethodPost, pattern: "/v1/images/{image}/import", allow: operators, limit: unlimited,
		doc: "Make a new version of an image from a tar stream. " +
			"The answer is lines of JSON; the last has the version or an error.",
		query: []string{sourceParam, sizeParam, firmwareParam, stageParam, compressionParam, whyParam}}
	promoteImage = Endpoint[None, Change]{method: http.MethodPost, pattern: "/v1/images/{image}/promote", allow: operators, changes: true,
		doc: "Make the version that NAME:VERSION names the current one: nodes without a fixed version boot it next."}
	copyImage = Endpoint[CopyRequest, Change]{method: http.MethodPost, pattern: "/v1/images/{image}/copy",
		allow: operators, changes: true,
		doc: "Add the version that NAME:VERSION names, or the current one of each architecture, to another image."}
	deleteImage = Endpoint[None, Change]{method: http.MethodDelete, pattern: "/v1/images/{image}", allow: operators, changes: true,
		doc: "Remove an image, or the version that NAME:VERSION names, unless nodes run it or boot it next.", query: []string{forceParam}}
)

// An ImportRequest asks for a new version of an image. Its body is a tar.
type ImportRequest struct {
	Name     string    // of the image
	Tar      io.Reader // ends with io.EOF, or with another error if the client goes away
	Source   string    // what the user calls the source
	Size     int64     // of all files in the tar, in bytes; 0 if unknown
	Firmware bool      // put the image's firmware of network cards into the initramfs
	Stage    bool      // keep the present version of the image current
	Author   string    // for the audit record
	Message  string    // for the audit record

	Compression string // of the squashfs; "" for the best one that the image's kernels read
}

// The query parameters of an import.
const (
	sourceParam   = "source"
	sizeParam     = "size"
	firmwareParam = "firmware" // "1"
	stageParam    = "stage"    // "1"

	compressionParam = "compression"
)

// decode sets all fields from a request.
func (i *ImportRequest) decode(r *Request) (err error) {
	if !isUpload(r) {
		return fmt.Errorf("%w request: its Content-Type is %q, want %s", fleet.ErrInvalid, r.Header.Get("Content-Type"), tarType)
	}
	query := r.URL.Query()
	*i = ImportRequest{Name: r.PathValue("image"), Tar: r.Body, Source: query.Get(sourceParam), Author: r.Author, Message: query.Get(whyParam)}
	if i.Firmware, err = r.Flag(firmwareParam); err != nil {
		return err
	}
	if i.Stage, err = r.Flag(stageParam); err != nil {
		return err
	}
	if i.Compression = query.Get(compressionParam); i.Compression != "" {
		if err := squashfs.CheckCompression(i.Compression); err != nil {
			return fmt.Errorf("%w %w", fleet.ErrInvalid, err)
		}
	}
	i.Size, _ = strconv.ParseInt(query.Get(sizeParam), 10, 64) // for progress only
	return fleet.CheckName("image", i.Name)
}

// promoteImage makes the version in r's path the current one of its image.
func (s *Server) promoteImage(ctx context.Context, r *Request, _ None) (Change, error) {
	ref, err := fleet.ParseImageRef(r.PathValue("image"))
	if err != nil {
		return Change{}, err
	}
	return s.Change(ctx, r, fleet.PromoteImage{Image: ref.Name, Version: ref.Version})
}

// A CopyRequest names the image that gets a copy; see fleet.CopyImage.
type CopyRequest struct {
	To    string `json:"to"`
	Stage bool   `json:"stage,omitempty"`
}

// copyImage copies the image or the version in r's path.
func (s *Server) copyImage(ctx context.Context, r *Request, body CopyRequest) (Change, error) {
	ref, err := fleet.ParseImageRef(r.PathValue("image"))
	if err != nil {
		return Change{}, err
	}
	return s.Change(ctx, r, fleet.CopyImage{From: ref, To: body.To, Stage: body.Stage})
}

// deleteImage removes an image or one version of it. The state knows which nodes would boot it next; which run it now is
// observed, and is asked here: a version that nodes run is what a rollback goes back to.
func (s *Server) deleteImage(ctx context.Context, r *Request, _ None) (Change, error) {
	ref, err := fleet.ParseImageRef(r.PathValue("image"))
	if err != nil {
		return Change{}, err
	}
	force, err := r.Flag(forceParam)
	if err != nil {
		return Change{}, err
	}
	var nodes []string
	running := s.View.Running()
	for n := range r.State.Nodes() {
		if nodestate.Matches(ref, running(n.Name)) {
			nodes = append(nodes, n.Name)
		}
	}
	if len(nodes) > 0 && !force && len(r.State.NodesBooting(ref)) == 0 { // the state rejects it if nodes boot it
		return Change{}, fmt.Errorf("image %s: %w by %s, which run it now; boot them into another image first, "+
			"or add --force", ref, fleet.ErrInUse, fleet.NodeRange(nodes))
	}
	done, err := s.Change(ctx, r, fleet.DeleteImage{Image: ref.Name, Version: ref.Version, Force: force})
	if err == nil && len(nodes) > 0 {
		done.Warnings = append(done.Warnings, fmt.Sprintf("%s: running image %s now; such a node keeps running, "+
			"and cannot boot that image again", fleet.FoldNames(nodes), ref))
	}
	return done, err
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
func (s *Server) changedBoots(before, after fleet.State, names []string, edit bool) ([]NextBoot, []string) {
	slices.Sort(names)
	names = slices.Compact(names)
	previous, _ := nodestate.NextImages(before, nodestate.Resolve(before, names), s.View.LastImage)
	next, missing := nodestate.NextImages(after, nodestate.Resolve(after, names), s.View.LastImage)
	running := s.View.Running()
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
func (s *Server) viewImages(state fleet.State, images ...fleet.Image) []ImageView {
	running := s.View.Running()
	next, _ := nodestate.NextImages(state, state.ResolveAll(), s.View.LastImage)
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
func (s *Server) sendRoot(_ context.Context, r *Request, w *StreamWriter) error {
	ref, err := fleet.ParseImageRef(r.PathValue("image"))
	if err != nil {
		return err
	}
	_, v, err := r.State.ImageVersion(ref)
	if err != nil {
		return err
	}
	root, err := s.OpenRoot(v.Root.Digest)
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }() // it was read only
	w.SetSize(root.Size())
	_, err = io.Copy(w, io.NewSectionReader(root, 0, root.Size()))
	return err
}

func (s *Server) listImages(_ context.Context, r *Request, _ None) ([]ImageView, error) {
	return s.viewImages(r.State, slices.Collect(r.State.Images())...), nil
}

func (s *Server) image(_ context.Context, r *Request, _ None) (ImageView, error) {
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
	return s.viewImages(r.State, img)[0], nil
}

// Images returns all images, by name.
func (c *Client) Images(ctx context.Context) ([]ImageView, error) {
	return read(ctx, c, listImages, nil)
}

// Image returns one image: with all its versions, or with the one that ref names.
func (c *Client) Image(ctx context.Context, ref fleet.ImageRef) (ImageView, error) {
	return read(ctx, c, getImage, nil, ref.String())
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

// PromoteImage makes a version of an image the current one. ref must have a version.
func (c *Client) PromoteImage(ctx context.Context, ref fleet.ImageRef, o ChangeOptions) (Change, error) {
	return change(ctx, c, promoteImage, None{}, o, ref.String())
}

// CopyImage copies a version of an image to another image, or the current one of each architecture if from has none.
func (c *Client) CopyImage(ctx context.Context, from fleet.ImageRef, r CopyRequest, o ChangeOptions) (Change, error) {
	return change(ctx, c, copyImage, r, o, from.String())
}

// DeleteImage removes an image, or the version of it that ref names. Unless forced, the error is fleet.ErrInUse if nodes run
// it or boot it next.
func (c *Client) DeleteImage(ctx context.Context, ref fleet.ImageRef, force bool, o ChangeOptions) (Change, error) {
	o.force = force
	return change(ctx, c, deleteImage, None{}, o, ref.String())
}

// An ImageSource is what an image is imported from.
type ImageSource struct {
	Name     string                // for users
	Size     int64                 // of all files, in bytes; for progress
	WriteTar func(io.Writer) error // writes a root filesystem; it may still run when ImportImage has failed
	Firmware bool                  // put the image's firmware of network cards into the initramfs
	Stage    bool                  // keep the present version of the image current

	Compression string // as in ImportRequest
}

// uploadChunk is how many bytes of a tar are sent at once. Without a buffer, each header of the tar would cost a system
// call and a context switch on both sides.
const uploadChunk = 512 << 10

// An uploadBody makes net/http send chunks of uploadChunk, where its own buffer has 32 KiB.
type uploadBody struct{ *io.PipeReader }

func (b uploadBody) WriteTo(w io.Writer) (int64, error) {
	return io.CopyBuffer(w, b.PipeReader, make([]byte, uploadChunk))
}

// ImportImage makes a new version of an image and returns it. It calls progress for each line of the answer. When ctx ends,
// the controller cancels the import.
func (c *Client) ImportImage(ctx context.Context, image string, from ImageSource, message string, progress func(Progress)) (made fleet.ImageVersion, err error) {
	if len(c.Addresses()) > 1 {
		// A stream cannot be sent twice: it goes to a controller that has just answered.
		if _, err := c.Status(ctx); err != nil {
			return made, err
		}
	}
	query := ChangeOptions{Message: message}.query()
	query.Set(sourceParam, from.Name)
	query.Set(sizeParam, strconv.FormatInt(from.Size, 10))
	if from.Firmware {
		query.Set(firmwareParam, "1")
	}
	if from.Compression != "" {
		query.Set(compressionParam, from.Compression)
	}
	if from.Stage {
		query.Set(stageParam, "1")
	}
	r := newRequest(ImportImage, ImportRequest{}, query, image)
	r.Header = http.Header{"Content-Type": {tarType}}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	// The transport waits for a read of the body to return, and one of a source may never. The goroutine that is left in it
	// ends with that read.
	body, w := io.Pipe()
	defer context.AfterFunc(ctx, func() { _ = body.CloseWithError(context.Cause(ctx)) })()
	go func() {
		buffered := bufio.NewWriterSize(w, uploadChunk)
		err := from.WriteTar(buffered)
		if err == nil {
			err = buffered.Flush()
		}
		if err != nil && !errors.Is(err, io.ErrClosedPipe) { // else the controller reads no more, and says why
			cancel(err)
		}
		_ = w.CloseWithError(err)
	}()
	r.Body = uploadBody{body}
	resp, err := c.Do(ctx, r)
	if err == nil {
		made, err = readProgress[fleet.ImageVersion](resp, progress)
	}
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return made, err
}
