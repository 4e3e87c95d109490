package controller

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/initramfs"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/change/precheck"
	"github.com/samara-hpc/samara/internal/change/rules"
	"github.com/samara-hpc/samara/internal/image"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/internal/image/secretscan"
	"github.com/samara-hpc/samara/internal/image/squashfs"
	"github.com/samara-hpc/samara/internal/lib/harm"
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

	// agentDigests has the fleet.Digest of each agent that was unpacked, by architecture. Unpacking is slow.
	agentDigests sync.Map

	secrets *secretscan.Cache
	// checkNodes is precheck.Checker.ImageCheck, or nil.
	checkNodes func(ctx context.Context, before, after fleet.State) ([]string, error)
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
	done, err := i.publish(ctx, r, v, release, progress)
	if err != nil {
		return fleet.ImageVersion{}, fmt.Errorf("%s: %w", what, err)
	}
	if v, err = i.published(ctx, r.Name, v, done.revision); err != nil {
		return v, err
	}
	ref := fleet.ImageRef{Name: r.Name, Version: v.Number}
	for _, w := range append(api.BootWarnings(i.store.State(), ref, i.ran), done.warnings...) {
		progress(api.Progress{Warning: w})
	}
	if done.outdated != nil {
		return v, fmt.Errorf("%w, so it is only staged as %s; repeat the edit, or to drop those changes: "+
			"samara image promote %[2]s", done.outdated, ref)
	}
	return v, nil
}

