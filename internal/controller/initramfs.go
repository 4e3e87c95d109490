package controller

import (
	"bytes"
	"context"
	"crypto/rand"
	"debug/elf"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"runtime/debug"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/initramfs"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/image"
	"github.com/samara-hpc/samara/internal/swarm/replication"
)

// writeInitramfs builds and stores the initramfs of a version: this controller's agent and the image's own modules.
// It calls warn for what is left out.
func (i *images) writeInitramfs(
	root fs.FS, v fleet.ImageVersion, warn func(string),
) (fleet.Blob, fleet.Digest, error) {
	programs, err := i.agent(v.Arch)
	if err != nil {
		return fleet.Blob{}, fleet.Digest{}, err
	}
	config, err := image.KernelConfig(root, v.KernelRelease)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fleet.Blob{}, fleet.Digest{}, err
	}
	shell, err := rescueShell(v.Arch)
	if err != nil {
		return fleet.Blob{}, fleet.Digest{}, err
	}
	warned := map[string]bool{} // both Equal and Build may warn
	o := initramfs.Options{
		Programs: programs,
		Release:  v.KernelRelease,
		Shell:    shell,
		Image:    &initramfs.Image{FS: root, Config: config, AllFirmware: v.Firmware},
		Warn: func(text string) {
			if !warned[text] {
				warned[text] = true
				warn("kernel " + v.KernelRelease + ": " + text)
			}
		},
	}
	defer debug.FreeOSMemory() // compression takes 200 MiB, which the runtime would keep for minutes
	v.Agent = programs.Digest()
	i.agentDigests.Store(v.Arch, v.Agent)
	if b, ok := i.findInitramfs(v, o); ok {
		return b, v.Agent, nil
	}
	b, err := i.write(func(w io.Writer) error {
		_, err := initramfs.Build(w, o)
		return err
	})
	if err != nil {
		return fleet.Blob{}, fleet.Digest{}, fmt.Errorf("initramfs: %w", err)
	}
	return b, v.Agent, nil
}

// findInitramfs returns the initramfs of another image version if it is the one that o describes: most new versions keep the kernel.
func (i *images) findInitramfs(v fleet.ImageVersion, o initramfs.Options) (fleet.Blob, bool) {
	for img := range i.store.State().Images() {
		for _, version := range slices.Backward(img.Versions) {
			for _, other := range version.ByKernel() {
				if other.KernelRelease != v.KernelRelease || other.Agent != v.Agent || other.Firmware != v.Firmware {
					continue
				}
				r, err := i.blobs.Open(other.Initramfs.Digest)
				if err != nil {
					continue
				}
				built, err := io.ReadAll(io.NewSectionReader(r, 0, r.Size()))
				_ = r.Close()
				if err != nil {
					continue
				}
				equal, _ := initramfs.Equal(built, o) // Build returns the error
				return other.Initramfs, equal
			}
		}
	}
	return fleet.Blob{}, false
}

// rescueShell returns this machine's static busybox, or nil if it has none for nodes of that architecture.
func rescueShell(arch string) ([]byte, error) {
	for _, path := range busyboxPaths {
		b, err := os.ReadFile(path)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("rescue shell: %w", err)
		}
		if staticFor(b, arch) {
			return b, nil
		}
	}
	return nil, nil
}

// busyboxPaths are the paths of a shell that needs no library: of busybox-static in Debian, Ubuntu and SUSE, and of
// busybox in EPEL.
var busyboxPaths = []string{"/bin/busybox", "/usr/bin/busybox", "/usr/bin/busybox-static", "/usr/sbin/busybox"}

// staticFor reports whether program is an ELF executable for that architecture, by Go's name, that needs no loader.
func staticFor(program []byte, arch string) bool {
	machine := map[string]elf.Machine{"amd64": elf.EM_X86_64, "arm64": elf.EM_AARCH64}[arch]
	f, err := elf.NewFile(bytes.NewReader(program))
	if err != nil || f.Machine != machine {
		return false
	}
	return !slices.ContainsFunc(f.Progs, func(p *elf.Prog) bool { return p.Type == elf.PT_INTERP })
}

// refreshInterval is the time between two attempts to rebuild an initramfs, after a failure.
const refreshInterval = 5 * time.Minute

