// Package mounts reads the resource fstab and the setting filesystems, and writes them as fstab(5).
package mounts

import (
	"cmp"
	"fmt"
	"math"
	"net/netip"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/encryption"
	"github.com/samara-hpc/samara/internal/config/tagvalue"
	"github.com/samara-hpc/samara/internal/lib/mounttable"
)

// A Mount is a line of fstab, without escapes.
type Mount struct {
	Source, Target, Type, Options string
	Freq, Pass                    uint32
}

var keys = tagvalue.Keys{
	Required: []string{"spec", "file"},
	Optional: []string{"vfstype", "mntops", "freq", "passno"},
	Synonyms: map[string]string{
		"device": "spec", "source": "spec", "src": "spec", "what": "spec",
		"dir": "file", "mount_point": "file", "mountpoint": "file", "path": "file", "target": "file", "where": "file",
		"format": "vfstype", "fstype": "vfstype", "type": "vfstype",
		"mount_options": "mntops", "options": "mntops", "opts": "mntops",
		"dump": "freq", "pass": "passno",
	},
}

var (
	typeNames   = regexp.MustCompile(`^\w[\w.,+-]*$`)
	octalEscape = regexp.MustCompile(`\\[0-7]{3}`)
	// blankInName matches options with a blank in the name of one, such as "ro, nofail". A value may have blanks.
	blankInName = regexp.MustCompile(`(^|,)[^,=]* `)
	quoted      = regexp.MustCompile(`"[^"]*"`)
)

// Parse reads the resource fstab for the overlays of a version.
func Parse(resource fleet.Resource, version int) ([]Mount, tagvalue.Faults) {
	r := tagvalue.Reader{Field: "resources.fstab", Version: version}
	var all []Mount
	for _, item := range r.Records(resource, "mount", `{"spec": "nfs1:/home", "file": "/home"}`) {
		if !item.Check(keys) {
			continue
		}
		if list, ok := item.Value("mntops").([]any); ok && len(list) > 0 {
			item.FailAtVersion1(`has a list as "mntops"; write one text with commas`)
		}
		before := len(r.Faults)
		m := Mount{
			Source:  unescape(item, item.Text("spec")),
			Target:  unescape(item, item.Text("file")),
			Type:    cmp.Or(item.Text("vfstype"), "nfs"),
			Options: cmp.Or(unescape(item, strings.Join(item.List("mntops"), ",")), "defaults"),
			Freq:    item.Number("freq", math.MaxInt32),
			Pass:    item.Number("passno", math.MaxInt32),
		}
		if reason := m.fault(); reason != "" && len(r.Faults) == before {
			item.Fail("%s", reason)
		}
		all = append(all, m)
	}
	return all, r.Faults
}

// unescape takes \040 for a blank, as people copy it from an fstab. Any other backslash stands for itself.
func unescape(item tagvalue.Record, s string) string {
	s = strings.ReplaceAll(s, `\040`, " ")
	if escape := octalEscape.FindString(s); escape != "" {
		item.FailAtVersion1("has %s, which mount would take for one character; remove it", escape)
	}
	return s
}

// fault returns why a mount cannot work, or "".
func (m Mount) fault() string {
	options := quoted.ReplaceAllString(m.Options, "")
	switch {
	case strings.HasPrefix(m.Source, "#"):
		return `has a "spec" that begins with #, which makes the line a comment`
	case !typeNames.MatchString(m.Type):
		return `has no type of filesystem as "vfstype"; want one such as nfs, lustre or xfs`
	case (m.Type == "nfs" || m.Type == "nfs4") && !strings.Contains(m.Source, ":"):
		return `is of the type nfs, whose "spec" is SERVER:/PATH; add the server, or set another "vfstype"`
	case !path.IsAbs(m.Target) && m.Type != "swap":
		return `has no absolute path as "file"; want a mount point such as /home`
	case strings.Contains(options, `"`):
		return `has a quote in "mntops" that is not closed`
	case blankInName.MatchString(options):
		return `has a blank between the options of "mntops"; separate them with commas alone`
	}
	return ""
}

// IPv6Fault returns why mount.nfs cannot reach a server that is given by its IPv6 address, or "": see nfs(5).
func (m Mount) IPv6Fault() string {
	server, dir, _ := strings.Cut(m.Source, ":/")
	address, err := netip.ParseAddr(strings.Trim(server, "[]"))
	if m.Type != "nfs" && m.Type != "nfs4" || err != nil || !address.Is6() {
		return ""
	}
	if server[0] != '[' {
		return fmt.Sprintf("the IPv6 address in %q needs brackets; write [%s]:/%s", m.Source, server, dir)
	}
	for option := range strings.SplitSeq(m.Options, ",") {
		if slices.Contains([]string{"proto=tcp", "proto=udp", "proto=rdma"}, option) {
			return fmt.Sprintf("the option %s of %q means IPv4; write %[1]s6", option, m.Source)
		}
	}
	return ""
}

