package reconcile

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/rootpath"
	"github.com/samara-hpc/samara/internal/lib/textdiff"
	"github.com/samara-hpc/samara/internal/overlay/drift"
)

// Check returns the files of overlays that have drifted, without texts. It costs one system call for a file whose stamp
// has not changed since the last time.
func (r *Root) Check() ([]drift.Difference, error) {
	var all []drift.Difference
	err := r.each(func(e *entry, l rootpath.Limits) {
		if e.uncomparable(l.Mounts) != nil {
			return
		}
		var s unix.Stat_t
		err := unix.Fstatat(r.live.fd, e.Path[1:], &s, e.statFlags())
		if !e.checked || err != nil && !isMissing(err) || stampOf(&s) != e.seen {
			if d := r.compare(e, l, false); d.Kind != drift.Drifted {
				return
			}
		}
		if len(e.found) > 0 {
			all = append(all, e.difference(drift.Drifted, e.found...))
		}
	})
	return all, err
}

// Diff reads all files of overlays, and returns those that have drifted, with texts, and those that it cannot compare.
func (r *Root) Diff() ([]drift.Difference, error) {
	var all []drift.Difference
	texts := 0
	err := r.each(func(e *entry, l rootpath.Limits) {
		if d := r.compare(e, l, texts < drift.MaxResult); len(d.What) > 0 {
			all = append(all, d)
			texts += len(d.Diff)
		}
	})
	return all, err
}

// Repair reads all files of overlays, and writes those again that have drifted. It returns them, and the first error.
func (r *Root) Repair() (repaired []drift.Difference, first error) {
	err := r.each(func(e *entry, l rootpath.Limits) {
		d := r.compare(e, l, false)
		if d.Kind != drift.Drifted {
			return
		}
		var err error
		if e.accepted {
			err = r.put(e, e.want, e.content)
		} else {
			err = r.write(e)
		}
		if first = cmp.Or(first, err); err == nil {
			repaired = append(repaired, e.difference(drift.Repaired, d.What...))
		}
	})
	return repaired, cmp.Or(err, first)
}

// Accept takes what the root has at some paths for what it should have, until their overlays change them. A file that
// is missing stays drift.
func (r *Root) Accept(paths ...string) error {
	return r.each(func(e *entry, l rootpath.Limits) {
		if !slices.Contains(paths, e.Path) || !e.written || r.compare(e, l, false).Kind != drift.Drifted {
			return
		}
		var content []byte
		f, err := r.live.inspect(e.resolved)
		if f.kind == unix.S_IFREG {
			content, err = readAll(r.live.open(e.resolved))
		}
		if err == nil && (f.kind == unix.S_IFREG || f.kind == unix.S_IFLNK) {
			e.want, e.content, e.accepted, e.checked = f, content, true, false
		}
	})
}

// Len returns the number of files that Check looks at.
func (r *Root) Len() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.order)
}

// each calls do for the entries that are compared. An absent directory in which another overlay has files is not.
func (r *Root) each(do func(*entry, rootpath.Limits)) (err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	defer r.labels.forget()
	l := rootpath.Limits{Trusted: r.trusted}
	if r.mounts != nil {
		if l.Mounts, err = r.mounts(); err != nil {
			return fmt.Errorf("list mount points: %w", err)
		}
	}
	for _, e := range r.order {
		if e.Overlay != "" && (e.Type != fleet.TypeAbsent || !e.parent) {
			do(e, l)
		}
	}
	return nil
}

// errTemporary is why files in /tmp and /var/tmp are not compared: systemd-tmpfiles deletes them, at boot or by age.
var errTemporary = errors.New("the system deletes temporary files")

// uncomparable returns why e is not compared, or nil. It makes no system call.
func (e *entry) uncomparable(mounts map[string]bool) error {
	if mounts[e.resolved] {
		return rootpath.MountedError(e.resolved)
	}
	for dir := range above(e.resolved) {
		if mounts[dir] {
			return rootpath.MountedError(dir)
		}
		if dir == "/tmp" || dir == "/var/tmp" {
			return errTemporary
		}
	}
	if e.Type == fleet.TypeAbsent { // a repair would delete the files of that file system
		for dir := range mounts {
			if isBelow(dir, e.resolved) {
				return rootpath.MountedError(dir)
			}
		}
	}
	return nil
}