// refresh rebuilds initramfs with another agent than this controller's, as after an upgrade, until ctx ends. It does so only while
// this controller leads: otherwise controllers of two releases would undo each other's work.
func (i *images) refresh(ctx context.Context) error {
	for {
		leading, err := i.store.Leading(ctx)
		if err == nil {
			err = i.refreshAll(leading)
		}
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// refreshAll rebuilds outdated initramfs after each change of an image, and at intervals, until leading ends.
func (i *images) refreshAll(leading context.Context) error {
	next := map[fleet.ImageRef]time.Time{} // when to retry failed versions
	refreshIn := func(state fleet.State) {
		for img := range state.Images() {
			for _, v := range img.Versions {
				ref := fleet.ImageRef{Name: img.Name, Version: v.Number}
				at, failed := next[ref]
				if time.Now().Before(at) || leading.Err() != nil || i.isFresh(v) {
					continue
				}
				err := i.refreshKernels(leading, img.Name, v)
				if err == nil {
					delete(next, ref)
					continue
				}
				_, _, deleted := i.store.State().ImageVersion(ref) // meanwhile
				if !failed && leading.Err() == nil && deleted == nil {
					i.logger.Error("cannot rebuild initramfs, keeping the old one", "image", ref, "err", err)
				}
				next[ref] = time.Now().Add(refreshInterval)
			}
		}
	}
	g, ctx := errgroup.WithContext(leading)
	changes := make(chan fleet.State)
	g.Go(func() error {
		return replication.EachImageChange(ctx, i.store, func(s fleet.State) {
			select {
			case changes <- s:
			case <-ctx.Done():
			}
		})
	})
	g.Go(func() error {
		tick := time.NewTicker(refreshInterval)
		defer tick.Stop()
		for {
			select {
			case s := <-changes:
				refreshIn(s)
			case <-tick.C:
				refreshIn(i.store.State())
			case <-ctx.Done():
				return nil
			}
		}
	})
	return g.Wait()
}

// isFresh reports whether this controller has every initramfs of a version, with its own agent.
func (i *images) isFresh(v fleet.ImageVersion) bool {
	agent, known := i.agentDigests.Load(v.Arch)
	if !known {
		programs, err := i.agent(v.Arch)
		if err != nil {
			return false // refreshInitramfs returns the error
		}
		agent = programs.Digest()
		i.agentDigests.Store(v.Arch, agent)
	}
	return !slices.ContainsFunc(v.ByKernel(), func(k fleet.ImageVersion) bool {
		return k.Agent != agent || !i.blobs.Has(k.Initramfs.Digest)
	})
}

// refreshKernels rebuilds the outdated initramfs of a version: one for each kernel.
func (i *images) refreshKernels(ctx context.Context, name string, v fleet.ImageVersion) error {
	err := i.refreshInitramfs(ctx, name, "", v)
	for _, other := range v.ByKernel()[1:] {
		err = errors.Join(err, i.refreshInitramfs(ctx, name, other.KernelRelease, other))
	}
	return err
}

// refreshInitramfs rebuilds the initramfs that v has for a kernel ("" for the default one) if its agent is outdated. A controller
// without others also rebuilds one that it lacks: it cannot fetch it.
func (i *images) refreshInitramfs(ctx context.Context, name, kernel string, v fleet.ImageVersion) error {
	programs, err := i.agent(v.Arch)
	if err != nil {
		return err
	}
	cluster, _ := i.store.State().Cluster()
	alone := len(cluster.Controllers) == 1
	if v.Agent == programs.Digest() && (!alone || i.blobs.Has(v.Initramfs.Digest)) {
		return nil
	}
	if err := i.manager.CheckMajority("initramfs"); err != nil {
		return err
	}
	c := &fleet.SetInitramfs{Image: name, Version: v.Number, Kernel: kernel}
	release, err := i.manager.Add(ctx, func() (_ []fleet.Blob, err error) {
		root, err := image.Open(ctx, i.blobs, v.Root.Digest)
		if err != nil {
			return nil, fmt.Errorf("read modules of %s: %w", v.KernelRelease, err)
		}
		defer func() { _ = root.Close() }() // it is only read
		warn := func(text string) { i.logger.Warn(text, "root", v.Root.Digest) }
		c.Initramfs, c.Agent, err = i.writeInitramfs(root, v, warn)
		return []fleet.Blob{c.Initramfs}, err
	})
	if err != nil {
		return err
	}
	defer release()
	if c.Initramfs == v.Initramfs && c.Agent == v.Agent {
		return nil
	}
	return i.setInitramfs(ctx, c, release)
}

// setInitramfs replicates the blob of c, commits c, and calls release.
func (i *images) setInitramfs(ctx context.Context, c *fleet.SetInitramfs, release func()) error {
	blobs := []replication.ImageBlob{{Blob: c.Initramfs, Image: fleet.ImageRef{Name: c.Image, Version: c.Version}}}
	return i.manager.Publish(ctx, blobs, release, func(api.Progress) {}, func(holders []string) error {
		c.Holders = holders
		_, err := i.store.Propose(ctx, fleet.Entry{
			Command: c,
			ID:      rand.Text(),
			At:      time.Now().UTC(),
			Author:  "controller/" + i.self,
			Message: "the agent was upgraded",
		})
		return err
	})
}
