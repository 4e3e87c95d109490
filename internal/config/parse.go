package config

import (
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// The bounds of one Parse, beside MaxSize and those of ParseYAML. A range counts for each of its nodes.
const (
	maxObjects = 256 << 10
	maxValues  = 16 << 20    // keys and values
	maxText    = 4 * MaxSize // bytes of them
)

// A section is one key of a document, and the kind of the objects in it.
type section struct {
	name, kind string
	alias      string // another name
	schema     func(schema) *mappingSchema
}

// sections returns the sections in the order in which their objects are read: ranges of nodes need the networks.
func sections() []section {
	return []section{
		{"networks", fleet.ObjectNetwork, "", func(s schema) *mappingSchema { return s.network }},
		{"cluster", fleet.ObjectCluster, "", func(s schema) *mappingSchema { return s.cluster }},
		{"nodeprofiles", fleet.ObjectProfile, "profiles", func(s schema) *mappingSchema { return s.profile }},
		{"nodes", fleet.ObjectNode, "", func(s schema) *mappingSchema { return s.node }},
	}
}

const sectionNames = "nodeprofiles, nodes, networks and cluster"

// sectionName returns the name of the section that a key means, or the key if there is none.
func sectionName(key string) string {
	for _, s := range sections() {
		if key == s.alias {
			return s.name
		}
	}
	return key
}

// Parse reads all documents of files as one. On errors it returns ParseErrors and no Documents.
//
// A node's key can be a list of names as package hostlist has them, such as n[001-100]. All of them get the same fields, but
// an address of an interface or of a BMC is that of the first node, and is counted up for the others: see
// fleet.ConsecutiveAddresses. The network is the one of these files that has the address, or else follows from the netmask.
func Parse(files ...File) (Documents, error) {
	s, err := newSchema()
	if err != nil {
		return Documents{}, err
	}
	p := &parser{schema: s, files: files, docs: Documents{locations: map[fleet.Ref]*location{}}, subnets: map[netip.Prefix]int{}, objects: map[string][]objectNode{}}
	size := 0
	for i, f := range files {
		p.file = i
		if size += len(f.Data); size > MaxSize {
			p.addError(nil, fmt.Sprintf("with it the files have more than %d MiB; apply them a part at a time", MaxSize>>20), "")
			break
		}
		p.readFile(f)
	}
	if p.checkBounds() {
		p.docs.Nodes = slices.Grow(p.docs.Nodes, len(p.objects[fleet.ObjectNode])) // a node is large to move
		for _, sec := range sections() {
			for _, o := range p.objects[sec.kind] {
				p.readObjects(sec, o)
			}
		}
	}
	if len(p.errors) > 0 {
		return Documents{}, p.errors.sorted()
	}
	p.docs.sort()
	return p.docs, nil
}

// A parser is the state of one Parse.
type parser struct {
	schema  schema
	files   []File
	docs    Documents
	errors  ParseErrors
	objects map[string][]objectNode // to be read, by kind
	subnets map[netip.Prefix]int    // subnets to indexes in docs.Networks

	// While an object is read:
	file     int       // its file
	keyPath  []string  // the keys above the present node, as the file spells them
	names    []string  // those of them that users chose
	zeros    []string  // the paths of its numbers that are 0
	quiet    bool      // errors are dropped: the first node of the same range has had them
	location *location // of the object
}

// An objectNode is a key of a section and its value.
type objectNode struct {
	file       int
	section    string // as the file spells it
	key, value *yaml.Node
}

// readFile collects the objects in the documents of a file.
func (p *parser) readFile(f File) {
	for _, doc := range p.documents(f) {
		if doc.Kind != yaml.MappingNode {
			p.addError(doc, fmt.Sprintf("%s where the sections %s are wanted", describe(doc), sectionNames), "")
			continue
		}
		for key, value := range p.pairs(doc, sectionName) {
			p.readSection(key, value)
		}
	}
}

func (p *parser) readSection(key, value *yaml.Node) {
	all := sections()
	at := slices.IndexFunc(all, func(s section) bool { return s.name == sectionName(key.Value) })
	if at < 0 {
		names := make([]string, len(all))
		for i, s := range all {
			names[i] = s.name
		}
		suggestion := phrase.Nearest(key.Value, names)
		if suggestion == "" {
			suggestion = p.schema.suggest("", &mappingSchema{}, key.Value)
		}
		p.addError(key, fmt.Sprintf("unknown section %s; want %s", describe(key), sectionNames), suggestion)
		return
	}
	s := all[at]
	defer p.enter(key.Value)()
	switch {
	case !p.wantMapping(value):
	case s.kind == fleet.ObjectCluster:
		p.objects[s.kind] = append(p.objects[s.kind], objectNode{p.file, key.Value, key, value})
	default:
		for name, object := range p.pairs(value, sameKey) {
			p.objects[s.kind] = append(p.objects[s.kind], objectNode{p.file, key.Value, name, object})
		}
	}
}

// checkBounds counts what the objects stand for, before any range is expanded. It adds an error at the first object
// that exceeds a bound, and then returns false.
func (p *parser) checkBounds() bool {
	var objects, values, text int
	for _, sec := range sections() {
		for _, o := range p.objects[sec.kind] {
			count := 1
			if sec.kind == fleet.ObjectNode {
				count, _ = hostlist.Count(o.key.Value) // readObjects reports the error
			}
			v, t := countNodes(o.value)
			objects, values, text = objects+count, values+v*max(count, 1), text+t*count
			if objects <= maxObjects && values <= maxValues && text <= maxText {
				continue
			}
			excess := fmt.Sprintf("%d objects or %d values", maxObjects, maxValues)
			if text > maxText {
				excess = fmt.Sprintf("%d MiB of values", maxText>>20)
			}
			p.file, p.keyPath = o.file, []string{o.section, o.key.Value}
			p.addError(o.key, "with it there are more than "+excess+
				", those of a range counted for each node; apply fewer at a time", "")
			return false
		}
	}
	return true
}

// readObjects reads one object, or a range of nodes.
func (p *parser) readObjects(s section, o objectNode) {
	if p.errors.full() {
		return
	}
	p.file = o.file
	defer p.enter(o.section)()
	names := []string{""}
	if s.kind != fleet.ObjectCluster {
		defer p.enter(o.key.Value)()
		names[0] = o.key.Value
	}
	if s.kind == fleet.ObjectNode {
		var err error
		if names, err = hostlist.Expand(o.key.Value); err != nil {
			p.addError(o.key, err.Error(), "")
			return
		}
	}
	if !isNull(o.value) && !p.wantMapping(o.value) {
		return
	}
	p.location = &location{position: p.position(o.key)}
	for i, name := range names {
		if p.errors.full() {
			return
		}
		ref := fleet.Ref{Kind: s.kind, Name: name}
		if first, again := p.docs.locations[ref]; again {
			p.addError(o.key, fmt.Sprintf("%s is already defined at %s; define it in one place", ref, first.position), "")
			return
		}
		p.docs.locations[ref] = p.location
		p.quiet = i > 0
		p.readObject(s, name, o.value)
	}
	p.quiet = false
	if len(names) > 1 {
		p.countAddresses(p.docs.Nodes[len(p.docs.Nodes)-len(names):], o.key)
	}
}

// readObject reads one object and appends it to the documents.
func (p *parser) readObject(s section, name string, value *yaml.Node) {
	fields := s.schema(p.schema)
	p.zeros = nil
	switch s.kind {
	case fleet.ObjectNetwork:
		n := fleet.Network{Name: name}
		p.readMapping(fields, value, reflect.ValueOf(&n).Elem())
		p.subnets[n.Subnet] = len(p.docs.Networks)
		p.docs.Networks = append(p.docs.Networks, n)
	case fleet.ObjectProfile:
		n := fleet.Profile{Name: name}
		p.readMapping(fields, value, reflect.ValueOf(&n).Elem())
		n.Zeros = slices.Sorted(slices.Values(p.zeros))
		p.docs.Profiles = append(p.docs.Profiles, n)
	case fleet.ObjectNode:
		n := fleet.Node{Name: name}
		p.readMapping(fields, value, reflect.ValueOf(&n).Elem())
		n.Zeros = slices.Sorted(slices.Values(p.zeros))
		p.docs.Nodes = append(p.docs.Nodes, n)
	default:
		p.docs.Cluster = &fleet.ClusterSettings{}
		p.readMapping(fields, value, reflect.ValueOf(p.docs.Cluster).Elem())
	}
}

// countAddresses counts up the addresses of the nodes of a range, which were read alike.
func (p *parser) countAddresses(nodes []fleet.Node, key *yaml.Node) {
	first := nodes[0]
	for at, i := range first.Interfaces[:min(len(first.Interfaces), fleet.MaxInterfaces)] { // the state refuses more
		path := func(field string) string { return fleet.FieldPath(fleet.Field{Path: "interfaces.*." + field}, i.Name) }
		if i.MAC != (fleet.MAC{}) {
			p.addRangeError(key, i.Name, path("mac"), fmt.Sprintf("MAC address %s for each of %d nodes; give each node its own", i.MAC, len(nodes)))
		}
		p.countAddress(nodes, key, i.Name, path("ip"), i.Netmask, i.Gateway, func(n *fleet.Node) *netip.Addr { return &n.Interfaces[at].IP })
		p.countAddress(nodes, key, i.Name, path("ip6"), 0, i.Gateway6, func(n *fleet.Node) *netip.Addr { return &n.Interfaces[at].IP6 })
	}
	p.countAddress(nodes, key, "", "bmc.address", first.BMC.Netmask, first.BMC.Gateway, func(n *fleet.Node) *netip.Addr { return &n.BMC.Address })
}

func (p *parser) countAddress(nodes []fleet.Node, key *yaml.Node, part, path string, mask fleet.Netmask, gateway netip.Addr, field func(*fleet.Node) *netip.Addr) {
	first := *field(&nodes[0])
	if !first.IsValid() {
		return
	}
	without := []netip.Addr{gateway}
	var within netip.Prefix
	if net, ok := p.networkOf(first); ok {
		within = net.Subnet
		without = append(without, net.Gateway)
	} else if first.Is4() && mask > 0 {
		within = netip.PrefixFrom(first, int(mask))
	}
	all, err := fleet.ConsecutiveAddresses(first, len(nodes), within, without...)
	if err != nil {
		p.addRangeError(key, part, path, err.Error())
		return
	}
	from, to := first.AsSlice(), all[len(all)-1].AsSlice()
	if !within.IsValid() && first.Is4() && [3]byte(from) != [3]byte(to) {
		p.addWarning(key, fmt.Sprintf("%s counts up to %s and skips the addresses that end in .255 and .0: "+
			"it is in no network of these files, and a document uses only a netmask that is written beside the "+
			"address, not that of a profile; write one there, which may change the addresses",
			path, all[len(all)-1]))
	}
	for i := range nodes {
		*field(&nodes[i]) = all[i]
	}
}

// networkOf returns the network of these documents that has an address, at a cost that does not depend on their number.
func (p *parser) networkOf(a netip.Addr) (fleet.Network, bool) {
	for bits := a.BitLen(); bits >= 0; bits-- {
		subnet, err := a.Prefix(bits)
		if i, ok := p.subnets[subnet]; ok && err == nil {
			return p.docs.Networks[i], true
		}
	}
	return fleet.Network{}, false
}

// addRangeError adds an error at a field of the present object; part is the user's name in the field's path.
func (p *parser) addRangeError(key *yaml.Node, part, path, message string) {
	if p.errors.full() {
		return
	}
	at := &yaml.Node{Line: key.Line, Column: key.Column}
	for _, f := range p.location.fields {
		if f.path() == path {
			at.Line, at.Column = int(f.line), int(f.column)
		}
	}
	if f, ok := fleet.FieldByPath(path); ok && f.Warewulf != "" {
		for _, name := range strings.Split(f.Warewulf, ".") {
			defer p.enter(strings.Replace(name, "*", part, 1))()
		}
	}
	p.addError(at, message, "")
}

// enter appends a key to the path of keys, and returns a function that removes it.
func (p *parser) enter(key string) func() {
	p.keyPath = append(p.keyPath, key)
	return func() { p.keyPath = p.keyPath[:len(p.keyPath)-1] }
}

// addError adds an error at a node, or of the file as a whole if that is nil.
func (p *parser) addError(at *yaml.Node, message, suggestion string) {
	if !p.quiet {
		p.errors.add(p.errorAt(at, message, suggestion))
	}
}

// addWarning adds a warning at the first node that has it.
func (p *parser) addWarning(at *yaml.Node, message string) {
	if !slices.ContainsFunc(p.docs.Warnings, func(w ParseError) bool { return w.Message == message }) {
		p.docs.Warnings = append(p.docs.Warnings, p.errorAt(at, message, ""))
	}
}

func (p *parser) errorAt(at *yaml.Node, message, suggestion string) ParseError {
	keys := make([]string, len(p.keyPath))
	for i, key := range p.keyPath {
		keys[i] = shorten(key)
	}
	e := ParseError{Position: Position{File: p.files[p.file].Name}, Field: strings.Join(keys, "."), Message: message, Suggestion: suggestion, file: p.file}
	if at != nil {
		e.Position = p.position(at)
	}
	return e
}

func (p *parser) position(n *yaml.Node) Position {
	return Position{p.files[p.file].Name, n.Line, n.Column}
}
