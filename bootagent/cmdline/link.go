package cmdline

import (
	"fmt"
	"strconv"
	"strings"
)

// The kinds of a Link, as the kernel calls them.
const (
	Bond   = "bond"
	Bridge = "bridge"
	VLAN   = "vlan"
)

// A Link is a device on top of the boot port. The argument samara.links lists them from the port upwards:
//
//	bond:bond0:mode=802.3ad:miimon=100,vlan:bond0.321:321,bridge:br0
type Link struct {
	Kind, Name string
	VLAN       int      // the ID
	Options    []string // a bond's options as NAME=VALUE, named like its files in sysfs
}

// maxLinks limits samara.links.
const maxLinks = 8

// Module returns the kernel module for the link's kind.
func (l Link) Module() string {
	return map[string]string{Bond: "bonding", Bridge: "bridge", VLAN: "8021q"}[l.Kind]
}

func parseLinks(value string) (links []Link, err error) {
	for text := range strings.SplitSeq(value, ",") {
		fields := strings.Split(text, ":")
		if len(fields) < 2 || fields[1] == "" || strings.Contains(text, "/") || len(links) == maxLinks {
			return nil, fmt.Errorf("%q: want at most %d of KIND:NAME[:OPTION...]", value, maxLinks)
		}
		l := Link{Kind: fields[0], Name: fields[1]}
		switch options := fields[2:]; {
		case l.Kind == Bond:
			l.Options = options
		case l.Kind == VLAN && len(options) == 1:
			if l.VLAN, err = strconv.Atoi(options[0]); err != nil || l.VLAN < 1 || l.VLAN > 4094 {
				return nil, fmt.Errorf("%q: want a VLAN ID from 1 to 4094", text)
			}
		case l.Kind != Bridge || len(options) > 0:
			return nil, fmt.Errorf("%q: want bond:NAME[:OPTION...], bridge:NAME or vlan:NAME:ID", text)
		}
		links = append(links, l)
	}
	return links, nil
}
