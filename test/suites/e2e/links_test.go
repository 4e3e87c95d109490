//go:build system && long

package e2e

import (
	"context"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/lab"
)

// linked is the small image with the modules for VLANs and bonds. It has no network service.
const linked = "linked"

// Settings of a node, as the flags of several commands.
var (
	onVLAN = [][]string{{"--type", "vlan", "--device", "eno1.321"}}
	onBond = [][]string{
		{"--type", "bond", "--device", "bond0", "--interface-tag", "mode=802.3ad"},
		{"--interface", "a", "--device", "enp0s2", "--interface-tag", "master=bond0"},
	}
	onVLANOfBond = [][]string{
		{"--interface", "bond", "--type", "bond", "--device", "bond0",
			"--interface-tag", "mode=802.3ad", "--interface-tag", "xmit_hash_policy=layer3+4"},
		{"--interface", "a", "--device", "enp0s2", "--interface-tag", "master=bond0"},
		{"--interface", "b", "--device", "enp0s4", "--interface-tag", "master=bond0"}, // slot 3 has the ERST
		{"--interface", "default", "--type", "vlan", "--device", "bond0.321"},
	}
)

// startSwitch adds the source of the image linked, and returns the cables of a switch with those ports.
func (s *scene) startSwitch(t *testing.T, ports ...lab.SwitchPort) [][]lab.Cable {
	t.Helper()
	root := lab.SmallRoot{Dir: s.sources[small]}
	root, err := root.WithLinks(t.Context(), s.sources[debian], filepath.Join(s.dir, linked))
	if err != nil {
		t.Fatal(err)
	}
	s.sources[linked] = root.Dir
	_, cables, err := s.network.StartSwitch(t.Context(), root, s.accel, s.dir, ports...)
	if err != nil {
		t.Fatal(err)
	}
	return cables
}

func (s *scene) addWithLinks(t *testing.T, g guest, settings [][]string) {
	t.Helper()
	s.add(t, g)
	for _, flags := range settings {
		s.mustRun(t, append([]string{"node", "set", g.Name}, flags...)...)
	}
}

// enrolled waits until the agent of a machine reports a boot with another ID than before.
func (s *scene) enrolled(t *testing.T, vm *lab.VM, before string) fleet.Boot {
	t.Helper()
	ctx, cancel := s.cluster.WhileBooting(t.Context(), vm)
	defer cancel()
	b, err := s.controller.WaitBoot(ctx, vm.Name, func(b fleet.Boot) bool {
		return b.ID != before && slices.ContainsFunc(b.Phases, isNetwork)
	})
	if err != nil {
		t.Fatalf("%v; the last lines of its console:\n%s", err, vm.Console.Tail(30))
	}
	return b
}

func isNetwork(e fleet.PhaseEvent) bool { return e.Phase == fleet.PhaseNetwork }

// wantNetwork checks what the first stage has said of the boot interface.
func wantNetwork(t *testing.T, b fleet.Boot, device, rest string) {
	t.Helper()
	at := slices.IndexFunc(b.Phases, isNetwork)
	if at < 0 {
		t.Fatalf("the boot has no phase network: %v", b.Phases)
	}
	if got := b.Phases[at].Detail; !strings.HasPrefix(got, device+" (") || !strings.Contains(got, rest) {
		t.Errorf("the boot interface is %q, want %s and %q", got, device, rest)
	}
}

