// Package mounttable parses the tables of mounts and swap areas, and names their units in systemd. It does no I/O.
package mounttable

import (
	"fmt"
	"path"
	"slices"
	"strings"
)

// A Mount is a filesystem or a swap area that a node activates at boot.
type Mount struct {
	Path string // the mount point, or the device or file of a swap area
	Swap bool

	Network bool // it needs a file server, or a device on the network
}

// unescape undoes the octal escapes that fstab(5) and the files of /proc have for white space and backslashes.
var unescape = strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`).Replace

// ParseFstab returns the mounts of fstab(5) that are made at boot, and those that systemd makes at the first access.
func ParseFstab(fstab string) (all []Mount) {
	for line := range strings.Lines(fstab) {
		f := append(strings.Fields(line), "") // the options are optional
		if len(f) < 4 || strings.HasPrefix(f[0], "#") || f[2] == "ignore" || !isMadeAtBoot(f[3]) {
			continue
		}
		if f[2] == "swap" {
			all = append(all, Mount{Path: devicePath(unescape(f[0])), Swap: true})
		} else if path.IsAbs(f[1]) {
			all = append(all, Mount{Path: path.Clean(unescape(f[1])), Network: needsNetwork(f[2], f[3])})
		}
	}
	return all
}

// FstabPoints returns the mount points of fstab(5), also of the mounts that are not made at boot.
func FstabPoints(fstab string) (points []string) {
	for line := range strings.Lines(fstab) {
		if f := strings.Fields(line); len(f) > 2 && !strings.HasPrefix(f[0], "#") && path.IsAbs(f[1]) {
			points = append(points, unescape(f[1]))
		}
	}
	return points
}

// isMadeAtBoot reports whether a mount with these options belongs to the boot (systemd.mount(5)).
func isMadeAtBoot(options string) bool {
	auto := true
	for option := range strings.SplitSeq(options, ",") {
		switch name, _, _ := strings.Cut(option, "="); name {
		case "x-systemd.automount":
			return true
		case "noauto", "x-systemd.wanted-by", "x-systemd.required-by":
			auto = false
		case "auto":
			auto = true
		}
	}
	return auto
}

// needsNetwork reports whether a mount with a type and options is one of the network. The types are those of
// fstype_is_network in systemd, and some parallel filesystems that it lacks.
func needsNetwork(kind, options string) bool {
	return slices.Contains(strings.Split(options, ","), "_netdev") || slices.Contains([]string{
		"afs", "ceph", "cifs", "davfs", "gfs2", "glusterfs", "lustre", "nfs", "nfs4", "ocfs2", "orangefs", "pvfs2", "smb3",
		"sshfs", "beegfs", "gpfs", "panfs", "wekafs",
	}, strings.TrimPrefix(kind, "fuse."))
}

// devicePath returns udev's link for a source such as LABEL=swap. Any other source stays as it is.
func devicePath(source string) string {
	switch tag, value, _ := strings.Cut(source, "="); tag {
	case "LABEL", "UUID", "PARTLABEL", "PARTUUID":
		return "/dev/disk/by-" + strings.ToLower(tag) + "/" + strings.Trim(value, `"`)
	}
	return source
}

// ParseUnit returns the mount of a mount or swap unit; false if it has none, or if that depends on a condition.
func ParseUnit(unit string) (Mount, bool) {
	var m Mount
	for line := range strings.Lines(unit) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		switch {
		case strings.HasPrefix(key, "Condition"):
			return Mount{}, false
		case key == "[Swap]":
			m.Swap = true
		case key == "Type" && needsNetwork(value, ""), key == "Options" && !m.Swap && needsNetwork("", value):
			m.Network = true
		case key == "Where", key == "What" && m.Swap:
			m.Path = path.Clean(devicePath(strings.ReplaceAll(value, "%%", "%")))
		}
	}
	return m, path.IsAbs(m.Path)
}

// A MountEntry is a line of proc_pid_mountinfo(5).
type MountEntry struct {
	Number              string // of the device, such as 8:1
	Point, Type, Source string
	Options             []string // of the mount and of its filesystem
}

// ParseMountTable returns the lines of proc_pid_mountinfo(5). A mount hides the earlier ones at its point.
func ParseMountTable(mountinfo string) (all []MountEntry) {
	for line := range strings.Lines(mountinfo) {
		mount, filesystem, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " - ")
		if m := strings.Split(mount, " "); len(m) > 5 {
			f := append(strings.Split(filesystem, " "), "", "")
			options := strings.Split(m[5]+","+f[2], ",")
			all = append(all, MountEntry{m[2], unescape(m[4]), f[0], unescape(f[1]), options})
		}
	}
	return all
}

// ParseMountInfo returns the type of the filesystem on top, by mount point, from proc_pid_mountinfo(5).
func ParseMountInfo(mountinfo string) map[string]string {
	all := map[string]string{}
	for _, m := range ParseMountTable(mountinfo) {
		all[m.Point] = m.Type
	}
	return all
}

// ParseSwaps returns the devices and files in proc_swaps(5).
func ParseSwaps(swaps string) (all []string) {
	for line := range strings.Lines(swaps) {
		fields := strings.Fields(line)
		if len(fields) < 2 || !strings.HasPrefix(line, "/") {
			continue
		}
		name := unescape(fields[0])
		if fields[1] == "partition" && !strings.Contains(name[1:], "/") { // a soft reboot has detached that /dev
			name = "/dev" + name
		}
		all = append(all, name)
	}
	return all
}

// Units returns the names of the units that systemd may have for m, whose path leads to resolved.
func (m Mount) Units(resolved string) []string {
	return []string{m.unit(m.Path), m.unit(resolved), EscapePath(resolved) + ".automount"}
}

// unit returns the name of the unit for one of the mount's paths.
func (m Mount) unit(name string) string {
	if m.Swap {
		return EscapePath(name) + ".swap"
	}
	return EscapePath(name) + ".mount"
}

// DeviceUnit returns the name of systemd's unit for the device at a path.
func DeviceUnit(device string) string { return EscapePath(device) + ".device" }

// EscapePath does what systemd-escape --path does.
func EscapePath(name string) string {
	if name == "/" {
		return "-"
	}
	var b strings.Builder
	for i, c := range []byte(strings.TrimPrefix(name, "/")) {
		switch {
		case c == '/':
			b.WriteByte('-')
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9', c == ':', c == '_', c == '.' && i > 0:
			b.WriteByte(c)
		default:
			fmt.Fprintf(&b, `\x%02x`, c)
		}
	}
	return b.String()
}
