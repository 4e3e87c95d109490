package fleet

import (
	"slices"
	"strings"
)

// Keys of State.ports are a node's own switch port in lower case, 0, and the node's name.

func portPrefix(port string) []byte { return append([]byte(strings.ToLower(port)), 0) }

// NodesAtPort returns the sorted names of the nodes with a switch port, their own or that of a profile. Case is
// ignored. It looks at no other node.
func (s State) NodesAtPort(port string) []string {
	if port == "" {
		return nil
	}
	names := slices.Collect(s.ports.under(portPrefix(port)))
	for p := range s.profiles.all() {
		if !strings.EqualFold(p.SwitchPort, port) {
			continue
		}
		for _, name := range s.NodesUsing(p.Name) {
			n, _ := s.Node(name)
			if strings.EqualFold(lastValue(s, n, func(s Settings) string { return s.SwitchPort }), port) {
				names = append(names, name)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// withNode returns s with n in the place of the node with a name, and keeps the index of switch ports. nil deletes the
// node.
func (s State) withNode(name string, n *Node) State {
	var was, is string
	if old, ok := s.nodes.get([]byte(name)); ok {
		was = old.SwitchPort
	}
	if n != nil {
		is = n.SwitchPort
	}
	if was != is && was != "" {
		s.ports = s.ports.drop(append(portPrefix(was), name...))
	}
	if was != is && is != "" {
		s.ports = s.ports.put(append(portPrefix(is), name...), name)
	}
	s.nodes = replaced(s.nodes, []byte(name), n)
	return s
}
