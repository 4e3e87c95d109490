// Package warewulfdiff compares the files that nodes get from Samara with those in the overlay images that a Warewulf
// server has built for them.
package warewulfdiff

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/importer/warewulf"
	"github.com/samara-hpc/samara/internal/lib/orderedset"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/overlay"
)

// A Kind is how a file differs.
type Kind string

// The kinds. A file can differ in several ways.
const (
	Missing Kind = "missing" // only Warewulf has it
	Extra   Kind = "extra"   // only Samara has it
	Type    Kind = "type"
	Target  Kind = "target" // of a link
	Mode    Kind = "mode"
	Owner   Kind = "owner" // or group
	Content Kind = "content"
	Stamp   Kind = "stamp" // the content differs only in when and where it was built
	Lost    Kind = "lost"  // a file that comes with Warewulf has settings that Samara's lacks
)

// A Difference is one way in which a file differs, for all nodes on which it differs alike.
type Difference struct {
	Path  string `json:"path"`
	Kind  Kind   `json:"kind"`
	Nodes string `json:"nodes"`
	// Expected is set if no file of the site differs: the file comes with Warewulf or Samara, or it is a directory
	// whose attributes the image decides on, or the kind is Stamp. A difference of the kind Lost is never expected.
	Expected bool `json:"expected"`

	Warewulf string `json:"warewulf,omitempty"` // the type, target, mode or owner there
	Samara   string `json:"samara,omitempty"`   // and here
	Diff     string `json:"diff,omitempty"`     // of the content, for the first node
	Secret   bool   `json:"secret,omitempty"`   // the content may have a secret, so there is no Diff
}

// A Failure is why nodes were not compared.
type Failure struct {
	Nodes  string `json:"nodes"`
	Reason string `json:"reason"`
}

// A Result is what Compare has found. Its counts are sums over the nodes, and leave out directories that have files.
type Result struct {
	Nodes      int `json:"nodes"`      // that were compared
	Same       int `json:"same"`       // files without a difference
	Expected   int `json:"expected"`   // files whose differences are all expected
	Unexpected int `json:"unexpected"` // the other files

	Differences []Difference `json:"differences"` // the unexpected ones first, then by path
	Failures    []Failure    `json:"failures,omitempty"`
}

// Matches reports whether all nodes were compared, and get the site's files as they get them from Warewulf.
func (r Result) Matches() bool {
	isUnexpected := func(d Difference) bool { return !d.Expected }
	return len(r.Failures) == 0 && !slices.ContainsFunc(r.Differences, isUnexpected)
}

// Compare compares the files of all nodes of old with those that they get from imported, which is the cluster after the
// import. It calls progress with the number of nodes that are done, and that of all.
func Compare(ctx context.Context, old *warewulf.Site, imported *overlay.Site, progress func(done, total int)) (
	Result, error,
) {
	nodes, err := old.Built()
	if err != nil {
		return Result{}, err
	}
	c := comparer{
		old:      old,
		renderer: overlay.NewRenderer(),
		resolve:  imported.State.Resolver(),
		contents: newContents(imported),
		groups:   map[groupKey]*group{},
	}
	c.renderer.SetSite(imported)
	failed := map[string][]string{} // nodes by reason
	for done, b := range nodes {
		if err := ctx.Err(); err != nil {
			return Result{}, err
		}
		progress(done, len(nodes))
		if err := c.compareNode(b); err != nil {
			failed[err.Error()] = append(failed[err.Error()], b.Name)
		}
	}
	for _, reason := range slices.Sorted(maps.Keys(failed)) {
		c.result.Failures = append(c.result.Failures, Failure{hostlist.Fold(failed[reason]), reason})
	}
	c.result.Differences = c.differences()
	return c.result, nil
}

type comparer struct {
	old      *warewulf.Site
	renderer *overlay.Renderer
	resolve  func(string) (fleet.Node, bool)
	contents *contents
	groups   map[groupKey]*group
	result   Result
}

// A groupKey is what differences of nodes have in common that are folded into one.
type groupKey struct {
	Difference              // without Nodes and Diff
	change     fleet.Digest // see contentChange
}

type group struct {
	diff  string
	nodes []string
}

