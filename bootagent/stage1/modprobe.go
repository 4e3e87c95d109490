package stage1

import (
	"cmp"
	"strings"

	"github.com/samara-hpc/samara/bootagent/cmdline"
)

// moduleRules are what the image's modprobe.d and the kernel command line say of modules. Keys are names of modules.
type moduleRules struct {
	options     map[string]string
	blacklisted map[string]string // not loaded for a device; the value says where that is written
	blocked     map[string]string // not loaded as a dependency either
	aliases     []alias           // take precedence over those of the modules
}

func newModuleRules() moduleRules {
	return moduleRules{options: map[string]string{}, blacklisted: map[string]string{}, blocked: map[string]string{}}
}

// addFile adds the rules of the image, whose format package initramfs describes.
func (r *moduleRules) addFile(text []byte) {
	for line := range strings.Lines(string(text)) {
		kind, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		switch name, value, _ := strings.Cut(rest, " "); kind {
		case "options":
			r.addOptions(name, value)
		case "blacklist":
			r.blacklisted[name] = value
		case "block":
			r.blocked[name] = value
		case "alias":
			r.aliases = append(r.aliases, alias{pattern: name, module: value})
		}
	}
}

// addCommandLine adds MODULE.OPTION=VALUE and the blacklists of a kernel command line. The kernel itself applies
// such options only to modules that are built in (Documentation/admin-guide/kernel-parameters.rst).
func (r *moduleRules) addCommandLine(text string) {
	for _, arg := range cmdline.Split(text) {
		key, value, hasValue := strings.Cut(arg, "=")
		module, option, isOption := strings.Cut(key, ".")
		switch {
		case key == "modprobe.blacklist", key == "rd.driver.blacklist", key == "rdblacklist":
			addNames(r.blacklisted, key, value)
		case underscores(key) == "module_blacklist": // which the kernel enforces
			addNames(r.blocked, key, value)
		case !isOption || option == "" || strings.Contains(option, "."):
		case strings.ContainsAny(value, " \t"):
			r.addOptions(underscores(module), option+`="`+value+`"`)
		case hasValue:
			r.addOptions(underscores(module), option+"="+value)
		default:
			r.addOptions(underscores(module), option)
		}
	}
}

func addNames(to map[string]string, key, list string) {
	for name := range strings.SplitSeq(underscores(list), ",") {
		to[name] = "the kernel argument " + key
	}
}

// addOptions appends options. Of two values for one option, a module takes the last.
func (r *moduleRules) addOptions(module, options string) {
	r.options[module] = strings.TrimSpace(r.options[module] + " " + options)
}

// forbids returns where it is written that a module, or one that it cannot do without, must not be loaded for a
// device. It is "" if the module may be loaded.
func (r *moduleRules) forbids(name string, order []moduleToLoad) string {
	return cmp.Or(r.blacklisted[name], r.blocks(order))
}

// blocks is like forbids for a module that another one asks for. Blacklists do not apply to that.
func (r *moduleRules) blocks(order []moduleToLoad) string {
	for _, m := range order {
		if where := r.blocked[m.name]; where != "" && !m.optional {
			return where
		}
	}
	return ""
}

func underscores(name string) string { return strings.ReplaceAll(name, "-", "_") }
