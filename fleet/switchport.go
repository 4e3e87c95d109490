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

// withNode returns s with n in the place of the node with a name, and keeps the indexes of switch ports and UUIDs. nil
// deletes the node.
func (s State) withNode(name string, n *Node) State {
	var was, is struct{ port, uuid string }
	if old, ok := s.nodes.get([]byte(name)); ok {
		was.port, was.uuid = old.SwitchPort, old.UUID
	}
	if n != nil {
		is.port, is.uuid = n.SwitchPort, n.UUID
	}
	s.ports, s.uuids = reindex(s.ports, name, was.port, is.port), reindex(s.uuids, name, was.uuid, is.uuid)
	s.nodes = replaced(s.nodes, []byte(name), n)
	return s
}

// reindex moves a node from one value of an index to another. "" is no value.
func reindex(index tree[string], node, was, is string) tree[string] {
	if was != is && was != "" {
		index = index.drop(append(portPrefix(was), node...))
	}
	if was != is && is != "" {
		index = index.put(append(portPrefix(is), node...), node)
	}
	return index
}
