// Package nodetime finds the time zone and the time servers of a node. It also has the configuration with which
// chronyd on controllers serves time to nodes.
package nodetime

import (
	_ "embed"
	"net/netip"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/tagvalue"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// ZoneDir is where images have the time zone database.
const ZoneDir = "/usr/share/zoneinfo/"

// zoneList stands in for a controller's own database, so that all controllers accept the same names.
//
//go:embed zones.txt
var zoneList string

var zones = sync.OnceValue(func() []string {
	isComment := func(line string) bool { return strings.HasPrefix(line, "#") }
	return slices.DeleteFunc(strings.Split(strings.TrimSpace(zoneList), "\n"), isComment)
})

// Zone returns the time zone of the tag localtime, or "".
func Zone(tags map[string]string) (string, tagvalue.Faults) {
	zone := tags["localtime"]
	// These two directories have all zones again, without and with leap seconds.
	name := strings.TrimPrefix(zone, "posix/")
	if name == zone {
		name = strings.TrimPrefix(zone, "right/")
	}
	if zone == "" || slices.Contains(zones(), name) {
		return zone, nil
	}
	hint := phrase.Hint(name, zones())
	city := strings.ReplaceAll(path.Base(name), " ", "_")
	if i := slices.IndexFunc(zones(), func(z string) bool { return strings.EqualFold(path.Base(z), city) }); i >= 0 {
		hint = "; did you mean " + zones()[i] + "?"
	}
	r := tagvalue.Reader{Field: "tags.localtime"}
	r.Fail("%.80q is no time zone; want a name that timedatectl list-timezones prints%s", zone, hint)
	return "", r.Faults
}

// hostName matches a name whose last label is no number: that would be a mistyped address.
var hostName = regexp.MustCompile(`^(\w[\w-]*\.)*(\d[\w-]*)?[A-Za-z][\w-]*\.?$`)

// chronyWords are what people copy from a chrony.conf along with a server. They would be taken for further servers.
var chronyWords = []string{"burst", "iburst", "maxpoll", "minpoll", "nts", "pool", "prefer", "trust"}

// Servers returns the names and addresses in the tags ntp_server and ntp_servers, each once.
func Servers(tags map[string]string) (servers []string, faults tagvalue.Faults) {
	for _, tag := range []string{"ntp_server", "ntp_servers"} {
		r := tagvalue.Reader{Field: "tags." + tag}
		words := tagvalue.Words(tags[tag])
		for _, s := range words {
			switch {
			case len(words) > 1 && slices.Contains(chronyWords, s):
				r.Fail("%q is a word of chrony.conf; want only servers, separated by commas", s)
			case !isHost(s):
				r.Fail("%.80q is neither a host name nor an IP address; want servers, separated by commas", s)
			case !slices.Contains(servers, s):
				servers = append(servers, s)
			}
		}
		faults = append(faults, r.Faults...)
	}
	return servers, faults
}

func isHost(s string) bool {
	if a, err := netip.ParseAddr(s); err == nil {
		return a.Zone() == "" || hostName.MatchString(a.Zone())
	}
	return len(s) <= 254 && hostName.MatchString(s)
}

// HasOwnServers reports whether tags name time servers, which then win against the cluster's controller_time.
func HasOwnServers(tags map[string]string) bool {
	servers, faults := Servers(tags)
	return len(servers) > 0 || len(faults) > 0
}

// ServersOf returns the time servers of a node on a network: those of its tags, or else with controller_time all
// controllers that it reaches. reach is as fleet.Addresses.Reach.
func ServersOf(
	s fleet.State, tags map[string]string, on fleet.Network,
	reach func(fleet.Controller, fleet.Network) (fleet.Controller, bool),
) ([]string, tagvalue.Faults) {
	if !s.ControllerTime() || HasOwnServers(tags) {
		return Servers(tags)
	}
	cluster, _ := s.Cluster()
	var reached, all []string
	for _, c := range cluster.Controllers {
		if there, ok := reach(c, on); ok {
			reached = append(reached, there.Address.String())
		}
		all = append(all, c.Address.String())
	}
	if reached == nil { // it may boot from another interface
		return all, nil
	}
	return reached, nil
}
