package overlay

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
	"text/template"
	"text/template/parse"
)

// An oldRoot is the root of a template that was written for Warewulf 4.3 to 4.5.
type oldRoot struct {
	*importedRoot
	texts   *textNode  // nil until the template reads it
	entries *entryNode // likewise
}

// text returns the node's values as texts, and records that the template reads an input.
func (d *oldRoot) text(i input) *textNode {
	if n := d.imported(i); d.texts == nil {
		form := func(e entry) string { return e.value }
		d.texts = oldBuilder[string, []string]{release: d.release, origin: d.origin(), form: form}.node(d.site.State, n)
	}
	return d.texts
}

func (d *oldRoot) withEntries(n *Node) *entryNode {
	form := func(e entry) *entry { return &e }
	return oldBuilder[*entry, entryList]{release: d.release, origin: d.origin(), form: form}.node(d.site.State, n)
}

func (d *oldRoot) Discoverable() string               { return d.text(inSettings).Discoverable }
func (d *oldRoot) Init() string                       { return d.text(inSettings).Init }
func (d *oldRoot) Ipxe() string                       { return d.text(inSettings).Ipxe }
func (d *oldRoot) Root() string                       { return d.text(inSettings).Root }
func (d *oldRoot) SystemOverlay() any                 { return d.overlays(d.text(inOverlays).SystemOverlay) }
func (d *oldRoot) RuntimeOverlay() any                { return d.overlays(d.text(inOverlays).RuntimeOverlay) }
func (d *oldRoot) Kernel() *oldKernel[string]         { return d.text(inKernel).Kernel }
func (d *oldRoot) Ipmi() *oldIpmi[string]             { return d.text(inIpmi).Ipmi }
func (d *oldRoot) Tags() map[string]string            { return d.text(inTags).Tags }
func (d *oldRoot) TagsDel() []string                  { return nil }
func (d *oldRoot) Disks() map[string]*oldDisk[string] { return d.text(inDisks).Disks }

func (d *oldRoot) FileSystems() map[string]*oldFileSystem[string, []string] {
	return d.text(inDisks).FileSystems
}

func (d *oldRoot) NetDevs() map[string]*oldNetDev[string] {
	d.reads(inStored) // for the gateways
	return d.text(inNetDevs).NetDevs
}

// Keys returns the tags in 4.3. Later releases have the name, and no values.
func (d *oldRoot) Keys() map[string]string {
	if d.release > warewulf43 {
		return map[string]string{}
	}
	return d.Tags()
}

// overlays returns a list of overlays, which is one text in 4.3.
func (d *oldRoot) overlays(names []string) any {
	if d.release == warewulf43 {
		return entryList(names).Print()
	}
	return names
}

// ThisNode returns the node alone.
func (d *oldRoot) ThisNode() *entryNode {
	d.readsNode()
	if n := d.imported(inStored); d.entries == nil {
		d.entries = d.withEntries(n)
	}
	return d.entries
}

// AllNodes returns all nodes by cluster, then by name.
func (d *oldRoot) AllNodes() []*entryNode {
	nodes, known := d.importedRoot.AllNodes(), d.origin().oldNodes
	if known[d.release] == nil {
		for _, n := range nodes {
			known[d.release] = append(known[d.release], d.withEntries(n))
		}
	}
	return known[d.release]
}

// useOldFunctions replaces the functions that differ before 4.6, when Warewulf did not have those of Sprig.
func (c *renderContext) useOldFunctions(all template.FuncMap) {
	delete(all, "slice") // for that of text/template, which also takes texts
	all["split"], all["replace"], all["tr"] = strings.Split, strings.ReplaceAll, strings.ReplaceAll
	all["file"] = func(name string) string { return `{{ /* file "` + name + `" */ }}` }
	all["IgnitionJson"] = func() (string, error) {
		if conf, err := c.ignitionJSON(); conf != "" || err != nil {
			return conf, err
		}
		return c.abort()
	}
	all[entryFunction] = asEntry
}

// fileComment matches what the function file writes before 4.6. A template may also write it itself.
var fileComment = regexp.MustCompile(`{{\s*/\*\s*file\s*["'](.*)["']\s*\*/\s*}}`)

// withFileMarks returns the output of an old template for split. A file comment takes the place of its whole line, and
// its name counts from the template's directory. What stands before the first one belongs to the first file.
func withFileMarks(out []byte) []byte {
	var marked []byte
	named := false
	for line := range bytes.Lines(out) {
		m := fileComment.FindSubmatch(line)
		if m == nil {
			marked = append(marked, line...)
			continue
		}
		mark := []byte(markStart + markFile + "./" + string(m[1]) + markEnd + "\n")
		if named {
			marked = append(marked, mark...)
		} else {
			marked, named = append(mark, marked...), true
		}
	}
	return marked
}

// entryFunction is the name of asEntry in templates.
const entryFunction = "_entry"

// asEntry returns a text or a list as an entry, and any other value as it is.
func asEntry(v any) any {
	switch v := v.(type) {
	case string:
		return &entry{value: v}
	case []string:
		return entryList(v)
	}
	return v
}

// allowGetters turns X.Get into (_entry X).Get. Templates without a release may call getters on any value, and they
// must go on working when their overlay gets one.
func allowGetters(p *parse.PipeNode) {
	endsWithGetter := func(names []string) bool { return len(names) > 0 && isGetter(names[len(names)-1]) }
	for _, c := range p.Cmds {
		for i, arg := range c.Args {
			var names *[]string
			var value parse.Node
			switch n := arg.(type) {
			case *parse.FieldNode:
				if names, value = &n.Ident, n; len(n.Ident) == 1 {
					value = &parse.DotNode{Pos: n.Pos}
				}
			case *parse.VariableNode:
				names, value = &n.Ident, n
			case *parse.ChainNode:
				if names, value = &n.Field, n; len(n.Field) == 1 {
					value = n.Node
				}
			}
			if names == nil || !endsWithGetter(*names) {
				continue
			}
			at, last := arg.Position(), len(*names)-1
			getter := slices.Clone((*names)[last:])
			*names = (*names)[:last]
			call := &parse.CommandNode{Pos: at, Args: []parse.Node{parse.NewIdentifier(entryFunction).SetPos(at), value}}
			pipe := &parse.PipeNode{Pos: at, Cmds: []*parse.CommandNode{call}}
			c.Args[i] = &parse.ChainNode{Pos: at, Node: pipe, Field: getter}
		}
	}
}

// entryCall matches what allowGetters makes of a value.
var entryCall = regexp.MustCompile(`\(` + entryFunction + ` ([^()]*)\)`)

// asWritten returns a text about a template without the calls that allowGetters has added.
func asWritten(text string) string {
	return strings.ReplaceAll(entryCall.ReplaceAllString(text, "$1"), entryFunction+" ", "")
}
