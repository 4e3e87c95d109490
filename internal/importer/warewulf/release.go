package warewulf

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/importer/migrate"
)

// Releases are those of Warewulf that this package reads.
var Releases = [...]string{"4.2", "4.3", "4.4", "4.5", "4.6", "4.7"}

// Release returns the release for which the site's templates are written, as fleet.Overlay has it.
func (s *Site) Release() string { return releaseName(max(s.release, 43)) }

func releaseName(release int) string { return fmt.Sprintf("%d.%d", release/10, release%10) }

// setRelease sets the release to one of Releases, or for "" to the one that the files show. nodes has read nodes.conf.
func (s *Site) setRelease(release string, nodes *decoder) {
	if release != "" {
		s.release = min(42+slices.Index(Releases[:], release), 46)
		return
	}
	if s.release = s.detectRelease(nodes); s.release < 46 {
		s.report.Add(migrate.Changed, s.nodesFile, s.conf.Release.line, fleet.Ref{}, "", "the site is read as Warewulf "+
			releaseName(s.release)+"; if wwctl version prints another release, name that with --release")
	}
}

// detectRelease returns the release of the server. No file states it: 4.3 and 4.4 both write WW_INTERNAL 43, an upgrade
// to 4.5 leaves that number, and files that scripts write may have none.
func (s *Site) detectRelease(nodes *decoder) int {
	hasOverlay := func(name string) bool { return s.overlayDir() != "" && s.root.has(path.Join(s.overlayDir(), name)) }
	hasDisks := func(n *node) bool { return len(n.Disks)+len(n.FileSystems) > 0 }
	isNew := func(n *node) bool { return len(n.Resources) > 0 }
	marker := s.conf.Release.text
	if marker == "" {
		switch {
		case slices.ContainsFunc(s.objects(), isNew), s.packagedDir() != "" && s.root.has(s.packagedDir()+"/wwinit"):
			return 46
		case s.server.Release.text != "" && (nodes.older || hasOverlay("generic")), nodes.older && hasOverlay("wwinit"):
			marker = s.server.Release.text
		case nodes.older && !nodes.newer:
			return 42
		default:
			return 46
		}
	}
	switch {
	case marker >= "46":
		return 46
	case marker == "45", s.server.Release.text == "45", hasOverlay("wwinit/rootfs"),
		slices.ContainsFunc(s.objects(), hasDisks), s.root.first(s.sharedDefaults()...) != "":
		return 45
	case s.root.has(s.confDir + "/defaults.conf"), hasOverlay("wwinit/etc/udev/rules.d/70-ww4-netname.rules.ww"):
		return 44
	}
	return 43
}

// builtin are the defaults of releases before 4.6 that have an effect, by Site.release.
var builtin = map[int]string{
	42: `defaultnode: {system overlay: [default], runtime overlay: [default],
		kernel: {args: quiet crashkernel=no vga=791 rootfstype=rootfs}}`,
	43: `defaultnode: {system overlay: [wwinit], runtime overlay: [generic],
		kernel: {args: quiet crashkernel=no vga=791},
		network devices: {dummy: {netmask: 255.255.255.0}}}`,
	44: `defaultnode: {system overlay: [wwinit], runtime overlay: [generic],
		kernel: {args: quiet crashkernel=no vga=791 net.naming-scheme=v238},
		network devices: {dummy: {device: eth0, netmask: 255.255.255.0}}}`,
	45: `defaultnode: {system overlay: [wwinit], runtime overlay: [generic],
		kernel: {args: quiet crashkernel=no vga=791 net.naming-scheme=v238},
		network devices: {dummy: {netmask: 255.255.255.0}}}`,
}

// defaultsProfile is the first profile of each node. It has what nodes.conf does not say: the defaults of a release
// before 4.6, and what templates read of the old server. A site that needs neither does not get it.
const defaultsProfile = "warewulf-defaults"

// sharedDefaults returns where 4.5 may have defaults.conf.
func (s *Site) sharedDefaults() []string {
	return []string{
		s.server.Warewulf.DataStore.text + "/warewulf/defaults.conf",
		s.prefix + "/share/warewulf/defaults.conf",
		"/usr/share/warewulf/defaults.conf",
	}
}

