package warewulf

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/importer/migrate"
)

// An Overlay is an overlay that does not come with Warewulf, or that the site has changed.
type Overlay struct {
	Name string `json:"name"` // in this cluster
	Path string `json:"path"` // its directory on this machine

	source string   // its name in Warewulf
	only   []string // paths of the files that are taken over; nil for all
	files  []string // paths of the files that are taken over, and of the empty directories
}

// bundles are the overlays that Warewulf needs itself, and those of old releases that have all files of a kind of node. What they have for
// nodes, Samara has in overlays of its own. Only what the site has changed or added is taken over.
var bundles = []string{"wwinit", "wwclient", "wwclient.x86_64", "wwclient.aarch64", "generic", "default", "debug"}

// packagedOverlays are the overlays of Warewulf that have no counterpart here. A release that stock.txt does not know may have changed them.
var packagedOverlays = append([]string{"host", "dhcpd", "dnsmasq", "debian.interfaces", "ignition", "sfdisk", "mkfs", "mkswap"}, bundles...)

// severalFiles are the templates in bundles that make a file for each network device, by path, and the overlay that has ours. Site and
// Samara would both make some, so that the site's must replace ours.
var severalFiles = map[string]string{
	"/etc/NetworkManager/system-connections/ww4-managed.ww": "NetworkManager",
	"/etc/network/interfaces.d/default.ww":                  "ifupdown",
	"/etc/sysconfig/network-scripts/ifcfg.ww":               "ifcfg",
	"/etc/wicked/ifconfig/ifcfg.xml.ww":                     "wicked",
}

// Replaces reports whether o replaces the overlay of the same name that comes with Samara whole, as it does in Warewulf, or file by file.
func (o Overlay) Replaces() bool { return o.only == nil }

// Imports reports whether a file of o is taken over, by its path on the node.
func (o Overlay) Imports(name string) bool { return o.only == nil || slices.Contains(o.only, name) }

// HasTemplates reports whether a file that is taken over is a template.
func (o Overlay) HasTemplates() bool {
	return slices.ContainsFunc(o.files, func(name string) bool { return strings.HasSuffix(name, fleet.TemplateSuffix) })
}

// Makes reports whether o puts a file on nodes, as far as its names say.
func (o Overlay) Makes(name string) bool {
	return slices.ContainsFunc(o.files, func(file string) bool {
		return strings.TrimSuffix(file, fleet.TemplateSuffix) == name ||
			severalFiles[file] != "" && path.Dir(file) == path.Dir(name)
	})
}

// LeavesOut reports whether a file of nodes comes from a packaged overlay, in a form that no known release has.
func (s *Site) LeavesOut(name string) bool {
	return slices.ContainsFunc(s.leftOut, func(o Overlay) bool {
		_, isUsed := s.newNames[fleet.ObjectOverlay][o.source]
		return isUsed && o.Makes(name)
	})
}

// overlayNames returns a list of system or runtime overlays with their new names, and with Samara's overlays in the place of bundles. Of
// these, only those stay that the site has changed.
func (e *editor) overlayNames(list value, runtime bool) value {
	var names []string
	for _, name := range strings.Fields(list.text) {
		bare := strings.TrimPrefix(name, "~")
		negation := name[:len(name)-len(bare)]
		changed := slices.ContainsFunc(e.Overlays, func(o Overlay) bool { return o.source == bare })
		if e.isBundle(bare) || !changed && (bare == "debian.interfaces" || e.switchedOff[bare] != nil) {
			for _, counterpart := range e.counterparts(bare, runtime) {
				switch isOff := slices.Contains(e.switchedOff[bare], counterpart); {
				case !isOff && !e.copyReplaces(bare, counterpart):
					names = append(names, negation+counterpart)
				case negation == "" && (!isOff || isDefault(counterpart)):
					names = append(names, "~"+counterpart)
				}
			}
			if !changed {
				continue
			}
		}
		names = append(names, negation+e.newNames[fleet.ObjectOverlay][bare])
	}
	list.text = strings.Join(names, " ")
	return list
}

// isBundle reports whether an overlay is one of bundles, or the site's copy of wwinit.
func (s *Site) isBundle(name string) bool {
	return slices.Contains(bundles, name) || slices.Contains(s.wwinitCopies, name)
}

// isWwinitCopy reports whether an overlay of the site has the programs with which Warewulf boots a node. Before 4.6,
// sites copy all of wwinit to change one file for some nodes.
func isWwinitCopy(name string, files []string) bool {
	return !isOfWarewulf(name) && slices.Contains(files, "/init") && slices.Contains(files, "/warewulf/config.ww")
}

