package bootnet

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/vishvananda/netlink"

	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

// temporaryName is the name of a port between its old name and its new one.
const temporaryName = "samara-rename"

// rename gives a port that is down a name. Another port that has this name gets the old one of l.
//
// The port is renamed even if it has the name already. That marks the name as chosen (name_assign_type), so that udev
// keeps it: from Linux 6.2 on, udev can rename a port that is up.
func rename(l netlink.Link, name string) error {
	old := l.Attrs().Name
	if err := netlink.LinkSetName(l, temporaryName); err != nil {
		return err
	}
	if other, err := netlink.LinkByName(name); err == nil && other.Attrs().Flags&net.FlagLoopback == 0 {
		if err := errors.Join(netlink.LinkSetDown(other), netlink.LinkSetName(other, old)); err != nil {
			return errors.Join(fmt.Errorf("another port has it: %w", err), netlink.LinkSetName(l, old))
		}
	}
	if err := netlink.LinkSetName(l, name); err != nil {
		return errors.Join(err, netlink.LinkSetName(l, old))
	}
	return nil
}

// chooseName returns which of the names of a bond's ports belongs to the port that is called current in the sysfs at
// sys. udev gives the other ports their names later, so this one must not take a name that udev has for another.
func chooseName(sys, current string, names []string) string {
	for _, fits := range []func(string) bool{
		func(name string) bool { return name == current },
		func(name string) bool { return describesPort(sys, current, name) },
		func(name string) bool { return !predictableName.MatchString(name) },
	} {
		if at := slices.IndexFunc(names, fits); at >= 0 {
			return names[at]
		}
	}
	return names[0]
}

// predictableName matches the names of Ethernet ports in systemd.net-naming-scheme(7).
var predictableName = regexp.MustCompile(`^en(?:x(?P<mac>[0-9a-f]{12})|` +
	`(?:o(?P<index>\d+)|(?:P(?P<domain>\d+))?(?:s(?P<slot>\d+)|p(?P<bus>\d+)s(?P<device>\d+))(?:f(?P<function>\d+))?)` +
	`(?:n(?P<portName>\w+)|d(?P<port>\d+))?)$`)

// describesPort reports whether name is a predictable name, and all that it says is true of a port. Which parts a name
// has depends on the version of udev, so the name is checked and not computed.
func describesPort(sys, current, name string) bool {
	parts := predictableName.FindStringSubmatch(name)
	if parts == nil {
		return false
	}
	facts := portFacts(sys, current)
	for i, fact := range predictableName.SubexpNames() {
		if i > 0 && parts[i] != "" && parts[i] != facts[fact] {
			return false
		}
	}
	return true
}

// portFacts returns what sysfs says of a port, by the names of the groups of predictableName.
func portFacts(sys, name string) map[string]string {
	port, _ := filepath.EvalSymlinks(filepath.Join(sys, "class/net", name))
	facts := map[string]string{
		"mac":      strings.ReplaceAll(sysfs.Text(port, "address"), ":", ""),
		"portName": sysfs.Text(port, "phys_port_name"),
		"port":     sysfs.Text(port, "dev_port"),
	}
	slots := sysfs.Glob(sys, "bus/pci/slots/*")
	for dir := port; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		var domain, bus, device, function int
		if _, err := fmt.Sscanf(filepath.Base(dir), "%x:%x:%x.%d", &domain, &bus, &device, &function); err != nil {
			continue
		}
		if facts["bus"] == "" { // the card; the others are bridges above it
			facts["domain"], facts["bus"] = strconv.Itoa(domain), strconv.Itoa(bus)
			facts["device"], facts["function"] = strconv.Itoa(device), strconv.Itoa(function)
			facts["index"] = cmp.Or(sysfs.Text(dir, "acpi_index"), sysfs.Text(dir, "index"))
			facts["slot"] = sysfs.Text(dir, "firmware_node/sun")
		}
		for _, slot := range slots {
			if facts["slot"] == "" && strings.HasPrefix(filepath.Base(dir), sysfs.Text(slot, "address")+".") {
				facts["slot"] = filepath.Base(slot)
			}
		}
	}
	return facts
}