func TestBootsOnVLANsAndBonds(t *testing.T) {
	t.Parallel()
	s := newScene(t, "links", 1, small)
	cables := s.startSwitch(t, lab.SwitchPort{VLAN: 321}, lab.SwitchPort{LACP: true}, lab.SwitchPort{VLAN: 321})
	s.importImage(t, linked)

	// Debian 12's iPXE is built without VLANs.
	t.Run("a tagged VLAN, and then kexec", func(t *testing.T) {
		g := newGuest("tagged", 11, lab.NoFirmware, linked)
		g.Cables = cables[0]
		s.addWithLinks(t, g, append(onVLAN, []string{"--mtu", "1400", "--kexec"}))
		vm := s.power(t, g.Machine)
		defer s.off(t, vm)
		first := s.mustUp(t, g, vm)
		wantNetwork(t, first, "eno1.321", ", over eno1")
		s.mustRun(t, "reboot", g.Name, "--yes")
		wantNetwork(t, s.enrolled(t, vm, first.ID), "eno1.321", ", over eno1")
		if shown(t, vm, "SeaBIOS") != 1 {
			t.Errorf("want a second boot without the firmware:\n%s", vm.Console.Tail(30))
		}
	})

	t.Run("BIOS behind an LACP group", func(t *testing.T) {
		g := newGuest("bonded", 12, lab.BIOS, linked)
		g.Cables = cables[1]
		s.addWithLinks(t, g, onBond)
		vm := s.power(t, g.Machine)
		defer s.off(t, vm)
		wantNetwork(t, s.enrolled(t, vm, ""), "bond0", ", over enp0s2")
	})

	for name, c := range map[string]struct {
		guest
		settings       [][]string
		cables         []lab.Cable
		device, detail string
	}{
		"a bridge on a VLAN": {
			guest: newGuest("bridged", 13, lab.NoFirmware, linked),
			settings: [][]string{
				{"--type", "bridge", "--device", "br0"},
				{"--interface", "v", "--type", "vlan", "--device", "eno1.321", "--interface-tag", "master=br0"},
			},
			cables: cables[2], device: "br0", detail: ", over eno1 and eno1.321",
		},
		"a VLAN that the switch does not need": {
			guest: newGuest("untagged", 14, lab.NoFirmware, linked), settings: onVLAN, device: "eno1",
		},
		"a bond that the switch does not need": {
			guest: newGuest("single", 15, lab.NoFirmware, linked), settings: onVLANOfBond, device: "enp0s2",
		},
		"an image without the module": {
			guest: newGuest("lacking", 16, lab.NoFirmware, small), settings: onVLAN,
			device: "eno1", detail: "cannot make eno1.321 without the module 8021q",
		},
	} {
		t.Run(name, func(t *testing.T) {
			c.Cables = c.cables
			s.addWithLinks(t, c.guest, c.settings)
			vm := s.power(t, c.Machine)
			defer s.off(t, vm)
			wantNetwork(t, s.enrolled(t, vm, ""), c.device, c.detail)
		})
	}
}

func TestNetworkServicesTakeTheBootDevicesOver(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		family  lab.Family
		release lab.Release
		overlay string
		managed string // a command that fails unless the service has configured the VLAN
	}{
		"networkd": {
			lab.IPv6, lab.Release{Suite: "bookworm"},
			"systemd.networkd", "networkctl list bond0.321 | grep -w configured",
		},
		"manager": {
			lab.IPv4, lab.Release{Suite: "bookworm", Name: "manager", Args: []string{"--include=network-manager"}},
			"NetworkManager", "nmcli -t -f NAME,DEVICE,STATE connection | grep -x samara-default:bond0.321:activated",
		},
		"ifupdown": {
			lab.IPv4,
			lab.Release{Suite: "bookworm", Name: "ifupdown", Args: []string{
				"--include=ifupdown,ifenslave,vlan", `--customize-hook=chroot "$1" systemctl mask systemd-networkd.service`,
			}},
			"ifupdown", "systemctl is-active networking && ifquery --state bond0.321",
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSceneOn(t, c.family, name, 1)
			g := newGuest("taken", 11, lab.NoFirmware, name)
			g.ip, g.Cables = c.family.Address(11), s.startSwitch(t, lab.SwitchPort{VLAN: 321, LACP: true})[0]
			var err error
			if s.sources[name], err = c.release.Rootfs(t.Context(), lab.CacheDir(), t.Logf); err != nil {
				t.Fatal(err)
			}
			s.importImage(t, name)
			s.addWithLinks(t, g, append(onVLANOfBond, []string{"--system-overlays", c.overlay}))
			b := s.mustUp(t, g, s.power(t, g.Machine))
			wantNetwork(t, b, "bond0.321", ", over enp0s2 and bond0")
			for command, want := range map[string]string{
				c.managed: "bond0.321",
				"ip -o address show scope global | awk '{ print $2, $4 }'":    "bond0.321 " + g.ip.String() + "/",
				"cat /sys/class/net/bond0.321/address":                        g.MAC.String(),
				"cat /sys/class/net/bond0/bonding/xmit_hash_policy":           "layer3+4",
				"echo ports $(cat /sys/class/net/bond0/bonding/ad_num_ports)": "ports 2",
			} {
				eventually(t, command, func(ctx context.Context) (bool, string) {
					got, err := s.ssh.Run(ctx, g.ip, command)
					return err == nil && strings.Contains(got, want), got
				})
			}
			// The agent of the same boot answers, and finds the interfaces as the settings have them.
			if got := s.mustRun(t, "node", "diff", g.Name); strings.Contains(got, "bond0") {
				t.Errorf("samara node diff:\n%s", got)
			}
		})
	}
}