// findDefaults sets s.defaultsFile, and notes other files of that name. 4.4 has defaults.conf beside nodes.conf, and
// 4.5 in the data directory.
func (s *Site) findDefaults() {
	names := append(s.sharedDefaults(), s.confDir+"/defaults.conf")
	if s.release == 44 {
		slices.Reverse(names)
	}
	for _, name := range names {
		switch file := s.root.path(name); {
		case !s.root.has(name) || file == s.defaultsFile:
		case s.defaultsFile == "" && (s.release == 44 || s.release == 45):
			s.defaultsFile = s.use(name)
		default:
			s.report.Add(migrate.NotTaken, file, 0, fleet.Ref{}, "", "this release of Warewulf does not read the file")
		}
	}
}

// addDefaults adds defaultsProfile. A defaults.conf replaces what is built in.
func (s *Site) addDefaults() error {
	s.findDefaults()
	if s.release >= 46 && !slices.ContainsFunc(s.Overlays, Overlay.HasTemplates) {
		return nil
	}
	var file struct {
		Release value `yaml:"WW_INTERNAL"`
		Node    node  `yaml:"defaultnode"`
	}
	d := decoder{file: s.defaultsFile, Report: &s.report}
	var err error
	if d.file != "" {
		err = d.readFile(&file)
	} else {
		err = d.decode([]byte(strings.ReplaceAll(builtin[s.release], "\t", " ")), &file)
	}
	if err != nil {
		return err
	}
	defaults := &file.Node
	s.device = defaults.NetDevs["dummy"]
	noteUnreadDefaults(&d, defaults)
	defaults.NetDevs, defaults.Profiles, defaults.Resources = nil, nil, nil
	text := "what templates read of the Warewulf server"
	if s.release < 46 {
		defaults.Resources, text = s.mounts(), "what this release of Warewulf gives nodes by default"
	}
	for _, n := range s.conf.Nodes {
		if len(n.Profiles) == 0 && s.conf.Profiles["default"] != nil && s.release < 46 {
			n.Profiles = []value{{"default", n.Line}}
		}
		n.Profiles = append([]value{{defaultsProfile, n.Line}}, n.Profiles...)
	}
	if s.conf.Profiles == nil {
		s.conf.Profiles = map[string]*node{}
	}
	if own := s.conf.Profiles[defaultsProfile]; own != nil {
		s.report.Add(migrate.NotTaken, s.nodesFile, own.Line, fleet.Ref{}, "nodeprofiles."+defaultsProfile,
			"the import makes a profile of this name; rename it in Warewulf")
	}
	s.conf.Profiles[defaultsProfile] = defaults
	s.report.Add(migrate.Changed, s.defaultsFile, 0, fleet.Ref{}, "", "profile "+defaultsProfile+" has "+text)
	return nil
}

// noteUnreadDefaults notes what defaults.conf has, and no node gets.
func noteUnreadDefaults(d *decoder, defaults *node) {
	if p := defaults.Profiles; len(p) > 0 && joinValues(p, ",") != "default" {
		d.note(p[0].line, "defaultnode.profiles", unread)
	}
	for _, name := range slices.Sorted(maps.Keys(defaults.Resources)) {
		d.note(defaults.Resources[name].Line, "defaultnode.resources."+name, unread)
	}
	for name, device := range defaults.NetDevs {
		at := "defaultnode.network devices." + name
		switch {
		case name != "dummy":
			d.note(device.Line, at, unread)
		case len(device.Tags) > 0 || device.Primary.isTrue():
			d.note(device.Line, at, "tags and primary are no defaults of interfaces here; set them in a profile")
		}
	}
}

// mounts returns the resource fstab with what nodes mount from the server in releases before 4.6. These name the server
// by its address, so a site's hosts file need not have it.
func (s *Site) mounts() map[string]*yaml.Node {
	c, server := s.server, serverAlias
	if c.NFS.Enabled.isFalse() {
		return nil
	}
	if s.ipv4.address.IsValid() {
		server = s.ipv4.address.String()
	}
	var fstab []map[string]string
	mount := func(path, options string) {
		line := map[string]string{"spec": server + ":" + path, "file": path, "vfstype": "nfs"}
		if options != "" {
			line["mntops"] = options
		}
		fstab = append(fstab, line)
	}
	for _, path := range c.NFS.Exports {
		mount(path.text, "")
	}
	for _, e := range c.NFS.ExportPaths {
		if e.Mount.isTrue() {
			mount(e.Path.text, e.MountOptions.text)
		}
	}
	var n yaml.Node
	if len(fstab) == 0 || n.Encode(fstab) != nil {
		return nil
	}
	return map[string]*yaml.Node{"fstab": &n}
}