// build writes the blobs of a new version. After an error, v has those that were written.
func (i *images) build(
	ctx context.Context, r api.ImportRequest, progress func(api.Progress),
) (v fleet.ImageVersion, err error) {
	previous, others := similarRoots(i.store.State(), r.Name)
	existing, _ := i.store.State().Image(r.Name)
	made, err := image.Import(ctx, i.blobs, r.Tar, image.Options{
		Size:        r.Size,
		Compression: r.Compression,
		Keep:        r.Keep,
		Versions:    existing.Versions,
		Previous:    previous,
		Others:      others,
		PieceLength: seeder.PieceLength,
		CheckSecrets: func(arch string, found []secretscan.Secret) error {
			img, _ := i.store.State().Image(r.Name)
			return r.RefuseHarms(secretscan.Harms(r.Name, found, i.secrets.Previous(img, arch, r.Edit.Base))...)
		},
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
	for _, note := range slices.Concat(made.Notes, made.Signatures, reuseNotes(made)) {
		progress(api.Progress{Note: note})
	}
	v = fleet.ImageVersion{Root: made.Root, Kernel: made.Kernels[0].Kernel, KernelRelease: made.Kernels[0].Name, Arch: made.Arch, Firmware: r.Firmware, Source: r.Source, Imported: time.Now().UTC()}
	v.Kernels, v.Findings = made.Kernels[1:], made.Findings
	if v.Torrent, err = i.writeTorrent(made); err != nil {
		return v, err
	}
	progress(api.Progress{Step: "initramfs"})
	stored, err := i.blobs.Open(v.Root.Digest)
	if err != nil {
		return v, err
	}
	defer func() { _ = stored.Close() }()    // it is only read
	root, err := squashfs.New(stored.File()) // the import has just hashed the file
	if err != nil {
		return v, err
	}
	if v.Initramfs, v.Agent, err = i.writeInitramfs(root, v, warn); err != nil {
		return v, err
	}
	kernels, err := i.otherKernels(ctx, root, v, warn)
	if err != nil {
		return v, err
	}
	v.Kernels = kernels
	return v, nil
}

// maxOtherRoots limits the roots that an import searches besides the previous version. Each takes about 0.5 % of its
// size in memory.
const maxOtherRoots = 6

// similarRoots returns the roots with which a new version of an image may have blocks in common: that of its latest
// version, if it has one, and then its current versions and those of other images, the most recently imported first.
func similarRoots(state fleet.State, name string) (previous fleet.Digest, others []fleet.Digest) {
	var own, foreign []fleet.ImageVersion
	for img := range state.Images() {
		for n, v := range img.Versions {
			latest := n == len(img.Versions)-1
			switch {
			case img.Name == name && latest:
				previous = v.Root.Digest
			case img.Name == name && img.IsCurrent(v.Number):
				own = append(own, v)
			case img.IsCurrent(v.Number) || latest:
				foreign = append(foreign, v)
			}
		}
	}
	slices.SortStableFunc(foreign, func(a, b fleet.ImageVersion) int { return b.Imported.Compare(a.Imported) })
	for _, v := range append(own, foreign...) {
		if d := v.Root.Digest; d != previous && !slices.Contains(others, d) && len(others) < maxOtherRoots {
			others = append(others, d)
		}
	}
	return previous, others
}

// reuseNotes reports how much of a root the import did not have to compress, if that is at least a percent.
func reuseNotes(made image.Result) []string {
	reused, shared := 100*made.Reused/made.Root.Size, 100*made.Shared/made.Root.Size
	if reused == 0 {
		return nil
	}
	note := fmt.Sprintf("%d%% of the image was reused from stored versions", reused)
	if shared > 0 {
		note += fmt.Sprintf("; %d%% shares their space on this controller's disk", shared)
	}
	return []string{note}
}

// otherKernels builds an initramfs for each further kernel of v, and returns these kernels. It warns of a kernel for which that fails, and
// leaves it out.
func (i *images) otherKernels(
	ctx context.Context, root fs.FS, v fleet.ImageVersion, warn func(string),
) ([]fleet.Kernel, error) {
	var kernels []fleet.Kernel
	for at, other := range v.ByKernel()[1:] {
		k := &v.Kernels[at] // in v, so that the caller removes the blobs if the import fails
		var err error
		k.Initramfs, k.Agent, err = i.writeInitramfs(root, other, warn)
		switch {
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case errors.Is(err, unix.ENOSPC):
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
) (done publication, err error) {
	blobs := replication.BlobsOf(fleet.ImageRef{Name: r.Name}, v)
	err = i.manager.Publish(ctx, blobs, release, progress, func(holders []string) (err error) {
		progress(api.Progress{Step: "publish"})
		add := fleet.AddImageVersion{Image: r.Name, Version: v, Stage: r.Stage, Holders: holders}
		for state := i.store.State(); ; {
			if done, err = i.commit(ctx, r, add, state); !errors.Is(err, fleet.ErrConflict) {
				return err
			}
			if state, err = i.store.Wait(ctx, state.Revision()); err != nil {
				return err
			}
		}
	})
	return done, err
}

// A publication is the outcome of adding a version to the state.
type publication struct {
	revision fleet.Revision
	warnings []string
	outdated error // the harm for which an edit was only staged
}

// commit checks a new version against a state, and proposes it. The error is fleet.ErrConflict if the version is an
// edit, and its image has changed since that state.
func (i *images) commit(
	ctx context.Context, r api.ImportRequest, add fleet.AddImageVersion, state fleet.State,
) (done publication, err error) {
	img, exists := state.Image(r.Name)
	add.OtherArch = exists && img.CurrentVersion().Arch != add.Version.Arch
	done.outdated = r.Accepts.Check(r.Edit.Drops(img, add.Version.Arch, r.Stage)...)
	add.Stage = r.Stage || done.outdated != nil
	entry := fleet.Entry{Command: add, At: time.Now().UTC(), Author: r.Author, Message: r.Message}
	if r.Edit.Base != 0 {
		entry.If = []fleet.Condition{{Kind: fleet.ObjectImage, Name: r.Name, Revision: img.Revision}}
	}
	if i.checkNodes != nil {
		change, err := rules.NewChange(state, entry)
		if err == nil {
			done.warnings, err = i.checkNodes(ctx, state, change.After)
		}
		harms, err := harm.Split(err)
		if err := cmp.Or(err, r.RefuseHarms(harms...)); err != nil {
			return done, err
		}
	}
	warn := func(text string) { done.warnings = append(done.warnings, text) }
	done.revision, err = proposeVersion(ctx, i.store, entry, add, warn)
	return done, err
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

// writeTorrent stores the info dictionary of a root's torrent.
func (i *images) writeTorrent(made image.Result) (fleet.Blob, error) {
	encoded, err := seeder.Info{
		Digest:      made.Root.Digest,
		Size:        made.Root.Size,
		PieceLength: seeder.PieceLength(made.Root.Size),
		Sums:        made.TorrentSums,
	}.Encode()
	if err != nil {
		return fleet.Blob{}, err
	}
	return i.write(func(w io.Writer) error {
		_, err := w.Write(encoded)
		return err
	})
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

// findingWarnings returns the warnings that an import prints for its findings.
func findingWarnings(findings []fleet.Finding) (warnings []string) {
	for _, f := range findings {
		switch {
		case f.Status == fleet.FindingOK:
		case f.Fix == "":
			warnings = append(warnings, f.Message)
		default:
			warnings = append(warnings, f.Message+"; "+f.Fix)
		}
	}
	return warnings
}

// proposeVersion proposes an entry with a command that adds a version. Its findings need format 3: while the cluster
// cannot have that, the version is added without them, with a warning.
func proposeVersion(
	ctx context.Context, store stateStore, e fleet.Entry, add fleet.AddImageVersion, warn func(string),
) (fleet.Revision, error) {
	before := store.State()
	e.Command, e.ID = &add, rand.Text()
	rev, err := store.Propose(ctx, e)
	var notKept error
	if errors.Is(err, fleet.ErrFormat) && len(add.Version.Findings) > 0 {
		notKept, add.Version.Findings, e.ID = err, nil, rand.Text()
		rev, err = store.Propose(ctx, e)
	}
	if err != nil {
		return rev, err
	}
	if notKept != nil {
		warn(fmt.Sprintf("the findings of the GPU checks are not kept: %v", notKept))
	}
	for _, w := range precheck.FormatWarnings(before, e) {
		warn(w)
	}
	return rev, nil
}
