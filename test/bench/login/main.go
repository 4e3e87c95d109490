// Command bench-login measures how long a machine without a disk takes from power-on to its login prompt, beside the same machine with the
// same kernel and root filesystem on a disk. The second one has no firmware that looks for something to boot.
//
// It needs root's rights, for the network that the machine boots from, and what test/prepare installs.
//
//	bench-login -samara bin/samara -out out
package main

import (
	"context"
	_ "embed" // for diskinit.sh
	"errors"
	"flag"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/u-root/u-root/pkg/cpio"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/bench/harness"
	"github.com/samara-hpc/samara/test/lab"
)

// limit ends a benchmark that hangs.
const limit = 30 * time.Minute

// A result is what is written as JSON.
type result struct {
	Netboot float64            `json:"netboot_s"` // from power-on to the login prompt
	Disk    float64            `json:"disk_s"`
	Phases  map[string]float64 `json:"phases"` // seconds that each phase of the network boot took
}

func main() {
	samara := flag.String("samara", "bin/samara", "`file` to measure")
	out := flag.String("out", "out", "`directory` for bench-login.json, and for the machines' files while they run")
	flag.Parse()
	harness.Main("bench-login", func(ctx context.Context) error { return run(ctx, *samara, *out) })
}

func run(ctx context.Context, samara, out string) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if err := lab.Need(); err != nil {
		return err
	}
	tar, err := lab.Rootfs(ctx, lab.CacheDir(), harness.Logf)
	if err != nil {
		return err
	}
	// The directory for temporary files is short enough for sockets.
	return harness.WithController(ctx, samara, "", func(cluster *lab.Cluster, dir string) error {
		return measure(ctx, cluster, tar, dir, out)
	})
}

// measure boots the root filesystem in tar from a disk and from the network, and writes the figures into out.
func measure(ctx context.Context, cluster *lab.Cluster, tar, dir, out string) error {
	c := cluster.Controllers[0]
	network := c.Host.Network
	log := func(format string, args ...any) { fmt.Printf(format+"\n", args...) }
	if _, err := c.Run(ctx, "image", "import", tar, "debian"); err != nil {
		return err
	}
	image, err := c.Image(ctx, "debian")
	if err != nil {
		return err
	}
	var r result
	if r.Disk, err = bootDisk(ctx, network, c, image, tar, dir); err != nil {
		return fmt.Errorf("from disk: %w", err)
	}
	log("from disk: %.1f s", r.Disk)
	if r.Netboot, r.Phases, err = bootNetwork(ctx, network, cluster, dir); err != nil {
		return fmt.Errorf("from the network: %w", err)
	}
	log("from the network: %.1f s, %.2f times as long; bench-login.json has the phases", r.Netboot, r.Netboot/r.Disk)
	_, err = harness.WriteJSON(filepath.Join(out, "bench-login.json"), r)
	return err
}

func bootNetwork(ctx context.Context, n *lab.Network, cluster *lab.Cluster, dir string) (float64, map[string]float64, error) {
	m := lab.Machine{Name: "net", MAC: fleet.MAC{0x02, 0x77, 0, 0, 0, 31}, Firmware: lab.BIOS}
	c := cluster.Controllers[0]
	if err := c.AddNode(ctx, m, netip.MustParseAddr("10.77.0.31"), "debian"); err != nil {
		return 0, nil, err
	}
	vm, err := n.Boot(m, lab.TCG(), dir)
	if err != nil {
		return 0, nil, err
	}
	defer vm.Kill()
	ctx, cancel := cluster.WhileBooting(ctx, vm)
	defer cancel()
	login, err := lab.WaitLogin(ctx, vm)
	if err != nil {
		return 0, nil, fmt.Errorf("%w; its console ends with:\n%s", err, vm.Console.Tail(10))
	}
	b, err := c.WaitBoot(ctx, m.Name, func(b fleet.Boot) bool { return lab.Reached(b, fleet.PhaseSwitched) })
	return login.Seconds(), lab.PhaseSeconds(b, vm.On), err
}

func bootDisk(ctx context.Context, n *lab.Network, c *lab.Controller, image fleet.ImageVersion, tar, dir string) (float64, error) {
	initramfs := filepath.Join(dir, "disk.cpio")
	if err := writeInitramfs(ctx, initramfs, tar, filepath.Join(dir, "modules")); err != nil {
		return 0, err
	}
	vm, err := n.Boot(lab.Machine{Name: "disk", MAC: fleet.MAC{0x02, 0x77, 0, 0, 0, 32}, Firmware: lab.NoFirmware, Disk: c.BlobPath(image.Root),
		Kernel: &lab.Kernel{File: c.BlobPath(image.Kernel), Initramfs: initramfs, CommandLine: "console=ttyS0"}}, lab.TCG(), dir)
	if err != nil {
		return 0, err
	}
	defer vm.Kill()
	ctx, cancel := new(lab.Cluster).WhileBooting(ctx, vm)
	defer cancel()
	login, err := lab.WaitLogin(ctx, vm)
	if err != nil {
		return 0, fmt.Errorf("%w; its console ends with:\n%s", err, vm.Console.Tail(10))
	}
	return login.Seconds(), nil
}

//go:embed diskinit.sh
var diskInit []byte

// writeInitramfs writes an initramfs with the modules that mount a squashfs on a virtio disk.
func writeInitramfs(ctx context.Context, file, tar, modules string) error {
	if err := os.Mkdir(modules, 0o755); err != nil {
		return err
	}
	args := []string{"-x", "-f", tar, "-C", modules, "--wildcards", "--transform", "s,.*/,,"}
	for _, name := range []string{"virtio", "virtio_ring", "virtio_pci*", "virtio_blk", "squashfs", "overlay"} {
		args = append(args, "*/"+name+".ko")
	}
	if out, err := exec.CommandContext(ctx, "tar", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("tar: %w: %s", err, out)
	}
	busybox, err := os.ReadFile("/bin/busybox")
	if err != nil {
		return err
	}
	records := []cpio.Record{cpio.CharDev("dev/console", 0o600, 5, 1), cpio.StaticFile("bin/busybox", string(busybox), 0o755), cpio.Symlink("bin/sh", "busybox"), cpio.StaticFile("init", string(diskInit), 0o755)}
	for _, name := range []string{"dev", "bin", "run", "image", "modules"} {
		records = slices.Insert(records, 0, cpio.Directory(name, 0o755))
	}
	files, err := filepath.Glob(filepath.Join(modules, "*.ko"))
	if err != nil {
		return err
	}
	for _, f := range files {
		content, err := os.ReadFile(f)
		if err != nil {
			return err
		}
		records = append(records, cpio.StaticFile("modules/"+strings.ReplaceAll(filepath.Base(f), "-", "_"), string(content), 0o644))
	}
	out, err := os.Create(file)
	if err != nil {
		return err
	}
	w := cpio.Newc.Writer(out)
	return errors.Join(cpio.WriteRecords(w, records), cpio.WriteTrailer(w), out.Close())
}
