// Package xcat reads the database of an xCAT 2 management node, from stanzas and dumps of tables, and converts it to an
// edit of the cluster's configuration. What is not the same afterwards is a migrate.Finding with file and line.
//
// Errors and findings quote no line of a file and no value that is left out: any of them may hold a password.
package xcat

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/config/hostnames"
	"github.com/samara-hpc/samara/internal/importer/migrate"
	"github.com/samara-hpc/samara/internal/lib/textfile"
)

// maxFile bounds one file. The stanzas of 10,000 nodes have about 15 MB.
const maxFile = 128 << 20

// A Site is the database of a management node. Its methods do not modify it.
type Site struct {
	nodes, groups, networks, images objects
	passwords                       objects              // the table passwd, by key
	settings                        *object              // the table site
	defaultScripts                  *object              // the row xcatdefaults of the table postscripts, or nil
	server                          value                // the host name of the management node
	hosts                           []host               // of a hosts file
	ranges                          map[string][]*object // by node: definitions for a node range that has it
	switches                        map[string]bool      // nodes and groups in the table switches
	unusedRows                      nameList             // of names that are no node and no group of one
	isComplete                      bool                 // whether a node has nothing but what the files say
	report                          migrate.Report
}

// A value is the text of an attribute, and where a file has it. The empty text is not set.
type value struct {
	text string
	at   migrate.Position
}

// An object is a stanza, or the rows that tables have for one name. Attributes have the names that lsdef shows.
type object struct {
	name  string
	at    migrate.Position
	attrs map[string]value
}

func newObject(name string, at migrate.Position) *object {
	return &object{name, at, map[string]value{}}
}

// objects are objects of one type, by name.
type objects map[string]*object

// add adds an object. If there is one of that name, it gets the attributes of o, as with chdef.
func (all objects) add(o *object) {
	if all[o.name] == nil {
		all[o.name] = newObject(o.name, o.at)
	}
	maps.Copy(all[o.name].attrs, o.attrs)
}

func (all objects) sorted() []*object {
	return slices.SortedFunc(maps.Values(all), func(a, b *object) int { return hostlist.Compare(a.name, b.name) })
}

// A host is a name that resolves at the site.
type host struct {
	name    string
	address netip.Addr
	at      migrate.Position
}

// A reader collects the files of a site.
type reader struct {
	*Site
	rows   objects // of tables with the column node, which names a node or a group
	tables map[string]bool
}

func newReader() *reader {
	return &reader{rows: objects{}, tables: map[string]bool{}, Site: &Site{
		nodes:      objects{},
		groups:     objects{},
		networks:   objects{},
		images:     objects{},
		passwords:  objects{},
		settings:   newObject("clustersite", migrate.Position{}),
		switches:   map[string]bool{},
		unusedRows: nameList{},
		ranges:     map[string][]*object{},
	}}
}

// Read reads a site from files and directories; "-" is stdin. A file has stanzas, tables, or the lines of /etc/hosts,
// which its content tells. The error says where the syntax of a file is wrong.
func Read(paths []string, stdin io.Reader) (*Site, error) {
	r := newReader()
	for _, path := range paths {
		var err error
		if path == "-" {
			err = r.read("standard input", stdin)
		} else if info, _ := os.Stat(path); info != nil && info.IsDir() {
			err = r.readDir(path)
		} else {
			err = r.readFile(path)
		}
		if err != nil {
			return nil, err
		}
	}
	return r.finish(maxRangeNames)
}

var errFormat = errors.New("it is no output of lsdef -z, tabdump or dumpxCATdb, and no hosts file")

// readDir reads the files in a directory. Those of other formats are findings, unless they are named like tables.
func (r *reader) readDir(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		name := filepath.Join(dir, entry.Name())
		at := migrate.Position{File: name}
		info, err := os.Stat(name)
		switch {
		case err != nil:
			return err
		case entry.Name() == "auditlog.csv" || entry.Name() == "eventlog.csv": // which may have gigabytes
			r.skip(at, "", "a log of xCAT")
		case !info.Mode().IsRegular() || strings.HasPrefix(entry.Name(), "."):
			r.skip(at, "", "it is not read; name it as an argument if it belongs to the site")
		default:
			err = r.readFile(name)
		}
		_, isBinary := errors.AsType[*textfile.Error](err)
		isTable := slices.ContainsFunc(tables[:], func(t table) bool { return entry.Name() == t.name+".csv" })
		if (isBinary || errors.Is(err, errFormat)) && !isTable {
			r.skip(at, "", errors.Unwrap(err).Error())
		} else if err != nil {
			return err
		}
	}
	return nil
}

