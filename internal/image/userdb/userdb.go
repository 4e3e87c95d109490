// Package userdb finds the users and groups of a root filesystem that does not run yet, in the files where its C
// library and systemd will find them. Controllers check the owners of overlays' files with it, and agents look them up.
package userdb

import (
	"cmp"
	"encoding/json"
	"maps"
	"math"
	"path"
	"slices"
	"strconv"
	"strings"
)

// Unassigned stands for the number of a user or group that systemd-sysusers chooses during the boot.
const Unassigned = math.MaxUint32

// A Root reads a root filesystem. Names and patterns have no leading slash.
type Root struct {
	Glob func(pattern string) []string
	Read func(name string) ([]byte, error)
}

// text returns a file, or "" if it cannot be read.
func (r Root) text(name string) string {
	content, _ := r.Read(name) // most roots have few of these files
	return string(content)
}

// numbers are uids or gids, by name.
type numbers map[string]uint32

// add adds a name, unless it is there already.
func (n numbers) add(name string, number uint32) {
	if _, known := n[name]; !known {
		n[name] = number
	}
}

// addTable adds the entries of a file such as passwd(5) or group(5).
func (n numbers) addTable(text string) {
	for line := range strings.Lines(text) {
		f := append(strings.Split(strings.TrimSpace(line), ":"), "", "")
		if number, err := strconv.ParseUint(f[2], 10, 32); err == nil {
			n.add(f[0], uint32(number))
		}
	}
}

// tableDirs are the directories in which services of nsswitch.conf(5) have their own passwd and group.
var tableDirs = map[string]string{"altfiles": "usr/lib", "extrausers": "var/lib/extrausers", "usrfiles": "usr/etc"}

// Numbers returns the uids or gids of the database "passwd" or "group", by name. etc is the text of its file in /etc,
// which counts first.
func (r Root) Numbers(database, etc string) map[string]uint32 {
	all := numbers{}
	all.addTable(etc)
	for _, service := range r.services(database) {
		if dir, ok := tableDirs[service]; ok {
			all.addTable(r.text(path.Join(dir, database)))
		} else if service == "systemd" {
			r.addRecords(all, database)
		}
	}
	r.addSysusers(all, database)
	return all
}

// services returns the words that nsswitch.conf has for a database.
func (r Root) services(database string) []string {
	for line := range strings.Lines(cmp.Or(r.text("etc/nsswitch.conf"), r.text("usr/etc/nsswitch.conf"))) {
		line, _, _ = strings.Cut(line, "#")
		if name, services, _ := strings.Cut(line, ":"); strings.TrimSpace(name) == database {
			return strings.Fields(services)
		}
	}
	return nil
}

// dropIns returns the files of systemd that match a pattern, in the order of their base names. Of those with one base
// name, that in /etc comes before those in /usr, and hides them.
func (r Root) dropIns(pattern string) (names []string) {
	byBase := map[string]string{}
	for _, dir := range [...]string{"usr/lib", "usr/local/lib", "etc"} {
		for _, name := range r.Glob(path.Join(dir, pattern)) {
			byBase[path.Base(name)] = name
		}
	}
	for _, base := range slices.Sorted(maps.Keys(byBase)) {
		names = append(names, byBase[base])
	}
	return names
}

// addRecords adds the static JSON records of nss-systemd(8).
func (r Root) addRecords(all numbers, database string) {
	pattern := map[string]string{"passwd": "userdb/*.user", "group": "userdb/*.group"}[database]
	for _, name := range r.dropIns(pattern) {
		var record struct {
			UserName, GroupName string
			UID, GID            *uint32
		}
		switch err := json.Unmarshal([]byte(r.text(name)), &record); {
		case err != nil: // systemd ignores it, too
		case database == "passwd" && record.UID != nil:
			all.add(record.UserName, *record.UID)
		case database == "group" && record.GID != nil:
			all.add(record.GroupName, *record.GID)
		}
	}
}

// addSysusers adds the users or groups that sysusers.d(5) declares. systemd-sysusers creates groups first, and takes a
// declared number only if no other user or group has it.
func (r Root) addSysusers(all numbers, database string) {
	declared := map[string][][2]string{} // names with their ids, by the type of the line
	for _, name := range r.dropIns("sysusers.d/*.conf") {
		for line := range strings.Lines(r.text(name)) {
			f := append(strings.Fields(strings.ReplaceAll(line, `"`, "")), "", "", "")
			kind := strings.TrimSuffix(f[0], "!")
			declared[kind] = append(declared[kind], [2]string{f[1], f[2]})
		}
	}
	other, lines := numbers{}, declared["u"]
	if database == "passwd" {
		other.addTable(r.text("etc/group"))
	} else {
		other.addTable(r.text("etc/passwd"))
		// A user gets a group of its name, unless the line names another one.
		lines = slices.DeleteFunc(lines, func(line [2]string) bool { return strings.Contains(line[1], ":") })
		lines = append(declared["g"], lines...)
	}
	for _, line := range lines {
		id, _, _ := strings.Cut(line[1], ":")
		number, err := strconv.ParseUint(id, 10, 32)
		if err != nil || all.taken(uint32(number), line[0]) || other.taken(uint32(number), line[0]) {
			number = Unassigned
		}
		all.add(line[0], uint32(number))
	}
}

// taken reports whether another name has a number.
func (n numbers) taken(number uint32, name string) bool {
	for other, has := range n {
		if has == number && other != name {
			return true
		}
	}
	return false
}
