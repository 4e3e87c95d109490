package overlaydir

import (
	"fmt"
	"io"
	"os"
	"syscall"

	"github.com/samara-hpc/samara/fleet"
)

// MaxContents bounds the files of one overlay together, and the contents that one change brings, in bytes. With the
// third that JSON adds, they fit into one request.
const MaxContents = 40 << 20

// sizeLimit returns how many bytes the content of f may have, and what messages call such a file.
func sizeLimit(f fleet.OverlayFile) (limit int64, what string) {
	if f.IsTemplate() {
		return fleet.MaxTemplate, "a template"
	}
	return fleet.MaxOverlayContent, "an overlay"
}

// An invalidError is a fleet.ErrInvalid with a text of its own.
type invalidError string

func (e invalidError) Error() string        { return string(e) }
func (e invalidError) Is(target error) bool { return target == fleet.ErrInvalid }

func invalidf(format string, args ...any) error { return invalidError(fmt.Sprintf(format, args...)) }

// mebibytes rounds up, so that a size above a limit never looks equal to it.
func mebibytes(size int64) int64 { return (size-1)>>20 + 1 }

// CheckSize returns an error if f is too large for an overlay.
func CheckSize(f fleet.OverlayFile) error {
	if limit, what := sizeLimit(f); f.Size > limit {
		return invalidf("it has %d MiB, at most %d in %s; put it into the image", mebibytes(f.Size), limit>>20, what)
	}
	return nil
}

// CheckTotal returns an error if an overlay cannot have that many files, or that many bytes in them.
func CheckTotal(files int, size int64) error {
	switch {
	case files > fleet.MaxOverlayFiles:
		return invalidf("more than %d files in one overlay; put them into the image", fleet.MaxOverlayFiles)
	case size > MaxContents:
		return invalidf("more than %d MiB in one overlay; put large files into the image", MaxContents>>20)
	}
	return nil
}

// CheckChange returns why an overlay cannot become another. What it had before stays allowed.
func CheckChange(before, after fleet.Overlay) error {
	size := func(o fleet.Overlay) (sum int64) {
		for _, f := range o.Files {
			sum += f.Size
		}
		return sum
	}
	grown := size(after)
	if grown <= size(before) {
		grown = 0
	}
	if err := CheckTotal(len(after.Files), grown); err != nil {
		return Refusal(after.Name, "", err)
	}
	for _, f := range after.Files {
		for _, dir := range parents(f.Path) {
			if isRegular(after, dir) && (!isRegular(before, dir) || len(below(before, dir)) == 0) {
				return Refusal(after.Name, f.Path, invalidf("%s is a file, not a directory; choose another path", dir))
			}
		}
	}
	return nil
}

// isRegular reports whether o has a regular file at a path.
func isRegular(o fleet.Overlay, at string) bool {
	f, ok := o.File(at)
	return ok && f.Type == ""
}

// Refusal returns err as the reason why the file at a path cannot be in an overlay. "" stands for all its files.
func Refusal(overlay, at string, err error) error {
	r := &fleet.Refusal{Object: fleet.Ref{Kind: fleet.ObjectOverlay, Name: overlay}, Err: err}
	if at != "" {
		r.Field = FieldOf(at)
	}
	return r
}

// readContent reads the content of f, and stops at its limit. name is what messages call r.
func readContent(r io.Reader, name string, f fleet.OverlayFile) ([]byte, error) {
	limit, what := sizeLimit(f)
	content, err := io.ReadAll(io.LimitReader(r, limit+1))
	if err == nil && int64(len(content)) > limit {
		return nil, invalidf("%s: it has more than %d MiB, the limit in %s; put it into the image", name, limit>>20, what)
	}
	return content, err
}

// readRegular reads the content of f from a regular file. It does not wait if a FIFO has taken the file's place.
func readRegular(name string, f fleet.OverlayFile) ([]byte, error) {
	in, err := os.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	defer func() { _ = in.Close() }()
	info, err := in.Stat()
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s: %w", name, errSpecial)
	}
	return readContent(in, name, f)
}
