// Package initramfs builds the initramfs that a node boots with: the first stage as /init, the agent, the kernel modules that it may need
// until it has the image, their firmware, and a rescue shell. Equal input gives equal bytes.
//
// # Parts
//
// An initramfs is a sequence of cpio archives, which the kernel unpacks one after the other. Most of them hold the driver of one network
// card, one the first stage, one the agent, one the drivers of disks, and one the modules for VLANs and bonds. Select
// leaves out those that a machine does not need. parts.go describes them.
//
// # Files
//
//	/init                  the first stage, mode 0755
//	/sbin/samara-agent     the agent, mode 0755
//	/lib/samara/agent      its digest and size, a fleet.Blob as JSON, by which the first stage fetches it if it was left out
//	/dev/console           character device 5:1, a terminal for PID 1 before devtmpfs is mounted
//	/dev/null              character device 1:3
//	/dev /proc /sys /run /tmp /sysroot /lib/firmware   empty directories to mount on
//	/bin/busybox           the rescue shell, and /bin/sh, a link to it; only with Options.Shell
//	/lib/modules/RELEASE/  the modules, uncompressed
//	/lib/firmware/         the firmware of those modules
//	/lib/samara/           four text files in place of modprobe and its databases
//	/lib/samara/disks/     the same four for the drivers of disks, which the agent loads; in the part with these
//	                       drivers. A fifth file, warnings, has what the agent logs about those that are left out.
//	/lib/samara/links/     the same for VLANs, bonds and bridges, which the first stage loads when it makes one
//
// The text files are UTF-8, with one record per line and one space between fields. There are no comments or empty
// lines, and only a TEXT contains spaces. NAME is the name of a module as in /proc/modules, with underscores instead of
// hyphens. Modules that are built into the kernel are not listed.
//
// /lib/samara/modules lists each module with its dependencies:
//
//	NAME FILE [DEP...]
//	virtio_net /lib/modules/6.1.0/kernel/drivers/net/virtio_net.ko virtio virtio_ring failover net_failover
//	r8169 /lib/modules/6.1.0/kernel/drivers/net/ethernet/realtek/r8169.ko libphy mdio_devres ?realtek
//
// FILE is an absolute path for finit_module(2). The DEPs are all direct and indirect dependencies in load order: load them from
// left to right, and then NAME. A "?" marks an optional DEP, which may fail to load. Every DEP has a line of its own before
// the modules that need it, so that loading all FILEs from top to bottom works, too. finit_module's errors EEXIST (the module is
// loaded) and ENODEV (no hardware for it) are no failures, nor is ENOENT: the part with the module was left out.
//
// The last DEPs may be modules to load after NAME, each with the DEPs of its own line. A "+" marks a soft dependency,
// and a ">" a module that the driver would request, to which blacklists apply.
//
// The last lines may have NAME.own for a NAME. They describe the kernel's own file of a module that a vendor has
// replaced. Load it, after its DEPs, only if the kernel refuses the vendor's file.
//
// /lib/samara/modules.alias maps devices to modules:
//
//	PATTERN NAME
//	virtio:d00000001v* virtio_net
//	pci:v000015B3d00001007sv*sd*bc*sc*i* mlx4_core
//
// PATTERN is a shell pattern without "/", for path.Match and the text of the modalias files under /sys/devices. If several lines
// match, load all their modules in the order of the lines. Loading a module can add devices (a virtio or Hyper-V bus): scan
// again until there is no new one. A PATTERN without ":" is an alias for request_module (fs-overlay, crypto-crc32c).
//
// /lib/samara/load lists the modules to load in any case, one NAME per line, in order (squashfs, loop, overlay and others).
// Blacklists apply to those with a "?".
//
// /lib/samara/modprobe has what the image's modprobe.d says of these modules:
//
//	options NAME TEXT      the parameters for finit_module
//	blacklist NAME TEXT    do not load it for a device; TEXT is the file that says so
//	block NAME TEXT        do not load it as a dependency either
//	alias PATTERN NAME     for a device that matches, ignore modules.alias; hyphens are written as underscores
package initramfs

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"

	"github.com/u-root/u-root/pkg/cpio"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/kmod"
)

// Options are the contents of an initramfs.
type Options struct {
	Programs
	Modules  string // the directory with modules.dep of the kernel's release
	Release  string // the kernel's, as uname -r prints it
	Config   string // the file with the kernel's configuration; "": assume the defaults of that release
	Firmware string // the directory with firmware for the modules; "" for none
	Shell    []byte // a static busybox for the rescue shell; nil for none

	// Image takes the place of Modules, Config and Firmware. Its modprobe.d and depmod.d apply, too.
	Image *Image
	// Warn, if not nil, is told what is left out of the initramfs or will not work, and the cure.
	Warn func(string)
}

