//go:build system && long

package e2e

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/settings"
)

var (
	n1       = newGuest("n1", 11, lab.BIOS, debian)
	n2       = newGuest("n2", 12, lab.UEFIPXE, small)
	n3       = newGuest("n3", 13, lab.UEFIHTTP, small)
	n4       = newGuest("n4", 14, lab.NoFirmware, small)
	stranger = lab.Machine{Name: "stranger", MAC: fleet.MAC{0x02, 0x77, 0, 0, 0, 99}, Firmware: lab.BIOS}
)

// TestMachinesBootAndFeedEachOther is one long scene, since every machine that boots costs time: each stage goes on with
// the machines of those before it.
func TestMachinesBootAndFeedEachOther(t *testing.T) {
	t.Parallel()
	s := newScene(t, "boot", 1, small)
	s.sources[debian] = s.pushDebian(t, s.sources[debian])
	s.importImage(t, debian)
	for _, stage := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"a boot outlives kill -9 of the controller; an unknown machine gets nothing; UEFI boots by PXE and by HTTP", s.survivesKill},
		{"the root is an overlay over the blob", s.rootIsOverlay},
		{"the blob is the image of the registry, file by file", s.rootIsTheRegistrys},
		{"capabilities and hard links work", s.layersWork},
		{"the image is in memory once", s.memoryHoldsImageOnce},
		{"systemd is content", s.systemdIsContent},
		{"the node has its settings", s.nodeHasItsSettings},
		{"the node has its network, mounts and users", s.shippedOverlaysWork},
		{"files of runtime overlays follow a change", s.filesFollowChanges},
		{"a secret stays with its node", s.secretsStayWithTheirNode},
		{"samara ssh runs commands", s.commandsRunByName},
		{"Ansible and clush reach the node", s.toolsReachTheNode},
		{"the agent outlives systemctl isolate", s.agentOutlivesIsolate},
		{"the agent takes what its node leaves", s.agentStepsAside},
		{"the last machine is fed by its peers alone", s.fedByPeers},
		{"a controller sends the agent if the peers are gone", s.peersAreGone},
		{"a corrupt image is not served, and the fix works", s.corruptImage},
		{"a node keeps its SSH host key", s.keepsHostKey},
	} {
		if !t.Run(stage.name, stage.run) {
			t.FailNow()
		}
	}
}

// otherInit is where Debian has its init; /sbin/init leads to it.
const otherInit = "/usr/lib/systemd/systemd"

// tracing is a health check that writes its own command line.
const tracing = `tr '\0' '\n' </proc/$$/cmdline | tail -n 1 >/run/trace`

// survivesKill holds the first boot at the moment when the agent has its manifest and not one byte of its image, by
// cutting the swarm's port; kills the controller there; and lets the boot go on under the next one, together with those of
// UEFI machines, one of which must show its asset tag.
func (s *scene) survivesKill(t *testing.T) {
	if err := s.controller.Host.Cut(fleet.DefaultPorts.Swarm); err != nil {
		t.Fatal(err)
	}
	unknown := s.power(t, stranger)
	s.addOverlays(t)
	s.add(t, n1, "--system-overlays", "atboot,munge,syncuser,slurm", "--runtime-overlays", "live",
		"--resource", `localusers=[{"name":"munge","uid":900,"shell":"/usr/sbin/nologin"},{"name":"syncuser","uid":2001}]`,
		"--tagadd", "role=login,slurm=RealMemory=500", "--check", "trace="+tracing, "--resource", `site={"color":"red"}`,
		"--cluster", "hall", "--init", otherInit,
		"--netmask", "255.255.255.0", "--gateway", "10.77.0.240", "--mtu", "1400")
	s.addNetworkAndMounts(t)
	vm := s.power(t, n1.Machine)
	ctx, cancel := s.cluster.WhileBooting(t.Context(), vm)
	defer cancel()
	before, err := s.controller.WaitBoot(ctx, n1.Name, func(b fleet.Boot) bool { return lab.Reached(b, fleet.PhaseManifest) })
	if err != nil {
		t.Fatalf("%v; the last lines of its console:\n%s", err, vm.Console.Tail(30))
	}
	s.getsNothing(t, unknown)

	s.gotOneDriver(t, before, debian)
	if before.Swarm.Have != 0 {
		t.Fatalf("n1 has %d bytes of its image while the swarm's port is cut", before.Swarm.Have)
	}
	s.controller.Process().Kill()
	if err := s.controller.Host.Heal(); err != nil {
		t.Fatal(err)
	}
	if err := s.controller.Serve(t.Context()); err != nil {
		t.Fatal(err)
	}
	tagged := n2
	tagged.Asset = "SAM 7&8"
	uefi := map[*lab.VM]guest{s.switchOn(t, tagged, "--asset", tagged.Asset): tagged, s.switchOn(t, n3): n3}

	after := s.mustUp(t, n1, vm)
	if after.ID != before.ID {
		t.Errorf("boot id: got %s, want %s: the machine was not to boot again", after.ID, before.ID)
	}
	if size := s.images[debian].Root.Size; after.Swarm.FromOrigin < size || after.Swarm.FromPeers != 0 {
		t.Errorf("n1, the first: got %+v, want %d bytes from the origin and none from peers", after.Swarm, size)
	}
	for vm, g := range uefi {
		s.gotOneDriver(t, s.mustUp(t, g, vm), small)
		if shown(t, vm, "init is /bin/sh /sbin/init") == 0 {
			t.Errorf("%s: want /sbin/init as its first program; see %s", g.Name, vm.Console.Path)
		}
	}
}

