// Package cmdline reads Samara's arguments on the kernel command line, which the boot script sets.
package cmdline

import (
	"encoding/hex"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/orderedset"
)

// Args are the arguments. A missing one is the zero value.
type Args struct {
	Controllers []netip.AddrPort // samara.ctl: control ports
	Pin         string           // samara.ca: SHA-256 of the cluster authority's key, in hexadecimal
	Image       fleet.ImageRef   // samara.image: the image version that the kernel belongs to
	Config      fleet.Revision   // samara.config: at which the node is held
	HTTP        netip.AddrPort   // samara.http: boot service of the controller that wrote the boot script
	Peers       []netip.AddrPort // samara.peers: swarm ports of nodes that have the agent, if the initramfs does not
	Fallback    []netip.AddrPort // samara.fallback: boot services that have it, too
	Time        time.Time        // samara.time: when it wrote it, by its clock
	BootMAC     fleet.MAC        // BOOTIF: the boot interface
	BootNames   []string         // samara.ifname: the name to give it, or the names of a bond's ports
	Subnet      netip.Prefix     // samara.subnet: the boot network; without it the node boots over IPv4
	Gateway     netip.Addr       // samara.gateway: only for IPv6, since DHCPv6 has no gateway
	MTU         int              // samara.mtu: only for IPv6, since DHCPv6 has no MTU
	Links       []Link           // samara.links: the devices from the boot port up to the one with the address
	Init        string           // init
	Rescue      bool             // samara.rescue
	Drivers     Drivers          // rd.driver.blacklist, rd.driver.pre and rd.driver.post
}

// maxAddresses limits the lists of addresses.
const maxAddresses = 16

// Read reads the command line of the running kernel.
func Read() (Args, error) {
	text, err := os.ReadFile("/proc/cmdline")
	if err != nil {
		return Args{}, fmt.Errorf("read the kernel command line: %w", err)
	}
	return Parse(string(text))
}

// Parse reads a kernel command line. The last of repeated arguments wins. With an error it returns the valid
// arguments, so that samara.rescue works on a malformed line.
func Parse(text string) (Args, error) {
	var c Args
	var problems []error
	for _, arg := range Split(text) {
		key, value, _ := strings.Cut(arg, "=")
		var err error
		switch key {
		case "samara.ctl":
			c.Controllers, err = parseAddresses(value)
		case "samara.peers":
			c.Peers, err = parseAddresses(value)
		case "samara.fallback":
			c.Fallback, err = parseAddresses(value)
		case "samara.ca":
			c.Pin, err = parsePin(value)
		case "samara.image":
			c.Image, err = parseImage(value)
		case "samara.config":
			_, err = fmt.Sscan(value, &c.Config)
		case "samara.http":
			c.HTTP, err = netip.ParseAddrPort(value)
		case "samara.time":
			var seconds int64
			seconds, err = strconv.ParseInt(value, 10, 64)
			c.Time = time.Unix(seconds, 0)
		case "BOOTIF":
			c.BootMAC, err = parseBootif(value)
		case "samara.ifname":
			c.BootNames = strings.FieldsFunc(value, func(r rune) bool { return r == ',' })
		case "samara.subnet":
			c.Subnet, err = netip.ParsePrefix(value)
		case "samara.gateway":
			c.Gateway, err = netip.ParseAddr(value)
		case "samara.mtu":
			c.MTU, err = strconv.Atoi(value)
		case "samara.links":
			c.Links, err = parseLinks(value)
		case "init":
			c.Init = value
		case "samara.rescue":
			c.Rescue = true
		default:
			c.Drivers.add(key, value)
		}
		if err != nil {
			problems = append(problems, fmt.Errorf("%s: %w", key, err))
		}
	}
	for key, missing := range map[string]bool{"samara.ctl": c.Controllers == nil, "samara.ca": c.Pin == "", "samara.image": c.Image.IsZero()} {
		if missing {
			problems = append(problems, fmt.Errorf("missing or invalid %s", key))
		}
	}
	if problems != nil {
		slices.SortFunc(problems, func(a, b error) int { return strings.Compare(a.Error(), b.Error()) })
		return c, fmt.Errorf("kernel command line: %w; boot this machine through a Samara controller", joinErrors(problems))
	}
	return c, nil
}

// Split splits at white space outside of double quotes, and removes the quotes, as the kernel does.
func Split(text string) []string {
	var args []string
	var arg strings.Builder
	quoted, inArg := false, false
	for _, r := range text {
		switch {
		case r == '"':
			quoted, inArg = !quoted, true
		case !quoted && (r == ' ' || r == '\t' || r == '\n' || r == '\r'):
			if inArg {
				args = append(args, arg.String())
			}
			arg.Reset()
			inArg = false
		default:
			arg.WriteRune(r)
			inArg = true
		}
	}
	if inArg {
		args = append(args, arg.String())
	}
	return args
}

func parseAddresses(value string) ([]netip.AddrPort, error) {
	fields := strings.Split(value, ",")
	if len(fields) > maxAddresses {
		return nil, fmt.Errorf("%d addresses, at most %d", len(fields), maxAddresses)
	}
	var list []netip.AddrPort
	for _, f := range fields {
		a, err := netip.ParseAddrPort(f)
		if err != nil || a.Port() == 0 || a.Addr().IsUnspecified() {
			return nil, fmt.Errorf("%q: want IP:PORT", f)
		}
		list = orderedset.Add(list, a)
	}
	return list, nil
}

func parsePin(value string) (string, error) {
	if sum, err := hex.DecodeString(value); err != nil || len(sum) != 32 {
		return "", fmt.Errorf("%q: want 64 hexadecimal digits", value)
	}
	return strings.ToLower(value), nil
}

func parseImage(value string) (fleet.ImageRef, error) {
	ref, err := fleet.ParseImageRef(value)
	if err == nil && ref.Version == 0 {
		err = fmt.Errorf("%q: want NAME:VERSION", value)
	}
	if err != nil {
		return fleet.ImageRef{}, err
	}
	return ref, nil
}

// parseBootif reads a MAC, with or without PXELINUX's hardware type: "01-52-54-00-12-34-56".
func parseBootif(value string) (fleet.MAC, error) {
	if len(value) == len("01-52-54-00-12-34-56") {
		if value[:2] != "01" {
			return fleet.MAC{}, fmt.Errorf("%q: hardware type %s is not Ethernet (01)", value, value[:2])
		}
		value = value[3:]
	}
	return fleet.ParseMAC(value)
}

// joinErrors joins errors on one line, unlike errors.Join.
func joinErrors(errs []error) error {
	if len(errs) == 1 {
		return errs[0]
	}
	var text []string
	for _, err := range errs {
		text = append(text, err.Error())
	}
	return errors.New(strings.Join(text, "; "))
}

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
