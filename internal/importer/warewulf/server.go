package warewulf

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config"
	"github.com/samara-hpc/samara/internal/config/hostnames"
	"github.com/samara-hpc/samara/internal/importer/migrate"
	"github.com/samara-hpc/samara/internal/lib/orderedset"
	"github.com/samara-hpc/samara/internal/lib/textfile"
	"github.com/samara-hpc/samara/internal/overlay"
)

// What nodes and templates know of the Warewulf server itself: its names, its files and its configuration.

// serverAlias is the name that Warewulf's hosts file gives the server beside its host name.
const serverAlias = "warewulf"

// hasDisk reports whether s.root is the root of the server's disk, or of a copy of it. Otherwise only a directory of
// the server is here, and the files around it are those of another machine.
func (s *Site) hasDisk() bool {
	return s.prefix != s.confDir && (s.prefix == "" || s.prefix == "/usr/local" || strings.HasPrefix(s.prefix, "/opt/"))
}

// IsPartial reports whether the directory may lack files that the server has outside those of Warewulf.
func (s *Site) IsPartial() bool { return !s.hasDisk() || !s.root.has("/usr") }

// IncludedFile returns where the file is on this machine that a template includes by an absolute path. It returns "" if
// that is not known, because the site is not on the disk of its server.
func (s *Site) IncludedFile(name string) string {
	if below, ok := strings.CutPrefix(name, "/etc/warewulf/"); ok {
		return s.root.path(path.Join(s.confDir, below))
	}
	if !s.hasDisk() {
		return ""
	}
	return s.root.path(name)
}

// LinkTarget returns what a path of the server stands for once all links are followed; false if it is not here.
func (s *Site) LinkTarget(name string) (string, bool) {
	target := s.root.path(name)
	if _, err := os.Stat(target); err != nil || !s.hasDisk() {
		return "", false
	}
	return path.Join("/", strings.TrimPrefix(target, string(s.root))), true
}

// WithLinks returns the site with the targets of the links that its templates read, by path.
func (s *Site) WithLinks(links map[string]string) *Site {
	with := *s
	with.links = links
	return &with
}

// readText returns a small file of the server, or "" if it cannot be read.
func (d rootDir) readText(name string) string {
	if info, err := os.Stat(d.path(name)); err != nil || !info.Mode().IsRegular() {
		return ""
	}
	text, _ := textfile.Load(d.path(name), config.MaxSize)
	return text.Content
}

// hostNames returns the names of the server in its files, first the one that templates get as .BuildHost.
func (s *Site) hostNames() []string {
	var names []string
	if s.hasDisk() {
		for _, file := range []string{"/etc/hostname", "/etc/hosts"} {
			for line := range strings.Lines(s.root.readText(file)) {
				line, _, _ = strings.Cut(line, "#")
				if fields := strings.Fields(line); len(fields) == 1 && file == "/etc/hostname" {
					names = append(names, fields[0])
				} else if len(fields) > 1 && slices.Contains(s.addresses(), addressIn(value{text: fields[0]})) {
					names = append(names, fields[1:]...)
				}
			}
		}
	}
	return slices.DeleteFunc(append(names, s.server.Fqdn.text), func(name string) bool {
		return name == "" || hostnames.IsLocal(name)
	})
}

// addresses returns those of the server, first s.Server.
func (s *Site) addresses() []netip.Addr {
	all := slices.Compact([]netip.Addr{s.ipv4.address, s.ipv6.address})
	return slices.DeleteFunc(all, func(a netip.Addr) bool { return !a.IsValid() })
}

// addServerNames adds DNS records for the names by which nodes reach the server, which is often their NFS server.
func (e *editor) addServerNames() {
	const field = "dns.records"
	at := migrate.Position{File: e.serverFile, Line: cmp.Or(e.server.Ipaddr.line, e.server.Ipaddr6.line)}
	if !e.Server.IsValid() {
		e.Note(migrate.NotTaken, at, fleet.Ref{}, "ipaddr", "without the server's address, its name "+serverAlias+
			" does not resolve; add the record '"+serverAlias+" A ADDRESS': samara cluster set --dns-record RECORD")
		return
	}
	names := []string{serverAlias}
	for _, name := range e.hostNames() {
		names = orderedset.Add(names, strings.ToLower(name))
	}
	if len(e.hostNames()) == 0 {
		e.Note(migrate.NotTaken, at, fleet.Ref{}, field, fmt.Sprintf("the server's host name is not in these files; "+
			"if nodes use it, add the record 'NAME %s %s': samara cluster set --dns-record RECORD",
			migrate.RecordType(e.Server), e.Server))
	}
	for _, address := range e.addresses() {
		kind := migrate.RecordType(address)
		var added []string
		for _, name := range names {
			record := fmt.Sprintf("%s %s %s", name, kind, address)
			switch owner, isSame := e.ownerOf(name, kind, address); {
			case isSame:
			case owner != "":
				e.Note(migrate.NotTaken, at, fleet.Ref{}, field, record+": the name is that of "+owner)
			case e.AddRecord(at, record):
				added = append(added, name)
			}
		}
		if len(added) > 0 {
			e.Note(migrate.Changed, at, fleet.Ref{}, field, fmt.Sprintf("the old server, %s, keeps its names: %s",
				address, strings.Join(added, " ")))
		}
	}
}