// statFlags are those with which fstatat(2) finds the file that locate does.
func (e *entry) statFlags() int {
	if e.Type == fleet.TypeDirectory {
		return 0
	}
	return unix.AT_SYMLINK_NOFOLLOW
}

func (e *entry) difference(kind drift.Kind, what ...string) drift.Difference {
	return drift.Difference{Path: e.Path, Overlay: e.Overlay, Kind: kind, What: what}
}

// clockTick is longer than the steps of the clock that stamps files. A file that was changed within this time may be
// changed again and keep its stamp.
const clockTick = 50 * time.Millisecond

// compare compares an entry with the disk, and remembers the result for Check. It returns the zero value if they agree.
// A file that cannot be read has drifted: an error does not show that it is right.
func (r *Root) compare(e *entry, l rootpath.Limits, withText bool) drift.Difference {
	began := time.Now()
	e.checked, e.found = false, nil
	if err := e.uncomparable(l.Mounts); err != nil {
		return e.difference(drift.Unchecked, "not compared: "+err.Error())
	}
	d := e.difference(drift.Drifted)
	present, err := r.read(e, l, &d, withText)
	switch {
	case errors.As(err, new(rootpath.MountedError)):
		return e.difference(drift.Unchecked, "not compared: "+err.Error())
	case err != nil:
		d.What = append(d.What, "cannot be read: "+err.Error())
	default:
		e.checked, e.seen = began.Sub(time.Unix(present.changed.Unix())).Abs() > clockTick, present.stamp
	}
	if e.found = d.What; len(d.What) == 0 {
		return drift.Difference{}
	}
	return d
}

// maxText is the size of the largest file whose differences are shown as text, in bytes.
const maxText = 4 << 20

// read returns the file that the root has for an entry, and adds to d how it differs.
func (r *Root) read(e *entry, l rootpath.Limits, d *drift.Difference, withText bool) (file, error) {
	if !e.written {
		d.What = []string{"could not be written"}
		return file{}, nil
	}
	resolved, err := locate(r.live, e.NodeFile, l)
	if err != nil {
		return file{}, err
	}
	p, err := r.live.find(resolved, nil)
	if isMissing(err) {
		d.What = file{}.differences(e.want)
		return file{}, nil
	}
	if err != nil {
		return file{}, err
	}
	defer p.close()
	present, err := p.inspect()
	if err != nil {
		return file{}, err
	}
	if d.What = present.differences(e.want); present.kind != unix.S_IFREG || e.want.kind != unix.S_IFREG {
		return present, nil
	}
	if present.size == int64(len(e.content)) {
		if same, err := p.holds(bytes.NewReader(e.content)); same || err != nil {
			return present, err
		}
	}
	switch {
	case e.Secret || p.private || present.mode&e.want.mode&unix.S_IROTH == 0:
		d.What = append(d.What, "content differs (secret, not shown)")
	case max(present.size, int64(len(e.content))) > maxText:
		d.What = append(d.What, fmt.Sprintf("content differs (%d bytes, want %d)", present.size, len(e.content)))
	default:
		d.What = append(d.What, "content differs")
		if withText {
			content, err := readAll(p.open())
			if err != nil {
				return present, err
			}
			d.Diff = textdiff.Unified(e.Path+" wanted", e.Path+" on the node", e.content, content)
		}
	}
	return present, nil
}

// holds reports whether the regular file at p has a content. It reads no further than the first difference.
func (p place) holds(content io.Reader) (bool, error) {
	f, err := p.open()
	if err != nil {
		return false, err
	}
	defer f.Close() //nolint:errcheck // only read
	var buffers [2][8 << 10]byte
	for {
		n, err := io.ReadFull(f, buffers[0][:])
		m, otherErr := io.ReadFull(content, buffers[1][:])
		for _, err := range []error{err, otherErr} {
			if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
				return false, cause(err)
			}
		}
		if same := bytes.Equal(buffers[0][:n], buffers[1][:m]); !same || err != nil {
			return same, nil
		}
	}
}
