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
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/internal/image/rootfs"
	"github.com/samara-hpc/samara/internal/image/squashfs"
)

// A packer makes a squashfs of a tar, in the steps of a squashfs.Layout.
type packer struct {
	mksquashfs tool
	options    Options
	dir        string // for its files; the caller removes it

	layout      *squashfs.Layout // nil until pack
	tree        *rootfs.Tree     // its files can be read after pack
	file        string           // the squashfs
	compression string           // of file
	files       int
}

// squashArgs returns the arguments with which mksquashfs packs its standard input. Version 4.3 has all of them.
func (p *packer) squashArgs(file, compression string) []string {
	args := []string{
		p.emptyDir(), file, "-comp", compression, "-b", strconv.Itoa(squashfs.BlockSize), "-noappend", "-no-progress",
		"-no-fragments", "-no-duplicates", "-no-xattrs",
		"-mem", "128M", // more makes it no faster
		"-p", squashfs.StreamName + " f 400 0 0 command -p cat",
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

// compress has mksquashfs pack the stream that fill writes, and attaches the result to the layout.
func (p *packer) compress(ctx context.Context, compression string, fill func(io.Writer) error) error {
	file := filepath.Join(p.dir, compression+".squashfs")
	process, err := p.mksquashfs.start(ctx, p.squashArgs(file, compression))
	if err != nil {
		return err
	}
	if err = fill(streamWriter{process.stdin}); err != nil {
		process.kill()
	}
	// why writing to mksquashfs failed
	if failure := process.wait(); failure != nil && (err == nil || errors.Is(err, errWrite)) {
		return failure
	}
	if err != nil {
		return err
	}
	if err := p.layout.Attach(file); err != nil {
		return fmt.Errorf("mksquashfs left no whole squashfs (%w): try again with another squashfs-tools", err)
	}
	p.file, p.compression = file, compression
	return nil
}

// pack packs the contents of a tar, and reads its entries into p.tree. An entry of the root directory is used only if
// it comes first.
func (p *packer) pack(ctx context.Context, in io.Reader, compression string) error {
	p.tree = rootfs.NewTree()
	meter := newMeter(p.options.Progress, StagePack)
	meter.progress.Total = p.options.Size
	return p.compress(ctx, compression, func(stream io.Writer) error {
		p.layout = squashfs.NewLayout(stream, p.dir)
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

// finish makes p.file the squashfs of p.tree.
func (p *packer) finish() error { return p.layout.WriteTables(p.tree) }

// recompress gives a finished squashfs another compression. The result is the same as if pack had got that one.
func (p *packer) recompress(ctx context.Context, compression string) error {
	meter, stream := newMeter(p.options.Progress, StageRecompress), p.layout.Stream()
	meter.progress.Total = stream.Size()
	meter.report()
	if err := p.compress(ctx, compression, func(w io.Writer) error {
		_, err := io.CopyBuffer(w, &contextReader{ctx, meter.count(stream)}, make([]byte, squashfs.BlockSize))
		return err
	}); err != nil {
		return err
	}
	return p.finish()
}

func (p *packer) close() error {
	if p.layout == nil {
		return nil
	}
	return p.layout.Close()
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
	if err := p.insert(e); err != nil {
		return err
	}
	p.files++
	if f := e.File; f != nil && f.Type == tar.TypeReg {
		f.Content, err = p.layout.Add(meter.count(e.Body), f.Size)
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
