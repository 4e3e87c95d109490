// Package accounts reads the resources localusers and localgroups, and merges the users and groups of a site with
// those of an image.
package accounts

import (
	"cmp"
	"math"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/tagvalue"
)

// A User is an item of the resource localusers. The texts other than Name may be empty.
type User struct {
	Name               string
	UID, GID           uint32
	Gecos, Home, Shell string
}

// A Group is an item of the resource localgroups.
type Group struct {
	Name    string
	GID     uint32
	Members []string
}

// maxID is the largest uid and gid. The next number is -1 to the kernel.
const maxID = math.MaxUint32 - 1

var (
	userKeys = tagvalue.Keys{
		Required: []string{"uid"},
		Optional: []string{"name", "gid", "gecos", "home", "shell"},
		Synonyms: map[string]string{"login": "name", "user": "name", "username": "name", "homedir": "home"},
	}
	groupKeys = tagvalue.Keys{
		Required: []string{"gid"},
		Optional: []string{"name", "members"},
		Synonyms: map[string]string{"group": "name", "groupname": "name", "users": "members"},
	}
	// validName is the rule of useradd(8), which pwck and grpck apply.
	validName = regexp.MustCompile(`^[\w.][\w.-]*\$?$`)
)

// ParseUsers reads the resource localusers for the overlays of a version.
func ParseUsers(resource fleet.Resource, version int) ([]User, tagvalue.Faults) {
	r := tagvalue.Reader{Field: "resources.localusers", Version: version}
	var all []User
	for _, item := range r.Records(resource, "user", `{"name": "ada", "uid": 2001}`) {
		if !item.Check(userKeys) {
			continue
		}
		u := User{
			Name:  nameOf(item),
			UID:   item.Number("uid", maxID),
			GID:   item.Number("gid", maxID),
			Gecos: textOf(item, "gecos"),
			Home:  pathOf(item, "home"),
			Shell: pathOf(item, "shell"),
		}
		if !item.Has("gid") {
			u.GID = u.UID
		} else if item.Value("gid") == int64(0) && u.UID != 0 { // the templates of version 1 take 0 for no value
			item.FailAtVersion1(`has the number 0 as "gid"; write "0"`)
		}
		all = append(all, u)
	}
	return all, r.Faults
}

// FirstOfEachName returns the users without the later entries of a name.
func FirstOfEachName(users []User) []User {
	seen := map[string]bool{}
	return slices.DeleteFunc(users, func(u User) bool {
		again := seen[u.Name]
		seen[u.Name] = true
		return again
	})
}

// ParseGroups reads the resource localgroups for the overlays of a version.
func ParseGroups(resource fleet.Resource, version int) ([]Group, tagvalue.Faults) {
	r := tagvalue.Reader{Field: "resources.localgroups", Version: version}
	var all []Group
	for _, item := range r.Records(resource, "group", `{"name": "lab", "gid": 3000, "members": ["ada"]}`) {
		if !item.Check(groupKeys) {
			continue
		}
		g := Group{Name: nameOf(item), GID: item.Number("gid", maxID), Members: item.List("members")}
		if text, ok := item.Value("members").(string); ok && g.Members != nil {
			g.Members = tagvalue.Words(text)
			if strings.Contains(text, " ") {
				item.FailAtVersion1(`has blanks in "members"; write a list`)
			}
		}
		for _, member := range g.Members { // a member may come from a directory service, whose names are less strict
			if strings.ContainsAny(member, ":, ") {
				item.Fail("has the member %.80q; want the name of one user", member)
			}
		}
		all = append(all, g)
	}
	return all, r.Faults
}

// nameOf returns the name of a user or group. In a map, the key stands for it.
func nameOf(item tagvalue.Record) string {
	name := cmp.Or(item.Text("name"), item.Key)
	switch {
	case name == "" && item.Has("name"): // Text has said why
	case name == "":
		item.Fail(`lacks "name"`)
	case !validName.MatchString(name) || len(name) > 32 || name == "." || name == ".." ||
		strings.Trim(name, "0123456789") == "":
		item.Fail("has the name %.80q; want at most 32 letters, digits, _ . and -, which are not all digits", name)
	case !item.Has("name"):
		item.FailAtVersion1(`lacks "name"; add it`)
	}
	return name
}

func textOf(item tagvalue.Record, key string) string {
	text := item.Text(key)
	if strings.Contains(text, ":") {
		item.Fail("has a colon in %q, which would end the field in /etc/passwd; leave it out", key)
	}
	return text
}

func pathOf(item tagvalue.Record, key string) string {
	text := textOf(item, key)
	if text != "" && !path.IsAbs(text) {
		item.Fail("has %.80q as %q; want an absolute path", text, key)
	}
	return text
}

// PasswordlessRoot reads the tag of that name. Only "true" opens root's account, so a word like "yes" is a fault.
func PasswordlessRoot(tags map[string]string) (bool, tagvalue.Faults) {
	r := tagvalue.Reader{Field: "tags.PasswordlessRoot"}
	value := strings.ToLower(tags["PasswordlessRoot"])
	switch value {
	case "", "true", "false", "no", "off", "0":
	default:
		r.Fail("%.80q is neither true nor false", tags["PasswordlessRoot"])
	}
	return value == "true", r.Faults
}