// gotOneDriver checks that a machine fetched its agent without the drivers of all network cards.
func (s *scene) gotOneDriver(t *testing.T, b fleet.Boot, image string) {
	t.Helper()
	whole := float64(s.images[image].Initramfs.Size) / 1e6
	for _, p := range b.Phases {
		if p.Phase == fleet.PhaseInitramfs {
			_, size, _ := strings.Cut(p.Detail, ", ")
			if sent, err := strconv.ParseFloat(strings.TrimSuffix(size, " MB"), 64); err != nil || sent > 0.9*whole { // the small image has no other drivers, but a rescue shell
				t.Errorf("%s: its initramfs is %s, and all drivers have %.1f MB", b.Node, p.Detail, whole)
			}
			return
		}
	}
	t.Errorf("%s: no initramfs in %+v", b.Node, b.Phases)
}

// getsNothing checks that a machine that no node claims is listed, and that it gives up.
func (s *scene) getsNothing(t *testing.T, vm *lab.VM) {
	t.Helper()
	ctx, cancel := s.cluster.WhileBooting(t.Context(), vm)
	defer cancel()
	said, err := vm.Console.Expect(ctx, regexp.MustCompile(`(?s)iPXE.*(No more network devices|No bootable device)`))
	if err != nil {
		t.Fatal(err)
	}
	if strings.Contains(said[0], "Filename:") || strings.Contains(said[0], "http://"+lab.ControllerAddress.String()) {
		t.Errorf("the unknown machine was given something to boot: %q", said[0])
	}
	if err := vm.Off(); err != nil {
		t.Fatal(err)
	}
	var machines []fleet.UnknownMachine
	if err := s.controller.Ask(ctx, &machines, "node", "unknown"); err != nil {
		t.Fatal(err)
	}
	for _, m := range machines {
		if m.MAC == stranger.MAC {
			if m.Requests == 0 || !strings.HasPrefix(m.VendorClass, "PXEClient") || m.From == "" {
				t.Errorf("unknown machine: got %+v, want its requests, its vendor class and where it came from", m)
			}
			return
		}
	}
	t.Errorf("samara node unknown: got %+v, want %s among them", machines, stranger.MAC)
}

func (s *scene) rootIsOverlay(t *testing.T) {
	root := strings.Fields(s.in(t, n1, "findmnt -n -o FSTYPE,OPTIONS /"))
	if len(root) != 2 || root[0] != "overlay" {
		t.Fatalf("findmnt /: got %q, want an overlay", root)
	}
	lower := regexp.MustCompile(`lowerdir=([^,:]+)`).FindStringSubmatch(root[1])
	if lower == nil {
		t.Fatalf("findmnt /: got options %q, want a lower layer", root[1])
	}
	below := strings.Fields(s.in(t, n1, "findmnt -n -o SOURCE,FSTYPE,OPTIONS "+lower[1]))
	if len(below) != 3 || !strings.HasPrefix(below[0], "/dev/loop") || below[1] != "squashfs" || !strings.HasPrefix(below[2], "ro") {
		t.Fatalf("findmnt %s: got %q, want a loop device with a read-only squashfs", lower[1], below)
	}
	loop := strings.TrimPrefix(below[0], "/dev/")
	// What the device holds are the very bytes of the blob; its length is that of the blob up to a sector.
	sum := s.in(t, n1, fmt.Sprintf("head -c %d /dev/%s | sha256sum", s.images[debian].Root.Size, loop))
	if !strings.HasPrefix(sum, s.images[debian].Root.Digest.String()) {
		t.Errorf("SHA-256 of /dev/%s: got %s, want %s", loop, sum, s.images[debian].Root.Digest)
	}
	file := s.in(t, n1, "cat /sys/block/"+loop+"/loop/backing_file")
	if !strings.HasPrefix(file, lab.ImageDir+"/") {
		t.Errorf("/dev/%s: got file %q, want one in %s", loop, file, lab.ImageDir)
	}
}