// copyReplaces reports whether a copy of wwinit has a changed template that does what an overlay of Samara does. It
// cannot move to that overlay as those of wwinit do, since nodes without the copy would get it too.
func (s *Site) copyReplaces(name, shipped string) bool {
	replaces := func(file string) bool { return severalFiles[file] == shipped }
	return slices.Contains(s.wwinitCopies, name) && slices.ContainsFunc(s.Overlays, func(o Overlay) bool {
		return o.source == name && slices.ContainsFunc(o.files, replaces)
	})
}

// counterparts returns the overlays of Samara that have what one of Warewulf has for nodes.
func (s *Site) counterparts(bundle string, runtime bool) []string {
	switch {
	case bundle == "debian.interfaces":
		return []string{"ifupdown"}
	case stockParts[bundle].files != nil:
		return []string{bundle}
	case bundle == "generic", bundle == "default" && runtime:
		return []string{"hosts", "ssh.authorized_keys", "syncuser"}
	case s.release < 46 && (bundle == "wwinit" || bundle == "default" || slices.Contains(s.wwinitCopies, bundle)):
		return []string{"hostname", "ssh.host_keys", "fstab", "issue", "resolv", "udev.netname", "systemd.netname", "ifcfg", "ifupdown", "NetworkManager", "wicked"}
	}
	return nil // the agent does what it does
}

// isOfWarewulf reports whether an overlay of that name comes with Warewulf.
func isOfWarewulf(name string) bool {
	return slices.Contains(packagedOverlays, name) ||
		slices.Contains(fleet.AllShippedOverlays(), name) && !slices.Contains(onlyOfSamara, name)
}

var onlyOfSamara = []string{
	"cloud-init", "munge", "samara.kdump", "samara.known_hosts", "samara.kubernetes", "samara.syslog", "slurm",
	"systemd.timesyncd",
}

// overlayDir returns the directory of the site's overlays, or "".
func (s *Site) overlayDir() string {
	dirs := s.overlayDirs()
	if len(dirs) == 0 {
		return s.root.first(s.dataDirs("wwoverlaydir", "overlays")...)
	}
	return dirs[0]
}

// overlayDirs returns the directories in which a server may have its overlays, and which have some.
func (s *Site) overlayDirs() []string {
	seen := map[string]bool{}
	return slices.DeleteFunc(s.dataDirs("wwoverlaydir", "overlays"), func(dir string) bool {
		if dir == "" || seen[s.root.path(dir)] {
			return true
		}
		seen[s.root.path(dir)] = true
		return !slices.ContainsFunc(s.root.list(dir), func(name string) bool { return !s.isBuilt(path.Join(dir, name)) })
	})
}

// packagedDir returns the directory of the overlays that packages install since 4.6, or "".
func (s *Site) packagedDir() string {
	return s.root.first(path.Join("/", s.server.Paths["datadir"].text, "warewulf/overlays"),
		s.prefix+"/share/warewulf/overlays", "/usr/share/warewulf/overlays")
}

// findOverlays looks for the overlays that do not come with Warewulf, or that the site has changed. Those of packages
// are in another directory since 4.6; before, all are in one.
func (s *Site) findOverlays() {
	own, packaged := s.overlayDir(), s.packagedDir()
	if dir := s.server.Paths["wwoverlaydir"]; dir.text != "" && !s.root.has(dir.text) {
		s.report.Add(migrate.NotTaken, s.serverFile, dir.line, fleet.Ref{}, "paths.wwoverlaydir",
			"there is no directory "+s.root.path(dir.text)+"; copy the site's overlays there")
	}
	if own != "" && s.release == 42 { // it has two directories, with overlays of the same names
		s.noteOverlay(own, "overlays of Warewulf 4.2; for each that the site has changed: "+
			"samara overlay import DIRECTORY OVERLAY")
		return
	}
	for _, dir := range s.overlayDirs() {
		if dir != own {
			s.noteOverlay(dir, "a second directory of overlays; "+
				"if Warewulf uses it, set paths.wwoverlaydir in warewulf.conf")
		}
	}
	for _, dir := range []string{own, packaged} {
		if dir == "" {
			continue
		}
		entries, err := os.ReadDir(s.root.path(dir))
		if err != nil {
			s.noteOverlay(dir, fmt.Sprintf("overlays: %v", err))
		}
		for _, entry := range entries {
			name := entry.Name()
			ofSite := path.Join(own, name)
			switch {
			case strings.HasPrefix(name, "."):
			case dir == packaged && own != "" && s.root.has(ofSite) && !s.isBuilt(ofSite): // which replaces it
				s.use(path.Join(dir, name))
			case !s.isBuilt(path.Join(dir, name)):
				s.addOverlay(dir, name, dir == packaged)
			case s.conf.Nodes[name] == nil:
				s.noteOverlay(path.Join(dir, name), "it has only *.img files, as Warewulf builds them for a node")
			default:
				s.use(path.Join(dir, name))
			}
		}
	}
}

