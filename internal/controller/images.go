package controller

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/initramfs"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/image"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/internal/swarm/replication"
	"github.com/samara-hpc/samara/seeder"
)

// images imports image versions and keeps their initramfs up to date.
type images struct {
	self    string // this controller's id
	store   stateStore
	blobs   *blob.Store
	manager *replication.Manager
	logger  *slog.Logger

	ready func() error                                  // returns why this controller accepts no changes
	agent func(arch string) (initramfs.Programs, error) // returns the agent and its first stage for nodes of an architecture
	ran   fleet.LastImages

	// nodeWarnings is api.Server.ImageWarnings, or nil.
	nodeWarnings func(ctx context.Context, before, after fleet.State) []string
}

// Import creates a version of an image and returns it. It publishes the version once a majority of the controllers holds its blobs.
func (i *images) Import(ctx context.Context, r api.ImportRequest, progress func(api.Progress)) (fleet.ImageVersion, error) {
	what := "image " + r.Name
	if err := i.ready(); err != nil {
		return fleet.ImageVersion{}, fmt.Errorf("%s: %w", what, err)
	}
	if err := i.manager.CheckMajority(what); err != nil {
		return fleet.ImageVersion{}, err
	}
	progress(api.Progress{Step: "wait"})
	var v fleet.ImageVersion
	release, err := i.manager.Add(ctx, func() (_ []fleet.Blob, err error) {
		v, err = i.build(ctx, r, progress)
		return v.Blobs(), err
	})
	if err != nil {
		return fleet.ImageVersion{}, err
	}
	before := i.store.State()
	rev, err := i.publish(ctx, r, v, release, progress)
	if err != nil {
		return fleet.ImageVersion{}, fmt.Errorf("%s: %w", what, err)
	}
	if v, err = i.published(ctx, r.Name, v, rev); err != nil {
		return v, err
	}
	warnings := api.BootWarnings(i.store.State(), fleet.ImageRef{Name: r.Name, Version: v.Number}, i.ran)
	if i.nodeWarnings != nil {
		warnings = append(warnings, i.nodeWarnings(ctx, before, i.store.State())...)
	}
	for _, w := range warnings {
		progress(api.Progress{Warning: w})
	}
	return v, nil
}

// build writes the blobs of a new version. After an error, v has those that were written.
func (i *images) build(
	ctx context.Context, r api.ImportRequest, progress func(api.Progress),
) (v fleet.ImageVersion, err error) {
	made, err := image.Import(ctx, i.blobs, r.Tar, image.Options{
		Size:        r.Size,
		Compression: r.Compression,
		Progress: func(p image.Progress) {
			progress(api.Progress{Step: string(p.Stage), Done: p.Done, Total: p.Total})
		},
	})
	if err != nil {
		return v, err
	}
	warn := func(text string) {
		i.logger.Warn(text, "image", r.Name)
		progress(api.Progress{Warning: text})
	}
	for _, w := range append(made.Warnings, findingWarnings(made.Findings)...) {
		warn(w)
	}
	for _, note := range append(made.Notes, made.Signatures...) {
		progress(api.Progress{Note: note})
	}
	v = fleet.ImageVersion{Root: made.Root, Kernel: made.Kernels[0].Kernel, KernelRelease: made.Kernels[0].Name, Arch: made.Arch, Firmware: r.Firmware, Source: r.Source, Imported: time.Now().UTC()}
	v.Kernels, v.Findings = made.Kernels[1:], made.Findings
	progress(api.Progress{Step: "torrent", Total: made.Root.Size})
	if v.Torrent, err = i.writeTorrent(ctx, made.Root); err != nil {
		return v, err
	}
	progress(api.Progress{Step: "initramfs"})
	if v.Initramfs, v.Agent, err = i.writeInitramfs(ctx, v, warn); err != nil {
		return v, err
	}
	kernels, err := i.otherKernels(ctx, v, warn)
	if err != nil {
		return v, err
	}
	v.Kernels = kernels
	return v, nil
}