// ownerOf returns what has a host name in the cluster, or "", and whether the name stands for the address there.
func (e *editor) ownerOf(name, kind string, address netip.Addr) (owner string, isSame bool) {
	cluster, _ := e.State.Cluster()
	if c, ok := cluster.Controller(name); ok {
		return "controller " + name, c.Address == address
	}
	n, isNode := e.State.Node(name)
	if imported := e.Nodes[name]; imported != nil {
		n, isNode = *imported, true
	}
	if isNode {
		has := func(i fleet.Interface) bool { return i.HasAddress(address) }
		return "node " + name, slices.ContainsFunc(n.Interfaces, has)
	}
	for _, record := range e.State.Services().DNS.Records {
		f := strings.Fields(strings.ToUpper(record))
		if len(f) == 3 && strings.EqualFold(f[0], name) && (f[1] == kind || f[1] == "CNAME") {
			owner, isSame = fmt.Sprintf("the record %q", record), isSame || strings.EqualFold(f[2], address.String())
		}
	}
	return owner, isSame
}

// describeServer gives the site's templates what they read in Warewulf and no setting has: warewulf.conf, the server's
// name and links, and the names that the import has changed.
func (e *editor) describeServer() {
	p := e.Profiles[defaultsProfile]
	if p == nil || !slices.ContainsFunc(e.Overlays, Overlay.HasTemplates) {
		return
	}
	profiles := e.oldNames(fleet.ObjectProfile)
	own := slices.Collect(maps.Values(e.newNames[fleet.ObjectProfile]))
	for name := range e.Profiles {
		if !slices.Contains(own, name) {
			profiles[name] = "" // a part that the import has split off, which templates do not see
		}
	}
	names := map[string]any{"interfaces": e.oldNames("interface"), "images": e.oldNames("image"), "profiles": profiles}
	about := map[string]any{"names": names}
	if names := e.hostNames(); len(names) > 0 {
		about["hostname"] = names[0]
	}
	if e.hasFullNames {
		about["full_names"] = true
	}
	if len(e.links) > 0 {
		about["links"] = e.links
	}
	conf, err := e.serverConf()
	if err != nil {
		e.Reject(migrate.Position{File: e.serverFile}, fleet.Ref{}, "", fmt.Errorf("templates cannot read it: %w", err))
	}
	about["conf"] = conf
	text, _ := json.Marshal(about) // it has only what JSON has
	e.set(fleet.Object{Profile: p}, setting{"resources.*", value{text: string(text)}}, overlay.WarewulfResource)
}

// oldNames returns the names in Warewulf of the objects of a kind that are renamed, by their new names.
func (s *Site) oldNames(kind string) map[string]string {
	all := map[string]string{}
	for oldName, name := range s.newNames[kind] {
		if name != oldName {
			all[name] = oldName
		}
	}
	return all
}

// serverConf returns warewulf.conf as JSON has it, with the paths that are built into Warewulf's programs. With an
// error it returns only those.
func (s *Site) serverConf() (conf map[string]any, err error) {
	if s.serverDocument != nil {
		var r fleet.Resource
		if r, err = config.ParseResource(s.serverDocument); err == nil {
			conf, _ = r.Value().(map[string]any)
		}
	}
	if conf == nil {
		conf = map[string]any{}
	}
	paths := map[string]string{}
	if s.hasDisk() {
		paths["sysconfdir"], paths["wwoverlaydir"], paths["wwchrootdir"] = s.prefix+"/etc", s.overlayDir(), s.chrootDir()
	}
	for key, v := range s.server.Paths {
		paths[key] = v.text
	}
	maps.DeleteFunc(paths, func(_, dir string) bool { return dir == "" })
	conf["paths"] = paths
	return conf, err
}