// addOverlay adds what is taken over of an entry in a directory of overlays, and notes the rest.
func (s *Site) addOverlay(dir, name string, isPackaged bool) {
	at := path.Join(dir, name)
	files, changed, err := listOverlay(s.use(at))
	if isWwinitCopy(name, files) {
		s.wwinitCopies = append(s.wwinitCopies, name)
	}
	if err == nil && (s.isBundle(name) || isPackaged || len(changed) == 0) { // any other overlay replaces Samara's whole
		s.findSwitchedOff(dir, name, files)
	}
	switch {
	case err != nil:
		s.noteOverlay(at, err.Error())
		return
	case isOfWarewulf(name) && len(files) > 0 && len(changed) == 0:
		if !isPackaged && s.release >= 46 && s.switchedOff[name] == nil {
			s.noteOverlay(at, "it has only files that come with Warewulf; Samara's overlays take its place")
		}
		return
	case name == "host":
		s.noteOverlay(at, "files of the Warewulf server itself")
		return
	case len(files) == 0:
		s.noteOverlay(at, "the overlay is empty")
		return
	case isOfWarewulf(name) && isPackaged:
		s.noteOverlay(at, "no known release of Warewulf has these files: "+strings.Join(changed, " ")+
			"; if the site has changed them, copy the overlay to the site's overlays, and import again")
		forNodes := slices.DeleteFunc(changed, func(file string) bool {
			return file == "/init" || strings.HasPrefix(file, "/warewulf/") // these differ in each new release
		})
		s.leftOut = append(s.leftOut, Overlay{source: name, files: forNodes})
		return
	case isWwinitCopy(name, files):
		s.report.Add(migrate.Changed, s.root.path(at), 0, fleet.Ref{}, "", "a copy of wwinit: only files that the "+
			"site has changed or added are imported; Samara's agent and overlays replace the others")
		if len(changed) > 0 {
			s.Overlays = append(s.Overlays, Overlay{Path: s.root.path(at), source: name, only: changed, files: changed})
		}
	case slices.Contains(bundles, name):
		only := map[string][]string{}
		for _, file := range changed {
			to := cmp.Or(severalFiles[file], name)
			if s.root.has(path.Join(dir, to)) {
				to = name // the site has that overlay, too
			}
			only[to] = append(only[to], file)
		}
		for _, to := range slices.Sorted(maps.Keys(only)) {
			s.Overlays = append(s.Overlays, Overlay{Path: s.root.path(at), source: to, only: only[to], files: only[to]})
		}
	default:
		s.Overlays = append(s.Overlays, Overlay{Path: s.root.path(at), source: name, files: files})
	}
	if beside := s.root.list(at); len(beside) > 1 && s.root.has(at+"/rootfs") {
		beside = slices.DeleteFunc(beside, func(name string) bool { return name == "rootfs" })
		s.noteOverlay(at, "nodes do not get what is beside rootfs, in Warewulf either: "+strings.Join(beside, " "))
	}
}

func (s *Site) noteOverlay(name, text string) {
	s.report.Add(migrate.NotTaken, s.root.path(name), 0, fleet.Ref{}, "", text)
}

// noteStockOverlays notes the overlays of Warewulf that nodes or profiles use.
func (s *Site) noteStockOverlays() {
	used := slices.DeleteFunc(slices.Sorted(maps.Keys(s.newNames[fleet.ObjectOverlay])), func(name string) bool {
		return !isOfWarewulf(name) ||
			slices.ContainsFunc(s.Overlays, func(o Overlay) bool { return o.source == name && o.Replaces() })
	})
	if len(used) > 0 {
		s.report.Add(migrate.Changed, "", 0, fleet.Ref{}, "overlay "+strings.Join(used, ","), "the files that come "+
			"with Warewulf give way to Samara's agent and overlays; import with --compare to see the differences")
	}
}

// listOverlay returns the paths on the node of the files and empty directories of an overlay, and of those among them
// that do not come with Warewulf.
func listOverlay(dir string) (files, changed []string, err error) {
	if info, err := os.Stat(filepath.Join(dir, "rootfs")); err == nil && info.IsDir() {
		dir = filepath.Join(dir, "rootfs")
	} else if info, err := os.Stat(dir); err == nil && !info.IsDir() {
		return nil, nil, errors.New("not a directory, and so no overlay")
	}
	err = filepath.WalkDir(dir+"/", func(name string, e fs.DirEntry, err error) error {
		file := strings.TrimPrefix(name, dir)
		if err != nil || file == "/" {
			return err
		}
		if e.IsDir() {
			if entries, err := os.ReadDir(name); err != nil || len(entries) > 0 {
				return err
			}
		}
		stock, err := isStockFile(name, file, e)
		if files = append(files, file); !stock {
			changed = append(changed, file)
		}
		return err
	})
	return files, changed, err
}