// slack is what the file system that holds the image may hold besides, in bytes: pages partly filled, small files.
const slack = 64 << 10

func (s *scene) memoryHoldsImageOnce(t *testing.T) {
	used, err := lab.UsedBytes(t.Context(), s.ssh, n1.ip, lab.ImageDir)
	if err != nil {
		t.Fatal(err)
	}
	if image := s.images[debian].Root.Size; used < image || used > image+slack {
		t.Errorf("%s: got %d bytes used, want the image's %d and at most %d more", lab.ImageDir, used, image, slack)
	}
	kib, err := strconv.ParseInt(s.in(t, n1, "awk '/^Shmem:/ { print $2 }' /proc/meminfo"), 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	// All that is in any tmpfs, what the node has written since among it.
	if shmem := kib << 10; shmem < s.images[debian].Root.Size || shmem > s.images[debian].Root.Size*3/2 {
		t.Errorf("Shmem: got %d bytes, want the image's %d and less than half of that besides", shmem, s.images[debian].Root.Size)
	}
	t.Logf("image %d bytes, %s %d, Shmem %d; %s", s.images[debian].Root.Size, lab.ImageDir, used, kib<<10,
		strings.Join(lab.Lines(s.in(t, n1, "grep -E '^(MemTotal|MemAvailable|Cached)' /proc/meminfo")), ", "))
}

func (s *scene) systemdIsContent(t *testing.T) {
	if state := s.in(t, n1, "systemctl is-system-running --wait || true"); state != "running" {
		t.Errorf("systemctl is-system-running: got %s, want running; failed units: %s", state, s.in(t, n1, "systemctl --failed --no-legend --plain || true"))
	}
	for command, want := range map[string]string{
		"hostname": n1.Name,
		"ip -4 -o addr show to " + n1.ip.String() + " | wc -l": "1",
		"test -s /etc/machine-id && echo filled":               "filled",
		"stat -c %a /root/.ssh/authorized_keys":                "600",
	} {
		if got := s.in(t, n1, command); got != want {
			t.Errorf("%s: got %q, want %q", command, got, want)
		}
	}
}

// nodeHasItsSettings looks at what switchOn set. No other node has a gateway, or another MTU than that of its network card.
func (s *scene) nodeHasItsSettings(t *testing.T) {
	var node fleet.Node
	if err := s.controller.Ask(t.Context(), &node, "node", "show", n1.Name); err != nil {
		t.Fatal(err)
	}
	device := s.in(t, n1, "ip -4 -o addr show to "+n1.ip.String()+" | cut -d' ' -f2")
	address, err := netip.ParsePrefix(s.in(t, n1, "ip -4 -o addr show dev "+device+" | awk '{ print $4 }'"))
	if err != nil {
		t.Fatal(err)
	}
	settings.Observe(t, node, "image", s.in(t, n1, ". /etc/os-release; echo $ID"))
	// Two of the overlays show in users of the same names.
	settings.Observe(t, node, "system_overlays", s.in(t, n1, "echo $(cat /etc/overlay-atboot; stat -c %U /etc/munge/munge.key; getent passwd 2001 | cut -d: -f1; basename /etc/slurm)"))
	settings.Observe(t, node, "checks.trace", s.in(t, n1, "cat /run/trace"))
	settings.Observe(t, node, "runtime_overlays", s.in(t, n1, "cat /etc/overlay-live"))
	settings.Observe(t, node, "tags.role", s.in(t, n1, "cut -d' ' -f1 /etc/settings"))
	settings.Observe(t, node, "cluster", s.in(t, n1, "cut -d' ' -f2 /etc/settings"))
	settings.Observe(t, node, "resources.site.color", s.in(t, n1, "cut -d' ' -f3 /etc/settings"))
	ownArguments := s.in(t, n1, "sed 's/.* BOOTIF=[^ ]* samara.ifname=[^ ]* //' /proc/cmdline")
	settings.Observe(t, node, "kernel_args", ownArguments)
	settings.Observe(t, node, "init", s.in(t, n1, `tr '\0' '\n' </proc/1/cmdline | head -n 1`))
	settings.Observe(t, node, "interfaces.default.mac", s.in(t, n1, "cat /sys/class/net/"+device+"/address"))
	settings.Observe(t, node, "interfaces.default.ip", address.Addr().String())
	settings.Observe(t, node, "interfaces.default.netmask", fleet.Netmask(address.Bits()).String())
	settings.Observe(t, node, "interfaces.default.gateway", s.in(t, n1, "ip -4 route show default dev "+device+" | awk '{ print $3 }'"))
	settings.Observe(t, node, "interfaces.default.mtu", s.in(t, n1, "cat /sys/class/net/"+device+"/mtu"))
	settings.Observe(t, node, "interfaces.default.device", device)
	settings.Observe(t, node, "interfaces.default.type", s.in(t, n1, "ip -d -o link show dev "+device+" | grep -ow bond | head -n 1"))
	settings.Observe(t, node, "interfaces.storage.tags.vlan_id", s.in(t, n1, "ip -d -o link show dev vlan42 | sed 's/.*802.1Q id \\([0-9]*\\).*/\\1/'"))
	address6, err := netip.ParsePrefix(s.in(t, n1, "ip -6 -o addr show dev vlan42 scope global | awk '{ print $4 }'"))
	if err != nil {
		t.Fatal(err)
	}
	settings.Observe(t, node, "interfaces.storage.ip6", address6.Addr().String())
	settings.Observe(t, node, "interfaces.storage.prefix6", strconv.Itoa(address6.Bits()))
	settings.Observe(t, node, "interfaces.storage.gateway6", s.in(t, n1, "ip -6 route show default dev vlan42 | awk '{ print $3 }'"))
	settings.Observe(t, node, "interfaces.unused.onboot", strconv.FormatBool(strings.Contains(s.in(t, n1, "ip -o link show dev vlan43"), ",UP")))
	mount := strings.Fields(s.in(t, n1, "findmnt -n -o FSTYPE,TARGET,OPTIONS /srv/image"))
	settings.Observe(t, node, "filesystems./dev/loop0.format", mount[0])
	settings.Observe(t, node, "filesystems./dev/loop0.path", mount[1])
	settings.Observe(t, node, "filesystems./dev/loop0.mount_options", strings.Split(mount[2], ",")[0])
}

// addOverlays adds two overlays, whose templates write the name of their overlay.
func (s *scene) addOverlays(t *testing.T) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(s.dir, "key"), []byte(munge), 0o600); err != nil {
		t.Fatal(err)
	}
	s.mustRun(t, "secret", "set", "/etc/munge/munge.key", filepath.Join(s.dir, "key"))
	s.writeOverlay(t, "atboot", map[string]string{"etc/overlay-atboot.ww": "{{ .Overlay }}\n", "etc/settings.ww": "{{ .Tags.role }} {{ .ClusterName }} {{ .Resources.site.color | toJson }}",
		"etc/systemd/system/slurmd.service":                            "[Unit]\nDescription=Slurm\n[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/bin/sh -c 'test -e /run/trace && echo after the health checks >/run/slurmd'\n",
		"etc/systemd/system/multi-user.target.wants/slurmd.service.ww": `{{ softlink "../slurmd.service" }}`,

		// Samara's fstab waits 30 s for a disk. An emulated machine on a busy host takes longer to start udevd.
		"etc/systemd/system/dev-loop0.device.d/emulated.conf": "[Unit]\nJobRunningTimeoutSec=15min\n",
	})
	s.writeOverlay(t, "live", map[string]string{"etc/overlay-live.ww": "{{ .Overlay }}\n", "etc/gone": "x"})
}