// differences returns the groups in the order of a Result.
func (c *comparer) differences() []Difference {
	all := make([]Difference, 0, len(c.groups))
	for key, g := range c.groups {
		key.Nodes, key.Diff = hostlist.Fold(g.nodes), g.diff
		all = append(all, key.Difference)
	}
	rank := map[bool]int{true: 1}
	slices.SortFunc(all, func(a, b Difference) int {
		return cmp.Or(rank[a.Expected]-rank[b.Expected], cmp.Compare(a.Path, b.Path), cmp.Compare(a.Kind, b.Kind),
			cmp.Compare(a.Nodes, b.Nodes))
	})
	return all
}

// A nodeFiles is the files of one node by path, with the directories above them.
type nodeFiles struct {
	files   map[string]fleet.NodeFile
	parents map[string]bool
	network []string // the settings of all files that configure interfaces
}

func newNodeFiles(files []fleet.NodeFile) nodeFiles {
	all := nodeFiles{files: map[string]fleet.NodeFile{}, parents: map[string]bool{}}
	for _, f := range files {
		if f.Type == fleet.TypeAbsent {
			continue
		}
		all.files[f.Path] = f
		if isNetworkFile(f.Path) {
			all.network = append(all.network, settingsOf(f)...)
		}
		for dir := path.Dir(f.Path); dir != "/"; dir = path.Dir(dir) {
			all.parents[dir] = true
		}
	}
	for dir := range all.parents {
		if _, ok := all.files[dir]; !ok { // as the agent makes it
			all.files[dir] = fleet.NodeFile{Path: dir, Type: fleet.TypeDirectory, Mode: 0o755, Implicit: true}
		}
	}
	return all
}

// load returns a node's files in Warewulf and in Samara. The error is the same for all nodes that fail alike.
func (c *comparer) load(b warewulf.BuiltNode) (was, is nodeFiles, err error) {
	if b.Lacks != "" {
		return was, is, fmt.Errorf("the image of its %s overlays is not there; run wwctl overlay build", b.Lacks)
	}
	var built []fleet.NodeFile
	for _, name := range b.Images {
		files, err := loadImage(name)
		if err != nil {
			return was, is, fmt.Errorf("%s: %w; run wwctl overlay build", name, err)
		}
		built = append(built, files...)
	}
	rendered, err := c.renderer.Render(b.Name, fleet.ImageRef{})
	if f, ok := errors.AsType[*overlay.Failure](err); ok {
		err = fmt.Errorf("overlay %s: %s", f.Overlay, f.Public().Reason)
	}
	return newNodeFiles(built), newNodeFiles(rendered.Files), err
}

// compareNode adds the differences of a node to the groups, and counts its files. With an error it adds nothing.
func (c *comparer) compareNode(b warewulf.BuiltNode) error {
	n, ok := c.resolve(b.Name)
	if !ok {
		return errors.New("the node is not imported; import with --dry-run to see why")
	}
	was, is, err := c.load(b)
	if err != nil {
		return err
	}
	if err := c.contents.setNode(n.Name); err != nil {
		return err
	}
	names := overlay.Names(n)
	own := slices.DeleteFunc(slices.Clone(c.old.Overlays), func(o warewulf.Overlay) bool {
		return !slices.Contains(names, o.Name)
	})
	paths := maps.Clone(was.files)
	maps.Copy(paths, is.files)
	words := wordsOf(b.OldName, n)
	for name := range paths {
		a, z := was.files[name], is.files[name]
		isParent := (a.Path == "" || was.parents[name]) && (z.Path == "" || is.parents[name])
		if isParent && (a.Path == "" || z.Path == "") {
			continue // its files are reported
		}
		expected, unexpected := !isOfSite(own, a, z) && !c.old.LeavesOut(name), false
		found := compareAttributes(a, z)
		if a.Path != "" && z.Path != "" && a.Type == z.Type && a.Digest != z.Digest {
			found = append(found, c.contents.compare(a, z, words))
		}
		if lost, ok := c.contents.lost(a, is); ok && expected {
			found, expected = []groupKey{lost}, false
		}
		for _, d := range found {
			d.Path, d.Expected = name, expected || d.Kind == Stamp
			unexpected = unexpected || !d.Expected
			diff := d.Diff
			if d.Diff = ""; c.groups[d] == nil {
				c.groups[d] = &group{diff: diff}
			}
			c.groups[d].nodes = append(c.groups[d].nodes, b.Name)
		}
		switch {
		case isParent:
		case unexpected:
			c.result.Unexpected++
		case len(found) > 0:
			c.result.Expected++
		default:
			c.result.Same++
		}
	}
	c.result.Nodes++
	return nil
}

