//go:build system && long

package e2e

import (
	"bytes"
	_ "embed" // for the script
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/settings"
)

//go:embed testdata/encryption-rate.sh
var encryptionRate string

// encryption is the image with cryptsetup and dmsetup.
const encryption = "encryption"

// An encryptionScene is a node with scratch and swap on two drives, whose sectors differ in size.
type encryptionScene struct {
	*scene
	g guest
}

func newEncryptionScene(t *testing.T, name string, withSystemd bool, flags ...string) *encryptionScene {
	t.Helper()
	s := &encryptionScene{scene: newScene(t, name, 1), g: newGuest("n1", 11, lab.NoFirmware, encryption)}
	tar, err := lab.EncryptionRootfs(t.Context(), lab.CacheDir(), t.Logf)
	if s.sources[encryption] = tar; err == nil && !withSystemd {
		s.sources[encryption] = filepath.Join(s.dir, encryption)
		err = lab.WithoutSystemd(t.Context(), tar, s.sources[encryption])
	}
	if err != nil {
		t.Fatal(err)
	}
	s.importImage(t, encryption)
	s.g.Drives = s.newDrives(t, 900, "E1", "E2")
	s.g.Drives[1].SectorSize = 4096
	s.mustRun(t, "profile", "add", "gpu")
	s.add(t, s.g, append(flags, "--profile", "gpu", "--scratch", "nvme", "--swap", "64MiB", "--cache", "serial=E1",
		"--cache-size", "256MiB")...)
	return s
}

// TestEncryptedDisks looks for markers on the drives after power cuts, with and without the setting.
func TestEncryptedDisks(t *testing.T) {
	t.Parallel()
	s := newEncryptionScene(t, "crypt", false, "--root", "disk")
	runStages(t,
		stage{"without the setting, only scratch is plain text", s.plainTextIsFound},
		stage{"with the setting, they have none", func(t *testing.T) {
			s.switchEncryptionOn(t)
			s.wantEncrypted(t, "samara-rw", "samara-scratch", "samara-swap")
			found := s.markersAfterPowerCut(t, "secret")
			settings.Observe(t, s.node(t, s.g), "encrypt_disks", strconv.FormatBool(len(found) == 0))
		}},
		stage{"switching it off needs no wipe setting", s.scratchIsPlainAgain},
		stage{"without dm-crypt, the node goes without the space", s.nothingFallsBackToPlainText},
		stage{"without dm-crypt and the setting, it uses plain text", func(t *testing.T) {
			s.mustRun(t, "node", "set", s.g.Name, "--encrypt-disks=false")
			s.mustReboot(t, s.g)
			if got := s.markersAfterPowerCut(t, "fallback"); !slices.Equal(got, []string{"root", "scratch", "swap"}) {
				t.Errorf("got the markers of %v, want all three", got)
			}
		}},
	)
}

// markersAfterPowerCut writes a marker to scratch, to the root and into swap, cuts the power, and returns the places
// whose marker is on a drive.
func (s *encryptionScene) markersAfterPowerCut(t *testing.T, word string) (found []string) {
	t.Helper()
	// A control group with little memory makes the kernel swap out most of a file in a tmpfs.
	s.wantOutput(t, s.g, `set -e; mark() { yes `+word+`-in-$1 | head -c $2 >$3; }
		mark scratch 4M /scratch/marker; mark root 4M /marker
		mount -t cgroup2 none /sys/fs/cgroup; cd /sys/fs/cgroup; echo +memory >cgroup.subtree_control
		mkdir small; echo 8M >small/memory.high
		(echo 0 >small/cgroup.procs; mark swap 24M /run/marker)
		sync; echo $(($(cat small/memory.swap.current) > 8 << 20)); tail -qn2 /run/marker | head -1`,
		"1 "+word+"-in-swap")
	s.cutPower(t, s.g)
	for _, d := range s.g.Drives {
		content, err := os.ReadFile(d.File)
		if err != nil {
			t.Fatal(err)
		}
		for _, place := range []string{"root", "scratch", "swap"} {
			if bytes.Contains(content, []byte(word+"-in-"+place)) {
				found = append(found, place)
			}
		}
	}
	slices.Sort(found)
	t.Logf("the drives have the marker %q of %v", word, found)
	return slices.Compact(found)
}

func (s *encryptionScene) plainTextIsFound(t *testing.T) {
	s.mustReboot(t, s.g)
	s.wantEncrypted(t, "samara-rw", "samara-swap")
	s.waitDisks(t, s.g, "in use (/scratch)")
	if got, want := s.markersAfterPowerCut(t, "plain"), []string{"scratch"}; !slices.Equal(got, want) {
		t.Errorf("got the markers of %v, want those of %v", got, want)
	}
}

