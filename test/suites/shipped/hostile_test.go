package shipped

import (
	"fmt"
	"io/fs"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rules"
	"github.com/samara-hpc/samara/internal/overlay"
)

// hostileTexts returns harmless words, each piece of syntax at the start, in the middle and at the end of one, and
// random mixtures. They are the same in every run.
func hostileTexts() []string {
	pieces := []string{
		"\n", "\r", "\t", "\x00", " ", ":", ",", "=", ";", `"`, "'", "`id`", "$(id)", "${HOME}", `\`, `\\`, `\012`, "#",
		"%", "%h", "é", "日本", "\u0085", "\u00a0", "\u2028", "{{", "[", "*", "-", "\nroot2:x:0:0::/:/bin/sh", "\n[Unit]",
	}
	all := []string{"", "a"}
	for _, p := range pieces {
		all = append(all, p+"a", "a"+p+"b", "a"+p)
	}
	random := rand.New(rand.NewPCG(1, 2))
	for range 30 {
		var b strings.Builder
		for range 2 + random.IntN(3) {
			b.WriteString(pieces[random.IntN(len(pieces))] + "xy"[:random.IntN(3)])
		}
		all = append(all, b.String())
	}
	return all
}

type object = map[string]any

func resource(v any) fleet.Resource {
	r, err := fleet.NewResource(v)
	if err != nil {
		panic(err) // the tests give it only maps, lists, texts and numbers
	}
	return r
}

// A textField is a place where a text can be typed, and the way to read it back from a file.
type textField struct {
	overlay string
	form    string // of a valid value, with %s for the hostile text
	set     func(s *fleet.Settings, value string)
	file    string // the end of its path
	// read returns the value as the file's format has it. It returns anything else if the file has another shape.
	read func(content string) string
	list bool // commas and blanks separate items, which read joins with commas
}

func inRecord(name string, record object, key string) func(*fleet.Settings, string) {
	return func(s *fleet.Settings, value string) {
		changed := object{key: value}
		for k, v := range record {
			if k != key {
				changed[k] = v
			}
		}
		s.Resources[name] = resource([]any{changed})
	}
}

func inTag(name string) func(*fleet.Settings, string) {
	return func(s *fleet.Settings, value string) { s.Tags[name] = value }
}

func textFields() map[string]textField {
	mount := func(key, form string, column int) textField {
		set := inRecord("fstab", object{"spec": "nfs1:/a", "file": "/a", "vfstype": "cifs"}, key)
		return textField{overlay: "fstab", form: form, set: set, file: "/etc/fstab", read: fstabColumn(column)}
	}
	user := func(key, form, file string, read func(string) string) textField {
		set := inRecord("localusers", object{"name": "ada", "uid": 2001}, key)
		return textField{overlay: "syncuser", form: form, set: set, file: file, read: read}
	}
	group := func(key string, column int) textField {
		set := inRecord("localgroups", object{"name": "lab", "gid": 3000}, key)
		return textField{"syncuser", "%sz", set, "/etc/group", secondEntry(4, column), key == "members"}
	}
	disk := func(overlay, form, file string, read func(string) string, f func(string) fleet.Filesystem) textField {
		set := func(s *fleet.Settings, value string) { s.Filesystems = []fleet.Filesystem{f(value)} }
		return textField{overlay: overlay, form: form, set: set, file: file, read: read}
	}
	path := func(v string) fleet.Filesystem { return fleet.Filesystem{Device: "/dev/sdb", Path: v} }
	device := func(v string) fleet.Filesystem { return fleet.Filesystem{Device: v, Path: "/a"} }
	options := func(v string) fleet.Filesystem {
		return fleet.Filesystem{Device: "/dev/sdb", Path: "/a", MountOptions: v}
	}
	swap := func(v string) fleet.Filesystem { return fleet.Filesystem{Device: v, Format: "swap"} }
	slurm := func(form string, set func(*fleet.Settings, string), read func(string) string) textField {
		return textField{overlay: "slurm", form: form, set: set, file: "/slurm.conf", read: read}
	}
	inSlurm := func(value func(string) object) func(*fleet.Settings, string) {
		return func(s *fleet.Settings, v string) { s.Resources["slurm"] = resource(value(v)) }
	}
	partition := func(v any) object { return object{"partitions": object{"main": v}} }
	return map[string]textField{
		"fstab spec":       mount("spec", "%sz", 0),
		"fstab file":       mount("file", "/%sz", 1),
		"fstab vfstype":    mount("vfstype", "z%s", 2),
		"fstab mntops":     mount("mntops", "x-a=%s", 3),
		"fstab passno":     mount("passno", "1%s", 5),
		"disk path":        disk("fstab", "/z%s", "/etc/fstab", fstabColumn(1), path),
		"unit path":        disk("systemd.mount", "/z%s", ".mount", unitValue("Where", 4), path),
		"unit device":      disk("systemd.mount", "/dev/z%s", ".mount", unitValue("What", 4), device),
		"unit options":     disk("systemd.mount", "z%s", ".mount", unitValue("Options", 5), options),
		"swap device":      disk("systemd.swap", "/dev/z%s", ".swap", unitValue("What", 3), swap),
		"user name":        user("name", "%sz", "/etc/passwd", secondEntry(7, 0)),
		"user in shadow":   user("name", "z%s", "/etc/shadow", secondEntry(9, 0)),
		"user uid":         user("uid", "7%s", "/etc/passwd", secondEntry(7, 2)),
		"user gecos":       user("gecos", "%sz", "/etc/passwd", secondEntry(7, 4)),
		"user home":        user("home", "/%s", "/etc/passwd", secondEntry(7, 5)),
		"user shell":       user("shell", "/%s", "/etc/passwd", secondEntry(7, 6)),
		"cloud-init name":  user("name", "z%s", "/user-data", cloudUser("name", 2)),
		"cloud-init gecos": user("gecos", "%sz", "/user-data", cloudUser("gecos", 3)),
		"cloud-init home":  user("home", "/%s", "/user-data", cloudUser("homedir", 3)),
		"cloud-init shell": user("shell", "/%s", "/user-data", cloudUser("shell", 3)),
		"group name":       group("name", 0),
		"group members":    group("members", 3),
		"time zone": {"localtime", "/usr/share/zoneinfo/Europe/Berlin%s", func(s *fleet.Settings, value string) {
			s.Tags["localtime"] = strings.TrimPrefix(value, "/usr/share/zoneinfo/")
		}, "/etc/localtime", func(target string) string { return target }, false},
		"chrony": {"chrony", "%sz", inTag("ntp_server"), "/etc/chrony.conf",
			listIn(`^((?:server [^\s#!;%]+ iburst\n)+)driftfile .*\nmakestep.*\nrtcsync\n$`, "server", "iburst"), true},
		"timesyncd": {"systemd.timesyncd", "z%s", inTag("ntp_servers"), "timesyncd.conf.d/samara.conf",
			listIn(`^\[Time\]\nNTP=([^\n\\"']*)\n$`), true},
		"mig": {"mig", "9%s9", inTag("gpuMigProfiles"), "system/nvidia-mig.service",
			listIn(`-mig 1\nExecStart=/usr/bin/nvidia-smi mig -cgi ([^\s\\"'$%;]+) -C\nExecStop=`), true},
		"slurm tag": slurm("z%sz", func(s *fleet.Settings, value string) { s.Tags["slurm"] = `Reason="` + value + `"` },
			slurmValue("Reason")),
		"slurm partitions": {"slurm", "z%s", inTag("slurm_partitions"), "/slurm.conf", slurmValue("PartitionName"), true},
		"slurm parameter": slurm("/%s", inSlurm(func(v string) object { return object{"MailProg": v} }),
			slurmValue("MailProg")),
		"slurm partition's text": slurm("z%sz", inSlurm(func(v string) object { return partition(`QOS="` + v + `"`) }),
			slurmValue("QOS")),
		"slurm partition's map": slurm("z%s", func(s *fleet.Settings, v string) {
			s.Resources["slurm"] = resource(partition(object{"QOS": v}))
		}, slurmValue("QOS")),
	}
}

// smallImage has root and cloud-init.
func smallImage(path string) ([]byte, error) {
	content, ok := map[string]string{
		"/etc/passwd":          "root:x:0:0:root:/root:/bin/sh\n",
		"/etc/group":           "root:x:0:\n",
		"/etc/shadow":          "root:*:19000:0:99999:7:::\n",
		"/etc/cloud/cloud.cfg": "users: [default]\n",
	}[path]
	if !ok {
		return nil, fs.ErrNotExist
	}
	return []byte(content), nil
}

func TestTextIsRefusedOrStaysInItsField(t *testing.T) {
	t.Parallel()
	r := overlay.NewRenderer()
	for name, f := range textFields() {
		accepted := 0
		for version := 1; version <= fleet.OverlayVersion; version++ {
			for _, text := range hostileTexts() {
				value := fmt.Sprintf(f.form, text)
				n := node(f.overlay, "~ssh.host_keys")
				n.Tags, n.Resources = map[string]string{"slurm": "CPUs=1"}, map[string]fleet.Resource{}
				f.set(&n.Settings, value)
				c := cluster{nodes: []fleet.Node{n}}
				state, err := c.state(version)
				if err != nil {
					continue
				}
				files, err := c.render(r, state, n.Name, smallImage)
				if violations := rules.Violations(state); violations != nil {
					if v := violations[0]; version > 1 && (err == nil || !strings.Contains(err.Error(), v.Field+": ")) {
						t.Errorf("%s %q: rendering gives %v, want the fault %s", name, value, err, v)
					}
					continue
				}
				i := slices.IndexFunc(files, func(file fleet.NodeFile) bool {
					return strings.HasSuffix(file.Path, f.file) && !strings.Contains(file.Path, ".wants/")
				})
				if err != nil || i < 0 {
					t.Errorf("%s %q at version %d is accepted, but there is no file %s: %v", name, value, version, f.file, err)
					continue
				}
				accepted++
				content := string(files[i].Content) + files[i].Target
				if got := f.read(content); got != value && (!f.list || items(got) != items(value)) {
					t.Errorf("%s %q at version %d is read back as %q from\n%s", name, value, version, got, content)
				}
			}
		}
		if accepted == 0 {
			t.Errorf("%s: no text is accepted", name)
		}
	}
}

// items returns the items of a list between commas or blanks, sorted and each once.
func items(list string) string {
	all := strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ' ' })
	slices.Sort(all)
	return strings.Join(slices.Compact(all), ",")
}

// The readers below share no code with the writers.

func fstabColumn(column int) func(string) string {
	escape := regexp.MustCompile(`\\[0-7]{3}`)
	return func(content string) string {
		fields := strings.FieldsFunc(content, func(r rune) bool { return strings.ContainsRune(" \t\r\n", r) })
		if len(fields) != 6 || strings.Count(content, "\n") != 1 || content[0] == '#' {
			return "another shape"
		}
		return escape.ReplaceAllStringFunc(fields[column], func(s string) string {
			n, _ := strconv.ParseUint(s[1:], 8, 8) // the pattern has let only digits through
			return string([]byte{byte(n)})
		})
	}
}

// secondEntry reads passwd, group or shadow, in which root has the first line.
func secondEntry(fields, column int) func(string) string {
	return func(content string) string {
		lines := strings.Split(strings.TrimSuffix(content, "\n"), "\n")
		if len(lines) != 2 || strings.Count(lines[1], ":") != fields-1 || strings.ContainsAny(lines[1][:1], "#+- ") {
			return "another shape"
		}
		return strings.Split(lines[1], ":")[column]
	}
}

// unitValue reads a unit that has a description, two headers of sections, and further lines up to a number.
func unitValue(key string, lines int) func(string) string {
	return func(content string) string {
		all := strings.FieldsFunc(content, func(r rune) bool { return r == '\n' })
		i := slices.IndexFunc(all, func(line string) bool { return strings.HasPrefix(line, key+"=") })
		if len(all) != lines+1 || i < 0 || strings.Contains(strings.ReplaceAll(content, "%%", ""), "%") ||
			strings.Contains(content, "\\\n") {
			return "another shape"
		}
		return strings.ReplaceAll(strings.TrimSpace(all[i][len(key)+1:]), "%%", "%")
	}
}

func cloudUser(key string, keys int) func(string) string {
	return func(content string) string {
		var config struct{ Users []any }
		if err := yaml.Unmarshal([]byte(content), &config); err != nil || len(config.Users) != 2 {
			return fmt.Sprint("another shape: ", err)
		}
		if user, _ := config.Users[1].(object); len(user) == keys {
			return fmt.Sprint(user[key])
		}
		return "other keys"
	}
}

// listIn returns the words in the first group of a pattern, but for keywords.
func listIn(pattern string, keywords ...string) func(string) string {
	compiled := regexp.MustCompile(pattern)
	return func(content string) string {
		m := compiled.FindStringSubmatch(content)
		if m == nil {
			return "another shape"
		}
		isKeyword := func(word string) bool { return slices.Contains(keywords, word) }
		return strings.Join(slices.DeleteFunc(strings.Fields(m[1]), isKeyword), ",")
	}
}

// slurmValue returns all values of a key. Like Slurm, it removes comments, then escapes, and then reads pairs.
func slurmValue(key string) func(string) string {
	code := regexp.MustCompile(`^(\\.|[^\\#])*`)
	escape := regexp.MustCompile(`\\(.)`)
	pair := regexp.MustCompile(`^\s*(\w+)=(?:"([^"]*)"|(\S+))(\s|$)`)
	return func(content string) string {
		var values []string
		for line := range strings.SplitSeq(content, "\n") {
			for rest := escape.ReplaceAllString(code.FindString(line), "$1"); strings.TrimSpace(rest) != ""; {
				m := pair.FindStringSubmatch(rest)
				if m == nil {
					return "another shape"
				}
				if rest = rest[len(m[0]):]; m[1] == key {
					values = append(values, m[2]+m[3])
				}
			}
		}
		return strings.Join(values, ",")
	}
}
