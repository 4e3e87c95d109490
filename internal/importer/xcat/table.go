package xcat

import (
	"bufio"
	"cmp"
	"encoding/csv"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/internal/importer/migrate"
)

// tableHeader matches the line that tabdump writes before the rows of a table.
var tableHeader = regexp.MustCompile(`^#\s*[a-z]\w*(,[a-z]\w*)+,*$`)

// A table is one of xCAT's tables (Schema.pm). Columns differ between releases, so they are read by their names.
type table struct {
	name  string
	key   string            // its first column
	has   string            // a column that no later table with this key has
	attrs map[string]string // by column, where the attribute has another name
}

// tables are those that an import reads. A BMC is described by one of two tables, whose attributes are kept apart.
var tables = [...]table{
	{"nodelist", "node", "groups", map[string]string{"comments": "usercomment"}},
	{"hosts", "node", "ip", nil},
	{"mac", "node", "mac", nil},
	{"nics", "node", "nicips", nil},
	{"openbmc", "node", "consport", bmcColumns("openbmc.")},
	{"ipmi", "node", "bmc", bmcColumns("ipmi.")},
	{"nodehm", "node", "mgt", nil},
	{"noderes", "node", "installnic", nil},
	{"nodetype", "node", "arch", nil},
	{"nodepos", "node", "rack", map[string]string{"u": "unit"}},
	{"switch", "node", "switch", map[string]string{
		"port": "switchport", "vlan": "switchvlan", "interface": "switchinterface",
	}},
	{"bootparams", "node", "addkcmdline", nil},
	{"chain", "node", "currstate", nil},
	{"vpd", "node", "serial", nil},
	{"postscripts", "node", "postscripts", nil},
	{"nodegroup", "groupname", "grouptype", map[string]string{"comments": "usercomment"}},
	{"switches", "switch", "snmpversion", nil},
	{"networks", "netname", "net", nil},
	{"osimage", "imagename", "provmethod", nil},
	{"linuximage", "imagename", "rootimgdir", nil},
	{"site", "key", "value", nil},
	{"passwd", "key", "password", nil},
	{"policy", "priority", "rule", nil},
}

func bmcColumns(prefix string) map[string]string {
	return map[string]string{
		"bmc":        prefix + "bmc",
		"username":   prefix + "bmcusername",
		"password":   prefix + "bmcpassword",
		"taggedvlan": prefix + "bmcvlantag",
	}
}

// tableOf returns the table with these columns. One that is not read has only a name.
func tableOf(file string, columns []string) table {
	name := strings.TrimSuffix(filepath.Base(file), ".csv")
	for _, t := range tables {
		isOldOpenBMC := t.name == "openbmc" && name == t.name && slices.Contains(columns, "bmc")
		if columns[0] == t.key && (slices.Contains(columns, t.has) || isOldOpenBMC) {
			return t
		}
	}
	return table{name: name}
}

// readTables reads a file with the output of tabdump for one table, or for several.
func (r *reader) readTables(file, content string) error {
	var t table
	var columns []string
	buffer := bufio.NewReader(nil)
	lines := strings.Split(content, "\n")
	for n := 0; n < len(lines); n++ {
		at, line := migrate.Position{File: file, Line: n + 1}, strings.TrimSpace(lines[n])
		if tableHeader.MatchString(line) {
			columns = splitList(line[1:])
			t = tableOf(file, columns)
			r.tables[t.name] = r.tables[t.name] || t.key != ""
		}
		if strings.Trim(line, ",") == "" || line[0] == '#' {
			continue
		}
		if t.key == "" {
			r.skip(at, "", "Samara has nothing like this table")
			continue
		}
		first := n
		for quotes := strings.Count(line, `"`); quotes%2 == 1 && n+1 < len(lines); { // a value of several lines
			n++
			quotes += strings.Count(lines[n], `"`)
		}
		buffer.Reset(strings.NewReader(strings.TrimSpace(strings.Join(lines[first:n+1], "\n"))))
		parser := csv.NewReader(buffer)
		parser.TrimLeadingSpace = true
		cells, err := parser.Read()
		if err != nil {
			return syntaxError(at, "a double quote is missing or out of place; dump the table "+t.name+" again")
		}
		if len(cells) > len(columns) && strings.Join(cells[len(columns):], "") != "" {
			return syntaxError(at, "the row has more values than the header has columns; dump the table "+t.name+" again")
		}
		r.addRow(t, at, columns, cells)
	}
	return nil
}

