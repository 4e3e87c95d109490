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

// Samara writes boot scripts itself. Of an iPXE template, the import takes only whether it boots the node's own disk.

// A bootSource is where an iPXE script boots from.
type bootSource int

const (
	fromNetwork bootSource = iota
	fromDisk
	fromEither // the script has commands for both
	fromSAN
)

// These match commands of iPXE. sanboot without a URI boots a local drive, and exit returns to the firmware, which
// tries its next boot device. An exit after || is only the fallback for an error.
var (
	bootsNetwork = regexp.MustCompile(`(?m)(^|&&|\|\|)[ \t]*(kernel|imgselect|imgload|chain|imgexec|boot)\b`)
	bootsDisk    = regexp.MustCompile(`(?m)(^|&&|\|\|)[ \t]*sanboot\b|(^|&&)[ \t]*exit\b`)
	bootsSAN     = regexp.MustCompile(`(?m)^[^#\n]*\bsan(boot|hook)\b.*\b(iscsi|aoe|fcp|ib_srp|https?):`)
)

// bootSourceOf returns where an iPXE template boots from. entry is the tag IPXEMenuEntry, which selects a label.
func (s *Site) bootSourceOf(template, entry string) bootSource {
	script := s.readText(s.confDir + "/ipxe/" + template + ".ipxe")
	if script == "" && template == "localdisk" { // which comes with Warewulf
		return fromDisk
	}
	if _, below, ok := strings.Cut(script, "\n:"+entry+"\n"); ok {
		script, _, _ = strings.Cut(below, "\n:")
	}
	switch {
	case bootsSAN.MatchString(script):
		return fromSAN
	case !bootsDisk.MatchString(script):
		return fromNetwork
	case bootsNetwork.MatchString(script):
		return fromEither
	}
	return fromDisk
}

// convertTemplate converts the iPXE template that a node or profile names.
func (e *editor) convertTemplate(o fleet.Object, t value) {
	switch {
	case isUnset(t.text) || t.text == "default":
	case e.bootSource(t.text, "") == fromDisk:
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

// keepBootSource lets a node boot its own disk exactly if the template that counts for it does so.
func (e *editor) keepBootSource(from *node, n *fleet.Node) {
	t := e.inherited(from, func(layer *node) value { return layer.Ipxe })
	t = value{cmp.Or(t.text, "default"), cmp.Or(t.line, from.Line)}
	source, o := e.bootSource(t.text, e.tagOf(from, "IPXEMenuEntry")), fleet.Object{Node: n}
	if isLocal := source == fromDisk; isLocal != e.has(n, migrate.LocalBoot) {
		e.set(o, setting{migrate.LocalBoot, value{strconv.FormatBool(isLocal), t.line}})
	}
	switch source {
	case fromEither:
		e.Add(migrate.NotTaken, e.nodesFile, t.line, o.Ref(), "ipxe template", fmt.Sprintf("template %q can also boot "+
			"the node's own disk; here it boots its image and applies its disk settings, unless you run: "+
			"samara node set NODES --local-boot", t.text))
	case fromSAN:
		e.Add(migrate.Unsupported, e.nodesFile, t.line, o.Ref(), "ipxe template", fmt.Sprintf("template %q attaches "+
			"a disk over the network, which Samara cannot do; the node would boot its image", t.text))
	}
}
