// Package warewulf reads the configuration of a Warewulf 4 server, of any release from 4.2 to 4.7, and converts it to an edit of
// the cluster's configuration. What is not the same afterwards is a Finding with file and line.
package warewulf

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"path"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/image/engines"
	"github.com/samara-hpc/samara/internal/importer/migrate"
	"github.com/samara-hpc/samara/internal/lib/orderedset"
)

// A Site is the configuration of a Warewulf server. Its methods do not modify it.
type Site struct {
	Server   netip.Addr      // of the Warewulf server, IPv4 if it has both; invalid if warewulf.conf has none
	Images   []migrate.Image // that nodes or profiles use, by name
	Overlays []Overlay       // by name

	release                             int // 42 to 45; 46 stands for all since
	conf                                nodesConf
	server                              warewulfConf
	ipv4, ipv6                          serverNetwork
	device                              *netDev // what network devices have by default; nil since 4.6
	nodesFile, serverFile, defaultsFile string
	root                                rootDir
	confDir                             string                       // of nodes.conf, below root
	newNames                            map[string]map[string]string // by kind of object and name in the files
	report                              migrate.Report

	prefix         string              // of the installation, below root; "" for that of a package
	serverDocument *yaml.Node          // warewulf.conf; nil if it is missing or empty
	wwinitCopies   []string            // overlays of the site that began as a copy of wwinit, by their names in Warewulf
	switchedOff    map[string][]string // by overlay of Warewulf: those of Samara whose files the site has deleted there
	leftOut        []Overlay           // the files in packaged overlays that the site may have changed
	used           []string            // see use
	links          map[string]string   // of the server that templates read, with their targets
}

// Read reads the site below a directory: the root of a server's disk, the prefix of an installation such as /usr/local, or the
// directory with nodes.conf. The error says what is missing, or where the syntax of a file is wrong.
// release is one of Releases, or "" to detect it.
func Read(dir, release string) (*Site, error) {
	if release != "" && !slices.Contains(Releases[:], release) {
		return nil, fmt.Errorf("%w release %.20q: want one of %s", fleet.ErrInvalid, release,
			strings.Join(Releases[:], ", "))
	}
	d, dir, err := findRoot(dir)
	if err != nil {
		return nil, err
	}
	conf, err := d.findConf(dir)
	if err != nil {
		return nil, err
	}
	s := &Site{
		root:       d,
		confDir:    conf,
		prefix:     strings.TrimSuffix(conf, "/etc/warewulf"),
		nodesFile:  d.path(conf + "/nodes.conf"),
		serverFile: d.path(conf + "/warewulf.conf"),

		switchedOff: map[string][]string{},
	}
	s.used = []string{s.nodesFile, s.serverFile}
	nodes := decoder{file: s.nodesFile, Report: &s.report}
	if err := nodes.readFile(&s.conf); err != nil {
		return nil, err
	}
	server := decoder{file: s.serverFile, Report: &s.report}
	if err := server.readFile(&s.server); errors.Is(err, fs.ErrNotExist) {
		s.report.Add(migrate.NotTaken, s.serverFile, 0, fleet.Ref{}, "",
			"the file is not there, and with it the network that nodes boot on; those of this cluster: samara network list")
	} else if err != nil {
		return nil, err
	}
	s.serverDocument = server.document
	s.setRelease(release, &nodes)
	s.readServerNetworks()
	s.findOverlays()
	if err := s.addDefaults(); err != nil {
		return nil, err
	}
	s.newNames = s.chooseNames()
	for i, o := range s.Overlays {
		s.Overlays[i].Name = s.newNames[fleet.ObjectOverlay][o.source]
	}
	slices.SortFunc(s.Overlays, func(a, b Overlay) int { return strings.Compare(a.Name, b.Name) })
	s.findImages()
	s.noteExports()
	s.noteStockOverlays()
	s.noteConflicts()
	s.noteFiles()
	s.useGenerated()
	return s, nil
}

// findConf returns the directory of nodes.conf in or below a directory.
func (d rootDir) findConf(dir string) (string, error) {
	candidates := []string{dir, dir + "/warewulf", dir + "/etc/warewulf", dir + "/usr/local/etc/warewulf"}
	for _, prefix := range d.list(dir + "/opt") {
		candidates = append(candidates, dir+"/opt/"+prefix+"/etc/warewulf")
	}
	found := slices.DeleteFunc(candidates, func(conf string) bool { return !d.has(conf + "/nodes.conf") })
	switch len(found) {
	case 0:
		return "", fmt.Errorf("%s: no nodes.conf, and none in its etc/warewulf, usr/local/etc/warewulf or opt/*/etc/warewulf: %w", d.path(dir), fs.ErrNotExist)
	case 1:
		return found[0], nil
	}
	return "", fmt.Errorf("%w directory %s: it has several sites; want one of %s", fleet.ErrInvalid, d.path(dir), strings.Join(found, ", "))
}

