package rootfs

import (
	"archive/tar"
	"fmt"
	"path"
	"slices"
	"strings"
)

// RemoveContainerMarks removes the files by which programs conclude that they run in a container, and returns a
// message for each. systemd's other marks are in /run, which an image omits (src/basic/virt.c).
func (t *Tree) RemoveContainerMarks() (messages []string) {
	for _, name := range [...]string{".containerenv", ".dockerenv", ".dockerinit"} {
		if t.Lookup(name) != nil {
			t.Remove(name)
			messages = append(messages, fmt.Sprintf("/%s is left out: with it, nodes would behave as containers", name))
		}
	}
	return messages
}

// containerSettings returns a flaw for each setting that images for containers have, and that harms a machine. They
// are not removed, since an administrator may have made them on purpose.
func (t *Tree) containerSettings() (flaws []Flaw) {
	if masked := t.maskedMachineUnits(); len(masked) > 0 {
		flaws = append(flaws, Flaw{"units that a machine needs are masked, as in images for containers",
			"run in the image: systemctl unmask " + strings.Join(masked, " ")})
	}
	const trigger = "systemd-udev-trigger.service"
	if t.hasUnitFile(trigger) && !t.hasUnitFile("sysinit.target.wants/"+trigger) {
		flaws = append(flaws, Flaw{"sysinit.target does not start udev, as in images for containers",
			"do not delete the links in /usr/lib/systemd/system/*.wants, or install systemd and udev again"})
	}
	target, _ := t.Resolve("etc/systemd/system/default.target")
	switch base := path.Base(target); base {
	case "container.target", "sysinit.target", "basic.target":
		flaws = append(flaws, Flaw{"nodes would boot only as far as " + base,
			"run in the image: systemctl set-default multi-user.target"})
	}
	if text, _ := t.Read("usr/sbin/policy-rc.d", 64<<10); strings.Contains(string(text), "exit 101") {
		flaws = append(flaws, Flaw{"/usr/sbin/policy-rc.d keeps packages from starting their services on nodes, " +
			"as in images for containers", "remove it and import again"})
	}
	const dbusID = "var/lib/dbus/machine-id"
	if name, f := t.Resolve(dbusID); name == dbusID && f.Size > 0 && f.Content != nil {
		flaws = append(flaws, Flaw{"/" + dbusID + " gives D-Bus the same machine id on all nodes",
			"remove it and import again"})
	}
	return flaws
}

// unitDirs returns the directories of systemd's units in an image; the last two may be the same.
func unitDirs() []string {
	return []string{"etc/systemd/system", "usr/lib/systemd/system", "lib/systemd/system"}
}

func (t *Tree) hasUnitFile(name string) bool {
	return slices.ContainsFunc(unitDirs(), func(dir string) bool { return t.Has(path.Join(dir, name)) })
}

// maskedMachineUnits returns the masked ones of the units that images for containers mask: those of Enterprise Linux,
// Fedora and SUSE, and their variants with an init.
func (t *Tree) maskedMachineUnits() (masked []string) {
	for _, unit := range [...]string{
		"console-getty.service", "dev-hugepages.mount", "dev-mqueue.mount", "getty.target", "getty@.service",
		"getty@tty1.service", "serial-getty@.service", "sys-fs-fuse-connections.mount", "sys-kernel-config.mount",
		"sys-kernel-debug.mount", "sys-kernel-tracing.mount", "systemd-journald.service", "systemd-logind.service",
		"systemd-modules-load.service", "systemd-random-seed.service", "systemd-remount-fs.service",
		"systemd-sysctl.service", "systemd-tmpfiles-setup-dev.service", "systemd-tmpfiles-setup.service",
		"systemd-udev-trigger.service", "systemd-udevd-control.socket", "systemd-udevd-kernel.socket",
		"systemd-udevd.service", "systemd-update-utmp.service",
	} {
		if t.isMasked(unit) {
			masked = append(masked, unit)
		}
	}
	return masked
}

func (t *Tree) isMasked(unit string) bool {
	dir, _ := t.Resolve(unitDirs()[0])
	f := t.Lookup(path.Join(dir, unit))
	return f != nil && (path.Join("/", dir, f.Link) == "/dev/null" || f.Link == "/dev/null" ||
		f.Type == tar.TypeReg && f.Size == 0)
}
