package image

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/internal/image/gpu"
	"github.com/samara-hpc/samara/internal/image/rootfs"
	"github.com/samara-hpc/samara/internal/image/secretscan"
	"github.com/samara-hpc/samara/internal/image/secureboot"
	"github.com/samara-hpc/samara/internal/image/squashfs"
)

// Options describe how to import.
type Options struct {
	Size int64 // of all files in the tar, in bytes; 0 if unknown

	// If Compression is empty, the image gets one that its kernels and mksquashfs have: if possible Keep, or without
	// Keep that of its Versions, and else the first of Zstd, Gzip and XZ.
	Compression string
	Keep        string
	Versions    []fleet.ImageVersion // of the image, the oldest first

	Processors int // 0 means all

	// Previous and Others are stored roots whose compressed blocks the import copies where it has the same contents.
	// They change how long it takes, and not its result. Previous is the one that most likely has them, or zero: it is
	// indexed if necessary. Others are used in their order, if the import of each has left its index here.
	Previous fleet.Digest
	Others   []fleet.Digest

	// PieceLength returns the length of the pieces in the torrent of a root, a power of two. nil means 1 MiB.
	PieceLength func(rootSize int64) int64

	// CheckSecrets may be nil. It is called before anything is stored, and its error ends the import.
	CheckSecrets func(arch string, found []secretscan.Secret) error

	// Progress may be nil. It is called from the goroutine of Import.
	Progress func(Progress)
}

// A Result describes an imported image.
type Result struct {
	Root     fleet.Blob     // the squashfs
	Kernels  []fleet.Kernel // without initramfs; the default one first
	Arch     string         // as in GOARCH: amd64 or arm64
	Warnings []string       // for the administrator
	Notes    []string       // what the import has done that is no fault

	TorrentSums []byte // the SHA-1 of each piece of Root
	Reused      int64  // bytes of Root that were copied from other roots
	Shared      int64  // those of them that take no further space on the disk

	Findings   []fleet.Finding // of its GPU and InfiniBand drivers
	Signatures []string        // who signed its loaders, kernels and modules
}

// Import packs a root filesystem and stores it. It reads a plain tar to its end, as rootfs.Tree writes it: each name once,
// directories before what is in them, and files before hard links to them. After an error nothing is left in the store. Import
// returns soon after ctx ends, but waits for a pending Read of the tar. Imports into one store must not run concurrently.
func Import(ctx context.Context, store *blob.Store, tar io.Reader, o Options) (Result, error) {
	ctx, stop := store.WithReserve(ctx)
	defer stop()
	res, err := importImage(ctx, store, tar, o)
	if ctx.Err() != nil {
		err = context.Cause(ctx) // more useful than the errors that follow from it
	}
	if err != nil {
		return Result{}, fmt.Errorf("import image: %w", err)
	}
	return res, nil
}

func importImage(ctx context.Context, store *blob.Store, tar io.Reader, o Options) (res Result, err error) {
	if err := squashfs.CheckCompression(cmp.Or(o.Compression, Zstd)); err != nil {
		return Result{}, err
	}
	squash, err := findTool(ctx)
	if err != nil {
		return Result{}, err
	}
	tmp, err := store.TempDir()
	if err != nil {
		return Result{}, err
	}
	defer func() { err = errors.Join(err, tmp.Remove()) }()

	p := &packer{mksquashfs: squash, options: o, dir: tmp.Path(), pool: newPool()}
	defer func() { err = errors.Join(err, p.pool.close()) }()
	offered, err := p.compressions(ctx)
	if err != nil {
		return Result{}, err
	}
	p.pool.earlier = openEarlier(ctx, store, o)
	// What the kernels can read is known only at the end of the stream.
	likely, _ := o.storedCompression(store, "")
	if err := p.pack(ctx, tar, choose(offered, likely)); err != nil {
		return Result{}, err
	}
	newMeter(o.Progress, StageCheck).report()

	// Changes of the tree, whose files can be read.
	res.Warnings = p.tree.RemoveContainerMarks()
	res.Warnings = append(res.Warnings, p.tree.CorrectRootMode()...)
	res.Warnings = append(res.Warnings, p.tree.LostPermissions()...)
	notes, labelWarnings := labelTree(p.tree)
	res.Notes, res.Warnings = notes, append(res.Warnings, labelWarnings...)

	fsys, err := p.layout.Preview(p.tree, p.pool.latest().fsys)
	if err != nil {
		return Result{}, err
	}
	c := packedImage{fsys: fsys, tree: p.tree}
	kernels, readable, warnings, err := c.findKernels(ctx, offered)
	if err != nil {
		return Result{}, err
	}
	res.Arch = kernels[0].arch
	if err := o.checkSecrets(res.Arch, p.tree); err != nil {
		return Result{}, err
	}
	for _, name := range p.unused {
		res.Notes = append(res.Notes, secretscan.UnusedNote("/"+name))
	}
	res.Warnings = append(res.Warnings, warnings...)
	for _, k := range kernels {
		res.Kernels = append(res.Kernels, fleet.Kernel{Name: k.release, Variant: specialWords(k.release) > 0})
		res.Notes = append(res.Notes, k.notes...)
	}

	// Checks of the finished image.
	if res.Findings, err = gpu.Check(ctx, fsys, res.Kernels); err != nil {
		return Result{}, err
	}
	res.Warnings = append(res.Warnings, c.selinuxWarnings(kernels)...)
	res.Warnings = append(res.Warnings, c.kubeletWarnings(kernels)...)

	res.Signatures = []string{secureboot.DescribeLoaders(fsys, res.Arch)}
	for _, k := range kernels {
		res.Signatures = append(res.Signatures, secureboot.DescribeKernel(ctx, fsys, k.arch, k.release, k.bytes))
	}

	stored, warnings := o.storedCompression(store, res.Arch)
	res.Warnings = append(res.Warnings, warnings...)
	compression := choose(readable, stored)
	if faster := readable[:slices.Index(readable, compression)]; len(faster) > 0 {
		res.Notes = append(res.Notes, adviseCompression(compression, faster))
	} else if o.Compression == "" {
		res.Notes = append(res.Notes, c.explainCompression(compression, stored, offered, kernels)...)
	}
	if err := p.settle(ctx, compression); err != nil {
		return Result{}, err
	}
	newMeter(o.Progress, StageStore).report()
	root, err := p.assemble(ctx, store)
	if err != nil {
		return Result{}, err
	}
	res.Reused, res.Shared = root.reused, root.shared
	res.Kernels, err = storeKernels(store, kernels, func() (err error) {
		res.Root, res.TorrentSums, err = root.adopt(ctx, store, o.pieceLength(root.size))
		return err
	})
	return res, err
}

