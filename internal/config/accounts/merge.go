package accounts

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/internal/config/tagvalue"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// Files are the contents of /etc/passwd, group, shadow and gshadow. One that is missing is empty.
type Files struct{ Passwd, Group, Shadow, GShadow string }

// Sources are the users and groups of a node, in the order in which they count.
type Sources struct {
	Image   Files
	Secrets Files
	Users   []User
	Groups  []Group
}

// A Conflict is something of a source that nodes do not get as it is, with the cure. It quotes no password.
type Conflict struct {
	Text   string
	Unsafe bool // it makes root of another user, loses root, or breaks a file
}

// A Result is what Merge returns.
type Result struct {
	Files                // GShadow is empty if the image has none
	Conflicts []Conflict // the gravest first
}

// What messages call the sources.
const (
	fromImage  = "the image"
	fromSecret = "the secret file "
	fromUsers  = "the resource localusers"
	fromGroups = "the resource localgroups"
)

type merger struct {
	version                        int
	passwd, group, shadow, gshadow *table

	unsafe  []string
	grave   []string            // warnings, one for each user or group
	about   []string            // the name that each of grave is about
	lesser  []string            // warnings with a %s for the names in concern, since a head node's files cause many
	concern map[string][]string // by the text in lesser
}

// Merge returns the files with the users and groups of all sources. The first entry of a name counts, since the
// image's files belong to its numbers. A group has the members of all its entries, and the site's passwords replace
// those of the image.
//
// The templates of overlay version 1 take only the first entry of a name, and write the files themselves. For that
// version, the conflicts also name what they lose.
func Merge(s Sources, version int) Result {
	m := merger{
		version: version,
		passwd:  newTable(passwdFormat),
		group:   newTable(groupFormat),
		shadow:  newTable(shadowFormat),
		gshadow: newTable(gshadowFormat),
		concern: map[string][]string{},
	}
	added := m.mergeUsers(s)
	m.mergeGroups(s, added)
	m.mergePasswords(s)
	r := Result{Files: Files{Passwd: m.passwd.String(), Group: m.group.String(), Shadow: m.shadow.String()}}
	if s.Image.GShadow != "" {
		m.mergeGroupPasswords(s)
		r.GShadow = m.gshadow.String()
	}
	for _, text := range m.unsafe {
		r.Conflicts = append(r.Conflicts, Conflict{text, true})
	}
	const mostGrave = 10
	for _, text := range m.grave[:min(len(m.grave), mostGrave)] {
		r.Conflicts = append(r.Conflicts, Conflict{Text: text})
	}
	if len(m.about) > mostGrave {
		text := "there are more conflicts of names and numbers, which show when those above are cured: "
		r.Conflicts = append(r.Conflicts, Conflict{Text: text + listOf(m.about[mostGrave:])})
	}
	for _, format := range m.lesser {
		r.Conflicts = append(r.Conflicts, Conflict{Text: fmt.Sprintf(format, listOf(m.concern[format]))})
	}
	return r
}

func (m *merger) refuse(format string, args ...any) {
	m.unsafe = append(m.unsafe, fmt.Sprintf(format, args...))
}

// warn adds a grave warning about a user or group.
func (m *merger) warn(name, format string, args ...any) {
	m.grave, m.about = append(m.grave, fmt.Sprintf(format, args...)), append(m.about, name)
}

// list adds a name to a lesser warning.
func (m *merger) list(name, format string) {
	if m.concern[format] == nil {
		m.lesser = append(m.lesser, format)
	}
	m.concern[format] = append(m.concern[format], name)
}

func listOf(names []string) string {
	return phrase.List(slices.Compact(slices.Sorted(slices.Values(names))), 50)
}

// read returns the entries of the image's file and of the secret file.
func (m *merger) read(t *table, image, secret string) []*entry {
	entries, _ := t.read(image, fromImage)
	more, malformed := t.read(secret, fromSecret+t.path)
	if malformed != nil {
		m.refuse("line %d of %s is no entry of that format: want %d fields between colons, "+
			"with numbers as ids and no control characters", malformed[0], fromSecret+t.path, t.fields)
	}
	return append(entries, more...)
}

