// Package inventory reads nodes from hosts files and CSV files.
package inventory

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config"
)

// A Node is what a file has of one node.
type Node struct {
	Name     string
	Position config.Position
	Fields   []Field
}

// A Field is a field and its value, as fleet.Node.Set takes them.
type Field struct{ Path, Value string }

// ParseHosts reads a file in the format of /etc/hosts: of each line the address and the first name. If n1 has a line, n1-ib0 is its
// interface ib0, and n1-bmc or n1-ipmi is its BMC. If only is not empty, other nodes are left out. It also returns what is wrong with
// lines that it leaves out.
func ParseHosts(f config.File, only []string) ([]Node, config.ParseErrors) {
	type host struct {
		name    string
		address netip.Addr
		at      config.Position
	}
	var hosts []host
	var faults config.ParseErrors
	known := map[string]bool{}
	for i, line := range strings.Split(string(f.Data), "\n") {
		at := config.Position{File: f.Name, Line: i + 1, Column: 1}
		line, _, _ = strings.Cut(line, "#")
		words := strings.Fields(line)
		if len(words) == 0 {
			continue
		}
		a, err := netip.ParseAddr(words[0])
		if err != nil || len(words) < 2 {
			faults = append(faults, config.ParseError{Position: at, Message: "want an address and names"})
		} else if a = a.Unmap(); a.IsGlobalUnicast() {
			name, _, _ := strings.Cut(strings.ToLower(words[1]), ".")
			known[name] = true
			hosts = append(hosts, host{name, a, at})
		}
	}
	wanted := make(map[string]bool, len(only))
	for _, name := range only {
		wanted[name] = true
	}
	var nodes []Node
	index := map[string]int{}
	for _, h := range hosts {
		path := "interfaces.default.ip"
		if i := strings.LastIndexByte(h.name, '-'); i > 0 && known[h.name[:i]] {
			part := h.name[i+1:]
			h.name, path = h.name[:i], "interfaces."+part+".ip"
			if slices.Contains([]string{"bmc", "ipmi", "ilo", "idrac", "drac", "imm", "oob"}, part) {
				path = "bmc.address"
			}
		}
		if !h.address.Is4() && path != "bmc.address" {
			path += "6"
		}
		if len(only) > 0 && !wanted[h.name] {
			continue
		}
		if err := fleet.CheckName("node", h.name); err != nil {
			faults = append(faults, config.ParseError{Position: h.at, Message: err.Error()})
			continue
		}
		i, ok := index[h.name]
		if !ok {
			i = len(nodes)
			index[h.name] = i
			nodes = append(nodes, Node{Name: h.name, Position: h.at})
		}
		if slices.ContainsFunc(nodes[i].Fields, func(f Field) bool { return f.Path == path }) {
			faults = append(faults, config.ParseError{Position: h.at, Message: fmt.Sprintf("node %s has another address already; name this one %s-ib0, or the like", h.name, h.name)})
			continue
		}
		nodes[i].Fields = append(nodes[i].Fields, Field{path, h.address.String()})
	}
	return nodes, faults
}
