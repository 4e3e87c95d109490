package rootfs

import (
	"archive/tar"
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// An Entry is one name in a tar. Exactly one of File and Target is set.
type Entry struct {
	Name   string
	File   *File
	Target string    // the entry is a hard link to the file of this name
	Body   io.Reader // of a regular file; valid until the next entry is read

	at     int64 // offset of the body in the tar
	sparse bool  // the tar lacks zeros of the body
}

// ErrTruncated means that a tar ends early.
var ErrTruncated = errors.New("the tar ends early")

// ReadTar calls add for each entry of a plain tar. It reads the tar to its end, and fails unless two zero blocks mark that end
// (POSIX pax, "ustar Interchange Format").
func ReadTar(in io.Reader, add func(Entry) error) error {
	s := &endReader{in: in}
	r := tar.NewReader(s)
	if seeker, ok := in.(io.Seeker); ok {
		r = tar.NewReader(&endSeeker{s, seeker}) // which skips the contents of files
	} else {
		s.in = bufio.NewReaderSize(in, 64<<10)
	}
	for {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil && !errors.Is(err, tar.ErrInsecurePath) {
			return s.describe(err)
		}
		if h.Typeflag == tar.TypeXGlobalHeader {
			continue
		}
		e, err := newEntry(h)
		if err != nil {
			return err
		}
		e.Body, e.at = r, s.read
		if err := add(e); err != nil {
			return s.describe(err)
		}
	}
	if s.ended {
		return s.describe(ErrTruncated)
	}
	_, err := io.Copy(io.Discard, s)
	return s.describe(err)
}

// An endReader records the offset in a stream, and whether its end was reached.
type endReader struct {
	in    io.Reader
	read  int64
	ended bool
}

func (r *endReader) Read(p []byte) (int, error) {
	n, err := r.in.Read(p)
	r.read += int64(n)
	r.ended = r.ended || n == 0 && errors.Is(err, io.EOF)
	return n, err
}

type endSeeker struct {
	*endReader
	seeker io.Seeker
}

func (r *endSeeker) Seek(offset int64, whence int) (int64, error) {
	at, err := r.seeker.Seek(offset, whence)
	if err == nil {
		r.read = at
	}
	return at, err
}

// describe turns an error of the stream into one that says what to do.
func (r *endReader) describe(err error) error {
	const block = 512 // every entry starts with one
	switch {
	case errors.Is(err, tar.ErrHeader) && r.read <= block, r.ended && 0 < r.read && r.read < block:
		return errors.New("this is no tar archive")
	case errors.Is(err, ErrTruncated), errors.Is(err, io.ErrUnexpectedEOF):
		return fmt.Errorf("%w, after %d bytes: copy or make it again", ErrTruncated, r.read)
	case errors.Is(err, tar.ErrHeader):
		return fmt.Errorf("the tar is damaged, before byte %d of its contents: copy or make it again: %w", r.read, err)
	}
	return err
}

// newEntry checks and normalizes a header.
func newEntry(h *tar.Header) (Entry, error) {
	name, err := cleanName(h.Name)
	if err != nil {
		return Entry{}, err
	}
	if h.Typeflag == tar.TypeLink {
		target, err := cleanName(h.Linkname)
		return Entry{Name: name, Target: target}, err
	}
	if h.Uid < 0 || h.Gid < 0 || h.Uid > math.MaxUint32 || h.Gid > math.MaxUint32 {
		return Entry{}, fmt.Errorf("%q belongs to %d:%d, which are no user and group", name, h.Uid, h.Gid)
	}
	e := Entry{Name: name, sparse: h.Typeflag == tar.TypeGNUSparse}
	f := &File{Type: h.Typeflag, Mode: h.Mode & 0o7777, Uid: uint32(h.Uid), Gid: uint32(h.Gid), Time: h.ModTime.Unix()}
	switch h.Typeflag {
	case tar.TypeReg, tar.TypeCont, tar.TypeGNUSparse:
		f.Type, f.Size = tar.TypeReg, h.Size
	case tar.TypeSymlink:
		f.Link = h.Linkname
	case tar.TypeChar, tar.TypeBlock:
		f.Major, f.Minor = uint32(h.Devmajor), uint32(h.Devminor)
	case tar.TypeDir, tar.TypeFifo:
	default:
		return Entry{}, fmt.Errorf("%q is of type %q, which only GNU's incremental and multi-volume archives hold: make a plain one", name, h.Typeflag)
	}
	for key, value := range h.PAXRecords { // as GNU tar, bsdtar and Go write them
		xattr, ok := strings.CutPrefix(key, xattrRecord)
		if key == "RHT.security.selinux" {
			xattr, ok = "security.selinux", true
		}
		if ok {
			f.setXattr(xattr, value)
		}
		if key == aclRecord {
			f.dropACL(parseACLText(value))
		}
		f.lostXattrs = f.lostXattrs || strings.HasPrefix(key, "SCHILY.acl.")
		e.sparse = e.sparse || strings.HasPrefix(key, "GNU.sparse.")
	}
	e.File = f
	return e, nil
}

const xattrRecord = "SCHILY.xattr."

// setXattr sets an extended attribute, unless a squashfs cannot store it: POSIX ACLs, for example. The mode must be
// set already.
func (f *File) setXattr(name, value string) {
	if name == aclXattr {
		f.dropACL(parseACLXattr(value))
	}
	prefix, rest, _ := strings.Cut(name, ".")
	if prefix != "user" && prefix != "trusted" && prefix != "security" || rest == "" || strings.Contains(name, "=") {
		f.lostXattrs = true
		return
	}
	if f.Xattrs == nil {
		f.Xattrs = map[string]string{}
	}
	f.Xattrs[name] = value
}

// Limits of squashfs and Linux.
const (
	maxNamePart = 255
	maxName     = 4095
)

// cleanName converts a name from an archive.
func cleanName(s string) (string, error) {
	var parts []string
	for part := range strings.SplitSeq(s, "/") {
		switch {
		case part == "" || part == ".":
			continue
		case part == "..":
			return "", fmt.Errorf("%q leads out of the image through \"..\"", s)
		case len(part) > maxNamePart:
			return "", fmt.Errorf("%q has a part of %d bytes; a name may have %d", s, len(part), maxNamePart)
		case strings.ContainsRune(part, 0):
			return "", fmt.Errorf("%q holds a NUL", s)
		}
		parts = append(parts, part)
	}
	name := strings.Join(parts, "/")
	if len(name) > maxName {
		return "", fmt.Errorf("a name begins with %q and has %d bytes; it may have %d", name[:64], len(name), maxName)
	}
	return name, nil
}

// Excluded reports whether an image omits a file: the contents of mount points of a node, and a controller's data.
func Excluded(name string) bool {
	dirs := []string{"dev/", "proc/", "run/", "sys/", "tmp/", "var/lib/samara/"}
	return slices.ContainsFunc(dirs, func(dir string) bool { return strings.HasPrefix(name, dir) })
}

// Header returns a tar header for a file under a name.
func (f *File) Header(name string) *tar.Header {
	h := &tar.Header{
		Typeflag: f.Type, Name: name, Linkname: f.Link, Size: f.Size, Mode: f.Mode, Uid: int(f.Uid), Gid: int(f.Gid), ModTime: time.Unix(f.Time, 0),
		Devmajor: int64(f.Major), Devminor: int64(f.Minor), Format: tar.FormatPAX, PAXRecords: map[string]string{},
	}
	for xattr, value := range f.Xattrs {
		h.PAXRecords[xattrRecord+xattr] = value
	}
	return h
}

// Size returns the total size of the files that WriteTar writes, and a warning if some had extended attributes that are lost.
func (t *Tree) Size() (total int64, warning string) {
	seen := map[*File]bool{}
	var lost, narrowed []string
	_ = t.walk(func(name string, f *File) error {
		if !seen[f] {
			total += f.Size
		}
		if f.linked {
			seen[f] = true
		}
		if f.lostXattrs {
			lost = append(lost, "/"+name)
		}
		if f.narrowed {
			narrowed = append(narrowed, fmt.Sprintf("/%s (%04o)", name, f.Mode))
		}
		return nil
	})
	if lost != nil {
		warning = "these files lose ACLs or other extended attributes that a squashfs cannot hold: " +
			phrase.List(lost, 5) + "; use groups, or let nodes set the ACLs with tmpfiles.d(5)"
	}
	if narrowed != nil {
		warning += "; so that nobody gains access, these get a stricter mode: " + phrase.List(narrowed, 5)
	}
	return total, warning
}

// walk calls visit for each file that an image includes, in order of the names in each directory, and directories first.
func (t *Tree) walk(visit func(name string, f *File) error) error {
	var below func(name string, f *File) error
	below = func(name string, f *File) error {
		if err := visit(name, f); err != nil {
			return err
		}
		for base, entry := range f.Entries() {
			if child := path.Join(name, base); !Excluded(child) {
				if err := below(child, entry); err != nil {
					return err
				}
			}
		}
		return nil
	}
	return below("", t.root)
}

// WriteTar writes all files in order of their names, so that equal trees make equal tars. Hard links come after their files.
func (t *Tree) WriteTar(out io.Writer) error {
	w := tar.NewWriter(out)
	buf := make([]byte, 1<<20)
	first := map[*File]string{} // name under which a file with several names was written
	err := t.walk(func(name string, f *File) error {
		if target, ok := first[f]; ok {
			h := f.Header(name) // docker and podman give the file the owner, mode and attributes of each of its links
			h.Typeflag, h.Linkname, h.Size = tar.TypeLink, target, 0
			return w.WriteHeader(h)
		}
		if f.Type != tar.TypeReg {
			if name == "" {
				name = "./"
			}
			if f.linked {
				first[f] = name
			}
			return w.WriteHeader(f.Header(name))
		}
		body, err := f.Content.Open(f.Size)
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		defer body.Close()
		if f.linked {
			first[f] = name
		}
		if err := w.WriteHeader(f.Header(name)); err != nil {
			return err
		}
		for left := f.Size; left > 0; {
			n, err := body.Read(buf[:min(left, int64(len(buf)))])
			if _, err := w.Write(buf[:n]); err != nil {
				return err
			}
			left -= int64(n)
			if errors.Is(err, io.EOF) && left > 0 {
				return fmt.Errorf("/%s became shorter while it was read: import it again", name)
			}
			if err != nil && left > 0 {
				return fmt.Errorf("read /%s: %w", name, err)
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	return w.Close()
}
