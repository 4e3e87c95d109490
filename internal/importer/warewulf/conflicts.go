package warewulf

import (
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/importer/migrate"
	"github.com/samara-hpc/samara/internal/lib/rootpath"
	"github.com/samara-hpc/samara/internal/overlay/overlaydir"
)

// networkDirs are the default overlays for network services, by the directories that those services read.
var networkDirs = map[string]string{
	"/etc/NetworkManager/system-connections": "NetworkManager",
	"/etc/sysconfig/network-scripts":         "NetworkManager",
	"/etc/systemd/network":                   "systemd.networkd",
	"/etc/netplan":                           "netplan",
}

// noteConflicts notes files of the site that are imported as they are, but conflict with what Samara gives nodes.
func (s *Site) noteConflicts() {
	renamesNodes := false
	for oldName, name := range s.newNames[fleet.ObjectNode] {
		_, keepsName := migrate.FullName(oldName, name) // in templates
		renamesNodes = renamesNodes || oldName != name && !keepsName
	}
	for _, o := range s.Overlays {
		s.noteUnits(rootDir(overlaydir.Root(o.Path)))
		var texts []string
		for _, file := range o.files {
			made := strings.TrimSuffix(file, fleet.TemplateSuffix)
			switch service := networkDirs[path.Dir(file)]; {
			case made == "/etc/ssh/ssh_host_ed25519_key", made == "/etc/ssh/ssh_host_ecdsa_key":
				texts = append(texts, "its SSH host keys replace those that the cluster gives each node, "+
					"and that controllers expect")
			case file == "/etc/hosts.ww" && renamesNodes:
				texts = append(texts, "its /etc/hosts has only the new names of renamed nodes; "+
					"that of Samara's overlay hosts also has the old ones")
			case service != "" && path.Ext(made) != ".link" && !isOfWarewulf(o.source) &&
				!s.copyReplaces(o.source, service):
				texts = append(texts, fmt.Sprintf("it has network configuration, and so has the overlay %s, which "+
					"all nodes have here; to switch that off, add ~%[1]s to system_overlays", service))
			}
		}
		slices.Sort(texts)
		for _, text := range slices.Compact(texts) {
			s.report.Add(migrate.Changed, o.Path, 0, fleet.Ref{}, "", text)
		}
	}
}

// needsClient matches the dependencies with which a unit of systemd does not start if wwclient is missing.
var needsClient = regexp.MustCompile(`(?m)^[ \t]*(Requires|Requisite|BindsTo)[ \t]*=.*\bwwclient\.service`)

// noteUnits notes the units and drop-ins of an image or overlay that need Warewulf's client.
func (s *Site) noteUnits(root rootDir) {
	for _, pattern := range []string{"etc/systemd/system/*", "etc/systemd/system/*.d/*", "usr/lib/systemd/system/*"} {
		files, _ := fs.Glob(rootpath.FS(root), pattern) // the patterns are valid
		for _, file := range files {
			if needsClient.MatchString(root.readText("/" + file)) {
				s.report.Add(migrate.NotTaken, root.path("/"+file), 0, fleet.Ref{}, "", "the unit will not start, "+
					"because it requires wwclient.service, which nodes do not have here; remove that dependency")
			}
		}
	}
}