// addRow adds a row of a table, unless it is disabled.
func (r *reader) addRow(t table, at migrate.Position, columns, cells []string) {
	o := newObject(cells[0], at)
	for i := 1; i < min(len(columns), len(cells)); i++ {
		name := cmp.Or(t.attrs[columns[i]], columns[i])
		if name == "comments" {
			name = t.name + ".comments"
		}
		o.set(name, value{cells[i], at})
	}
	disable := strings.ToLower(o.attrs["disable"].text)
	delete(o.attrs, "disable")
	switch {
	case disable != "" && disable != "0" && disable != "no":
		r.skip(at, "", "rows that are disabled")
	case o.name == "":
		r.skip(at, "", "rows without a value for "+t.key)
	default:
		r.addEnabled(t, o)
	}
}

func (r *reader) addEnabled(t table, o *object) {
	switch t.name {
	case "nodelist":
		r.addObject("node", o)
	case "nodegroup":
		delete(o.attrs, "members") // a placeholder; nodelist says who is a member
		r.addObject("group", o)
	case "networks":
		if r.networks[o.name] != nil { // the key of this table is the subnet
			o.name += "-" + o.attrs["net"].text
		}
		r.addObject("network", o)
	case "osimage", "linuximage":
		r.addObject("osimage", o)
	case "site":
		r.settings.set(o.name, o.attrs["value"])
	case "policy":
		r.addObject("policy", o)
	case "passwd":
		r.addPassword(o)
	case "switch":
		r.addSwitchPort(o)
	case "switches":
		r.switches[o.name] = true
		r.skip(o.at, "switches", "how xCAT logs in to switches; Samara does not query them")
	case "postscripts":
		r.addPostscripts(o)
	default:
		r.rows.add(o)
	}
}

// addPostscripts adds a row of the table postscripts. The row xcatdefaults applies to all nodes.
func (r *reader) addPostscripts(o *object) {
	if o.name != "xcatdefaults" {
		r.rows.add(o)
		return
	}
	r.defaultScripts = o
	for _, name := range []string{"postscripts", "postbootscripts"} {
		if o.attrs[name].text != "" {
			r.skip(o.at, "xcatdefaults: "+name, "those of all nodes; "+noPostscripts)
		}
	}
}

func (r *reader) addPassword(o *object) {
	switch {
	case o.name == "system":
		r.skip(o.at, "passwd", "the password of root on nodes; here root logs in with the cluster's SSH keys")
	case o.name != "ipmi" && o.name != "openbmc" || r.passwords[o.name] != nil:
		r.skip(o.at, "passwd", "passwords other than the first for ipmi and for openbmc")
	default:
		r.passwords.add(o)
	}
}

// addSwitchPort adds a row of the table switch, which has one for each port of a node. That of its primary NIC counts.
func (r *reader) addSwitchPort(o *object) {
	const why = "further switch ports of a node; it has one here"
	before := r.rows[o.name]
	if before == nil || before.attrs["switch"].text == "" {
		r.rows.add(o)
		return
	}
	isPrimary := func(o *object) bool {
		nic := o.attrs["switchinterface"].text
		return nic == "" || strings.HasPrefix(nic, "primary")
	}
	if isPrimary(before) || !isPrimary(o) {
		r.skip(o.at, "", why)
		return
	}
	r.skip(before.attrs["switch"].at, "", why)
	for _, name := range []string{"switchport", "switchvlan", "switchinterface"} {
		delete(before.attrs, name)
	}
	r.rows.add(o)
}