// FilesystemsOf returns the filesystems that a resolved node mounts. Those of the settings scratch and swap exist only
// while disks are on. An encrypted one has the path of its encrypted device, and other swap is left out beside it.
func FilesystemsOf(s fleet.State, n fleet.Node) []fleet.Filesystem {
	if !s.DisksEnabled() {
		return n.Filesystems
	}
	l := n.DiskLayout()
	if !l.Encrypt {
		return l.Filesystems
	}
	var all []fleet.Filesystem
	for _, f := range l.Filesystems {
		encrypted := encryption.Device(l, f)
		f.Device = cmp.Or(encrypted, f.Device)
		if encrypted != "" || f.Format != "swap" {
			all = append(all, f)
		}
	}
	return all
}

// Local returns the mounts of the filesystems that have a path or are swap, sorted by device.
func Local(filesystems []fleet.Filesystem) []Mount {
	var all []Mount
	for _, f := range filesystems {
		m := Mount{Source: f.Device, Target: f.Path, Type: cmp.Or(f.Format, "auto"), Pass: 2}
		m.Options = cmp.Or(f.MountOptions, "defaults")
		options := strings.Split(m.Options, ",")
		if !slices.Contains(options, "nofail") && !slices.Contains(options, "noauto") {
			m.Options += ",nofail,x-systemd.device-timeout=30s" // a missing disk must not keep the node from booting
		}
		if f.Format == "swap" {
			m.Target, m.Pass = "none", 0
		}
		if m.Target != "" {
			all = append(all, m)
		}
	}
	slices.SortFunc(all, func(a, b Mount) int { return cmp.Compare(a.Source, b.Source) })
	return all
}

var escaper = strings.NewReplacer(" ", `\040`, `\`, `\134`)

// Build returns an fstab, and a warning for each mount point that different mounts have. A mount that is there twice,
// as from two profiles, is written once. The order is kept, but a mount comes before those below it, which it would
// hide.
func Build(all []Mount) (fstab string, warnings []string) {
	at := map[string][]Mount{} // by mount point
	for _, m := range all {
		if dir := path.Clean(m.Target); !slices.Contains(at[dir], m) {
			at[dir] = append(at[dir], m)
		}
	}
	var b strings.Builder
	var write func(dir string)
	write = func(dir string) {
		if parent := path.Dir(dir); parent != dir {
			write(parent)
		}
		if here := at[dir]; len(here) > 1 && here[0].Type != "swap" {
			const text = "%s and %s are both mounted at %s, and systemd takes only the first; " +
				"remove one from filesystems or from the resource fstab"
			warnings = append(warnings, fmt.Sprintf(text, here[0].Source, here[1].Source, dir))
		}
		for _, m := range at[dir] {
			fmt.Fprintln(&b, escaper.Replace(m.Source), escaper.Replace(m.Target), m.Type, escaper.Replace(m.Options),
				m.Freq, m.Pass)
		}
		delete(at, dir)
	}
	for _, m := range all {
		write(path.Clean(m.Target))
	}
	return b.String(), warnings
}

// A Unit is a mount or swap unit of systemd. All values but Path are escaped for its file.
type Unit struct {
	Path                       string // that the unit is named after
	What, Where, Type, Options string
}

// Units returns the swap units of filesystems if swap is set, and otherwise their mount units. version is that of the
// overlays. fleet has already refused blanks, quotes and backslashes, which leaves the % of systemd's specifiers.
func Units(filesystems []fleet.Filesystem, swap bool, version int) ([]Unit, tagvalue.Faults) {
	r := tagvalue.Reader{Field: "filesystems", Version: version}
	escape := func(value string) string {
		if strings.Contains(value, "%") {
			r.FailAtVersion1("%q has a %%, which systemd would expand; use the overlay fstab", value)
		}
		return strings.ReplaceAll(value, "%", "%%")
	}
	var units []Unit
	devices := map[string]string{} // by Unit.Path
	for _, f := range filesystems {
		name := f.Path
		if swap {
			name = f.Device
		}
		if name == "" || swap != (f.Format == "swap") {
			continue
		}
		if other, taken := devices[name]; taken {
			r.Fail("%q and %q have the same path %s; give each its own", other, f.Device, name)
		}
		devices[name] = f.Device
		if len(mounttable.EscapePath(name)+".mount") > maxUnitName {
			r.Fail("%q is too long for the name of a unit; choose a shorter path", name)
		}
		units = append(units, Unit{name, escape(f.Device), escape(f.Path), f.Format, escape(f.MountOptions)})
	}
	return units, r.Faults
}

// maxUnitName is the limit of systemd.unit(5).
const maxUnitName = 255
