package rootfs

import (
	"fmt"
	"maps"
	"strings"
	"testing"
)

func TestAMissingNetworkServiceIsNamed(t *testing.T) {
	const etc, lib, wants = "etc/systemd/system/", "usr/lib/systemd/system/", "multi-user.target.wants/"
	const networkd, manager = "systemd-networkd.service", "NetworkManager.service"
	type files = map[string]string
	for name, c := range map[string]struct {
		files files
		want  string
	}{
		"enabled":           {files{lib + networkd: "unit", etc + wants + networkd: "-> /" + lib + networkd}, "[]"},
		"enabled by vendor": {files{lib + manager: "unit", lib + wants + manager: "-> ../" + manager}, "[]"},
		"netplan":           {files{lib + networkd: "unit", "usr/lib/systemd/system-generators/netplan": "x"}, "[]"},
		"another init":      {files{"sbin/init": "script"}, "[]"},
		"not enabled":       {files{lib + networkd: "unit"}, "systemctl enable " + networkd},
		"two installed":     {files{lib + networkd: "unit", lib + manager: "unit"}, "systemctl enable " + manager},
		"masked": {
			files{lib + manager: "unit", etc + wants + manager: "-> /" + lib + manager, etc + manager: "-> /dev/null"},
			"systemctl unmask " + manager,
		},
		"removed": {
			files{etc + wants + manager: "-> /" + lib + manager, "etc/os-release": "ID=rhel"}, "dnf install NetworkManager",
		},
	} {
		all := files{"sbin/init": "-> /usr/lib/systemd/systemd", "usr/lib/systemd/systemd": "init", "bin/udevadm": "x"}
		maps.Copy(all, c.files)
		if got := strings.ReplaceAll(fmt.Sprint(flawsWith(t, all)), " -y", ""); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestTheNetworkServiceHasItsDistributionsName(t *testing.T) {
	const enable = " && systemctl enable NetworkManager.service"
	for release, want := range map[string]string{
		"ID=ubuntu\nID_LIKE=debian": "apt-get install -y network-manager" + enable,
		"ID=debian":                 "apt-get install -y network-manager" + enable,
		"ID=ol\nID_LIKE=fedora":     "dnf install -y NetworkManager" + enable,
		"ID=\"sles\"\nID_LIKE=suse": "zypper --non-interactive install NetworkManager" + enable,
		"ID=arch":                   "pacman -Syu --noconfirm networkmanager" + enable,
		"ID=mine":                   "install and enable NetworkManager or systemd-networkd",
	} {
		flaws := flawsWith(t, map[string]string{
			"sbin/init": "-> /usr/lib/systemd/systemd", "usr/lib/systemd/systemd": "init", "etc/os-release": release,
		})
		if got := strings.Join(flaws, "\n"); !strings.HasSuffix(got, want) {
			t.Errorf("%q: got %q, want it to end with %q", release, got, want)
		}
	}
}