func (r *reader) readFile(name string) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() // it was only read
	return r.read(name, f)
}

func (r *reader) read(name string, from io.Reader) error {
	text, err := textfile.Read(from, maxFile)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	if text.Note != "" {
		r.report.Add(migrate.Changed, name, 0, fleet.Ref{}, "", text.Note)
	}
	for line := range strings.Lines(text.Content) {
		line = strings.TrimSpace(line)
		switch {
		case tableHeader.MatchString(line):
			return r.readTables(name, text.Content)
		case line == "" || line[0] == '#':
		case stanzaHeader.MatchString(line):
			return r.readStanzas(name, text.Content)
		case parseAddr(strings.Fields(line)[0]).IsValid():
			r.readHosts(name, text.Content)
			return nil
		case !strings.HasPrefix(line, siteNotice):
			return fmt.Errorf("%s: %w", name, errFormat)
		}
	}
	return nil
}

// readHosts reads a file in the format of /etc/hosts. xCAT takes addresses from there, whatever its tables say.
func (r *reader) readHosts(file, content string) {
	for n, line := range strings.Split(content, "\n") {
		at := migrate.Position{File: file, Line: n + 1}
		line, _, _ = strings.Cut(line, "#")
		words := strings.Fields(line)
		if len(words) == 0 {
			continue
		}
		if a := parseAddr(words[0]); !a.IsValid() {
			r.skip(at, "", "a line that does not begin with an address")
		} else if hostnames.IsMachine(a) {
			for _, name := range slices.DeleteFunc(words[1:], hostnames.IsLocal) {
				r.hosts = append(r.hosts, host{name, a, at})
			}
		}
	}
}

// parseAddr returns the zero Addr for what is no address.
func parseAddr(text string) netip.Addr {
	a, _ := netip.ParseAddr(strings.TrimSpace(text))
	return a
}

var (
	dottedNumbers = regexp.MustCompile(`^\d+(\.\d+){3}$`)
	leadingZero   = regexp.MustCompile(`\b0\d`)
)

// whyNoAddress returns the finding for a text that parseAddr refuses.
func whyNoAddress(text string) string {
	if dottedNumbers.MatchString(text) && leadingZero.MatchString(text) {
		return "the address has leading zeros, which some programs read as octal; " +
			"remove them, in an expression with ($1+0)"
	}
	return "the value is no address"
}

// skip notes something that is not taken over.
func (r *reader) skip(at migrate.Position, field, why string) {
	r.report.Add(migrate.NotTaken, at.File, at.Line, fleet.Ref{}, field, why)
}

func syntaxError(at migrate.Position, what string) error {
	return fmt.Errorf("%s:%d: %s", at.File, at.Line, what)
}

// finish decides which names are nodes and which are groups. Node ranges may generate maxNames names.
func (r *reader) finish(maxNames int) (*Site, error) {
	ranges := rangeExpander{nodes: r.nodes, budget: maxNames}
	for _, step := range []func(*rangeExpander) error{r.expandNodes, r.addMembers, r.assignRows} {
		if err := step(&ranges); err != nil {
			return nil, err
		}
	}
	if len(r.nodes)+len(r.groups)+len(r.networks) == 0 {
		return nil, errors.New("the files define no node, group or network; " +
			"on the management node, write them all with: dumpxCATdb -p DIR")
	}
	lacks := func(table string) bool { return !r.tables[table] }
	if !slices.ContainsFunc([]string{"nodelist", "mac", "hosts", "nics", "ipmi", "nodehm", "bootparams"}, lacks) {
		r.isComplete = true
	}
	return r.Site, nil
}

// expandNodes replaces the definitions for node ranges by those of their nodes.
func (r *reader) expandNodes(x *rangeExpander) error {
	for _, o := range r.nodes.sorted() {
		if o.attrs["mac"].text != "" {
			continue
		}
		delete(r.nodes, o.name)
		names, err := x.expand(o.name)
		if err != nil {
			return syntaxError(o.at, err.Error())
		}
		if len(names) < 2 && !strings.Contains(o.name, "[") {
			r.nodes[o.name] = o
			continue
		}
		for _, name := range names {
			r.nodes.add(newObject(name, o.at))
			r.ranges[name] = append(r.ranges[name], o)
		}
	}
	return nil
}