// isOfSite reports whether a file is the site's, and not one that comes with Warewulf or Samara. own are the site's
// overlays that the node has. A file that one side lacks is the zero NodeFile.
func isOfSite(own []warewulf.Overlay, was, is fleet.NodeFile) bool {
	name := cmp.Or(was.Path, is.Path)
	for _, o := range own {
		if o.Makes(name) || o.Name == is.Overlay && o.Replaces() {
			return true
		}
	}
	if was.Type == fleet.TypeDirectory && is.Type == fleet.TypeDirectory {
		return false // no overlay of the site stores it
	}
	return was.Path != "" && !warewulf.IsStockPath(name) ||
		is.Overlay != "" && !slices.Contains(fleet.AllShippedOverlays(), is.Overlay)
}

// compareAttributes returns all differences of a file but that of its content.
func compareAttributes(was, is fleet.NodeFile) (found []groupKey) {
	compare := func(kind Kind, a, b string) {
		if a != b {
			found = append(found, groupKey{Difference: Difference{Kind: kind, Warewulf: a, Samara: b}})
		}
	}
	switch {
	case is.Path == "":
		compare(Missing, typeOf(was), "")
	case was.Path == "":
		compare(Extra, "", typeOf(is))
	case was.Type != is.Type:
		compare(Type, typeOf(was), typeOf(is))
	case was.Type == fleet.TypeLink: // the mode and the owner of a link have no effect
		compare(Target, was.Target, is.Target)
	default:
		compare(Mode, was.Mode.String(), is.Mode.String())
		compare(Owner, ownerOf(was), ownerOf(is))
	}
	return found
}

func typeOf(f fleet.NodeFile) string { return cmp.Or(string(f.Type), "file") }

// ownerOf returns USER:GROUP, with 0 for root.
func ownerOf(f fleet.NodeFile) string {
	number := func(name string) string {
		if name == "" || name == "root" {
			return "0"
		}
		return name
	}
	return number(f.Owner) + ":" + number(f.Group)
}

// String returns the result for people. What needs their attention comes first.
func (r Result) String() string {
	var b strings.Builder
	expected := map[Kind][]string{}
	title := "Files that differ:\n"
	for _, d := range r.Differences {
		if d.Expected {
			expected[d.Kind] = orderedset.Add(expected[d.Kind], d.Path)
			continue
		}
		fmt.Fprintf(&b, "%s  %s: node %s: %s\n", title, d.Path, d.Nodes, d.describe())
		title = ""
		for line := range strings.Lines(d.Diff) {
			b.WriteString("      " + line)
		}
	}
	if len(r.Failures) > 0 {
		b.WriteString("Not compared:\n")
	}
	for _, f := range r.Failures {
		fmt.Fprintf(&b, "  node %s: %s\n", f.Nodes, f.Reason)
	}
	if len(expected) > 0 {
		b.WriteString("Expected, since Samara's agent and overlays replace Warewulf's (-o json has the details):\n")
	}
	for _, kind := range slices.Sorted(maps.Keys(expected)) {
		most := 3
		if kind == Content { // which are worth a look
			most = 12
		}
		fmt.Fprintf(&b, "  %s: %s\n", kind, phrase.List(expected[kind], most))
	}
	fmt.Fprintf(&b, "\ncompared %s of %s: %d the same, %d with expected differences, %d with others\n",
		phrase.Count(r.Same+r.Expected+r.Unexpected, "file"), phrase.Count(r.Nodes, "node"),
		r.Same, r.Expected, r.Unexpected)
	return b.String()
}

func (d Difference) describe() string {
	switch {
	case d.Kind == Missing:
		return "missing: only Warewulf has this " + d.Warewulf
	case d.Kind == Extra:
		return "extra: only Samara has this " + d.Samara
	case d.Kind == Stamp:
		return "only the time and place of the build differ"
	case d.Kind == Lost:
		return "only Warewulf has these settings"
	case d.Secret:
		return "the content differs, and is secret"
	case d.Kind == Content:
		return "the content differs"
	}
	return fmt.Sprintf("%s: %s in Warewulf, %s in Samara", d.Kind, d.Warewulf, d.Samara)
}
