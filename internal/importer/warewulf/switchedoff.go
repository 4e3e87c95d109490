package warewulf

import (
	"fmt"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/importer/migrate"
	"github.com/samara-hpc/samara/internal/overlay/overlaydir"
)

// Sites switch a part of Warewulf off by deleting its template, or by leaving its overlay out of their lists. This file
// keeps Samara's overlays from doing that part unasked.

// A stockPart is what Warewulf has in the place of an overlay of Samara.
type stockPart struct {
	since int      // the first release that has it
	files []string // patterns of the paths that it writes; it works if a site has a file for each
}

// stockParts are by the names of Samara's overlays. The paths are those of the overlays in Warewulf 4.3 to 4.7.
var stockParts = map[string]stockPart{
	"syncuser":            {43, []string{"/etc/passwd", "/etc/group"}},
	"hosts":               {43, []string{"/etc/hosts"}},
	"ssh.authorized_keys": {43, []string{"/root/.ssh/authorized_keys"}},
	"hostname":            {43, []string{"/etc/hostname"}},
	"ssh.host_keys":       {43, []string{"/etc/ssh/ssh_host_*_key"}},
	"fstab":               {43, []string{"/etc/fstab"}},
	"issue":               {43, []string{"/etc/issue"}},
	"resolv":              {45, []string{"/etc/resolv.conf"}},
	"udev.netname":        {44, []string{"/etc/udev/rules.d/70-*.rules"}},
	"systemd.netname":     {43, []string{"/etc/systemd/network/10-*.link"}},
	"ifcfg":               {43, []string{"/etc/sysconfig/network-scripts/ifcfg*"}},
	"ifupdown":            {43, []string{"/etc/network/interfaces.d/*"}},
	"NetworkManager":      {44, []string{"/etc/NetworkManager/system-connections/*"}},
	"wicked":              {43, []string{"/etc/wicked/ifconfig/*"}},
}

// aborts matches a template whose first action, apart from comments, is abort. It writes no file for any node.
var aborts = regexp.MustCompile(`^(?s:[^{]|{{-?\s*/\*(?:[^*]|\*[^/])*\*/\s*-?}})*{{-?\s*abort\s*-?}}`)

// writes reports whether one of the files of an overlay in a directory writes a path that matches a pattern.
func writes(dir string, files []string, pattern string) bool {
	return slices.ContainsFunc(files, func(file string) bool {
		name, isTemplate := strings.CutSuffix(file, fleet.TemplateSuffix)
		if matches, _ := path.Match(pattern, name); !matches || !isTemplate { // the patterns are valid
			return matches
		}
		file = overlaydir.Root(dir) + file
		if info, err := os.Stat(file); err != nil || !info.Mode().IsRegular() || info.Size() > maxStock {
			return true
		}
		content, _ := os.ReadFile(file) // the import of the overlay reports an error
		return !aborts.Match(content)
	})
}

// findSwitchedOff finds the overlays of Samara whose counterparts the site has deleted from its version of an overlay
// of Warewulf, which has these files.
//
// Sites often keep only the files that they have changed in a repository. Before 4.6, such a copy lacks the /init of
// wwinit, without which no node boots. It switches off only syncuser, which would give out the server's accounts.
func (s *Site) findSwitchedOff(dir, name string, files []string) {
	at := s.root.path(path.Join(dir, name))
	isComplete := s.release >= 46 || slices.Contains(files, "/init") ||
		s.root.first(dir+"/wwinit/init", dir+"/wwinit/rootfs/init") != ""
	overlays, missing := map[bool][]string{}, map[bool][]string{} // by whether they are switched off
	for _, counterpart := range s.counterparts(name, true) {
		part, isOff := stockParts[counterpart], isComplete || counterpart == "syncuser"
		lacked := slices.DeleteFunc(slices.Clone(part.files), func(file string) bool { return writes(at, files, file) })
		if len(lacked) > 0 && s.release >= part.since {
			overlays[isOff], missing[isOff] = append(overlays[isOff], counterpart), append(missing[isOff], lacked...)
		}
	}
	s.switchedOff[name] = overlays[true]
	for isOff, names := range overlays {
		format := "it does not write %s, so its nodes do not get Samara's overlay %s either"
		if !isOff {
			format = "it does not write %s; since wwinit/init is missing too, it is taken for a copy of the changed " +
				"files only, and its nodes get Samara's overlay %s"
		}
		text := fmt.Sprintf(format, strings.Join(missing[isOff], " "), strings.Join(names, ","))
		s.report.Add(migrate.Changed, at, 0, fleet.Ref{}, "", text)
	}
}

// isDefault reports whether a node has an overlay unless one of its lists has "~NAME".
func isDefault(name string) bool {
	return slices.Contains(fleet.DefaultSystemOverlays[:], name) || slices.Contains(fleet.DefaultRuntimeOverlays[:], name)
}

// listedOverlays returns the items in the lists of overlays that count for a node, and the node or profile with each.
func (e *editor) listedOverlays(n *fleet.Node) map[string]fleet.Object {
	listed := map[string]fleet.Object{}
	add := func(o fleet.Object, s fleet.Settings) {
		for _, name := range slices.Concat(s.SystemOverlays, s.RuntimeOverlays) {
			listed[name] = o
		}
	}
	for _, name := range e.State.ProfileOrder(n.Profiles) {
		if p := e.Profiles[name]; p != nil {
			add(fleet.Object{Profile: p}, p.Settings)
		}
	}
	add(fleet.Object{Node: n}, n.Settings)
	return listed
}

// noteDefaultOverlays notes the default overlays of Samara whose counterparts a node does not have in Warewulf.
func (e *editor) noteDefaultOverlays(n *fleet.Node) {
	listed := slices.Collect(maps.Keys(e.listedOverlays(n)))
	var flags string
	for _, name := range slices.Sorted(maps.Keys(stockParts)) {
		switch {
		case slices.Contains(listed, name) || slices.Contains(listed, "~"+name):
		case slices.Contains(fleet.DefaultSystemOverlays[:], name):
			flags += " --remove-system-overlay " + name
		case slices.Contains(fleet.DefaultRuntimeOverlays[:], name):
			flags += " --remove-runtime-overlay " + name
		}
	}
	if flags != "" && len(listed) > 0 {
		e.Add(migrate.Changed, e.nodesFile, 0, fleet.Ref{Kind: fleet.ObjectNode, Name: n.Name}, "",
			"they get default overlays of Samara that their lists lack; to switch these off: samara node set NODES"+flags)
	}
}
