package image

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/internal/image/blockindex"
	"github.com/samara-hpc/samara/internal/image/rootfs"
	"github.com/samara-hpc/samara/internal/image/secretscan"
	"github.com/samara-hpc/samara/internal/image/squashfs"
)

// A packer makes a squashfs of a tar, in the steps of a squashfs.Layout, with any mksquashfs since 4.3 and without
// privileges.
//
// Before 4.5, mksquashfs reads files only from a directory, where no ordinary user can create devices, capabilities or
// SELinux labels. So it is only given blocks to compress, as one stream that it packs as the only file of a squashfs.
// No file of an image is ever created on this machine.
type packer struct {
	mksquashfs tool
	options    Options
	dir        string // for its files; the caller removes it
	pool       *pool

	layout *squashfs.Layout // nil until pack
	tree   *rootfs.Tree     // its files can be read after pack
	files  int
	unused []string // secrets that are left out
}

// streamName is the name under which mksquashfs packs its standard input.
const streamName = "stream"

// squashArgs returns the arguments with which mksquashfs packs its standard input. Version 4.3 has all of them.
func (p *packer) squashArgs(file, compression string) []string {
	args := []string{
		p.emptyDir(), file, "-comp", compression, "-b", strconv.Itoa(squashfs.BlockSize), "-noappend", "-no-progress",
		"-no-fragments", "-no-duplicates", "-no-xattrs",
		"-mem", "128M", // more makes it no faster
		"-p", streamName + " f 400 0 0 command -p cat",
	}
	if p.options.Processors > 0 {
		args = append(args, "-processors", strconv.Itoa(p.options.Processors))
	}
	if compression == Zstd {
		args = append(args, "-Xcompression-level", strconv.Itoa(DefaultLevel))
	}
	return args
}

// emptyDir is the source directory that mksquashfs insists on.
func (p *packer) emptyDir() string { return filepath.Join(p.dir, "empty") }

// compressions returns those that the options allow and mksquashfs has, the preferred one first. It tries each, since
// every version lists them in another way.
func (p *packer) compressions(ctx context.Context) (have []string, err error) {
	if err := os.MkdirAll(p.emptyDir(), 0o700); err != nil {
		return nil, err
	}
	for _, c := range p.options.compressions() {
		process, err := p.mksquashfs.start(ctx, p.squashArgs(filepath.Join(p.dir, "probe"), c))
		if err != nil {
			return nil, err
		}
		switch err := process.wait(); {
		case err == nil:
			have = append(have, c)
		case !strings.Contains(process.output.String(), "is not supported"):
			return nil, err
		}
	}
	if len(have) == 0 {
		return nil, fmt.Errorf("%s of this controller cannot compress with %s: import it with another compression",
			p.mksquashfs.path, orList(p.options.compressions()))
	}
	return have, nil
}

// errWrite means that mksquashfs reads no more.
var errWrite = errors.New("mksquashfs has stopped")

// A streamWriter writes to mksquashfs. Its errors are errWrite.
type streamWriter struct{ io.Writer }

func (w streamWriter) Write(p []byte) (int, error) {
	n, err := w.Writer.Write(p)
	if err != nil {
		err = fmt.Errorf("%w: %w", errWrite, err)
	}
	return n, err
}

// compress has mksquashfs compress the blocks that fill sends to the pool.
func (p *packer) compress(ctx context.Context, compression string, fill func() error) error {
	file := filepath.Join(p.dir, fmt.Sprintf("blocks-%d", len(p.pool.scratch)))
	process, err := p.mksquashfs.start(ctx, p.squashArgs(file, compression))
	if err != nil {
		return err
	}
	p.pool.stream = streamWriter{process.stdin}
	if err = fill(); err != nil {
		process.kill()
	}
	// why writing to mksquashfs failed
	if failure := process.wait(); failure != nil && (err == nil || errors.Is(err, errWrite)) {
		return failure
	}
	if err != nil {
		return err
	}
	if err := p.pool.attach(file); err != nil {
		return fmt.Errorf("mksquashfs left no whole squashfs (%w): try again with another squashfs-tools", err)
	}
	return nil
}

// pack packs the contents of a tar, and reads its entries into p.tree. An entry of the root directory is used only if
// it comes first.
func (p *packer) pack(ctx context.Context, in io.Reader, compression string) error {
	p.tree, p.layout = rootfs.NewTree(), squashfs.NewLayout(p.pool)
	meter := newMeter(p.options.Progress, StagePack)
	meter.progress.Total = p.options.Size
	return p.compress(ctx, compression, func() error {
		if err := rootfs.ReadTar(&contextReader{ctx, in}, func(e rootfs.Entry) error { return p.add(e, meter) }); err != nil {
			return err
		}
		if p.files == 0 {
			return errors.New("there is nothing to import")
		}
		meter.report()
		return p.layout.Flush()
	})
}

