package warewulf

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
)

// A BuiltNode is a node with the overlay images that the server has built for it.
type BuiltNode struct {
	Name, OldName string
	// Images are cpio archives on this machine, compressed if the name ends with .gz. The files of a later one win.
	Images []string
	// Lacks is "system" or "runtime" if the node has such overlays, and the server has not built their image.
	Lacks string
}

// Built returns all nodes, by name. The error says that the directory has no overlay image of any node.
func (s *Site) Built() ([]BuiltNode, error) {
	var all []BuiltNode
	for _, oldName := range slices.SortedFunc(maps.Keys(s.conf.Nodes), hostlist.Compare) {
		b := BuiltNode{Name: s.newNames[fleet.ObjectNode][oldName], OldName: oldName}
		var system, runtime []value // the last list, which up to 4.4 replaces those before it
		for _, layer := range s.layersOf(s.conf.Nodes[oldName]) {
			if list := words(layer.SystemOverlay, ", "); len(list) > 0 {
				system = list
			}
			if list := words(layer.RuntimeOverlay, ", "); len(list) > 0 {
				runtime = list
			}
		}
		s.findBuilt(&b, "system", system)
		s.findBuilt(&b, "runtime", runtime)
		all = append(all, b)
	}
	if !slices.ContainsFunc(all, func(b BuiltNode) bool { return len(b.Images) > 0 }) {
		return nil, fmt.Errorf("%s: the overlay images of the nodes are not here; run wwctl overlay build on the "+
			"old server, and copy its /var/lib/warewulf or /srv/warewulf too", s.root)
	}
	return all, nil
}

// findBuilt adds the image of a node's system or runtime overlays. Up to 4.4, it is named after the overlays.
func (s *Site) findBuilt(b *BuiltNode, kind string, overlays []value) {
	name := "__" + strings.ToUpper(kind) + "__.img"
	if s.release < 45 {
		name = joinValues(overlays, "-") + ".img"
	}
	for _, dir := range s.provisionDirs() {
		image := path.Join(dir, "overlays", b.OldName, name)
		if image = s.root.first(image, image+".gz"); image != "" {
			b.Images = append(b.Images, s.root.path(image))
			return
		}
	}
	if len(overlays) > 0 && b.Lacks == "" {
		b.Lacks = kind
	}
}

// provisionDirs returns where a server may have what it has built. Up to 4.4, that is not in a directory of its own.
func (s *Site) provisionDirs() []string {
	dirs := slices.Concat(s.dataDirs("wwprovisiondir", "provision"), s.dataDirs("", ""))
	return slices.DeleteFunc(dirs, func(dir string) bool { return dir == "" })
}

// isBuilt reports whether a directory has the overlay images of a node, and nothing else. The packages of 4.3 and 4.4
// have these directories among the overlays.
func (s *Site) isBuilt(dir string) bool {
	names := s.root.list(dir)
	return len(names) > 0 && !slices.ContainsFunc(names, func(name string) bool {
		return !strings.HasSuffix(strings.TrimSuffix(name, ".gz"), ".img")
	})
}
