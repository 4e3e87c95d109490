package rootfs

import (
	"testing"
)

// bootable are the least files of an image that boots.
func bootable() []tarFile {
	return []tarFile{
		symlink("sbin", "usr/sbin"), symlink("lib", "usr/lib"), symlink("usr/sbin/init", "/lib/systemd/systemd"), file("usr/lib/systemd/systemd", "init"),
		file("usr/lib/systemd/systemd-udevd", "udev"), file("boot/vmlinuz-6.1", "kernel"), file("usr/lib/modules/6.1/modules.dep", ""), file("etc/hostname", "node"),
	}
}

func TestWhatImagesForContainersLack(t *testing.T) {
	for name, c := range map[string]struct {
		release, gone string // os-release, and the file that is not there
		want          string
	}{
		"all there":   {"", "nothing", ""},
		"a kernel":    {"ID=debian", "boot/vmlinuz-6.1", "there is no kernel in /boot or /lib/modules: install them, in a Containerfile for example: RUN apt-get update && apt-get install -y linux-image-$(dpkg --print-architecture)"},
		"Ubuntu":      {"ID=ubuntu\nID_LIKE=debian", "boot/vmlinuz-6.1", "linux-image-generic"},
		"Rocky Linux": {`NAME="Rocky Linux"` + "\nID=\"rocky\"\nID_LIKE=\"rhel centos fedora\"", "usr/lib/systemd/systemd", "no init at /sbin/init: install them, in a Containerfile for example: RUN dnf install -y systemd"},
		"SUSE":        {"ID=\"opensuse-leap\"\nID_LIKE=\"suse opensuse\"", "boot/vmlinuz-6.1", "RUN zypper --non-interactive install kernel-default"},
		"unknown":     {"ID=mine", "boot/vmlinuz-6.1", "install the packages of a Linux kernel and its modules, systemd and udev"},
		"no release":  {"", "boot/vmlinuz-6.1", "install the packages of a Linux kernel"},
	} {
		t.Run(name, func(t *testing.T) {
			tree, err := merge(t, append(bootable(), file("etc/os-release", c.release)), []tarFile{file("a", "")})
			must(t, err)
			tree.hide(c.gone)
			err = tree.CheckBoot(func(name string) ([]byte, error) { return tree.Read(name, 1<<10) })
			if c.want == "" {
				must(t, err)
				return
			}
			wantOneLine(t, err, c.want)
		})
	}
}
