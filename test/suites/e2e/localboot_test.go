//go:build system && long

package e2e

import (
	"crypto/sha256"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/settings"
)

// ownSystem makes a disk whose GRUB starts by a BIOS and by UEFI, and then only greets.
const ownSystem = `mkdir "$1.grub"; cd "$1.grub"
printf 'echo the own system has started, and waits\nsleep 100000\n' >grub.cfg
grub-mkimage -O i386-pc -p / -c grub.cfg -o core.img echo sleep
grub-mkimage -O x86_64-efi -p / -c grub.cfg -o BOOTX64.EFI echo sleep
cat /usr/lib/grub/i386-pc/boot.img core.img | dd of="$1" conv=notrunc status=none
echo 'start=2048, type=ef, bootable' | sfdisk --quiet --wipe never "$1"
mformat -i "$1@@1M" -T 30000 ::
mmd -i "$1@@1M" ::EFI ::EFI/BOOT
mcopy -i "$1@@1M" BOOTX64.EFI ::EFI/BOOT`

// Each machine has the network before its disk in its boot order, and a profile that would erase that disk.
func TestMachinesBootTheirOwnDisks(t *testing.T) {
	s := newScene(t, "own", 1, small)
	s.mustRun(t, "profile", "add", "scratch", "--diskname", "/dev/nvme0n1", "--diskwipe",
		"--partname", "scratch", "--partnumber", "1")
	for i, c := range []struct {
		firmware lab.Firmware
		inLoader bool // it already runs iPXE, as if another DHCP server had named that
	}{{lab.BIOS, false}, {lab.UEFIPXE, false}, {lab.BIOS, true}, {lab.UEFIPXE, true}} {
		t.Run(fmt.Sprintf("%s, in the loader %t", c.firmware, c.inLoader), func(t *testing.T) {
			g := newGuest(fmt.Sprint("own", i), byte(11+i), c.firmware, small)
			drive, err := lab.NewDrive(s.dir, g.Name, 16<<20)
			if err == nil {
				_, err = s.network.Output(t.Context(), "sh", "-ec", ownSystem, "sh", drive.File)
			}
			if err != nil {
				t.Fatal(err)
			}
			drive.BootIndex = 2
			g.Drives = []lab.Drive{drive}
			before := digestOfFile(t, drive.File)
			s.add(t, g, "--profile", "scratch", fmt.Sprint("--local-boot=", !c.inLoader))
			if c.inLoader {
				s.mustRun(t, "node", "unset", g.Name, "--image")
			}
			vm := s.power(t, g.Machine)
			booting, cancel := s.cluster.WhileBooting(t.Context(), vm)
			defer cancel()
			expect := func(text string) {
				pattern := strings.Join(strings.Split(text, ""), `(?:\x1b\[[0-9;]*H)*`) // SeaBIOS moves the cursor at any time
				if _, err := vm.Console.Expect(booting, regexp.MustCompile(pattern)); err != nil {
					t.Fatal(err)
				}
			}
			if c.inLoader {
				expect("cannot boot")
				s.mustRun(t, "node", "set", g.Name, "--local-boot", "--image", small)
			}
			expect("the own system has started")
			s.off(t, vm)
			settings.Observe(t, fleet.Node{Settings: fleet.Settings{LocalBoot: new(true)}}, "local_boot",
				fmt.Sprint(digestOfFile(t, drive.File) == before))
		})
	}
	var status api.Status
	if err := s.controller.Ask(t.Context(), &status, "status"); err != nil || status.Labels["local"] != 4 {
		t.Fatalf("got the labels %v, %v, want four machines with their own disks", status.Labels, err)
	}
	for _, p := range status.Problems {
		if len(p.Nodes) > 0 {
			t.Errorf("got the problem %+v, want none of a node", p)
		}
	}
}

func digestOfFile(t *testing.T, path string) [sha256.Size]byte {
	t.Helper()
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return sha256.Sum256(content)
}
