package overlay

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/rootfs"
	"github.com/samara-hpc/samara/internal/lib/orderedset"
)

// Names returns the names of the overlays of a resolved node, without duplicates.
func Names(n fleet.Node) []string {
	names := slices.Concat(listOf(n, false), listOf(n, true))
	slices.Sort(names)
	return slices.Compact(names)
}

// NodesUsing returns the nodes that have any of some overlays, sorted.
func NodesUsing(state fleet.State, overlays []string) (nodes []string) {
	if len(overlays) == 0 {
		return nil
	}
	for n := range state.ResolveAll() {
		if slices.ContainsFunc(Names(n), func(name string) bool { return slices.Contains(overlays, name) }) {
			nodes = append(nodes, n.Name)
		}
	}
	return nodes
}

// A Renderer renders the files of nodes. It keeps the results of templates for as long as what they read does not change. It is for one
// goroutine.
type Renderer struct {
	site      *Site
	overlays  map[string]layers
	templates map[templateID]*renderedTemplate
	round     int                              // counts sites
	executing atomic.Pointer[execution]        // nil between templates
	announce  func(node, overlay, path string) // called before each template, and with empty names after it
	rejected  map[string]string                // why templates are not tried with this site, by overlay and path
	shapes    map[string][]Failure             // what checkFiles has found with this site; see shapeOf
	layouts   map[string]knownLayout           // by node
	excerpts  map[MissingFile]*rootfs.Tree     // of images, parsed
	cached    int                              // bytes of the contents of all results

	publicKeys publicKeyCache
}

// maxCached bounds Renderer.cached. A template that reads both its node's name and all nodes has a large result for
// each. Results that nodes share may take twice as much.
const maxCached = 256 << 20

// maxLayouts bounds Renderer.layouts, to about twice the nodes of the largest cluster.
const maxLayouts = 100_000

// An execution is the template that is being rendered.
type execution struct {
	node, overlay, path string
	started             time.Duration // cpuTime
	limit               time.Duration // of the processor, after which the process ends
}

// layers are the files of one overlay.
type layers struct {
	fleet.Overlay
	shipped map[string]bool // paths of files that come with Samara

	templates []fleet.OverlayFile // among the files
}

// A templateID is one version of a template.
type templateID struct {
	overlay, path string
	digest        fleet.Digest
	changed       int64
	version       int // of the overlays
	release       release
}

// A renderedTemplate is a template and its results so far.
type renderedTemplate struct {
	*compiled
	err     error                      // it cannot be parsed
	read    []inputSet                 // the inputs that executions have read
	results map[string]*templateResult // by root.appendKey
	round   int                        // in which it was last used
	secrets SecretUse                  // zero if it comes with Samara
}

// A templateResult is what a template made of certain values of the inputs that it read.
type templateResult struct {
	files  []fleet.NodeFile
	notes  []note
	shape  fleet.Digest // see shapeOf
	secret bool         // the template has read a secret
	open   bool         // all users can read that secret, and nobody has chosen that
	size   int          // of the contents
	err    error
	round  int
}

// NewRenderer returns a Renderer without a site.
func NewRenderer() *Renderer {
	return &Renderer{templates: map[templateID]*renderedTemplate{}, announce: func(_, _, _ string) {}}
}

// SetSite sets what the next nodes are rendered from. It removes results that were of no use with the last two sites.
func (r *Renderer) SetSite(s *Site) {
	s.init()
	s.publicKeys = &r.publicKeys
	r.site, r.overlays, r.shapes, r.cached = s, map[string]layers{}, map[string][]Failure{}, 0
	r.round++
	if r.layouts == nil || len(r.layouts) > maxLayouts {
		r.layouts = map[string]knownLayout{}
	}
	for id, t := range r.templates {
		if t.round < r.round-2 {
			delete(r.templates, id)
			continue
		}
		for key, result := range t.results {
			if result.round < r.round-2 || r.cached+result.size > maxCached/2 {
				delete(t.results, key)
			} else {
				r.cached += result.size
			}
		}
	}
}

// Render returns the files of a node that runs an image version, or boots its next one if image is zero. The error is a *Failure if a
// template is the reason.
func (r *Renderer) Render(node string, image fleet.ImageRef) (fleet.NodeFiles, error) {
	n, of, err := r.root(node, image)
	if err != nil {
		return fleet.NodeFiles{}, err
	}
	all := map[string]fleet.NodeFile{}
	out := fleet.NodeFiles{Revision: r.site.State.Revision(), OnChange: map[string]string{}}
	out.SystemOnChange = map[string]string{}
	for _, use := range overlaysOf(n, r.site.State.OverlayVersion()) {
		name, runtime := use.name, use.runtime
		o, exists := r.overlay(name)
		if !exists { // such as one of Warewulf's that has no counterpart here: a machine boots without it
			continue
		}
		files, err := r.files(o, of)
		if err != nil {
			return fleet.NodeFiles{}, err
		}
		for _, f := range files {
			if below := all[f.Path]; f.Implicit && below.Type == fleet.TypeDirectory && !below.Implicit {
				continue // what chmod or chown has set wins against a directory that only happened to be in a tree
			}
			f.Overlay, f.Runtime = name, runtime
			if below, ok := all[f.Path]; ok && runtime && !below.Runtime {
				out.Shadowed = append(out.Shadowed, below)
			}
			all[f.Path] = f
		}
		if runtime && o.OnChange != "" {
			out.OnChange[name] = o.OnChange
		} else if o.OnChange != "" {
			out.SystemOnChange[name] = o.OnChange
		}
	}
	size := 0
	for _, name := range sortedKeys(all) {
		size += len(all[name].Content)
		out.Files = append(out.Files, all[name])
	}
	if size > fleet.MaxNodeFiles {
		return fleet.NodeFiles{}, fmt.Errorf("node %s: %w", node, errNodeFiles)
	}
	out.SystemID, out.RuntimeID = idOf(out.Files, false, nil), idOf(out.Files, true, out.OnChange)
	return out, nil
}