// settle gives every block the bytes that pack would have made with a compression and without earlier roots.
//
// An earlier root may come from another version of the compression library, or have another level. Its blocks would be
// valid, but the digest of the image would depend on them. So a sample of them is compressed again, and if one block
// differs, all blocks of that root are.
func (p *packer) settle(ctx context.Context, compression string) error {
	other := p.pool.find(func(l location) bool { return l.source.fsys.Compression() != compression })
	if err := p.recompress(ctx, compression, other, p.options.Progress); err != nil {
		return err
	}
	sample := p.pool.find(newSampler())
	copied := make([]location, len(sample))
	for i, sum := range sample {
		copied[i] = p.pool.blocks[sum]
	}
	if err := p.recompress(ctx, compression, sample, nil); err != nil {
		return err
	}
	differs := map[*source]bool{}
	for i, sum := range sample {
		stored, err := p.pool.blocks[sum].read(nil)
		if err != nil {
			return err
		}
		if blockindex.SumOf(stored) == copied[i].Sum {
			p.pool.blocks[sum] = copied[i]
		} else {
			differs[copied[i].source] = true
		}
	}
	rest := p.pool.find(func(l location) bool { return differs[l.source] })
	return p.recompress(ctx, compression, rest, p.options.Progress)
}

// newSampler returns a function that selects the first eight blocks of each earlier root, and then one in a hundred. It
// counts plain blocks separately, since they say little about the compressor.
func newSampler() func(location) bool {
	type group struct {
		source *source
		plain  bool
	}
	seen := map[group]int{}
	return func(l location) bool {
		g := group{l.source, l.Plain}
		seen[g]++
		return l.source.isEarlier() && (seen[g] <= 8 || seen[g]%100 == 0)
	}
}

// recompress unpacks blocks of the pool, and compresses them again. progress may be nil.
func (p *packer) recompress(
	ctx context.Context, compression string, sums []blockindex.Sum, progress func(Progress),
) error {
	if len(sums) == 0 {
		return nil
	}
	meter := newMeter(progress, StageRecompress)
	meter.progress.Total = int64(len(sums)) * squashfs.BlockSize
	meter.report()
	return p.compress(ctx, compression, func() error {
		for _, sum := range sums {
			block, err := p.pool.Unpack(sum)
			if err == nil {
				err = p.pool.send(sum, block)
			}
			if err != nil {
				return err
			}
			meter.add(len(block))
		}
		return nil
	})
}

// A contextReader stops reading when its context ends.
type contextReader struct {
	ctx context.Context
	in  io.Reader
}

func (r *contextReader) Read(p []byte) (int, error) {
	if err := r.ctx.Err(); err != nil {
		return 0, err
	}
	return r.in.Read(p)
}

func (p *packer) add(e rootfs.Entry, meter *progressMeter) (err error) {
	if e.Name == "" {
		if p.files > 0 || e.File == nil {
			return errors.New("the root directory does not come first")
		}
		return p.tree.Add("", e.File)
	}
	if rootfs.Excluded(e.Name) {
		return nil
	}
	// These are left out here, because the bytes of a file that leaves the tree later stay in the squashfs.
	if hasContent := e.File == nil || e.File.Size > 0; hasContent && secretscan.IsUnused(e.Name) ||
		e.File == nil && slices.Contains(p.unused, e.Target) {
		p.unused = append(p.unused, e.Name)
		return nil
	}
	if err := p.insert(e); err != nil {
		return err
	}
	p.files++
	if f := e.File; f != nil && f.Type == tar.TypeReg {
		f.Content, err = p.layout.Add(io.TeeReader(e.Body, meter), f.Size)
	}
	return err
}

// insert adds an entry to the tree, if it comes in the order that Import asks for.
func (p *packer) insert(e rootfs.Entry) error {
	dir, _ := path.Split(e.Name)
	if parent := p.tree.Lookup(dir); parent == nil || parent.Type != tar.TypeDir {
		return fmt.Errorf("%q does not come after the directory that it is in", e.Name)
	}
	if p.tree.Lookup(e.Name) != nil {
		return fmt.Errorf("%q is there twice", e.Name)
	}
	if e.File != nil {
		return p.tree.Add(e.Name, e.File)
	}
	if p.tree.Lookup(e.Target) == nil {
		return fmt.Errorf("%q is a hard link to %q, which does not come before it", e.Name, e.Target)
	}
	return p.tree.AddLink(e.Name, e.Target)
}