// A Summary describes an initramfs.
type Summary struct {
	Compression     string   // zstd, gzip or none
	Modules         []string // names in load order
	Firmware        []string // names as in the modules
	MissingFirmware []string // named by modules, but not found
}

// Build writes the initramfs for a kernel. Its bytes depend on the contents of the options and the files that they name
// only, not on times, the order of directories or this machine.
func Build(w io.Writer, o Options) (Summary, error) {
	sum, err := build(o, func(archives []archive, compression string) error {
		return writeParts(w, archives, compression)
	})
	if err != nil {
		return Summary{}, fmt.Errorf("build initramfs for %s: %w", o.Release, err)
	}
	return sum, nil
}

// Equal reports whether an initramfs is what Build would write. It is much faster than Build, which takes seconds to compress.
func Equal(initramfs []byte, o Options) (bool, error) {
	_, parts := splitParts(initramfs)
	_, err := build(o, func(archives []archive, compression string) (err error) {
		if !slices.EqualFunc(parts, archives, func(p part, a archive) bool { return slices.Equal(p.cards, a.cards) }) {
			return errDiffers
		}
		var plain io.Reader
		for i, a := range archives {
			if plain, err = decompress(plain, bytes.NewReader(parts[i].data), compression); err != nil {
				return err
			}
			if err := a.writeTo(&comparer{want: plain}); err != nil {
				return err
			}
		}
		return nil
	})
	if errors.Is(err, errDiffers) {
		return false, nil
	}
	return err == nil, err
}

// An archive is a part before its compression. Different archives can be written concurrently.
type archive struct {
	cards   []string
	writeTo func(io.WriteCloser) error // it closes the writer
	packed  []byte                     // may be this archive, compressed earlier
}

// newArchive returns the archive that fill writes with a copy of b.
func newArchive(cards []string, b builder, fill func(*builder) error) archive {
	return archive{cards: cards, writeTo: func(z io.WriteCloser) error {
		b := b
		b.out, b.dirs = cpio.Newc.Writer(z), map[string]bool{".": true}
		return errors.Join(fill(&b), cpio.WriteTrailer(b.out), z.Close())
	}}
}

// build selects the files of each part, and calls use with the parts and the compression that the kernel reads.
func build(o Options, use func(archives []archive, compression string) error) (Summary, error) {
	switch {
	case len(o.Init) == 0 || len(o.Agent) == 0:
		return Summary{}, errors.New("there is no agent")
	case o.Release == "" || strings.ContainsAny(o.Release, "/ \n\x00") || o.Release[0] == '.':
		return Summary{}, fmt.Errorf("%q is no kernel release", o.Release)
	}
	src, err := openSource(o)
	defer src.close()
	if err != nil {
		return Summary{}, err
	}
	kernel, err := kmod.Open(src.root, src.modules, o.Release, src.config)
	if err != nil {
		return Summary{}, err
	}
	selected, err := selectModules(kernel)
	if err != nil {
		return Summary{}, err
	}
	rules, firmware := selected.ruleList(), selectFirmware(src, selected)
	if o.Warn != nil {
		for _, w := range selected.warnings {
			o.Warn(w)
		}
	}
	sum := Summary{
		Compression:     compressionFor(o.Release, kernel, src.config != nil),
		Modules:         selected.order,
		Firmware:        firmware.found,
		MissingFirmware: firmware.missing,
	}
	var archives []archive
	add := func(cards []string, fill func(*builder) error) {
		b := builder{Options: o, selected: selected, firmware: firmware}
		archives = append(archives, newArchive(cards, b, fill))
	}
	modules := selected.split()
	add(nil, func(b *builder) error {
		return errors.Join(b.writeBase(), b.writeLists("lib/samara", rules), b.writeModules(modules[0].modules),
			b.writeFirmware(firmware.of("")))
	})
	archives = append(archives, o.archives()...)
	for _, m := range modules[1:] {
		add(m.cards, func(b *builder) error { return b.writeModules(m.modules) })
	}
	addOptional := func(word string, names []string) {
		optional := selectOptional(kernel, names)
		dir, rules := path.Join("lib/samara", word), optional.ruleList()
		add([]string{word}, func(b *builder) error {
			b.selected = optional
			err := b.writeLists(dir, rules)
			if warnings := strings.Join(optional.warnings, "\n"); warnings != "" {
				err = errors.Join(err, b.writeFile(path.Join(dir, "warnings"), []byte(warnings+"\n"), 0o644))
			}
			return errors.Join(err, b.writeModules(optional.order))
		})
	}
	addOptional(disksPart, kmod.DiskDrivers())
	addOptional(linksPart, linkModules())
	if o.Shell != nil {
		add([]string{noCard}, (*builder).writeShell)
	}
	if err := use(archives, sum.Compression); err != nil {
		return Summary{}, err
	}
	return sum, nil
}