// findImages looks for the images that nodes and profiles use.
func (s *Site) findImages() {
	chroots := s.chrootDir()
	for oldName, name := range s.newNames["image"] {
		image := migrate.Image{Name: name}
		if rootfs := path.Join(chroots, oldName, "rootfs"); chroots != "" && s.root.has(rootfs) {
			image.Path, image.Excludes = s.use(rootfs), s.excludesOf(rootfs)
			s.noteEngines(image)
			s.noteUnits(rootDir(image.Path))
		}
		s.Images = append(s.Images, image)
	}
	slices.SortFunc(s.Images, func(a, b migrate.Image) int { return strings.Compare(a.Name, b.Name) })
}

// ImageFile returns where a file of an image is on this machine. Links are followed as on a node.
func ImageFile(i migrate.Image, name string) string { return rootDir(i.Path).path(name) }

// KernelRelease returns the release of the newest kernel for which an image has modules, or "unknown".
func KernelRelease(i migrate.Image) string {
	releases := slices.DeleteFunc(rootDir(i.Path).list("/lib/modules"), func(name string) bool {
		return !kernelRelease.MatchString(name)
	})
	if len(releases) == 0 {
		return "unknown"
	}
	return slices.MaxFunc(releases, hostlist.Compare)
}

// chrootDir returns the directory of the images, or "".
func (s *Site) chrootDir() string { return s.root.first(s.dataDirs("wwchrootdir", "chroots")...) }

// dataDirs returns where a server may have a directory: first where a key of paths in warewulf.conf says, and then
// where releases and packages put it.
func (s *Site) dataDirs(key, name string) []string {
	dirs := []string{s.server.Paths[key].text}
	for _, dir := range []string{
		s.confDir, s.prefix + "/var/warewulf", "/var/lib/warewulf", "/var/local/warewulf", "/srv/warewulf",
		s.prefix + "/var/lib/warewulf", s.prefix + "/srv/warewulf",
	} {
		dirs = orderedset.Add(dirs, path.Join("/", dir, name))
	}
	return dirs
}

// noteExports notes the directories that the server exports.
func (s *Site) noteExports() {
	note := func(key string, paths []value) {
		if len(paths) > 0 && !s.server.NFS.Enabled.isFalse() {
			s.report.Add(migrate.NotTaken, s.serverFile, paths[0].line, fleet.Ref{}, key, "controllers export nothing; "+
				"keep the old server's NFS service, or export these elsewhere: "+joinValues(paths, " "))
		}
	}
	var paths []value
	for _, e := range s.server.NFS.ExportPaths {
		paths = append(paths, e.Path)
	}
	note("nfs.exports", s.server.NFS.Exports)
	note("nfs.export paths", paths)
}

// noteFiles notes files of the site that are not taken over.
func (s *Site) noteFiles() {
	note := func(name, text string) {
		if s.root.has(name) {
			s.report.Add(migrate.NotTaken, s.root.path(name), 0, fleet.Ref{}, "", text)
		}
	}
	note(s.confDir+"/auth.conf", "users of Warewulf's API; samara user add USER")
	note(s.confDir+"/keys", "SSH host keys that all nodes share; here each node has its own")
	note(s.confDir+"/tls", "the certificate of Warewulf's server; controllers have their own")
	for _, dir := range []string{s.confDir + "/ipxe", s.confDir + "/grub"} {
		for _, file := range s.useStockFiles(dir) {
			note(file, "Samara writes boot scripts itself; set the kernel arguments that this one adds")
		}
	}
	if dir := s.packagedDir(); dir != "" {
		s.useStockFiles(path.Dir(dir) + "/bmc")
	}
	if files := s.root.first(s.dataDirs("wwfilesdir", "files")...); files != "" && len(s.root.list(files)) > 0 {
		note(files, "files that nodes download from Warewulf's server; put them into an overlay or on a web server")
	}
}

// objects returns all nodes and profiles, in no order.
func (s *Site) objects() []*node {
	return slices.AppendSeq(slices.Collect(maps.Values(s.conf.Nodes)), maps.Values(s.conf.Profiles))
}

// profilesOf returns the profiles of a node in the order in which Warewulf applies them.
func (s *Site) profilesOf(n *node) []string {
	var names []string
	seen := map[string]bool{}
	var add func(*node)
	add = func(n *node) {
		for _, name := range words(n.Profiles, ", ") {
			if seen[name.text] {
				continue
			}
			seen[name.text] = true
			if p := s.conf.Profiles[name.text]; p != nil {
				add(p)
				names = append(names, name.text)
			}
		}
	}
	add(n)
	return slices.DeleteFunc(names, func(name string) bool { return seen["~"+name] })
}

// layersOf returns the profiles of a node, and then the node.
func (s *Site) layersOf(n *node) []*node {
	var all []*node
	for _, name := range s.profilesOf(n) {
		all = append(all, s.conf.Profiles[name])
	}
	return append(all, n)
}

// noteEngines notes where the container engines of an image keep their layers, since Warewulf's root is no overlayfs.
func (s *Site) noteEngines(image migrate.Image) {
	for _, e := range engines.Find(rootDir(image.Path).path) {
		s.report.Add(migrate.Changed, image.Path, 0, fleet.Ref{}, "", e.Name+" cannot keep layers on an overlayfs, "+
			"so nodes mount RAM on its directories; to use local disks, set scratch and container_storage")
	}
}
