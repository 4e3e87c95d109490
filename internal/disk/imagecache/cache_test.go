package imagecache

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

// An image starts like a squashfs.
type image struct {
	fleet.Blob
	content []byte
}

// newImage returns an image of so many units of alignment.
func newImage(fill byte, units int) image {
	content := bytes.Repeat([]byte{fill}, units*alignment-4096)
	copy(content, "hsqs")
	binary.LittleEndian.PutUint64(content[40:], uint64(len(content)-100))
	return image{fleet.Blob{Digest: sha256.Sum256(content), Size: int64(len(content))}, content}
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// newDevice returns a file with room for images of so many units.
func newDevice(t *testing.T, units int) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "cache")
	must(t, os.WriteFile(name, make([]byte, (1+units)*alignment+512), 0o600))
	return name
}

// boot places an image as a boot does, writes it, and reports whether it was there.
func boot(t *testing.T, device string, i image, keep ...fleet.Digest) (cached bool, err error) {
	t.Helper()
	c, err := Open(device)
	must(t, err)
	defer func() { must(t, c.Close()) }()
	s, err := c.Place(i.Blob, keep...)
	if err != nil {
		return false, err
	}
	cached = !s.Replaces() && i.Verify(io.NewSectionReader(s, 0, i.Size)) == nil
	_, err = s.WriteAt(i.content, 0)
	must(t, err, s.Flush())
	return cached, nil
}

func TestPlace(t *testing.T) {
	a, b, c := newImage('a', 3), newImage('b', 7), newImage('c', 3)
	large, huge := newImage('l', 8), newImage('h', 11)
	type images = []image
	type digests = []fleet.Digest
	for name, tc := range map[string]struct {
		before images
		place  image
		keep   []fleet.Digest
		err    error
		want   images // are cached afterwards
	}{
		"two that fill it":         {before: images{a}, place: b, want: images{a, b}},
		"the larger one first":     {before: images{b}, place: a, want: images{a, b}},
		"in place of the older":    {before: images{a, b}, place: c, want: images{b, c}},
		"not in place of one used": {before: images{a, b, a}, place: c, want: images{a, c}},
		"not in place of one kept": {before: images{a, b}, place: c, keep: digests{a.Digest}, want: images{a, c}},
		"in place of both":         {before: images{a, c}, place: large, want: images{large}},
		"the one that is kept":     {before: images{b}, place: b, keep: digests{b.Digest}, want: images{b}},
		"too large":                {before: images{a, b}, place: huge, err: ErrNoRoom, want: images{a, b}},
		"too large beside one kept": {
			before: images{a, c}, place: large, keep: digests{a.Digest}, err: ErrNoRoom, want: images{a, c},
		},
		"both kept": {
			before: images{a, b}, place: c, keep: digests{a.Digest, b.Digest}, err: ErrNoRoom, want: images{a, b},
		},
	} {
		t.Run(name, func(t *testing.T) {
			device := newDevice(t, 10)
			for _, i := range tc.before {
				_, err := boot(t, device, i)
				must(t, err)
			}
			if _, err := boot(t, device, tc.place, tc.keep...); !errors.Is(err, tc.err) {
				t.Errorf("got %v, want %v", err, tc.err)
			}
			for _, i := range tc.want {
				if cached, err := boot(t, device, i); !cached {
					t.Errorf("image %c is not cached: %v", i.content[100], err)
				}
			}
		})
	}
}

func TestImagesAreFoundWithoutTheHeader(t *testing.T) {
	a, b, likeA := newImage('a', 3), newImage('b', 5), newImage('c', 3)
	for name, tc := range map[string]struct{ before, after [2]image }{
		"the front first":           {[2]image{a, b}, [2]image{a, b}},
		"the back first":            {[2]image{a, b}, [2]image{b, a}},
		"one size, the front first": {[2]image{a, likeA}, [2]image{a, likeA}},
		"one size, the back first":  {[2]image{a, likeA}, [2]image{likeA, a}},
	} {
		t.Run(name, func(t *testing.T) {
			device := newDevice(t, 10)
			for _, i := range tc.before {
				_, err := boot(t, device, i)
				must(t, err)
			}
			raw, err := os.ReadFile(device)
			raw[20] ^= 1
			must(t, err, os.WriteFile(device, raw, 0o600))
			for _, i := range tc.after {
				if cached, err := boot(t, device, i); !cached {
					t.Errorf("image %c is not cached: %v", i.content[100], err)
				}
			}
		})
	}
}

func TestHeadersThatDoNotFitNameNothing(t *testing.T) {
	const end = 11 * alignment
	for name, change := range map[string]func(*header){
		"of a smaller partition": func(h *header) { h.End -= alignment },
		"overlapping images":     func(h *header) { h.Images[back].Size = end - alignment },
		"a negative size":        func(h *header) { h.Images[back].Size = -1 },
		"a size that overflows":  func(h *header) { h.Images[back].Size = 1<<63 - 1 },
		"a third side":           func(h *header) { h.Latest = 2 },
	} {
		blank := parseHeader(nil, end)
		h := blank
		h.Images[front] = newImage('a', 3).Blob
		change(&h)
		if got := parseHeader(h.encode(), end); got != blank {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}

func TestSlotKeepsWithinItsImageAndRemembersFailures(t *testing.T) {
	c, err := Open(newDevice(t, 10))
	must(t, err)
	i := newImage('a', 3)
	s, err := c.Place(i.Blob)
	must(t, err)
	if n, err := s.WriteAt([]byte("xx"), i.Size-1); n != 0 || err == nil {
		t.Errorf("a write beyond the end: %d, %v", n, err)
	}
	if n, err := s.ReadAt(make([]byte, 2), i.Size-1); n != 1 || !errors.Is(err, io.EOF) {
		t.Errorf("a read beyond the end: %d, %v", n, err)
	}
	must(t, c.Close())
	if _, err := s.ReadAt(make([]byte, 1), 0); !errors.Is(err, ErrUnreadable) || s.Err() != nil {
		t.Errorf("after the error %v of a read the slot has %v", err, s.Err())
	}
	if _, err := s.WriteAt([]byte("x"), 0); err == nil || !errors.Is(s.Flush(), err) {
		t.Errorf("after the error %v the slot has %v", err, s.Err())
	}
}