// addNetworkAndMounts gives n1 everything that the overlays which come with Samara know: it boots from a part of a bond, and has VLANs on top of
// that, and a directory of an NFS server.
func (s *scene) addNetworkAndMounts(t *testing.T) {
	t.Helper()
	s.serveNFS(t)
	s.mustRun(t, "network", "add", "storage", "--subnet", "10.42.0.0/24", "--dhcp", "off")
	for _, settings := range [][]string{
		{"--type", "bond", "--netdev", "bond0", "--nettagadd", "mode=active-backup"},
		{"--netname", "port", "--netdev", "eth0", "--nettagadd", "master=bond0"},
		{"--netname", "storage", "--type", "vlan", "--netdev", "vlan42", "--ip", "10.42.0.11", "--ipaddr6", "fd00:42::11", "--prefixlen6", "80", "--gateway6", "fd00:42::1", "--nettagadd", "vlan_id=42,parent_device=bond0"},
		{"--netname", "unused", "--type", "vlan", "--netdev", "vlan43", "--onboot=false", "--nettagadd", "vlan_id=43,parent_device=bond0"},
		{"--fsname", "/dev/loop0", "--fsformat", "squashfs", "--fspath", "/srv/image", "--fsmountoptions", "ro"}, // the node's own image
		{"--resource", `fstab=[{"spec":"` + lab.ControllerAddress.String() + `:/shared","file":"/shared","vfstype":"nfs4","mntops":"_netdev,vers=4.2,addr=` + lab.ControllerAddress.String() + `"}]`},
	} {
		s.mustRun(t, append([]string{"node", "set", n1.Name}, settings...)...)
	}
}