// add adds a user or group, unless its name is taken: then it returns the entry that has it. It reports conflicts of
// names and numbers, but not those within the image.
func (m *merger) add(t *table, e *entry) (first *entry) {
	kind, id, tool := "user", "uid", "usermod -u"
	if t == m.group {
		kind, id, tool = "group", "gid", "groupmod -g"
	}
	first, other := t.byName[e.name()], t.byID[e.id()]
	where := func(e *entry) string {
		if e.source == fromImage {
			return " (in the image: " + tool + ")"
		}
		return ""
	}
	switch {
	case e.source == fromImage:
	case first != nil && first.id() != e.id():
		m.warn(e.name(), "the %s %s has the %s %s in %s and %s in %s, and nodes get %[4]s; give it one %[3]s in both%[8]s",
			kind, e.name(), id, first.id(), first.source, e.id(), e.source, where(first))
	case first != nil:
	case t == m.passwd && e.id() == "0" && e.name() != "root":
		m.refuse("the user %s of %s has the uid 0, and so is root on nodes; give it another uid", e.name(), e.source)
	case other != nil:
		m.warn(e.name(), "the %ss %s of %s and %s of %s share the %s %s, and so each other's files; "+
			"give one of them another %[6]s%[8]s",
			kind, other.name(), other.source, e.name(), e.source, id, e.id(), where(other))
	}
	if first == nil {
		t.add(e)
	}
	return first
}

// mergeUsers returns the users of the resource localusers that it has added.
func (m *merger) mergeUsers(s Sources) (added []*entry) {
	entries := m.read(m.passwd, s.Image.Passwd, s.Secrets.Passwd)
	for _, u := range s.Users {
		fields := []string{u.Name, "x", number(u.UID), number(u.GID), u.Gecos, u.Home, u.Shell}
		entries = append(entries, &entry{fields, fromUsers})
	}
	root := slices.IndexFunc(entries, func(e *entry) bool { return e.name() == "root" })
	if root < 0 || entries[root].id() != "0" {
		if m.version == 1 && s.Image.Passwd+s.Image.Group != "" {
			m.refuse("nodes get an /etc/passwd without a user root that has the uid 0; add one to the image")
		}
		m.passwd.add(&entry{passwdFormat.parse("root:x:0:0:root:/root:/bin/sh"), fromImage})
	}
	for _, e := range entries {
		switch first := m.add(m.passwd, e); {
		case first == nil && e.source == fromUsers:
			e.fields[homeField] = cmp.Or(e.fields[homeField], "/home/"+e.name())
			e.fields[shellField] = cmp.Or(e.fields[shellField], "/bin/bash")
			added = append(added, e)
		case first != nil && e.source != fromImage && first.id() == e.id() && differs(first, e):
			m.list(e.name(), "these users have another gid, gecos, home or shell in "+e.source+
				" than in their first entry, in "+first.source+", which nodes get: %s; change that entry")
		}
	}
	return added
}

// differs reports whether a later entry of a user says something else than the first one.
func differs(first, later *entry) bool {
	for at := gidField; at < len(later.fields); at++ {
		if later.fields[at] != "" && later.fields[at] != first.fields[at] {
			return true
		}
	}
	return false
}

