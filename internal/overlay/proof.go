package overlay

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// checkChunk is how many nodes a worker checks between two calls of progress.
const checkChunk = 100

// Check returns all that is wrong with the files that nodes get at their next boot. It calls progress with the number
// of nodes that are done. The error is that of ctx, or of the process.
func (w *Worker) Check(ctx context.Context, s *Site, nodes []string, progress func(done int)) ([]*Failure, error) {
	failures, err := w.check(ctx, s, nodes, nil, progress)
	return append(failures, absentContents(s, nodes)...), err
}

// check calls Renderer.Check for nodes.
func (w *Worker) check(ctx context.Context, s *Site, nodes, only []string, progress func(int)) ([]*Failure, error) {
	var all []*Failure
	done := 0
	for some := range slices.Chunk(nodes, checkChunk) {
		failures, err := w.run(ctx, s, request{Nodes: nextBoots(some), Wants: wantsCheck, Only: only}, nil)
		if err != nil {
			return nil, err
		}
		all, done = append(all, failures...), done+len(some)
		progress(done)
	}
	return all, nil
}

func nextBoots(nodes []string) []NodeImage {
	all := make([]NodeImage, len(nodes))
	for i, name := range nodes {
		all[i].Node = name
	}
	return all
}

// absentContents returns a Failure for each node and overlay that has a plain file whose content this controller lacks.
// Rendering does not read those.
func absentContents(s *Site, nodes []string) (failures []*Failure) {
	if s.Holds == nil || len(nodes) == 0 {
		return nil
	}
	absent := map[string]string{} // a path by overlay
	for o := range s.State.Overlays() {
		for _, f := range o.Files {
			if f.Size > 0 && !f.IsTemplate() && !s.Holds(f.Digest) {
				absent[o.Name] = f.Path
				break
			}
		}
	}
	if len(absent) == 0 {
		return nil
	}
	resolve := s.State.Resolver()
	for _, node := range nodes {
		n, _ := resolve(node)
		for _, name := range Names(n) {
			if path := absent[name]; path != "" {
				reason := path + ": this controller lacks its content; if no other one has it, import the overlay again"
				failures = append(failures, &Failure{Node: node, Overlay: name, Path: path, Reason: reason, Unavailable: true})
			}
		}
	}
	return failures
}

// A Proof is a change whose effect on the files of nodes is to be checked.
type Proof struct {
	Before, After *Site
	Nodes         []string // of After, that the change touches itself; sorted
	ChangesNodes  bool     // it adds, changes or deletes nodes, which templates of other nodes may read
}

// prove is Checker.Prove. readers are the readersOfAllNodes after the change.
func (w *Worker) prove(ctx context.Context, p Proof, readers []string, progress func(int, int)) ([]*Failure, error) {
	var others []string
	if p.ChangesNodes && len(readers) > 0 {
		others = slices.DeleteFunc(NodesUsing(p.After.State, readers), func(name string) bool {
			_, touched := slices.BinarySearch(p.Nodes, name)
			return touched
		})
	}
	total := len(p.Nodes) + len(others)
	after := p.After.reduced(p.Nodes, readers)
	failures, err := w.Check(ctx, after, p.Nodes, func(done int) { progress(done, total) })
	if err != nil {
		return nil, err
	}
	more, err := w.check(ctx, after, others, readers, func(done int) { progress(len(p.Nodes)+done, total) })
	if err != nil {
		return nil, err
	}
	return w.withoutKnown(ctx, p, append(failures, more...))
}

// reduced returns a site with only some nodes, unless there are overlays that read all of them. So the proof of a
// change of one node takes the same time in a cluster of any size.
func (s *Site) reduced(nodes, readers []string) *Site {
	if len(readers) > 0 || len(nodes) == s.State.CountNodes() {
		return s
	}
	some := *s
	some.State, some.partial = s.State.WithNodes(nodes), true
	return &some
}

// namesOfAllNodes are the names with which a template reads other nodes. A template cannot compute a name.
var namesOfAllNodes = [...]string{".AllNodes", ".HostNames", ".KnownHosts"}

// readersOfAllNodes returns the overlays of the site with a template that may fail because of another node. Those that
// come with Samara fail only for the node that has the wrong value.
func readersOfAllNodes(s *Site) (names []string) {
	for o := range s.State.Overlays() {
		if slices.ContainsFunc(o.Files, func(f fleet.OverlayFile) bool { return s.mentions(f, namesOfAllNodes[:]) }) {
			names = append(names, o.Name)
		}
	}
	return names
}

// mentions reports whether f is a template that contains one of some words. A template whose content is missing
// contains none: it fails before it reads anything.
func (s *Site) mentions(f fleet.OverlayFile, words []string) bool {
	if !f.IsTemplate() || f.Size == 0 {
		return false
	}
	content, _ := s.Content(f.Digest)
	return slices.ContainsFunc(words, func(word string) bool { return bytes.Contains(content, []byte(word)) })
}