// serveNFS starts an NFS server on the controller's host that keeps its files in memory.
func (s *scene) serveNFS(t *testing.T) {
	t.Helper()
	s.startNFS(t, "Path = /shared; Pseudo = /shared; FSAL { Name = MEM; }")
}

// startNFS starts an NFS server on the controller's host, with those settings for its one export.
func (s *scene) startNFS(t *testing.T, export string) {
	t.Helper()
	file := filepath.Join(s.dir, "ganesha")
	config := `NFS_CORE_PARAM { Protocols = 4; Enable_NLM = false; Enable_RQUOTA = false; }
NFSv4 { Graceless = true; RecoveryRoot = "` + s.dir + `"; }
EXPORT { Export_Id = 1; Protocols = 4; Access_Type = RW; Squash = No_Root_Squash; SecType = sys; ` + export + ` }
`
	if err := os.WriteFile(file+".conf", []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	server := s.controller.Host.Command("ganesha.nfsd", "-F", "-f", file+".conf", "-L", file+".log", "-p", file+".pid")
	if _, err := lab.StartProcess("NFS server", file+".out", server); err != nil {
		t.Fatal(err)
	}
}

// shippedOverlaysWork looks at what addNetworkAndMounts set, and at a secret of arbitrary bytes.
func (s *scene) shippedOverlaysWork(t *testing.T) {
	for command, want := range map[string]string{
		"stat -c '%a %U:%G' /etc/munge/munge.key; sha256sum < /etc/munge/munge.key": fmt.Sprintf("400 munge:munge\n%x  -", sha256.Sum256([]byte(munge))),
		"cat /sys/class/net/bond0/bonding/mode /sys/class/net/bond0/bonding/slaves": "active-backup 1\neth0",
		"ip -o addr show dev eth0 scope global":                                     "",
		"id syncuser":                                                               "uid=2001(syncuser) gid=2001(syncuser) groups=2001(syncuser)",
		"install -d -o syncuser /shared/home && runuser -u syncuser -- sh -c 'echo text > /shared/home/file' && stat -c '%U %s' /shared/home/file": "syncuser 5",
		"cat /run/slurmd":                     "after the health checks",
		"findmnt -n -o FSTYPE,SOURCE /shared": "nfs4   " + lab.ControllerAddress.String() + ":/shared",
	} {
		if got := s.in(t, n1, command); got != want {
			t.Errorf("%s: got %q, want %q", command, got, want)
		}
	}
}

// keepsHostKey boots a machine three more times, once by samara reboot and once after its kernel has crashed. Its init prints the key.
func (s *scene) keepsHostKey(t *testing.T) {
	vm := s.vms[n4.Name]
	key := regexp.MustCompile(`ssh-ed25519 [^\s]+`)
	printed := func() []string { return key.FindAllString(vm.Console.Tail(math.MaxInt), -1) }
	keys := printed()
	if len(keys) == 0 {
		t.Fatalf("n4 has printed no SSH host key; see %s", vm.Console.Path)
	}
	first := keys[len(keys)-1]
	if !strings.Contains(s.mustRun(t, "hosts", "--known-hosts"), "n4,"+n4.ip.String()+" "+first+"\n") {
		t.Errorf("n4 has the SSH host key %q, which samara hosts does not know", first)
	}
	for round := range 3 {
		earlier := len(printed())
		if round == 2 {
			s.crash(t, vm)
		}
		ctx, cancel := s.cluster.WhileBooting(t.Context(), vm)
		defer cancel()
		if round == 0 {
			if got := s.mustRun(t, "reboot", n4.Name, "--yes"); got != "n4  rebooting\n" {
				t.Errorf("samara reboot n4: %q", got)
			}
		} else if err := vm.Reset(ctx); err != nil {
			t.Fatal(err)
		}
		if _, err := lab.WaitLogin(ctx, vm); err != nil {
			t.Fatal(err)
		}
		if got := printed()[earlier:]; len(got) == 0 || got[0] != first {
			t.Errorf("after a reboot n4 has the SSH host keys %q, had %q", got, first)
		}
	}
	if got := s.mustRun(t, "node", "show", n4.Name); !regexp.MustCompile(`(?m)^crash before .*Kernel panic`).MatchString(got) {
		t.Errorf("samara node show n4 does not have the last lines of the kernel that crashed:\n%s", got)
	}
}

// crash boots a machine with an init that ends at once, so that its kernel panics.
func (s *scene) crash(t *testing.T, vm *lab.VM) {
	t.Helper()
	ctx, cancel := s.cluster.WhileBooting(t.Context(), vm)
	defer cancel()
	s.mustRun(t, "node", "set", vm.Name, "--init", "/bin/busybox")
	if err := vm.Reset(ctx); err != nil {
		t.Fatal(err)
	}
	if _, err := vm.Console.Expect(ctx, regexp.MustCompile("end Kernel panic")); err != nil {
		t.Fatal(err)
	}
	s.mustRun(t, "node", "unset", vm.Name, "--init")
}

// munge is a secret that is no text.
const munge = "\x00\xff\xfe\n\x01samara"

// filesFollowChanges also checks what nodes get without any setting: names, and SSH host keys that the controllers know.
func (s *scene) filesFollowChanges(t *testing.T) {
	known := s.mustRun(t, "hosts", "--known-hosts")
	if key := s.in(t, n1, "cut -d' ' -f1,2 /etc/ssh/ssh_host_ed25519_key.pub"); !regexp.MustCompile(`(?m)^n1,` + regexp.QuoteMeta(n1.ip.String()) + `[^ ]* ` + regexp.QuoteMeta(key) + `$`).MatchString(known) {
		t.Errorf("n1 has the host key %s; samara hosts has:\n%s", key, known)
	}
	if got := s.in(t, n1, "getent hosts n2 | awk '{ print $1 }'; hostname"); got != n2.ip.String()+"\nn1" {
		t.Errorf("the address of n2 and the name of n1 are %q on n1", got)
	}
	if got := s.mustRun(t, "node", "diff", "n1"); got != "n1: no drift\n" {
		t.Errorf("Debian has booted, and nobody has touched its files:\n%s", got)
	}
	s.mustRun(t, "overlay", "set", "live", "--on-change", "touch /run/live-changed")
	s.writeOverlay(t, "live", map[string]string{"etc/overlay-live.ww": "{{ .Overlay }} {{ len .AllNodes }}\n"})
	s.mustRun(t, "node", "refresh", "n1")
	if got := s.in(t, n1, "cat /etc/overlay-live; ls /etc/gone /run/live-changed 2>&1 || true"); !strings.HasPrefix(got, "live 3\n") || strings.Count(got, "No such file") != 1 || !strings.HasSuffix(got, "/run/live-changed") {
		t.Errorf("after a refresh, n1 has %q", got)
	}
	if got := s.mustRun(t, "overlay", "diff", "n1"); got != "n1 has the newest files\n" {
		t.Errorf("after a refresh: %s", got)
	}

	// Files of system overlays wait for a boot, and the node says so.
	s.writeOverlay(t, "atboot", map[string]string{"etc/overlay-atboot.ww": "changed\n"})
	eventually(t, "n1 to need a reboot", func(context.Context) (bool, string) {
		got := s.mustRun(t, "node", "list", "n1")
		// Nothing else is pending, so the kernel's own release and arguments are those of the settings.
		return strings.Contains(got, "reboot pending (system_overlays)"), got
	})
	if got := s.mustRun(t, "node", "list", "&outdated=true", "-o", "name"); got != "n1\n" {
		t.Errorf("nodes that are outdated: %q, want n1", got)
	}
	if got := s.mustRun(t, "overlay", "diff", "n1"); !strings.Contains(got, "-atboot\n+changed\n") {
		t.Errorf("the difference of n1 to the newest files:\n%s", got)
	}
}

// commandsRunByName goes by samara ssh, which accepts the host keys that the cluster gave its nodes and no others.
func (s *scene) commandsRunByName(t *testing.T) {
	// ssh(1) with the lab's key, as if that were root's own.
	dir := t.TempDir()
	program, err := exec.LookPath("ssh")
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "ssh"), []byte("#!/bin/sh\nexec "+program+" -o ConnectTimeout=120 -i "+strings.TrimSuffix(s.ssh.PublicKey(), ".pub")+" \"$@\"\n"), 0o755)
	}
	if err != nil {
		t.Fatal(err)
	}
	run := func(args ...string) (string, error) {
		cmd := s.controller.Command(append([]string{"ssh"}, args...)...)
		cmd.Env = append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"))
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	if got, err := run("n1", "--", "hostname"); err != nil || !strings.Contains(got, "n1:\n  n1\n") {
		t.Errorf("samara ssh n1 -- hostname: %v, %q", err, got)
	}
	if got, err := run("n1", "--", "false"); err == nil || !strings.Contains(got, "exit status 1") {
		t.Errorf("samara ssh n1 -- false: %v, %q", err, got)
	}
	s.in(t, n1, "ssh-keygen -q -t ed25519 -N '' -f /run/other && cp -a /etc/ssh /run/ssh && cp /run/other /etc/ssh/ssh_host_ed25519_key && cp /run/other.pub /etc/ssh/ssh_host_ed25519_key.pub && rm /etc/ssh/ssh_host_ecdsa_key* && systemctl restart ssh")
	if got, err := run("n1", "--", "hostname"); err == nil || !strings.Contains(got, "ssh failed") {
		t.Errorf("samara ssh to a node with another host key: %v, %q", err, got)
	}
	s.in(t, n1, "cp -a /run/ssh/. /etc/ssh/ && systemctl restart ssh")
}