// root returns a resolved node, and what its templates read. image is as for Render.
func (r *Renderer) root(node string, image fleet.ImageRef) (fleet.Node, *root, error) {
	n, ok := r.site.resolve(node)
	if !ok {
		return n, nil, fmt.Errorf("node %s: %w", node, fleet.ErrNotFound)
	}
	if image.IsZero() {
		image = r.site.imageOf(n)
	}
	n = r.site.State.WithArchOf(n, image)
	of := &root{site: r.site, node: newNode(r.site.State, n), image: image, server: r.site.serverOf(n)}
	of.layouts = r.layouts
	var err error
	if len(r.site.OwnPaths) > 0 {
		of.own, err = r.site.OwnSecrets(node, 0)
	}
	return n, of, err
}

// idOf returns a hash of the files of system or runtime overlays. Files have the digest of their content.
func idOf(all []fleet.NodeFile, runtime bool, onChange map[string]string) string {
	h := sha256.New()
	enc := json.NewEncoder(h)
	for _, f := range all {
		if f.Runtime == runtime {
			f.Content, f.Secret = nil, false
			_ = enc.Encode(f) // into a hash: it cannot fail
		}
	}
	_ = enc.Encode(onChange)
	return fmt.Sprintf("%x", h.Sum(nil)[:12])
}

// overlay returns an overlay, and false if there is none: the one that comes with Samara, with the site's files in the place of its own.
func (r *Renderer) overlay(name string) (layers, bool) {
	if o, ok := r.overlays[name]; ok {
		return o, true
	}
	own, exists := r.site.State.Overlay(name)
	shipped, ships := ShippedIn(r.site.State)[name]
	if !exists && !ships {
		return layers{}, false
	}
	o := layers{Overlay: Merge(shipped, own), shipped: map[string]bool{}}
	for _, f := range shipped.Files {
		_, replaced := own.File(f.Path)
		o.shipped[f.Path] = !replaced
	}
	o.templates = slices.DeleteFunc(slices.Clone(o.Files), func(f fleet.OverlayFile) bool { return !f.IsTemplate() })
	r.overlays[name] = o
	return o, true
}

// Merge returns an overlay of a site on top of the one of the same name that comes with Samara. A file replaces the one that makes the
// same file on the node.
func Merge(shipped, own fleet.Overlay) fleet.Overlay {
	made := func(f fleet.OverlayFile) string { return strings.TrimSuffix(f.Path, fleet.TemplateSuffix) }
	out := own
	out.Name = cmp.Or(own.Name, shipped.Name)
	out.Comment, out.OnChange = cmp.Or(own.Comment, shipped.Comment), cmp.Or(own.OnChange, shipped.OnChange)
	out.Files = slices.Clone(own.Files)
	for _, f := range shipped.Files {
		if !slices.ContainsFunc(own.Files, func(o fleet.OverlayFile) bool { return made(o) == made(f) }) {
			out.Files = append(out.Files, f)
		}
	}
	slices.SortFunc(out.Files, func(a, b fleet.OverlayFile) int { return cmp.Compare(a.Path, b.Path) })
	return out
}

// files returns the files that an overlay gives a node.
func (r *Renderer) files(o layers, of *root) ([]fleet.NodeFile, error) {
	var all []fleet.NodeFile
	for _, f := range o.Files {
		if f.Type == fleet.TypeAbsent && strings.HasSuffix(f.Path, fleet.TemplateSuffix) {
			continue // Merge has removed the template
		}
		if !f.IsTemplate() {
			file := withOwner(fleet.NodeFile{Path: f.Path, Type: f.Type, Target: f.Target, Digest: f.Digest}, f)
			if o.shipped[f.Path] && f.Size > 0 {
				content, err := r.content(o, f)
				if err != nil {
					return nil, err
				}
				file.Content = content
			}
			all = append(all, file)
			continue
		}
		result := r.template(o, f, of)
		if errors.As(result.err, new(*MissingFile)) {
			return nil, result.err
		}
		if result.err != nil {
			return nil, result.failure(of.node.id, o, f)
		}
		all = append(all, result.files...)
	}
	return all, nil
}