// wantPlan runs a command, whose output must have some texts.
func (s *encryptionScene) wantPlan(t *testing.T, command string, texts ...string) {
	t.Helper()
	out, err := s.controller.Command(strings.Fields(command)...).CombinedOutput()
	t.Logf("samara %s\n%s", command, out)
	for _, text := range texts {
		if err != nil || !strings.Contains(strings.Join(strings.Fields(string(out)), " "), text) {
			t.Errorf("samara %s: got %v, want output with %q", command, err, text)
		}
	}
}

func (s *encryptionScene) switchEncryptionOn(t *testing.T) {
	t.Helper()
	s.wantPlan(t, "node set n1 --encrypt-disks --dry-run", "erases data that is kept so far: /scratch",
		"older plain text stays")
	s.runPage(t, "how-to/disks.md#Encrypt scratch, swap and the writable layer")
	if b := s.mustReboot(t, s.g); b.Disks.Root != fleet.RootDisk {
		t.Fatalf("got %+v, want the root mode disk", b.Disks)
	}
	s.wantOutput(t, s.g, "ls -A /scratch; stat -c %a /scratch", "1777")
	s.waitDisks(t, s.g, "encrypted, in use (/scratch)")
}

// wantEncrypted has cryptsetup and dmsetup judge the node's devices, and checks that no keyring has their keys.
func (s *encryptionScene) wantEncrypted(t *testing.T, names ...string) {
	t.Helper()
	for _, name := range names {
		t.Log(s.in(t, s.g, "cryptsetup status "+name))
		s.wantOutput(t, s.g, "cryptsetup status "+name+" | grep -E 'active|type|cipher|key'", "/dev/mapper/"+name+
			" is active and is in use. type: PLAIN cipher: aes-xts-plain64 keysize: 512 bits key location: keyring")
		s.wantOutput(t, s.g, "dmsetup table --showkeys "+name+" | cut -d' ' -f5", ":64:logon:samara:"+name)
	}
	s.wantOutput(t, s.g, "ls /sys/block | grep -c dm-; ! grep samara /proc/keys", strconv.Itoa(len(names)))
}

func (s *encryptionScene) scratchIsPlainAgain(t *testing.T) {
	s.wantPlan(t, "node set n1 --encrypt-disks=false", "in plain text")
	s.mustReboot(t, s.g)
	s.wantOutput(t, s.g, "ls -A /scratch; findmnt -no SOURCE,FSTYPE /scratch | tr -d 0-9", "/dev/md xfs")
	s.waitDisks(t, s.g, "in use (/scratch)")
	s.mustRun(t, "node", "unset", s.g.Name, "--encrypt-disks", "--erase-data")
}

func (s *encryptionScene) nothingFallsBackToPlainText(t *testing.T) {
	s.mustRun(t, "node", "set", s.g.Name, "--add-kernel-arg", "module_blacklist=dm_crypt")
	b := s.reboot(t, s.g)
	const reason = "cannot be encrypted"
	if lab.Ready(b) || !strings.Contains(b.Health.Failure, reason) ||
		b.Disks.Root != fleet.RootOverlay || !strings.Contains(b.Disks.Fallback, reason) {
		t.Errorf("got %+v and %q, want a node in RAM that is not ready, with the reason", b.Disks, b.Health.Failure)
	}
	// The boot before has left a plain xfs, which nothing may find now.
	s.wantOutput(t, s.g, `swapon --noheadings; grep -E '^/dev/(md|nvme|dm|mapper)' /proc/mounts; ls /dev/mapper
		blkid -p -o value -s TYPE /dev/md/scratch /dev/disk/by-partlabel/samara-*; true`, "control")
}

func TestEncryptedMirrorBelowARootInATmpfs(t *testing.T) {
	t.Parallel()
	s := newEncryptionScene(t, "cryptmirror", false, "--encrypt-disks", "--root", "tmpfs",
		"--raid", "scratch", "--raid-level", "raid1")
	s.mustReboot(t, s.g)
	s.wantOutput(t, s.g, "findmnt -no FSTYPE /; grep -o 'active raid1' /proc/mdstat", "tmpfs active raid1")
	s.wantEncrypted(t, "samara-scratch", "samara-swap")
	if found := s.markersAfterPowerCut(t, "mirrored"); len(found) > 0 {
		t.Errorf("the drives have the markers of %v", found)
	}
}

// TestEncryptionIsThatOfCryptsetup compares the table of scratch with that of a plain mapping of cryptsetup, in the
// root mode overlay. It logs the write rates of both.
func TestEncryptionIsThatOfCryptsetup(t *testing.T) {
	t.Parallel()
	s := newEncryptionScene(t, "cryptrate", false, "--encrypt-disks")
	s.mustReboot(t, s.g)
	s.wantEncrypted(t, "samara-scratch", "samara-swap")
	// Both get the fastest driver only if the agent has loaded it: udev, which would do so later, does not run here.
	t.Log(s.in(t, s.g, "grep -A1 'name.*: xts(aes)' /proc/crypto"))
	s.wantOutput(t, s.g, "grep -c '^aesni_intel ' /proc/modules", s.in(t, s.g, "grep -cw -m1 aes /proc/cpuinfo; true"))
	t.Log(s.in(t, s.g, encryptionRate))
	const withoutKey = " | cut -d' ' -f1-4,6-"
	s.wantOutput(t, s.g, "dmsetup table samara-scratch"+withoutKey, s.in(t, s.g, "dmsetup table baseline"+withoutKey))
}

