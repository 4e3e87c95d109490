package warewulf

import (
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/importer/migrate"
)

// kernelRelease matches the beginning of what uname -r prints.
var kernelRelease = regexp.MustCompile(`^\d+\.\d+`)

// kernelVersion returns the version of a kernel. The site may give it as a path such as /boot/vmlinuz-6.8.0, or as the
// name of a kernel that the server has imported.
func (e *editor) kernelVersion(of fleet.Ref, k kernel) value {
	counts, other, otherKey := k.Version, k.Override, "kernel.override"
	if isUnset(counts.text) || e.release < 46 && !isUnset(other.text) {
		counts, other, otherKey = k.Override, k.Version, "kernel.version"
	}
	if !isUnset(other.text) && other.text != counts.text {
		e.Add(migrate.NotTaken, e.fileOf(of), other.line, of, otherKey, unread)
	}
	switch {
	case isUnset(counts.text):
	case strings.Contains(counts.text, "/"):
		counts.text = versionInPath(counts.text)
	case otherKey == "kernel.version" || e.release < 46:
		counts.text = e.importedKernel(of, counts)
	}
	return counts
}

// versionInPath returns the version in the path of a kernel.
func versionInPath(name string) string {
	if base := path.Base(name); base == "vmlinuz" || base == "Image" { // /lib/modules/6.8.0/vmlinuz
		name = path.Dir(name)
	}
	name = path.Base(name)
	for _, prefix := range []string{"vmlinuz-", "vmlinux-", "Image-", "kernel-"} {
		name = strings.TrimPrefix(name, prefix)
	}
	return name
}

// importedKernel returns the release of a kernel that wwctl kernel import has given a name, or "" if it is not known.
// Warewulf boots such a kernel with any image, and Samara only those that the image has.
func (e *editor) importedKernel(of fleet.Ref, name value) string {
	release := ""
	for _, dir := range e.provisionDirs() {
		if release == "" {
			release = strings.TrimSpace(e.root.readText(path.Join(dir, "kernel", name.text, "version")))
		}
	}
	if !kernelRelease.MatchString(release) {
		release = name.text
	}
	if !kernelRelease.MatchString(release) {
		e.Add(migrate.NotTaken, e.fileOf(of), name.line, of, "kernel_version", fmt.Sprintf("%q names a kernel "+
			"that Warewulf has imported, and its file version is not here; nodes boot the kernel of their image",
			name.text))
		return ""
	}
	e.Add(migrate.Changed, e.fileOf(of), name.line, of, "kernel_version", fmt.Sprintf("kernel %q is not copied; "+
		"nodes boot only if their image has the kernel %s", name.text, release))
	return release
}

// quotedArg matches a kernel argument with quotes.
var quotedArg = regexp.MustCompile(`\S*("[^"]*"|'[^']*')\S*`)

// kernelArgs returns the arguments without those in single quotes, which may contain blanks and which the kernel does
// not know. A negation of several words becomes one for each.
func (e *editor) kernelArgs(of fleet.Ref, args []value) []value {
	args = slices.Clone(args)
	for i := range args {
		args[i].text = quotedArg.ReplaceAllStringFunc(args[i].text, func(arg string) string {
			if strings.Contains(arg, `"`) {
				return arg
			}
			err := fmt.Errorf("%w kernel argument %s: want double quotes", fleet.ErrInvalid, arg)
			e.reject(of, args[i].line, "kernel_args", err)
			return ""
		})
		if negated, ok := strings.CutPrefix(args[i].text, "~"); ok && e.release >= 46 {
			args[i].text = "~" + strings.Join(fleet.SplitList(negated), " ~")
		}
	}
	return args
}

// keepNegations gives nodes the kernel arguments that they have in Warewulf, where "~" removes only an equal item, of
// however many words. Here it removes a word wherever that stands. If the results differ, the node gets the whole list.
func (e *editor) keepNegations() {
	if e.release < 46 {
		return
	}
	excluding := map[string][]*fleet.Node{} // by profile
	for _, oldName := range slices.Sorted(maps.Keys(e.conf.Nodes)) {
		from := e.conf.Nodes[oldName]
		var items []value
		for _, layer := range e.layersOf(from) {
			items = append(items, layer.Kernel.Args...)
		}
		if !slices.ContainsFunc(items, func(v value) bool { return strings.HasPrefix(v.text, "~") }) {
			continue
		}
		n := e.Nodes[e.newNames[fleet.ObjectNode][oldName]]
		o := fleet.Object{Node: n}
		want := withoutNegated(items)
		var got []value
		for _, word := range fleet.SplitList(joinValues(e.kernelArgs(o.Ref(), items), " ")) {
			got = append(got, value{text: word})
		}
		list := joinValues(e.kernelArgs(o.Ref(), words(want, "")), " ")
		if slices.Equal(fleet.SplitList(list), fleet.SplitList(joinValues(withoutNegated(got), " "))) {
			continue
		}
		n.KernelArgs = nil
		e.set(o, setting{"kernel_args", value{list, from.Line}})
		e.Add(migrate.Changed, e.nodesFile, from.Line, o.Ref(), "kernel_args",
			"the node has the whole list, because ~ would remove more here than it does in Warewulf")
		for _, name := range e.profilesOf(from) {
			if name = e.newNames[fleet.ObjectProfile][name]; len(e.Profiles[name].KernelArgs) > 0 {
				excluding[name] = append(excluding[name], n)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(excluding)) {
		part := e.Split(migrate.FieldRef{Ref: fleet.Ref{Kind: fleet.ObjectProfile, Name: name}, Path: "kernel_args"})
		for _, n := range excluding[name] {
			n.Profiles = append(n.Profiles, "~"+part)
		}
	}
}

// withoutNegated returns items without each "~item", and without those that it stands for.
func withoutNegated(items []value) []value {
	return slices.DeleteFunc(slices.Clone(items), func(item value) bool {
		return strings.HasPrefix(item.text, "~") ||
			slices.ContainsFunc(items, func(other value) bool { return other.text == "~"+item.text })
	})
}
