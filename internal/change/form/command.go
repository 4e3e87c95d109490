package form

// This file names the flags of fields, and writes the commands that make a patch.

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/patch"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// These turn the path of a field into the name of its flag.
var (
	specialFlags = map[string]string{
		"profiles":            "profile",
		"kernel_args":         "kernel-arg",
		"tags.*":              "tag",
		"resources.*":         "resource",
		"checks.*":            "check",
		"interfaces.*.tags.*": "interface-tag",
		"bmc.tags.*":          "bmc-tag",

		"disks.*.partitions.*.wipe_partition_entry": "partition-wipe",
	}
	flagSpelling = strings.NewReplacer("interfaces.*.", "", "disks.*.partitions.*.", "partition-", "disks.*.", "disk-",
		"filesystems.*.", "filesystem-", "raid.*.", "raid-", "_", "-", ".", "-")
)

// Flag returns the name of the flag that sets the field with a path such as "interfaces.*.mtu".
func Flag(path string) string {
	return cmp.Or(specialFlags[path], flagSpelling.Replace(strings.TrimSuffix(path, ".*")))
}

// ItemFlag returns the name of a list's items in the flags --add-NAME and --remove-NAME.
func ItemFlag(path string) string {
	if path == "interfaces.*.aliases" {
		return "alias"
	}
	if path == "dns" {
		return path
	}
	return strings.TrimSuffix(Flag(path), "s")
}

// A command is one run of the command line. It can be about only one interface, one disk and so on.
type command struct {
	verb  string
	parts map[string]string // the names of these, by their flags
	flags []string
}

// Commands returns the command lines that change what p does, which has been accepted. Secrets are read from standard
// input. Renames, copies and the items of resources are not supported.
func Commands(p patch.Patch) []string {
	w := commandWriter{kind: p.Kind}
	if p.Delete {
		w.commands = []*command{{verb: "delete"}}
	} else if p.Create {
		w.commands = []*command{{verb: "add"}}
	}
	for _, v := range p.Remove {
		if v.Value == "" {
			w.unset(v.Field)
		}
	}
	for _, v := range p.Set {
		w.set(v)
	}
	w.editItems("--remove-", p.Remove)
	w.editItems("--add-", p.Add)
	var lines []string
	for _, c := range w.commands {
		args := []string{p.Kind, c.verb, p.Select}
		for _, flag := range slices.Sorted(maps.Keys(c.parts)) {
			if flag != "--interface" || c.parts[flag] != "default" || len(c.flags) == 0 {
				args = append(args, flag, c.parts[flag])
			}
		}
		lines = append(lines, phrase.Command(append(args, c.flags...)...))
	}
	return lines
}

type commandWriter struct {
	kind     string
	commands []*command
}

// add adds flags to the first command that can take them, or else to a new one. A command without flags removes a whole
// part, so it takes no others.
func (w *commandWriter) add(verb string, parts map[string]string, flags ...string) {
	at := slices.IndexFunc(w.commands, func(c *command) bool {
		for flag, name := range parts {
			if other, ok := c.parts[flag]; ok && other != name {
				return false
			}
		}
		return c.verb == "add" || c.verb == verb && len(c.flags) > 0 && len(flags) > 0
	})
	if at < 0 {
		w.commands = append(w.commands, &command{verb, parts, flags})
		return
	}
	c := w.commands[at]
	maps.Copy(parts, c.parts)
	c.parts, c.flags = parts, append(c.flags, flags...)
}

func (w *commandWriter) unset(path string) {
	f, isField := fieldAt(w.kind, path)
	parts, key := splitPath(path)
	switch {
	case !isField:
		w.add("unset", parts)
	case strings.HasSuffix(f.Path, "*"):
		w.add("unset", parts, "--"+Flag(f.Path), quoteCSV(key))
	default:
		w.set(patch.FieldValue{Field: path})
	}
}

func (w *commandWriter) set(v patch.FieldValue) {
	f, _ := fieldAt(w.kind, v.Field)
	parts, key := splitPath(v.Field)
	flag, hasKeys := "--"+Flag(f.Path), strings.HasSuffix(f.Path, "*")
	switch {
	case hasKeys && v.Value == "":
		w.unset(v.Field)
	case hasKeys:
		w.add("set", parts, flag, key+"="+v.Value)
	case f.Kind == fleet.KindBool && w.kind == fleet.ObjectNetwork: // which is false if it is not set
		w.add("set", parts, flag+"="+cmp.Or(v.Value, "false"))
	case f.Kind == fleet.KindBool:
		w.add("set", parts, flag+"="+v.Value)
	case f.Secret && v.Value != "":
		w.add("set", parts, flag, "-")
	case f.Kind == fleet.KindList && v.Value != "":
		for _, item := range fleet.SplitList(v.Value) {
			if f.Path != "kernel_args" { // the only list whose flag does not split at commas
				item = quoteCSV(item)
			}
			w.add("set", parts, flag, item)
		}
	default:
		w.add("set", parts, flag, v.Value)
	}
}

func (w *commandWriter) editItems(prefix string, items []patch.FieldValue) {
	for _, v := range items {
		if f, _ := fieldAt(w.kind, v.Field); v.Value != "" {
			parts, _ := splitPath(v.Field)
			w.add("set", parts, prefix+ItemFlag(f.Path), v.Value)
		}
	}
}

// pathName matches one name in a path, which is in quotes if it has a dot.
var pathName = regexp.MustCompile(`"(?:\\.|[^"\\])*"|[^.]+`)

// splitPath returns the parts that a path leads through, by the flags that select them, and the path's last name.
func splitPath(path string) (parts map[string]string, last string) {
	flags := map[string]string{
		"interfaces": "--interface", "disks": "--disk", "partitions": "--partition", "filesystems": "--filesystem",
		"raid": "--raid",
	}
	parts = map[string]string{}
	names := pathName.FindAllString(path, -1)
	for at, name := range names {
		if last = name; strings.HasPrefix(name, `"`) {
			last, _ = strconv.Unquote(name)
		}
		if at%2 == 1 && flags[names[at-1]] != "" {
			parts[flags[names[at-1]]] = last
		}
	}
	return parts, last
}

// quoteCSV protects a value from a flag that splits at commas.
func quoteCSV(s string) string {
	if !strings.ContainsAny(s, `,"`) {
		return s
	}
	return `"` + strings.ReplaceAll(s, `"`, `""`) + `"`
}
