package initramfs

import (
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/internal/image/kmod"
	"github.com/samara-hpc/samara/internal/lib/orderedset"
)

// essential returns the modules that the agent itself uses. No blacklist keeps them out.
func essential() []string { return append(kmod.Required(), "af_packet", "unix") }

// alwaysLoaded returns the modules that are loaded without a device for them.
func alwaysLoaded() []string { return append(essential(), "virtio_rng", "efi_pstore") }

// ipv6 is the module that the first stage loads on an IPv6 network. Most kernels have it built in.
const ipv6 = "ipv6"

// tpmDrivers returns the drivers of TPMs, which most kernels have built in. NVIDIA's Grace has its TPM on an SPI bus.
func tpmDrivers() []string { return []string{"tpm_crb", "tpm_tis", "tpm_tis_spi", "spi_tegra210_quad"} }

// A selection is the modules of an initramfs.
type selection struct {
	kernel   *kmod.Kernel
	modules  map[string]*kmod.Module
	own      map[string]*kmod.Module // the kernel's own modules that a vendor has replaced
	order    []string                // load order
	position map[string]int          // of each module in order
	optional map[string][]string     // direct and indirect soft dependencies of each module, in load order
	pending  []string                // to add once the present module and its dependencies are in
	warnings []string

	leftOut map[string]bool
	missing []string // left out because a file does not exist
	example string   // one such file
}

func newSelection(k *kmod.Kernel) *selection {
	return &selection{
		kernel: k, modules: map[string]*kmod.Module{}, position: map[string]int{}, optional: map[string][]string{},
		leftOut: map[string]bool{}, own: map[string]*kmod.Module{},
	}
}

// linkModules returns the modules for the devices that the first stage makes on top of the boot port.
func linkModules() []string { return []string{"8021q", "bonding", "bridge"} }

// selectOptional returns the modules of a part that most nodes do without, with their dependencies. So its warnings are
// not shown: a node that needs the part logs what it lacks.
func selectOptional(k *kmod.Kernel, names []string) *selection {
	s := newSelection(k)
	for _, name := range names {
		s.add(name, map[string]bool{})
	}
	s.warnOfMissing()
	return s
}

// selectModules returns the modules for a node, with their dependencies.
func selectModules(k *kmod.Kernel) (*selection, error) {
	s := newSelection(k)
	for _, name := range kmod.Required() {
		if !k.Listed(name) && !k.Builtin(name) {
			return nil, fmt.Errorf("the kernel has no module %s, nor is it built in: "+
				"install the rest of its modules in the image", name)
		}
	}
	for _, name := range kmod.Required() {
		m, err := k.Module(name)
		if err == nil {
			err = m.Err
		}
		if err != nil && !k.Builtin(name) {
			return nil, fmt.Errorf("module %s: %w. %s", name, err, k.Cure())
		}
	}
	for _, name := range slices.Concat(alwaysLoaded(), []string{ipv6}, k.NetworkDrivers(), tpmDrivers()) {
		s.add(name, map[string]bool{})
	}
	s.warnOfMissing()
	return s, nil
}

func (s *selection) warnOfMissing() {
	if len(s.missing) > 0 {
		s.warn("the initramfs lacks %s: modules.dep names files that the image lacks, such as %s. "+
			"Install the package with these modules, or run depmod in the image", strings.Join(s.missing, ", "), s.example)
	}
}

func (s *selection) warn(format string, args ...any) {
	s.warnings = orderedset.Add(s.warnings, fmt.Sprintf(format, args...))
}

// find returns a module, or nil if it is built in, unknown or unusable. It warns of the last.
func (s *selection) find(name string) *kmod.Module {
	if s.kernel.Builtin(name) || s.leftOut[name] {
		return nil
	}
	m, err := s.kernel.Module(name)
	s.leftOut[name] = err != nil
	var missing kmod.MissingError
	switch {
	case errors.Is(err, kmod.ErrUnknown):
	case errors.As(err, &missing):
		s.missing, s.example = append(s.missing, name), missing.File
	case err != nil:
		s.warn("the initramfs lacks %s: %v. %s", name, err, s.kernel.Cure())
	case m.Err != nil:
		s.warn("the kernel will refuse %s: %v. %s", name, m.Err, s.kernel.Cure())
	case m.Warning != "":
		s.warn("%s", m.Warning)
	}
	return m
}

// add adds a module after its dependencies. parents are the modules that led to it: a soft dependency on one of them
// is a cycle, and ignored.
func (s *selection) add(name string, parents map[string]bool) {
	if s.modules[name] != nil || parents[name] {
		return
	}
	m := s.find(name)
	if m == nil || slices.ContainsFunc(m.Deps, func(dep string) bool { return parents[dep] }) {
		return
	}
	parents[name] = true
	before, after := kmod.Requested(name)
	soft := slices.Concat(before, m.Pre)
	for _, dep := range slices.Concat(m.Deps, soft) {
		s.add(dep, parents)
	}
	delete(parents, name)
	var optional []string
	for _, dep := range m.Deps {
		optional = append(optional, s.optional[dep]...)
	}
	for _, dep := range s.selected(soft) {
		optional = slices.Concat(optional, s.modules[dep].Deps, s.optional[dep], []string{dep})
	}
	s.modules[name], s.optional[name], s.position[name] = m, optional, len(s.order)
	s.order = append(s.order, name)
	s.pending = slices.Concat(s.pending, after, m.Post)
	if own := s.kernel.Replaced(name); own != nil {
		s.own[name], s.pending = own, append(s.pending, own.Deps...)
	}
	for len(parents) == 0 && len(s.pending) > 0 {
		next := s.pending[0]
		s.pending = s.pending[1:]
		s.add(next, parents)
	}
}