var errDiffers = errors.New("the initramfs differs")

// A comparer fails with errDiffers unless exactly the bytes of a reader are written to it.
type comparer struct {
	want io.Reader
	buf  []byte
}

func (c *comparer) Write(p []byte) (int, error) {
	c.buf = slices.Grow(c.buf[:0], len(p))[:len(p)]
	if _, err := io.ReadFull(c.want, c.buf); err != nil || !bytes.Equal(p, c.buf) {
		return 0, errDiffers
	}
	return len(p), nil
}

func (c *comparer) Close() error {
	if n, _ := io.ReadFull(c.want, make([]byte, 1)); n > 0 {
		return errDiffers
	}
	return nil
}

// A builder writes the files of one part, as a cpio archive in the newc format
// (Documentation/driver-api/early-userspace/buffer-format.rst).
type builder struct {
	Options
	selected *selection
	firmware *firmwareSet
	out      cpio.RecordWriter
	dirs     map[string]bool // written
}

// write writes a record, after its directory.
func (b *builder) write(r cpio.Record) error {
	if err := b.writeDir(path.Dir(r.Name), 0o755); err != nil {
		return err
	}
	return b.out.WriteRecord(cpio.MakeReproducible(r))
}

func (b *builder) writeDir(name string, mode uint64) error {
	if b.dirs[name] {
		return nil
	}
	b.dirs[name] = true
	return b.write(cpio.Directory(name, mode))
}

func (b *builder) writeFile(name string, content []byte, mode uint64) error {
	return b.write(cpio.StaticRecord(content, cpio.Info{Name: name, Mode: cpio.S_IFREG | mode}))
}

// writeBase writes directories, devices and the agent's digest.
func (b *builder) writeBase() error {
	for _, d := range [...]struct {
		name string
		mode uint64
	}{{"dev", 0o755}, {"proc", 0o555}, {"sys", 0o555}, {"run", 0o755}, {"tmp", 0o1777}, {"sysroot", 0o755}, {"sbin", 0o755}, {"lib/firmware", 0o755}} {
		if err := b.writeDir(d.name, d.mode); err != nil {
			return err
		}
	}
	if err := b.write(cpio.CharDev("dev/console", 0o600, 5, 1)); err != nil {
		return err
	}
	if err := b.write(cpio.CharDev("dev/null", 0o666, 1, 3)); err != nil {
		return err
	}
	agent, err := json.Marshal(fleet.Blob{Digest: b.Digest(), Size: int64(len(b.Agent))})
	return errors.Join(err, b.writeFile("lib/samara/agent", agent, 0o644))
}

func (b *builder) writeShell() error {
	if err := b.writeFile("bin/busybox", b.Shell, 0o755); err != nil {
		return err
	}
	return b.write(cpio.Symlink("bin/sh", "busybox"))
}

// writeLists writes the text files of the selected modules into a directory.
func (b *builder) writeLists(dir, rules string) error {
	for _, f := range [...]struct{ name, text string }{
		{"load", b.selected.loadList()}, {"modules", b.selected.moduleList(b.Release)}, {"modules.alias", b.selected.aliasList()},
		{"modprobe", rules},
	} {
		if err := b.writeFile(path.Join(dir, f.name), []byte(f.text), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// writeModules writes modules sorted by directory, since similar ones compress better together, and their firmware.
func (b *builder) writeModules(names []string) error {
	modules := b.selected.modules
	slices.SortFunc(names, func(x, y string) int { return strings.Compare(modules[x].File, modules[y].File) })
	for _, name := range names {
		for _, m := range b.selected.files(name) {
			if err := b.writeFile(modulePath(b.Release, m), m.Data, 0o644); err != nil {
				return err
			}
		}
	}
	return b.writeFirmware(b.firmware.of(names...))
}

func (b *builder) writeFirmware(files []string) error {
	for _, file := range files {
		name, content, err := b.firmware.read(file)
		if err != nil {
			return fmt.Errorf("firmware: %w", err)
		}
		if err := b.writeFile(path.Join("lib/firmware", name), content, 0o644); err != nil {
			return err
		}
	}
	return nil
}

// maxFile limits the size of the agent or of a firmware file, in bytes.
const maxFile = 128 << 20

func readAll(in io.Reader, name string) ([]byte, error) {
	b, err := io.ReadAll(io.LimitReader(in, maxFile+1))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	if len(b) > maxFile {
		return nil, fmt.Errorf("%s: more than %d bytes", name, maxFile)
	}
	return b, nil
}