// mergeGroups also gives each of users a group of its name, unless a group has its gid.
func (m *merger) mergeGroups(s Sources, users []*entry) {
	entries := m.read(m.group, s.Image.Group, s.Secrets.Group)
	for _, g := range s.Groups {
		entries = append(entries, &entry{[]string{g.Name, "x", number(g.GID), strings.Join(g.Members, ",")}, fromGroups})
	}
	if !slices.ContainsFunc(entries, func(e *entry) bool { return e.name() == "root" || e.id() == "0" }) {
		m.group.add(&entry{groupFormat.parse("root:x:0:"), fromImage})
	}
	for _, e := range entries {
		first := m.add(m.group, e)
		if first != nil && first.addMembers(e.fields[membersField]) != nil && m.version == 1 {
			m.list(e.name(), "nodes lack members that these groups have in "+e.source+": %s; "+
				"add them to the group's first entry, or let overlays join the members: samara overlay upgrade")
		}
		for _, member := range tagvalue.Words(e.fields[membersField]) {
			if e.source != fromImage && m.passwd.byName[member] == nil {
				m.list(member, "these members of groups in "+e.source+" are no users: %s; "+
					"add or remove them, unless a directory service has them")
			}
		}
	}
	for _, u := range users {
		gid := u.fields[gidField]
		switch taken := m.group.byName[u.name()]; {
		case m.group.byID[gid] != nil:
		case taken != nil:
			m.warn(u.name(), "no group has the gid %s of the user %s, and the group %[2]s of %s has the gid %s; "+
				"give the user that gid, or add a group to %s", gid, u.name(), taken.source, taken.id(), fromGroups)
		default:
			m.group.add(&entry{[]string{u.name(), "x", gid, ""}, fromUsers})
		}
	}
}

// mergePasswords gives every user an entry in shadow: PAM rejects a user without one, also with an SSH key.
func (m *merger) mergePasswords(s Sources) {
	for _, e := range m.read(m.shadow, s.Image.Shadow, s.Secrets.Shadow) {
		switch first := m.shadow.byName[e.name()]; {
		case m.passwd.byName[e.name()] == nil:
			if hasPassword(e) {
				m.list(e.name(), "these names have a password in "+e.source+" and are no users: %s; add or remove them")
			}
		case first == nil:
			m.shadow.add(e)
		case e.source == fromImage || e.fields[passwordField] == first.fields[passwordField]:
		case !hasPassword(e):
			if hasPassword(first) {
				m.list(e.name(), "these users have no password in "+e.source+", and keep that of "+first.source+
					": %s; remove it there")
			}
		case m.version == 1:
			m.list(e.name(), "nodes lack the passwords that these users have in "+e.source+
				": %s; let them replace those of the image: samara overlay upgrade")
		default:
			if hasPassword(first) {
				m.list(e.name(), "the passwords of these users in "+e.source+" replace those in "+first.source+
					": %s; remove one of the two")
			}
			*first = *e
		}
	}
	for _, u := range m.passwd.entries {
		if m.shadow.byName[u.name()] == nil {
			m.shadow.add(&entry{shadowFormat.parse(u.name() + ":*"), u.source})
		}
	}
}

// hasPassword reports whether an entry of shadow has a hash that is not locked.
func hasPassword(e *entry) bool {
	hash := e.fields[passwordField]
	return hash != "" && hash != "x" && hash[0] != '*' && hash[0] != '!'
}

// mergeGroupPasswords gives every group an entry in gshadow, with its members.
func (m *merger) mergeGroupPasswords(s Sources) {
	for _, e := range m.read(m.gshadow, s.Image.GShadow, s.Secrets.GShadow) {
		if m.group.byName[e.name()] != nil && m.gshadow.byName[e.name()] == nil {
			m.gshadow.add(e)
		}
	}
	for _, g := range m.group.entries {
		if m.gshadow.byName[g.name()] == nil {
			m.gshadow.add(&entry{gshadowFormat.parse(g.name() + ":!"), g.source})
		}
		m.gshadow.byName[g.name()].addMembers(g.fields[membersField])
	}
}

// WithoutRootPassword returns an /etc/passwd in which root logs in without a password.
func WithoutRootPassword(passwd string) string {
	before, rest, found := strings.Cut("\n"+passwd, "\nroot:")
	if !found {
		return passwd
	}
	_, rest, _ = strings.Cut(rest, ":")
	return (before + "\nroot::" + rest)[1:]
}