// encryptedState prints what systemd has made of the encrypted devices, and the file on scratch.
const encryptedState = `systemctl is-system-running --wait; findmnt -no SOURCE /scratch; cat /scratch/file
	systemctl is-active scratch.mount 'dev-mapper-samara\x2dswap.swap' 'dev-mapper-samara\x2dscratch.device'
	for device in $(swapon --noheadings --show=NAME); do lsblk -no NAME $device; done
	lsblk -rno NAME,TYPE | grep -c 'samara-rw crypt'`

const wantedEncryptedState = "running /dev/mapper/samara-scratch data active active active samara-swap 1"

// TestEncryptedDisksOutlastASoftReboot boots an image with systemd and without cryptsetup, dmsetup and its udev rules.
// The soft reboot leads to one that has them.
func TestEncryptedDisksOutlastASoftReboot(t *testing.T) {
	t.Parallel()
	s := newEncryptionScene(t, "cryptsoft", true, "--root", "disk", "--encrypt-disks",
		"--add-kernel-arg", "systemd.mask=systemd-binfmt.service") // the image lacks that module
	s.mustRun(t, "image", "exec", encryption, "--", "sh", "-c",
		"rm /usr/sbin/cryptsetup /usr/sbin/dmsetup /usr/lib/udev/rules.d/*-dm*.rules")
	s.mustReboot(t, s.g)
	const kernel = "cat /proc/sys/kernel/random/boot_id"
	before := s.in(t, s.g, "! command -v dmsetup && echo data >/scratch/file && "+kernel)
	s.wantOutput(t, s.g, encryptedState, wantedEncryptedState)

	s.startSoftRollout(t, s.g, 1)
	if b := s.awaitVersion(t, s.g, s.vms[s.g.Name], 1); b.Disks.Root != fleet.RootDisk {
		t.Errorf("got %+v, want the root mode disk", b.Disks)
	}
	s.wantOutput(t, s.g, encryptedState+"; "+kernel, wantedEncryptedState+" "+before)
	s.wantEncrypted(t, "samara-rw", "samara-scratch", "samara-swap")
}

// TestSwapIsEncryptedByDefaultUnderSystemd has the path in fstab lead to the encrypted device, also in a soft reboot.
func TestSwapIsEncryptedByDefaultUnderSystemd(t *testing.T) {
	t.Parallel()
	s, g := newScene(t, "cryptswap", 1), newGuest("n1", 11, lab.NoFirmware, storage)
	s.importStorage(t, storage)
	g.Drives = s.newDrives(t, 128, "E1")
	s.add(t, g, "--cache", "nvme", "--swap", "64MiB", "--add-kernel-arg", "systemd.mask=systemd-binfmt.service")
	const state = `systemctl is-system-running --wait; systemctl is-active 'dev-disk-by\x2dpartlabel-samara\x2dswap.swap'
		lsblk -dno TYPE $(swapon --noheadings --show=NAME); lsblk -dno TYPE /dev/disk/by-partlabel/samara-swap`
	s.mustReboot(t, g)
	s.wantOutput(t, g, state, "running active crypt crypt")
	s.mustRun(t, "image", "exec", storage, "--stage", "--", "touch", "/next")
	s.startSoftRollout(t, g, 2)
	if b := s.awaitVersion(t, g, s.vms[g.Name], 2); len(b.Faults) > 0 {
		t.Errorf("got the faults %+v", b.Faults)
	}
	s.wantOutput(t, g, state, "running active crypt crypt")
}

// TestEncryptedDisksOutlastALegacySoftReboot has systemd 252, which removes unused mappings in its shutdown,
// while SELinux enforces.
func TestEncryptedDisksOutlastALegacySoftReboot(t *testing.T) {
	t.Parallel()
	n := newLegacyNode(t, "cryptlegacy", []string{"A", "B"}, "--kernelargs", legacyArgs+"security=selinux",
		"--legacy-soft-reboot", "--scratch", "nvme", "--swap", "64MiB", "--root", "disk", "--encrypt-disks")
	n.in(t, n.guest, "echo data >/scratch/file")
	n.wantOutput(t, n.guest, encryptedState, wantedEncryptedState)
	n.moves(t)
	n.wantOutput(t, n.guest, encryptedState+"; getenforce", wantedEncryptedState+" Enforcing")
	if firmwareStarts(t, n.vm) != 1 {
		t.Errorf("the node has rebooted by its firmware:\n%s", n.vm.Console.Tail(40))
	}
}