// withoutKnown returns the failures that nodes did not have before a change, since the others do not speak against it.
// A new node inherits what does not stop its boot, so that a stored fault does not keep a cluster from growing.
func (w *Worker) withoutKnown(ctx context.Context, p Proof, failures []*Failure) ([]*Failure, error) {
	isNew := func(f *Failure) bool {
		_, existed := p.Before.State.Node(f.Node)
		return !existed
	}
	var nodes, inherited []string
	for _, f := range failures {
		if !isNew(f) {
			nodes = append(nodes, f.Node)
		} else if f.Level != Fatal && !slices.Contains(inherited, f.Overlay) {
			inherited = append(inherited, f.Overlay)
		}
	}
	nodes = append(nodes, examplesOf(p, inherited)...)
	slices.Sort(nodes)
	nodes = slices.Compact(nodes)
	present, err := w.Check(ctx, p.Before.reduced(nodes, readersOfAllNodes(p.Before)), nodes, func(int) {})
	known := map[Failure]bool{}
	for _, f := range present {
		known[f.identity(f.Node)], known[f.identity("")] = true, true
	}
	return slices.DeleteFunc(failures, func(f *Failure) bool {
		o, _ := p.After.State.Overlay(f.Overlay)
		if f.Unavailable && o.Revision > p.Before.State.Revision() {
			return false // the new files are not checked
		}
		return known[f.identity(f.Node)] || isNew(f) && f.Level != Fatal && known[f.identity("")]
	}), err
}

// examplesOf returns nodes that had some overlays before a change: one for each list of profiles, and those that the
// change deletes or renames.
func examplesOf(p Proof, overlays []string) (nodes []string) {
	if len(overlays) == 0 {
		return nil
	}
	candidates := NodeNames(p.Before.State)
	if !slices.Contains(overlays, "") { // which stands for the image
		candidates = NodesUsing(p.Before.State, overlays)
	}
	seen := map[string]bool{}
	for _, name := range candidates {
		n, _ := p.Before.State.Node(name)
		kind := n.Image.Name + " " + strings.Join(slices.Concat(n.Profiles, n.SystemOverlays, n.RuntimeOverlays), " ")
		if _, stays := p.After.State.Node(name); !stays || !seen[kind] {
			nodes, seen[kind] = append(nodes, name), true
		}
	}
	return nodes
}

// identity returns f for another node, without the hint.
func (f Failure) identity(node string) Failure {
	f.Node, f.Reason = node, phrase.WithoutHint(f.Reason)
	return f
}

// A Finding is one Failure, with all nodes that have it.
type Finding struct {
	Failure // of the first node
	Nodes   []string
}

// Findings groups failures: the most harmful ones first, and among these the ones with most nodes.
func Findings(failures []*Failure) []Finding {
	var all []Finding
	index := map[Failure]int{}
	for _, f := range failures {
		key := f.identity("")
		if _, known := index[key]; !known {
			index[key], all = len(all), append(all, Finding{Failure: *f})
		}
		all[index[key]].Nodes = append(all[index[key]].Nodes, f.Node)
	}
	order := []Level{Fatal, Wrong, Waiting, NotApplied, Warning}
	slices.SortStableFunc(all, func(a, b Finding) int {
		return cmp.Or(slices.Index(order, a.Level)-slices.Index(order, b.Level), len(b.Nodes)-len(a.Nodes))
	})
	return all
}

// What returns "overlay NAME: REASON".
func (f Failure) What() string {
	if f.Overlay == "" {
		return f.Reason
	}
	return "overlay " + f.Overlay + ": " + f.Reason
}

// String returns "nodes n[1-4]: overlay NAME: REASON".
func (f Finding) String() string { return fleet.NodeRange(f.Nodes) + ": " + f.What() }

// Refusal returns f as the reason why a change is refused.
func (f Finding) Refusal() error {
	switch {
	case f.Unavailable:
		return fmt.Errorf("%w: the change cannot be checked for %s", fleet.ErrUnavailable, f)
	case f.Overlay == "":
		return &fleet.Refusal{Err: fmt.Errorf("%w files: %s", fleet.ErrInvalid, f)}
	}
	reason := strings.TrimPrefix(f.Reason, f.Path+": ") // the field has it
	return &fleet.Refusal{
		Object: fleet.Ref{Kind: fleet.ObjectOverlay, Name: f.Overlay},
		Field:  fleet.FieldPath(fleet.Field{Path: "files.*"}, f.Path),
		Err:    fmt.Errorf("%w for %s: %s", fleet.ErrInvalid, fleet.NodeRange(f.Nodes), reason),
	}
}