// otherKernels builds an initramfs for each further kernel of v, and returns these kernels. It warns of a kernel for which that fails, and
// leaves it out.
func (i *images) otherKernels(ctx context.Context, v fleet.ImageVersion, warn func(string)) ([]fleet.Kernel, error) {
	var kernels []fleet.Kernel
	for at, other := range v.ByKernel()[1:] {
		k := &v.Kernels[at] // in v, so that the caller removes the blobs if the import fails
		var err error
		k.Initramfs, k.Agent, err = i.writeInitramfs(ctx, other, warn)
		switch {
		case ctx.Err() != nil, errors.Is(err, unix.ENOSPC):
			return nil, err
		case err != nil:
			warn(fmt.Sprintf("nodes cannot boot one of the kernels: %v", err))
		default:
			kernels = append(kernels, *k)
		}
	}
	return kernels, nil
}

// publish replicates a version's blobs, adds the version to the state, and calls release. After an error it removes the blobs.
func (i *images) publish(
	ctx context.Context, r api.ImportRequest, v fleet.ImageVersion, release func(), progress func(api.Progress),
) (rev fleet.Revision, err error) {
	blobs := replication.BlobsOf(fleet.ImageRef{Name: r.Name}, v)
	err = i.manager.Publish(ctx, blobs, release, progress, func(holders []string) (err error) {
		progress(api.Progress{Step: "publish"})
		entry := fleet.Entry{At: time.Now().UTC(), Author: r.Author, Message: r.Message}
		add := fleet.AddImageVersion{Image: r.Name, Version: v, Stage: r.Stage, Holders: holders}
		if img, exists := i.store.State().Image(r.Name); exists {
			add.OtherArch = img.CurrentVersion().Arch != v.Arch
		}
		rev, err = proposeVersion(ctx, i.store, entry, add, func(text string) { progress(api.Progress{Warning: text}) })
		return err
	})
	return rev, err
}

// published returns v with the number that it got.
func (i *images) published(ctx context.Context, name string, v fleet.ImageVersion, rev fleet.Revision) (fleet.ImageVersion, error) {
	state, err := i.store.Wait(ctx, rev-1)
	if err != nil {
		return fleet.ImageVersion{}, err
	}
	img, _ := state.Image(name)
	for _, have := range img.Versions {
		if have.Root == v.Root && have.Imported.Equal(v.Imported) {
			return have, nil
		}
	}
	return fleet.ImageVersion{}, fmt.Errorf("image %s: %w: it was deleted right after the import", name, fleet.ErrNotFound)
}

// writeTorrent stores the info dictionary of a root's torrent. Meanwhile other cores build the root's piece sums.
func (i *images) writeTorrent(ctx context.Context, root fleet.Blob) (fleet.Blob, error) {
	r, err := i.blobs.Open(root.Digest)
	if err != nil {
		return fleet.Blob{}, err
	}
	defer r.Close()
	var info []byte
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return i.blobs.BuildPieceSums(ctx, root.Digest, seeder.PieceLength(root.Size)) })
	g.Go(func() (err error) {
		// MakeInfo computes the digest of what it reads, so it can read the file without the store's verification.
		info, err = seeder.MakeInfo(&contextReader{ctx, io.NewSectionReader(r.File(), 0, r.Size())}, root.Size)
		return err
	})
	if err := g.Wait(); err != nil {
		return fleet.Blob{}, err
	}
	if made, err := seeder.ParseInfo(info); err != nil {
		return fleet.Blob{}, err
	} else if made.Digest != root.Digest {
		return fleet.Blob{}, r.ReportCorrupt(0)
	}
	return i.write(func(w io.Writer) error {
		_, err := w.Write(info)
		return err
	})
}

// A contextReader stops reading when its context ends.
type contextReader struct {
	ctx context.Context
	r   io.Reader
}

func (c *contextReader) Read(p []byte) (int, error) {
	if err := c.ctx.Err(); err != nil {
		return 0, err
	}
	return c.r.Read(p)
}

// write stores a blob.
func (i *images) write(fill func(io.Writer) error) (fleet.Blob, error) {
	w, err := i.blobs.Create()
	if err != nil {
		return fleet.Blob{}, err
	}
	defer w.Abort()
	if err := fill(w); err != nil {
		return fleet.Blob{}, err
	}
	return w.Commit()
}
