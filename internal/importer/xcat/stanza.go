package xcat

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/internal/importer/migrate"
)

// stanzaHeader matches the first line of a stanza, as in xcatstanzafile(5), and that of an object which lsdef shows
// without -z.
var stanzaHeader = regexp.MustCompile(`^(?:([^=\s]+)\s*:|Object name: (\S+)(?:\s+\((\w+)\))?)$`)

// attributeLine matches the other lines of a stanza. For names with a bar, see joinExpressions.
var attributeLine = regexp.MustCompile(`^([\w.:@-]+|nic\w+\.\|[^=]*)\s*=\s*(.*)$`)

// siteNotice begins a line that lsdef -t site prints among its results.
const siteNotice = "Setting the name of the site definition"

// readStanzas reads a file of stanzas.
func (r *reader) readStanzas(file, content string) error {
	var all []*object
	for n, line := range strings.Split(content, "\n") {
		at := migrate.Position{File: file, Line: n + 1}
		line = strings.TrimSpace(line)
		if tableHeader.MatchString(line) {
			return syntaxError(at, "a table among stanzas; give it a file of its own")
		}
		if line == "" || line[0] == '#' || strings.HasPrefix(line, siteNotice) {
			continue
		}
		if m := attributeLine.FindStringSubmatch(line); m != nil && len(all) > 0 {
			all[len(all)-1].set(m[1], value{unquote(m[2]), at})
			continue
		}
		m := stanzaHeader.FindStringSubmatch(line)
		if m == nil {
			return syntaxError(at, "want NAME: or ATTRIBUTE=VALUE, as lsdef -z writes them")
		}
		o := newObject(m[1]+m[2], at)
		o.set("objtype", value{m[3], at})
		all = append(all, o)
	}
	defaults := map[string]map[string]value{} // by type, for the stanzas that follow
	for _, o := range all {
		if kind, ok := strings.CutPrefix(o.name, "default-"); ok && o.attrs["objtype"].text == "" {
			defaults[kind] = o.attrs
			continue
		}
		kind := cmp.Or(o.attrs["objtype"].text, o.guessType())
		o.joinExpressions()
		own := o.attrs
		o.attrs = map[string]value{}
		maps.Copy(o.attrs, defaults[kind])
		maps.Copy(o.attrs, own)
		delete(o.attrs, "objtype")
		r.isComplete = r.isComplete || kind == "node" && o.attrs["groups"].text != ""
		r.addObject(kind, o)
	}
	return nil
}

func unquote(text string) string {
	if len(text) >= 2 && text[0] == '"' && text[len(text)-1] == '"' {
		return strings.TrimSpace(text[1 : len(text)-1])
	}
	return text
}

// set sets an attribute. One for a single NIC, nicips.ib0=ADDRESS, is stored as in its table: nicips=ib0!ADDRESS.
func (o *object) set(name string, v value) {
	if v.text == "" {
		return
	}
	if list, nic, ok := strings.Cut(name, "."); ok && strings.HasPrefix(list, "nic") {
		name, v.text = list, nic+"!"+v.text
		if before, ok := o.attrs[list]; ok {
			v = value{before.text + "," + v.text, before.at}
		}
	}
	o.attrs[name] = v
}

// joinExpressions restores expressions that cover several NICs. lsdef splits nicips=|PATTERN|eth1!A,ib0!B| of a group
// into the lines nicips.|PATTERN|eth1=A and nicips.ib0=B|, which may come in any order.
func (o *object) joinExpressions() {
	for name, v := range o.attrs {
		if !strings.HasPrefix(name, "nic") || isExpression(v.text) {
			continue
		}
		var first, middle, last []string
		for _, item := range splitOutside(v.text, ',') {
			switch {
			case strings.HasPrefix(item, "|"):
				first = append(first, item)
			case strings.HasSuffix(item, "|"):
				last = append(last, item)
			default:
				middle = append(middle, item)
			}
		}
		if len(first) == 1 && len(last) == 1 {
			o.attrs[name] = value{strings.Join(slices.Concat(first, middle, last), ","), v.at}
		}
	}
}

// guessType returns the type of an object that does not say it.
func (o *object) guessType() string {
	has := func(names ...string) bool {
		return slices.ContainsFunc(names, func(name string) bool { return o.attrs[name].text != "" })
	}
	switch {
	case o.name == "clustersite":
		return "site"
	case has("net"):
		return "network"
	case has("imagetype", "rootimgdir"):
		return "osimage"
	case has("members", "grouptype"):
		return "group"
	}
	return "node"
}

// addObject adds an object of one of xCAT's types.
func (r *reader) addObject(kind string, o *object) {
	switch kind {
	case "node":
		r.nodes.add(o)
	case "group":
		r.groups.add(o)
	case "network":
		r.networks.add(o)
	case "osimage":
		r.images.add(o)
	case "site":
		maps.Copy(r.settings.attrs, o.attrs)
	case "policy":
		if o.name == "1.2" && o.attrs["rule"].text == "trusted" { // xcatconfig writes this row for its own host
			r.server = o.attrs["name"]
		}
		r.skip(o.at, "policy", "who may run xCAT's commands; here users have roles: samara user add USER")
	default:
		r.skip(o.at, kind, "Samara has no objects of this type")
	}
}
