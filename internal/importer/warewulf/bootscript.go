package warewulf

import (
	"cmp"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/importer/migrate"
	"github.com/samara-hpc/samara/internal/lib/memo"
)

// Samara writes boot scripts itself. Of a site's script, the import takes only whether it boots the node's image. If
// that is not known, the node gets local_boot, because booting the image may erase its disks.

// A bootSource is where a script of iPXE or GRUB boots from.
type bootSource int

const (
	fromImage bootSource = iota
	fromDisk
	fromSAN
	fromUnknown
)

// These match commands of iPXE and GRUB. sanboot without a URI boots a local drive, and exit returns to the firmware,
// which tries its next boot device. An exit after || is only the fallback for an error.
var (
	bootsAny   = regexp.MustCompile(`(?m)(^|&&|\|\|)[ \t]*(kernel|linux|imgselect|imgload|chain|imgexec|boot)\b`)
	bootsDisk  = regexp.MustCompile(`(?m)(^|&&|\|\|)[ \t]*sanboot\b|(^|&&|[{;])[ \t]*exit\b`)
	bootsSAN   = regexp.MustCompile(`(?m)^[^#\n]*\bsan(boot|hook)\b.*\b(iscsi|aoe|fcp|ib_srp|https?):`)
	bootsOther = regexp.MustCompile(`(?m)(^|&&|[{;])[ \t]*((chain|autoboot|chainloader|configfile)\b|kernel +\w+://\w)`)
	// asksForKernel matches the URLs at which Warewulf serves the kernel of a node's image.
	asksForKernel = regexp.MustCompile(`(?m)^[^#\n]*(stage=kernel|/kernel/(\$\{|\{\{))`)
	grubDefault   = regexp.MustCompile(`(?m)^[ \t]*set default=.*?([\w-]+)[^\w\n]*$`)
)

// grubScript is the template of GRUB. It is no name of a template of iPXE, since it has a slash.
const grubScript = "grub/grub.cfg.ww"

// bootSourceOf returns where a template of iPXE, or grubScript, boots from. entry selects from its menu.
func (s *Site) bootSourceOf(template, entry string) bootSource {
	file, selected := s.confDir+"/ipxe/"+template+".ipxe", ipxeEntry
	if template == grubScript {
		file, selected = s.confDir+"/"+grubScript, grubEntry
	}
	stockSources := map[string]bootSource{
		"default": fromImage, "dracut": fromImage, grubScript: fromImage, "localdisk": fromDisk,
	}
	if source, isStock := stockSources[template]; isStock && !s.root.has(file) { // a copy may have only changed files
		return source
	}
	script := s.root.readText(file)
	part := selected(script, entry)
	switch {
	case bootsSAN.MatchString(part):
		return fromSAN
	case bootsDisk.MatchString(part) && !bootsAny.MatchString(part):
		return fromDisk
	case bootsDisk.MatchString(part), bootsOther.MatchString(part), !asksForKernel.MatchString(script):
		return fromUnknown
	}
	return fromImage
}

// ipxeEntry returns the commands below a label if these boot something, and else the whole script.
func ipxeEntry(script, label string) string {
	_, below, _ := strings.Cut(script, "\n:"+label+"\n")
	if below, _, _ = strings.Cut(below, "\n:"); bootsDisk.MatchString(below) || bootsAny.MatchString(below) {
		return below
	}
	return script
}

// grubEntry returns the commands before the menu and those of the entry with an ID, or else of the default entry. It
// returns the whole script if it cannot tell which entry that is.
func grubEntry(script, id string) string {
	if m := grubDefault.FindStringSubmatch(script); m != nil {
		id = cmp.Or(id, m[1])
	}
	parts := strings.Split(script, "menuentry ")
	for _, entry := range parts[1:] {
		if id == "" || strings.Contains(strings.ReplaceAll(entry, `"`, ""), "--id "+id+" ") {
			return parts[0] + entry
		}
	}
	return script
}

// convertTemplate converts the iPXE template that a node or profile names.
func (e *editor) convertTemplate(o fleet.Object, t value) {
	switch {
	case isUnset(t.text) || t.text == "default":
	case e.bootSource(t.text, "") != fromImage:
		e.set(o, setting{migrate.LocalBoot, value{"true", t.line}})
	case t.text == "dracut":
		e.Add(migrate.Changed, e.fileOf(o.Ref()), t.line, o.Ref(), "ipxe template", "dracut is not needed: "+
			"every node boots in two stages, with Samara's initramfs")
	default:
		e.reject(o.Ref(), t.line, "ipxe template", fmt.Errorf("template %q: Samara writes boot scripts itself; "+
			"set the kernel arguments that the template adds", t.text))
	}
}

// bootSource is bootSourceOf, and reads each template once.
func (e *editor) bootSource(template, entry string) bootSource {
	return memo.Get(e.bootSources, [2]string{template, entry}, func() bootSource {
		return e.bootSourceOf(template, entry)
	})
}

// keepBootSource lets a node boot its image exactly if the scripts that count for it are known to do so. With grubboot,
// both count: machines with UEFI run that of GRUB, and others that of iPXE.
func (e *editor) keepBootSource(from *node, n *fleet.Node) {
	t := e.inherited(from, func(layer *node) value { return layer.Ipxe })
	t = value{cmp.Or(t.text, "default"), cmp.Or(t.line, from.Line)}
	source, o := e.bootSource(t.text, e.tagOf(from, "IPXEMenuEntry")), fleet.Object{Node: n}
	if source == fromImage && e.server.Warewulf.GrubBoot.isTrue() {
		t.text, source = grubScript, e.bootSource(grubScript, e.tagOf(from, "GrubMenuEntry"))
	}
	if isLocal := source != fromImage; isLocal != e.has(n, migrate.LocalBoot) {
		e.set(o, setting{migrate.LocalBoot, value{strconv.FormatBool(isLocal), t.line}})
	}
	const advice = ", so the node gets local_boot; to boot its image and apply its disk settings: " +
		"samara node set NODES --local-boot=false"
	switch source {
	case fromUnknown:
		e.Add(migrate.NotTaken, e.nodesFile, t.line, o.Ref(), "boot script",
			fmt.Sprintf("template %q may boot something other than the node's image", t.text)+advice)
	case fromSAN:
		e.Add(migrate.Unsupported, e.nodesFile, t.line, o.Ref(), "boot script",
			fmt.Sprintf("template %q attaches a disk over the network, which Samara cannot do", t.text)+advice)
	}
}
