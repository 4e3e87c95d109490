package warewulf

import (
	"fmt"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/importer/migrate"
)

// A fallback is what an overlay of Warewulf takes from the server for nodes without a tag. Samara's overlay of the same
// name has only the tag, so the import sets that.
type fallback struct {
	overlay string
	tags    []string // the import sets the first, unless a node has any of them
	value   string   // "" if the files do not have it
	what    string
	readers []string // the default overlays of Samara that act on the tags
}

// fallbacks returns those of all overlays that come with Warewulf. The others take from the server only files, which
// become secrets, and its names, which become DNS records.
func (s *Site) fallbacks() []fallback {
	var zone, address string
	if s.hasDisk() {
		_, zone, _ = strings.Cut(s.root.path("/etc/localtime"), "/usr/share/zoneinfo/")
	}
	if s.Server.IsValid() {
		address = s.Server.String()
	}
	return []fallback{
		{"localtime", []string{"localtime"}, zone, "the old server's time zone", []string{"localtime"}},
		{
			"chrony", []string{"ntp_server", "ntp_servers"}, address, "the old server as their time server",
			[]string{"chrony", "systemd.timesyncd"},
		},
	}
}

// keepFallback sets the tag of a fallback for the nodes that depend on it. Unless the site uses the tag itself, it goes
// to the profile that lists the overlay, so that nodes which are added later get it too.
func (e *editor) keepFallback(f fallback) {
	if slices.ContainsFunc(e.Overlays, func(o Overlay) bool { return o.source == f.overlay }) {
		return // the site's own templates get what they read
	}
	isInUse := slices.ContainsFunc(e.objects(), func(n *node) bool {
		return slices.ContainsFunc(f.tags, func(tag string) bool { _, has := n.Tags[tag]; return has })
	})
	for oldName, from := range e.conf.Nodes {
		o := fleet.Object{Node: e.Nodes[e.newNames[fleet.ObjectNode][oldName]]}
		listed := e.listedOverlays(o.Node)
		if listed[f.overlay] == (fleet.Object{}) || listed["~"+f.overlay] != (fleet.Object{}) ||
			slices.ContainsFunc(f.tags, func(tag string) bool { return e.tagOf(from, tag) != "" }) {
			continue
		}
		outcome, text := migrate.Changed, fmt.Sprintf("nodes keep %s by the tag %s=%s", f.what, f.tags[0], f.value)
		if f.value == "" {
			outcome, text = migrate.NotTaken, fmt.Sprintf("it gives nodes %s, which these files do not name; "+
				"set their tag %s", f.what, f.tags[0])
		}
		e.Add(outcome, e.nodesFile, 0, o.Ref(), "overlay "+f.overlay, text)
		if !isInUse {
			o = listed[f.overlay]
		}
		e.set(o, setting{"tags.*", value{text: f.value}}, f.tags[0])
	}
}

// noteDormantTags notes the nodes that have a tag of a fallback without its overlay, which is a default one here.
func (e *editor) noteDormantTags(f fallback) {
	const flag = " --remove-runtime-overlay "
	for oldName, from := range e.conf.Nodes {
		o := fleet.Object{Node: e.Nodes[e.newNames[fleet.ObjectNode][oldName]]}
		listed := e.listedOverlays(o.Node)
		acts := slices.DeleteFunc(slices.Clone(f.readers), func(name string) bool {
			return listed["~"+name] != (fleet.Object{})
		})
		at := slices.IndexFunc(f.tags, func(tag string) bool { return e.tagOf(from, tag) != "" })
		if at >= 0 && len(acts) > 0 && listed[f.overlay] == (fleet.Object{}) {
			e.Add(migrate.Changed, e.nodesFile, 0, o.Ref(), "tags."+f.tags[at], "default overlays of Samara that "+
				"their lists lack apply this tag; to switch these off: "+
				"samara node set NODES"+flag+strings.Join(acts, flag))
		}
	}
}
