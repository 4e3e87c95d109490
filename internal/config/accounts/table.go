package accounts

import (
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/internal/config/tagvalue"
	"github.com/samara-hpc/samara/internal/lib/orderedset"
)

// A format is that of passwd(5), group(5), shadow(5) or gshadow(5): lines of fields between colons.
type format struct {
	path          string
	least, fields int   // the C library reads a line that ends after the least number of fields
	numbers       []int // the fields that are a uid or gid
}

var (
	passwdFormat  = format{"/etc/passwd", 4, 7, []int{idField, gidField}}
	groupFormat   = format{"/etc/group", 3, 4, []int{idField}}
	shadowFormat  = format{"/etc/shadow", 2, 9, nil}
	gshadowFormat = format{"/etc/gshadow", 2, 4, nil}
)

// The places of fields. The name is the first one in all formats.
const (
	passwordField = 1
	idField       = 2 // in passwd and group
	gidField      = 3 // in passwd
	homeField     = 5 // in passwd
	shellField    = 6 // in passwd
	membersField  = 3 // in group and gshadow
)

// An entry is a line of such a file.
type entry struct {
	fields []string
	source string // as messages call it
}

func (e *entry) name() string { return e.fields[0] }
func (e *entry) id() string   { return e.fields[idField] }

// addMembers adds the members of a list that a group lacks, and returns them.
func (e *entry) addMembers(list string) (added []string) {
	members := tagvalue.Words(e.fields[membersField])
	has := make(map[string]bool, len(members))
	for _, name := range members {
		has[name] = true
	}
	for _, name := range tagvalue.Words(list) {
		if !has[name] {
			added, has[name] = append(added, name), true
		}
	}
	e.fields[membersField] = strings.Join(append(members, added...), ",")
	return added
}

// parse returns the fields of a line, with numbers in their shortest form; nil if it is no entry.
func (f format) parse(line string) []string {
	fields := strings.Split(line, ":")
	if len(fields) < f.least || len(fields) > f.fields || fields[0] == "" || tagvalue.HasControl(line) {
		return nil
	}
	for _, at := range f.numbers {
		n, err := strconv.ParseUint(fields[at], 10, 32)
		if err != nil {
			return nil
		}
		fields[at] = number(uint32(n))
	}
	return append(fields, make([]string, f.fields-len(fields))...)
}

func number(n uint32) string { return strconv.FormatUint(uint64(n), 10) }

// A table is one of the files while it is put together.
type table struct {
	format
	entries []*entry
	byName  map[string]*entry
	byID    map[string]*entry // the first with each uid or gid
	last    []string          // lines that are written as they are, after the entries
}

func newTable(f format) *table {
	return &table{format: f, byName: map[string]*entry{}, byID: map[string]*entry{}}
}

// read returns the entries of a file, and the numbers of the lines that are none. It drops comments. Lines for NIS,
// which begin with + or -, and odd lines of the image go to the end of the table.
func (t *table) read(content, source string) (entries []*entry, malformed []int) {
	for i, line := range strings.Split(content, "\n") {
		if line = strings.TrimLeft(line, " \t"); line == "" || line[0] == '#' {
			continue
		}
		switch fields := t.parse(line); {
		case line[0] == '+' || line[0] == '-' || fields == nil && source == fromImage:
			t.last = orderedset.Add(t.last, line)
		case fields == nil:
			malformed = append(malformed, i+1)
		default:
			entries = append(entries, &entry{fields, source})
		}
	}
	return entries, malformed
}

// add appends an entry whose name is new.
func (t *table) add(e *entry) {
	t.entries, t.byName[e.name()] = append(t.entries, e), e
	if t.numbers != nil && t.byID[e.id()] == nil {
		t.byID[e.id()] = e
	}
}

func (t *table) String() string {
	var b strings.Builder
	for _, e := range t.entries {
		b.WriteString(strings.Join(e.fields, ":") + "\n")
	}
	for _, line := range t.last {
		b.WriteString(line + "\n")
	}
	return b.String()
}

// Removed returns the users, groups and members of groups that a new content of /etc/passwd or /etc/group lacks. For
// other paths it returns nothing.
func Removed(path, before, after string) (names []string) {
	f, ok := map[string]format{passwdFormat.path: passwdFormat, groupFormat.path: groupFormat}[path]
	if !ok {
		return nil
	}
	t := newTable(f)
	kept, _ := t.read(after, fromSecret)
	for _, e := range kept {
		t.add(e)
	}
	old, _ := t.read(before, fromSecret)
	for _, e := range old {
		switch now := t.byName[e.name()]; {
		case now == nil:
			names = append(names, e.name())
		case path == groupFormat.path:
			for _, member := range now.addMembers(e.fields[membersField]) {
				names = append(names, member+" in the group "+e.name())
			}
		}
	}
	return names
}