// secretsStayWithTheirNode looks for a secret that one node has wherever others could find it.
func (s *scene) secretsStayWithTheirNode(t *testing.T) {
	secret := []byte(munge[1:]) // as it is in the file, without the newline at the end
	err := filepath.WalkDir(s.controller.Dir, func(name string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		content, err := os.ReadFile(name)
		if errors.Is(err, fs.ErrNotExist) { // a temporary file
			return nil
		}
		for what, text := range map[string][]byte{"": secret, " in base64": []byte(base64.StdEncoding.EncodeToString([]byte(munge)))} {
			if bytes.Contains(content, text) {
				t.Errorf("%s has the secret%s", name, what)
			}
		}
		return err
	})
	if err != nil {
		t.Error(err)
	}
	for what, read := range map[string]func() ([]byte, error){
		"the controller's log": func() ([]byte, error) { return os.ReadFile(s.controller.Log) },
		"the files of n2": func() ([]byte, error) {
			var all fleet.NodeFiles
			err := s.controller.Ask(t.Context(), &all, "overlay", "render", n2.Name)
			var b bytes.Buffer
			for _, f := range all.Files {
				b.Write(f.Content)
			}
			return b.Bytes(), err
		},
		"the answer to a request without a certificate": func() ([]byte, error) {
			c := http.Client{Transport: &http.Transport{DialContext: s.controller.Host.Network.Dial, DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
			resp, err := c.Get(fmt.Sprintf("https://%s/v1/nodes/n1/files", netip.AddrPortFrom(s.controller.Host.Address, fleet.DefaultPorts.Control)))
			if err != nil {
				return nil, err
			}
			defer resp.Body.Close()
			return io.ReadAll(resp.Body)
		},
	} {
		if content, err := read(); err != nil || len(content) == 0 || bytes.Contains(content, secret) {
			t.Errorf("%s, %d bytes, has the secret (%t), or: %v", what, len(content), bytes.Contains(content, secret), err)
		}
	}
}

// findAgent prints the process number of a node's agent, by the argv[0] that systemd spares.
const findAgent = "pgrep -o -f '^@samara-agent'"

func (s *scene) agentOutlivesIsolate(t *testing.T) {
	before := s.in(t, n1, findAgent)
	s.in(t, n1, "systemctl isolate multi-user.target && systemctl is-active multi-user.target")
	if after := s.in(t, n1, findAgent); after != before {
		t.Errorf("the agent is process %s after systemctl isolate, was %s", after, before)
	}
}

func (s *scene) agentStepsAside(t *testing.T) { s.wantIdleWhileSeeding(t, n1) }

// wantIdleWhileSeeding keeps connecting to the swarm port of a node. It looks at the scheduling policies of its agent's
// threads, of which 5 is SCHED_IDLE (proc_pid_stat(5)), its I/O class and its place in the line of the OOM killer.
func (s *scene) wantIdleWhileSeeding(t *testing.T, g guest) {
	t.Helper()
	const look = "p=$(" + findAgent + "); cat /proc/$p/task/*/stat | cut -d')' -f2 | cut -d' ' -f40 | sort -u; " +
		"ionice -p $p; cat /proc/$p/oom_score_adj"
	eventually(t, "the agent has the policy 5, the I/O class idle and the OOM score -900",
		func(ctx context.Context) (bool, string) {
			conn, err := s.controller.Host.Dial(ctx, "tcp", fmt.Sprintf("%s:%d", g.ip, fleet.DefaultPorts.Swarm))
			if err != nil {
				return false, err.Error()
			}
			defer conn.Close()
			got := s.in(t, g, look)
			return got == "5\nidle\n-900", got
		})
}

// fedByPeers also shows that agents seed once their image's init runs.
func (s *scene) fedByPeers(t *testing.T) {
	g := n4
	g.Firmware = lab.BIOS // only a machine that fetches its script itself gets peers
	before, _, err := s.controller.Boot(t.Context(), n2.Name)
	if err != nil {
		t.Fatal(err)
	}
	s.add(t, g)
	for _, peer := range []string{n2.Name, n3.Name} {
		eventually(t, peer+" allows n4", func(ctx context.Context) (bool, string) {
			b, _, err := s.controller.Boot(ctx, peer)
			return err == nil && b.Swarm.Allowlist != before.Swarm.Allowlist, b.Swarm.Allowlist
		})
	}
	s.bootFromPeers(t, g, n2, n3)
}

// peersAreGone boots a machine while the controller takes nodes for alive that have just lost their power.
func (s *scene) peersAreGone(t *testing.T) {
	vm := s.vms[n4.Name]
	ctx, cancel := s.cluster.WhileBooting(t.Context(), vm)
	defer cancel()
	before, _, err := s.controller.Boot(ctx, n4.Name)
	s.off(t, s.vms[n2.Name], s.vms[n3.Name])
	if err := errors.Join(err, vm.Reset(ctx)); err != nil {
		t.Fatal(err)
	}
	b, err := s.controller.WaitBoot(ctx, n4.Name, func(b fleet.Boot) bool { return b.ID != before.ID && b.Reached(fleet.PhaseManifest) })
	if err != nil {
		t.Fatalf("%v; the last lines of its console:\n%s", err, vm.Console.Tail(30))
	}
	wantAgentFrom(t, b, "controller")
	s.off(t, vm)
}

// corruptImage flips a byte of the image on the controller's disk while nobody else has it. A machine that boots gets
// no corrupt image, waits, and boots once the fix that the controller names has been applied.
func (s *scene) corruptImage(t *testing.T) {
	// Bytes that were checked before may be served from memory, so the controller starts anew.
	if err := s.controller.Process().Terminate(lab.StallTimeout); err != nil {
		t.Errorf("samara serve after SIGTERM: %v", err)
	}
	image := s.images[small].Root
	flip(t, s.controller.BlobPath(image), image.Size/2)
	if err := s.controller.Serve(t.Context()); err != nil {
		t.Fatal(err)
	}
	vm := s.power(t, n4.Machine)
	s.saysCorrupt(t, s.controller.BlobPath(image))

	ctx, cancel := s.cluster.WhileBooting(t.Context(), vm)
	defer cancel()
	stuck, err := s.controller.WaitBoot(ctx, n4.Name, func(b fleet.Boot) bool {
		return lab.Reached(b, fleet.PhaseManifest) || b.Failure != ""
	})
	if err != nil {
		t.Fatalf("%v; the last lines of its console:\n%s", err, vm.Console.Tail(30))
	}
	if stuck.Swarm.Complete || stuck.Swarm.Have >= image.Size || lab.Reached(stuck, fleet.PhaseVerified) {
		t.Errorf("n4 has a corrupt image: %+v", stuck)
	}
	s.importImage(t, small)
	if v := s.images[small]; v.Number != 2 {
		t.Errorf("version after importing again: got %d, want 2", v.Number)
	}
	s.mustUp(t, n4, vm)
}

// saysCorrupt waits until the controller names a corrupt file and the fix, in its log or in its status.
func (s *scene) saysCorrupt(t *testing.T, path string) {
	t.Helper()
	const fix = "samara image import"
	eventually(t, "the controller names "+path+" and the fix", func(ctx context.Context) (bool, string) {
		if logged, err := s.controller.LogSays(path, fix); logged || err != nil {
			return logged, fmt.Sprint(err)
		}
		var status api.Status
		if err := s.controller.Ask(ctx, &status, "status"); err != nil {
			return false, err.Error()
		}
		for _, p := range status.Problems {
			if text := p.What + " " + p.Fix; strings.Contains(text, path) && strings.Contains(text, fix) {
				return true, ""
			}
		}
		return false, fmt.Sprintf("problems %+v", status.Problems)
	})
}

// flip inverts one byte of a file, whatever its mode.
func flip(t *testing.T, path string, at int64) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	b := make([]byte, 1)
	if _, err := f.ReadAt(b, at); err != nil {
		t.Fatal(err)
	}
	b[0] ^= 0xff
	if _, err := f.WriteAt(b, at); err != nil {
		t.Fatal(err)
	}
}