// selected returns those of the names that are in the initramfs.
func (s *selection) selected(names []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return s.modules[name] == nil })
}

// files returns the module of a name, and the kernel's own if that module replaces it.
func (s *selection) files(name string) []*kmod.Module {
	if own := s.own[name]; own != nil {
		return []*kmod.Module{s.modules[name], own}
	}
	return []*kmod.Module{s.modules[name]}
}

// modulePath returns a module's path in the initramfs, without the leading slash.
func modulePath(release string, m *kmod.Module) string {
	file := m.File
	for _, suffix := range [...]string{".xz", ".zst", ".gz"} {
		file = strings.TrimSuffix(file, suffix)
	}
	return path.Join("lib/modules", release, file)
}

// moduleList returns the text of /lib/samara/modules.
func (s *selection) moduleList(release string) string {
	var text strings.Builder
	for _, name := range s.order {
		m := s.modules[name]
		text.WriteString(name + " /" + modulePath(release, m))
		deps := slices.Concat(m.Deps, s.optional[name])
		slices.SortFunc(deps, func(a, b string) int { return s.position[a] - s.position[b] })
		for _, dep := range slices.Compact(deps) {
			if slices.Contains(m.Deps, dep) {
				text.WriteString(" " + dep)
			} else {
				text.WriteString(" ?" + dep)
			}
		}
		for _, post := range s.selected(m.Post) {
			text.WriteString(" +" + post)
		}
		_, after := kmod.Requested(name)
		for _, requested := range s.selected(after) {
			text.WriteString(" >" + requested)
		}
		text.WriteString("\n")
	}
	for _, name := range slices.Sorted(maps.Keys(s.own)) {
		fields := append([]string{name + ".own", "/" + modulePath(release, s.own[name])}, s.own[name].Deps...)
		text.WriteString(strings.Join(fields, " ") + "\n")
	}
	return text.String()
}

// isPattern reports whether the first stage can match a modalias against an alias.
func isPattern(alias string) bool {
	_, err := path.Match(alias, "")
	return err == nil && !strings.ContainsAny(alias, "/ \t\n")
}

// aliasList returns the text of /lib/samara/modules.alias.
func (s *selection) aliasList() string {
	var text strings.Builder
	for _, name := range s.order {
		for _, pattern := range sortedSet(s.modules[name].Aliases) {
			if isPattern(pattern) {
				text.WriteString(pattern + " " + name + "\n")
			}
		}
	}
	return text.String()
}

// loadList returns the text of /lib/samara/load.
func (s *selection) loadList() string {
	var text strings.Builder
	for _, name := range s.selected(alwaysLoaded()) {
		if !slices.Contains(essential(), name) {
			text.WriteString("?")
		}
		text.WriteString(name + "\n")
	}
	return text.String()
}

// ruleList returns the text of /lib/samara/modprobe, and warns of what a node cannot do as modprobe.d says.
func (s *selection) ruleList() string {
	var text strings.Builder
	config, needed := s.kernel.Config, s.selected(essential())
	for _, name := range s.selected(essential()) {
		needed = append(needed, s.modules[name].Deps...)
	}
	for _, a := range config.Aliases() {
		if strings.Contains(a.Pattern, ":") && isPattern(a.Pattern) {
			fmt.Fprintln(&text, "alias", a.Pattern, a.Module)
		}
	}
	for _, name := range s.order {
		if options := config.Options(name); len(options) > maxOptions {
			s.warn("the initramfs lacks the options of %s: shorten them in modprobe.d to %d bytes", name, maxOptions)
		} else if options != "" {
			fmt.Fprintln(&text, "options", name, options)
		}
		if d, ok := config.Blacklist(name); ok {
			fmt.Fprintln(&text, "blacklist", name, d.File)
		}
		switch d, ok := s.kernel.Install(s.modules[name]); {
		case !ok:
		case !d.Blocks():
			s.warn("the initramfs loads %s without its install command in %s: "+
				"if nodes need that, use options and softdep there, or a service", name, d.File)
		case slices.Contains(needed, name):
			s.warn("nodes load %s although %s blocks it, since they cannot boot without it: remove that line", name, d.File)
		default:
			fmt.Fprintln(&text, "block", name, d.File)
		}
	}
	return text.String()
}

// maxOptions keeps a line of /lib/samara/modprobe well within what the first stage reads, in bytes.
const maxOptions = 32 << 10