func (o Options) checkSecrets(arch string, tree *rootfs.Tree) error {
	found, err := secretscan.InTree(tree)
	if err != nil || len(found) == 0 || o.CheckSecrets == nil {
		return err
	}
	return o.CheckSecrets(arch, found)
}

func (o Options) pieceLength(rootSize int64) int64 {
	if o.PieceLength == nil {
		return 1 << 20
	}
	return o.PieceLength(rootSize)
}

// storeKernels stores the kernels, and then calls storeRoot. After an error it removes those that were new.
func storeKernels(store *blob.Store, kernels []kernel, storeRoot func() error) (kept []fleet.Kernel, err error) {
	before, err := store.List()
	if err != nil {
		return nil, err
	}
	var stored []fleet.Blob
	defer func() {
		if err == nil {
			return
		}
		for _, b := range stored {
			if !slices.Contains(before, b) && store.Has(b.Digest) {
				err = errors.Join(err, store.Remove(b.Digest))
			}
		}
	}()
	for _, k := range kernels {
		b, err := storeBytes(store, k.bytes)
		if err != nil {
			return nil, err
		}
		stored = append(stored, b)
		kept = append(kept, fleet.Kernel{Name: k.release, Variant: specialWords(k.release) > 0, Kernel: b})
	}
	return kept, storeRoot()
}

func storeBytes(store *blob.Store, b []byte) (fleet.Blob, error) {
	w, err := store.Create()
	if err != nil {
		return fleet.Blob{}, err
	}
	defer w.Abort()
	if _, err := w.Write(b); err != nil {
		return fleet.Blob{}, err
	}
	return w.Commit()
}

// A Stage is a step of an import.
type Stage string

// The stages in order.
const (
	StageIndex      Stage = "index"      // only if the previous version was not imported here
	StagePack       Stage = "pack"       // read and compress the files; takes most of the time
	StageCheck      Stage = "check"      // find the kernels and their drivers
	StageRecompress Stage = "recompress" // only for blocks that are not compressed as the image needs
	StageStore      Stage = "store"      // write, hash and store the result
)

// Progress describes how far an import is.
type Progress struct {
	Stage Stage
	Done  int64 // bytes of files
	Total int64 // 0 if unknown
}

const reportEvery = 200 * time.Millisecond

// A progressMeter counts the bytes of one stage and reports them every reportEvery.
type progressMeter struct {
	callback func(Progress) // or nil
	progress Progress
	last     time.Time
}

func newMeter(tell func(Progress), s Stage) *progressMeter {
	return &progressMeter{callback: tell, progress: Progress{Stage: s}}
}

// Write adds the length of p.
func (m *progressMeter) Write(p []byte) (int, error) {
	m.add(len(p))
	return len(p), nil
}

func (m *progressMeter) add(bytes int) {
	m.progress.Done += int64(bytes)
	if m.callback != nil && time.Since(m.last) >= reportEvery {
		m.report()
	}
}

func (m *progressMeter) report() {
	if m.callback != nil {
		m.last = time.Now()
		m.callback(m.progress)
	}
}