// failure returns the error of a template as a Failure.
func (t *templateResult) failure(node string, o layers, f fleet.OverlayFile) *Failure {
	if unavailable := unavailableError(""); errors.As(t.err, &unavailable) { // no line of the template is wrong
		return &Failure{Node: node, Overlay: o.Name, Reason: string(unavailable), Unavailable: true}
	}
	secret := t.secret && !o.shipped[f.Path]
	return &Failure{Node: node, Overlay: o.Name, Path: f.Path, Reason: t.err.Error(), Secret: secret}
}

// withOwner gives a file the owner and the mode of a file in an overlay.
func withOwner(file fleet.NodeFile, f fleet.OverlayFile) fleet.NodeFile {
	file.Mode, file.Owner, file.Group, file.Implicit = f.Mode, f.Owner, f.Group, f.Implicit
	if file.Type != fleet.TypeLink {
		file.Xattrs = f.Xattrs
	}
	if file.Mode == 0 && file.Type == "" {
		file.Mode = 0o644
	}
	if file.Mode == 0 && file.Type == fleet.TypeDirectory {
		file.Mode = 0o755
	}
	return file
}

// content returns the content of a file of an overlay.
func (r *Renderer) content(o layers, f fleet.OverlayFile) ([]byte, error) {
	if f.Size == 0 {
		return nil, nil
	}
	if o.shipped[f.Path] {
		return ShippedContent(r.site.State.OverlayVersion(), o.Name, f.Path)
	}
	return r.site.Content(f.Digest)
}

// template returns what a template makes for a node: an earlier result if it read nothing that differs.
func (r *Renderer) template(o layers, f fleet.OverlayFile, of *root) *templateResult {
	id := templateID{o.Name, f.Path, f.Digest, o.Changed.UnixNano(), r.site.State.OverlayVersion(), o.releaseOf(f)}
	t := r.templates[id]
	if t == nil {
		content, err := r.content(o, f)
		if err != nil {
			return &templateResult{err: fmt.Errorf("%s: %w", f.Path, err)} // another time it may be there
		}
		t = &renderedTemplate{results: map[string]*templateResult{}}
		t.compiled, t.err = compile(path.Base(f.Path), string(content), id.release)
		if !o.shipped[f.Path] {
			t.secrets = SecretUseOf(f, content)
		}
		r.templates[id] = t
	}
	if t.round = r.round; t.err != nil {
		return &templateResult{err: t.err}
	}
	if reason := r.rejected[o.Name+f.Path]; reason != "" {
		return &templateResult{err: errors.New(reason)}
	}
	key := make([]byte, 0, maxKey)
	for _, read := range t.read {
		if result := t.results[string(of.appendKey(key, read))]; result != nil {
			result.round = r.round
			return result
		}
	}
	of.read, of.notes, of.overlay, of.source, of.changed = 0, nil, o.Name, f.Path, o.Changed
	of.shipped, of.digests[inChanged] = o.shipped[f.Path], fleet.Digest{}
	of.started, of.guessed = cpuTime(), false
	r.executing.Store(&execution{of.node.id, o.Name, f.Path, of.started, r.site.scaled(maxFunction)})
	r.announce(of.node.id, o.Name, f.Path)
	files, err := t.execute(of, f)
	r.announce("", "", "")
	r.executing.Store(nil)
	if t.needsSecrets(of, files) {
		err = new(missingSecrets)
	}
	result := &templateResult{files: files, notes: of.notes, err: err, round: r.round}
	result.secret = of.read&(1<<inSecrets|1<<inIpmi) != 0 || of.read&(1<<inNodes) != 0 && t.secrets.reads[bmcPassword]
	if errors.As(err, new(*MissingFile)) || errors.Is(err, fleet.ErrUnavailable) {
		return result
	}
	mayExpose := result.secret && t.secrets.Any() && IsUnchosen(o.Overlay, f.Mode)
	for i := range files {
		files[i] = withOwner(files[i], f)
		files[i].Mode = t.secrets.modeOf(o.Overlay, f, files[i])
		result.open = result.open || mayExpose && isExposed(o.Overlay, files[i])
		files[i].Secret = result.secret
		if len(files[i].Content) > 0 {
			files[i].Digest = sha256.Sum256(files[i].Content)
		}
		result.size += len(files[i].Content)
	}
	result.shape = shapeOf(files)
	t.read = orderedset.Add(t.read, of.read)
	if r.cached+result.size <= maxCached || of.read&(1<<inName) == 0 && r.cached <= 2*maxCached {
		t.results[string(of.appendKey(key, of.read))] = result
		r.cached += result.size
	}
	return result
}

const (
	keyDigest = 16 // bytes of each input's digest in a key
	maxKey    = 4 + numInputs*keyDigest
)

// appendKey appends what identifies the values of some inputs for the node.
func (d *root) appendKey(key []byte, read inputSet) []byte {
	key = binary.LittleEndian.AppendUint32(key, uint32(read))
	for i := range numInputs {
		if read&(1<<i) != 0 {
			digest := d.digest(i)
			key = append(key, digest[:keyDigest]...)
		}
	}
	return key
}