// groupsOf returns the groups of a node. The first one that has an attribute gives it to the node.
func (s *Site) groupsOf(node string) []string {
	list := s.nodes[node].attrs["groups"].text
	for _, o := range s.ranges[node] {
		list = cmp.Or(list, o.attrs["groups"].text)
	}
	return unique(splitList(list))
}

// unique returns the first of each word.
func unique(words []string) []string {
	seen := map[string]bool{}
	return slices.DeleteFunc(slices.Clone(words), func(word string) (again bool) {
		again, seen[word] = seen[word], true
		return again
	})
}

// splitList splits a text at commas and white space.
func splitList(text string) []string { return strings.Fields(strings.ReplaceAll(text, ",", " ")) }

// addMembers adds each group to the nodes that its stanza has as members, after the groups that they name themselves.
func (r *reader) addMembers(x *rangeExpander) error {
	x.members = map[string][]string{}
	for _, n := range r.nodes.sorted() {
		for _, group := range r.groupsOf(n.name) {
			x.members[group] = append(x.members[group], n.name)
		}
	}
	hasNodes := len(r.nodes) > 0
	groups := r.groups.sorted()
	slices.SortStableFunc(groups, func(a, b *object) int { return a.at.Line - b.at.Line }) // members may be earlier groups
	for _, g := range groups {
		members := g.attrs["members"]
		if g.attrs["grouptype"].text == "dynamic" {
			r.skip(g.at, "group "+g.name, "it is dynamic; select nodes by their fields instead")
			delete(r.groups, g.name)
			continue
		}
		delete(g.attrs, "members")
		delete(g.attrs, "grouptype")
		names, err := x.expand(members.text)
		if err != nil {
			return syntaxError(members.at, err.Error())
		}
		listed := setOf(splitList(members.text))
		for _, name := range names {
			if r.nodes[name] == nil && hasNodes && listed[name] { // lsdef was asked for some nodes, and all groups
				of := fleet.Ref{Kind: fleet.ObjectNode, Name: name}
				r.report.Add(migrate.NotTaken, members.at.File, members.at.Line, of, "members",
					"a group has the node, but no file defines it")
				continue
			}
			r.nodes.add(newObject(name, members.at))
			if groups := r.groupsOf(name); !slices.Contains(groups, g.name) {
				r.nodes[name].attrs["groups"] = value{strings.Join(append(groups, g.name), ","), members.at}
				x.members[g.name] = append(x.members[g.name], name)
			}
		}
	}
	return nil
}

func setOf(names []string) map[string]bool {
	set := make(map[string]bool, len(names))
	for _, name := range names {
		set[name] = true
	}
	return set
}

// assignRows gives the rows of tables to their nodes and groups. Without the table nodelist, a row with an address of
// its own is that of a node.
func (r *reader) assignRows(x *rangeExpander) error {
	var others []*object
	for _, row := range r.rows.sorted() {
		isGroup := r.groups[row.name] != nil || x.members[row.name] != nil
		hasAddress := row.attrs["mac"].text != "" || parseAddr(row.attrs["ip"].text).IsValid()
		if isGroup {
			r.groups.add(row)
		}
		if r.nodes[row.name] != nil || hasAddress && !isGroup && !r.tables["nodelist"] {
			r.nodes.add(row)
		} else if !isGroup {
			others = append(others, row)
		}
	}
	for _, row := range others {
		names, err := x.expand(row.name)
		if err != nil {
			return syntaxError(row.at, err.Error())
		}
		names = slices.DeleteFunc(names, func(name string) bool { return r.nodes[name] == nil })
		for _, name := range names {
			r.ranges[name] = append(r.ranges[name], row)
		}
		if len(names) > 0 {
			r.report.Add(migrate.Changed, row.at.File, row.at.Line, fleet.Ref{}, row.name,
				"xCAT looks up rows by node and group; this one is applied to the nodes of its range")
			continue
		}
		for _, v := range row.attrs {
			r.unusedRows.add(row.name, v.at)
		}
	}
	return nil
}
