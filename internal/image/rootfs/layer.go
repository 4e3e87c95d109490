package rootfs

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"strings"

	"golang.org/x/sys/unix"
)

// A Layer is what a tar changes in a root filesystem.
type Layer struct {
	entries []Entry // in order
	spool   spool
}

// ReadLayer reads a tar, plain or compressed, to its end. It keeps the contents of files in directory dir, as long as the
// layer is open; but those in a plain tar that implements io.ReaderAt and io.Seeker stay there. It returns an error with a
// fix if this is no tar.
func ReadLayer(ctx context.Context, in io.Reader, dir string) (*Layer, error) {
	plain, err := decompress(in)
	if err != nil {
		return nil, err
	}
	defer plain.Close()
	l := &Layer{spool: spool{dir: dir}}
	from, _ := plain.Reader.(io.ReaderAt)
	err = ReadTar(plain.Reader, func(e Entry) (err error) {
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case e.File == nil || e.File.Type != tar.TypeReg:
		case from != nil && !e.sparse:
			e.File.Content = Section{from, e.at}
		default:
			e.File.Content, err = l.spool.add(e.Body, e.File.Size)
		}
		e.Body = nil
		l.entries = append(l.entries, e)
		return err
	})
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

// Close gives back the disk space of a layer that is part of no tree.
func (l *Layer) Close() error {
	if l.spool.file == nil {
		return nil
	}
	return l.spool.file.Close()
}

// Marks of removed files in the layers of container images (OCI image specification, "Whiteouts").
const (
	whiteout = ".wh."         // before the name of a removed file
	opaque   = ".wh..wh..opq" // all files of the layers below are removed from its directory
)

// Apply applies a layer on top of those before. A file that it replaces keeps its contents under its other names. Whiteouts
// hide what is below, not what the same layer adds. Closing the tree closes the layer.
func (t *Tree) Apply(l *Layer) error {
	t.Own(l)
	t.added = map[string]bool{}
	defer func() { t.added = nil }()
	for _, e := range l.entries {
		dir, base := path.Split(e.Name)
		hidden, removes := strings.CutPrefix(base, whiteout)
		var err error
		switch {
		case removes:
			real, f := t.Resolve(dir)
			if f == nil {
				continue
			}
			if base != opaque {
				t.hide(path.Join(real, hidden))
				continue
			}
			for name := range f.entries {
				t.hide(path.Join(real, name))
			}
		case e.File == nil:
			err = t.AddLink(e.Name, e.Target)
		default:
			err = t.Add(e.Name, e.File)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// hide removes a file and all in it, except for what the layer has added.
func (t *Tree) hide(name string) {
	parent, base := path.Split(name)
	dir := t.Lookup(parent)
	if !t.added[name] {
		delete(dir.entries, base)
	} else if f := dir.entries[base]; f != nil {
		for child := range f.entries {
			t.hide(path.Join(name, child))
		}
	}
}

// A spool keeps the contents of files that come in a stream. It is a file without a name, of which nothing is left once the
// process ends.
type spool struct {
	dir  string
	file *os.File
	end  int64
	buf  []byte
}

// add copies a file. Blocks of zeros become holes.
func (s *spool) add(body io.Reader, size int64) (Content, error) {
	if s.file == nil {
		f, err := os.CreateTemp(s.dir, "spool-")
		if err != nil {
			return nil, err
		}
		s.file, s.buf = f, make([]byte, 256<<10)
		if err := os.Remove(f.Name()); err != nil {
			return nil, err
		}
	}
	at := s.end
	for left := size; left > 0; {
		n, err := io.ReadFull(body, s.buf[:min(left, int64(len(s.buf)))])
		if err != nil {
			return nil, err
		}
		if !bytes.Equal(s.buf[:n], zeros[:n]) {
			if _, err := s.file.WriteAt(s.buf[:n], s.end); errors.Is(err, unix.ENOSPC) {
				return nil, fmt.Errorf("%w in %s, where the files of the image are unpacked", unix.ENOSPC, s.dir)
			} else if err != nil {
				return nil, err
			}
		}
		s.end += int64(n)
		left -= int64(n)
	}
	return Section{s, at}, nil
}

var zeros [256 << 10]byte

// ReadAt implements io.ReaderAt. There are zeros behind the end of the file.
func (s *spool) ReadAt(p []byte, off int64) (int, error) {
	n, err := s.file.ReadAt(p, off)
	if errors.Is(err, io.EOF) {
		clear(p[n:])
		return len(p), nil
	}
	return n, err
}
