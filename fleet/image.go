package fleet

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"
)

// An Image is a named root filesystem with numbered immutable versions.
type Image struct {
	Name     string         `json:"name"`
	Versions []ImageVersion `json:"versions"` // ascending by number; never empty
	Current  int            `json:"current"`  // the version that nodes boot whose image has no fixed version
	Next     int            `json:"next"`     // the number of the next version; numbers are never used twice
	Revision Revision       `json:"revision,omitempty"`

	// OtherCurrent is the current version for the architecture that Current is not for; 0 if there is none.
	OtherCurrent int `json:"other_current,omitempty" since:"3"`

	// Superseded has the time at which a later version became the current one, for the versions below the current one of
	// their architecture. It lacks those that were superseded in an earlier format.
	Superseded map[int]time.Time `json:"superseded,omitempty" since:"18"`
}

// An ImageVersion is one immutable build of an image and what is needed to boot it.
type ImageVersion struct {
	Number        int       `json:"number"`
	Root          Blob      `json:"root"`               // the squashfs that nodes run
	Torrent       Blob      `json:"torrent"`            // the bencoded info dictionary of Root's torrent
	Kernel        Blob      `json:"kernel"`             // the default kernel of the image
	Initramfs     Blob      `json:"initramfs"`          // agent and modules, built for Kernel
	Agent         Digest    `json:"agent"`              // the agent inside Initramfs
	KernelRelease string    `json:"kernel_release"`     // as uname -r prints it
	Arch          string    `json:"arch"`               // Go's name: amd64 or arm64
	Firmware      bool      `json:"firmware,omitempty"` // whether Initramfs holds the firmware of its modules
	Source        string    `json:"source"`             // the file, directory or reference it was imported from
	Imported      time.Time `json:"imported"`
	Kernels       []Kernel  `json:"kernels,omitempty"` // the other kernels in the image, preferred ones first

	// Findings is empty if the image has no GPU or InfiniBand software, or if it was not checked.
	Findings []Finding `json:"findings,omitempty" since:"3"`
}

// A Kernel is another kernel of an image version, for nodes whose KernelVersion selects it.
type Kernel struct {
	Name      string `json:"name"`              // its release, as uname -r prints it
	Variant   bool   `json:"variant,omitempty"` // for debugging, real-time and the like
	Kernel    Blob   `json:"kernel"`
	Initramfs Blob   `json:"initramfs"`
	Agent     Digest `json:"agent"` // the agent inside Initramfs
}

// MaxKernels bounds the kernels of an image version, the default one included.
const MaxKernels = 16

// CurrentVersion returns the version that nodes boot whose image has no fixed version.
func (i Image) CurrentVersion() ImageVersion {
	v, _ := i.Version(i.Current) // each change keeps one current
	return v
}

// Version returns the version with that number.
func (i Image) Version(number int) (ImageVersion, bool) {
	at := slices.IndexFunc(i.Versions, func(v ImageVersion) bool { return v.Number == number })
	if at < 0 {
		return ImageVersion{}, false
	}
	return i.Versions[at], true
}

func (v ImageVersion) check() error {
	for _, part := range [...]struct {
		what string
		blob Blob
	}{{"root", v.Root}, {"torrent", v.Torrent}, {"kernel", v.Kernel}, {"initramfs", v.Initramfs}} { // in one order: every replica gives the same reason
		if err := part.blob.check(part.what); err != nil {
			return err
		}
	}
	if err := CheckArch(v.Arch); err != nil {
		return err
	}
	if err := checkText("source", v.Source, 1024); err != nil {
		return err
	}
	if err := checkFindings(v.Findings); err != nil {
		return err
	}
	if len(v.Kernels) >= MaxKernels {
		return fmt.Errorf("%w image version: %d kernels, at most %d", ErrInvalid, len(v.Kernels)+1, MaxKernels)
	}
	names := []string{v.KernelRelease}
	for _, k := range v.Kernels {
		if err := k.check(); err != nil {
			return err
		}
		if slices.Contains(names, k.Name) {
			return fmt.Errorf("%w image version: it has kernel %s twice", ErrInvalid, k.Name)
		}
		names = append(names, k.Name)
	}
	return checkText("kernel release", v.KernelRelease, 128)
}

func (k Kernel) check() error {
	if k.Name == "" {
		return fmt.Errorf("%w kernel release: it is empty", ErrInvalid)
	}
	if err := checkText("kernel release", k.Name, 128); err != nil {
		return err
	}
	if err := k.Kernel.check("kernel " + k.Name); err != nil {
		return err
	}
	return k.Initramfs.check("initramfs of kernel " + k.Name)
}

// A Layer is a part of a root filesystem that travels in a swarm of its own.
type Layer struct {
	Blob    Blob // a squashfs
	Torrent Blob // the bencoded info dictionary of Blob's torrent
}

// Layers returns the layers that a node needs to run v, the lowest first. The first is Root with Torrent.
func (v ImageVersion) Layers() []Layer { return []Layer{{Blob: v.Root, Torrent: v.Torrent}} }

// Size returns the bytes of all layers of v, which a node keeps in its memory.
func (v ImageVersion) Size() (bytes int64) {
	for _, l := range v.Layers() {
		bytes += l.Blob.Size
	}
	return bytes
}

// Blobs returns all blobs of v, including those of its other kernels.
func (v ImageVersion) Blobs() []Blob {
	all := []Blob{v.Root, v.Torrent, v.Kernel, v.Initramfs}
	for _, k := range v.Kernels {
		all = append(all, k.Kernel, k.Initramfs)
	}
	return all
}

// ByKernel returns v once for each of its kernels, which is the default one there. The first is v.
func (v ImageVersion) ByKernel() []ImageVersion {
	all := []ImageVersion{v}
	for _, k := range v.Kernels {
		other := v
		other.Kernel, other.Initramfs, other.Agent, other.KernelRelease = k.Kernel, k.Initramfs, k.Agent, k.Name
		all = append(all, other)
	}
	return all
}

// WithKernel returns v with another of its kernels as the default one; "" changes nothing. The version is a kernel release, the
// path of a kernel as in Warewulf, or the begin of a release if that is unique, such as 5.14.0-570 for
// 5.14.0-570.12.1.el9_6.x86_64. Variants are considered only if no other kernel matches. The error lists the kernels.
func (v ImageVersion) WithKernel(version string) (ImageVersion, error) {
	if version == "" {
		return v, nil
	}
	version = strings.TrimPrefix(path.Base(version), "vmlinuz-")
	all := v.ByKernel()
	var plain, variants []ImageVersion
	for at, one := range all {
		rest, fits := strings.CutPrefix(one.KernelRelease, version)
		switch {
		case fits && rest == "":
			return one, nil
		case !fits || !strings.ContainsRune(".-+_~", rune(rest[0])): // 6.1 does not match 6.10
		case at > 0 && v.Kernels[at-1].Variant:
			variants = append(variants, one)
		default:
			plain = append(plain, one)
		}
	}
	fitting := plain
	if len(plain) == 0 {
		fitting = variants
	}
	if len(fitting) == 1 {
		return fitting[0], nil
	}
	if len(fitting) > 1 {
		return ImageVersion{}, fmt.Errorf("%w kernel version %s: it may be %s", ErrInvalid, version, releases(fitting))
	}
	return ImageVersion{}, fmt.Errorf("kernel %s: %w; it has %s", version, ErrNotFound, releases(all))
}

// releases formats the kernels of versions for a message.
func releases(versions []ImageVersion) string {
	out := make([]string, len(versions))
	for at, v := range versions {
		out[at] = v.KernelRelease
	}
	return strings.Join(out, ", ")
}

// An ImageRef names an image, and a version of it if Version is not 0; otherwise it means the current one. The zero value
// means "no image".
type ImageRef struct {
	Name    string
	Version int
}

// ParseImageRef reads "NAME" or "NAME:VERSION". The empty string is the zero ImageRef.
func ParseImageRef(s string) (ImageRef, error) {
	if s == "" {
		return ImageRef{}, nil
	}
	name, number, pinned := strings.Cut(s, ":")
	ref := ImageRef{Name: name}
	if pinned {
		n, err := strconv.Atoi(number)
		if err != nil || n < 1 || strconv.Itoa(n) != number {
			return ImageRef{}, fmt.Errorf("%w image %q: want NAME or NAME:VERSION, a version being a number from 1", ErrInvalid, s)
		}
		ref.Version = n
	}
	return ref, CheckName("image", name)
}

func (r ImageRef) check() error {
	if r == (ImageRef{}) {
		return nil
	}
	if r.Version < 0 {
		return fmt.Errorf("%w image version %d", ErrInvalid, r.Version)
	}
	return CheckName("image", r.Name)
}

// IsZero reports whether r names no image.
func (r ImageRef) IsZero() bool { return r == ImageRef{} }

// String returns the form that ParseImageRef reads.
func (r ImageRef) String() string {
	if r.Version == 0 {
		return r.Name
	}
	return r.Name + ":" + strconv.Itoa(r.Version)
}

// MarshalText writes the form of String.
func (r ImageRef) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

// UnmarshalText reads what ParseImageRef reads.
func (r *ImageRef) UnmarshalText(b []byte) error {
	got, err := ParseImageRef(string(b))
	*r = got
	return err
}

// A Digest is a SHA-256 sum. It is the name of a blob. The zero value means "none".
type Digest [32]byte

// ParseDigest reads 64 lower-case hexadecimal digits.
func ParseDigest(s string) (Digest, error) {
	var d Digest
	if len(s) == 2*len(d) { // hex.Decode panics on more
		_, _ = hex.Decode(d[:], []byte(s))
	}
	if d.String() != s {
		return Digest{}, fmt.Errorf("%w digest %q: want 64 lower-case hexadecimal digits", ErrInvalid, s)
	}
	return d, nil
}

// String returns 64 hexadecimal digits.
func (d Digest) String() string { return hex.EncodeToString(d[:]) }

// Short returns the first 12 hexadecimal digits, for messages.
func (d Digest) Short() string { return hex.EncodeToString(d[:6]) }

// IsZero reports whether d is the zero value.
func (d Digest) IsZero() bool { return d == Digest{} }

// MarshalText writes the form of String, or nothing for the zero value.
func (d Digest) MarshalText() ([]byte, error) {
	if d.IsZero() {
		return nil, nil
	}
	return []byte(d.String()), nil
}

// UnmarshalText reads what ParseDigest reads, and "" as the zero value.
func (d *Digest) UnmarshalText(b []byte) error {
	if len(b) == 0 {
		*d = Digest{}
		return nil
	}
	got, err := ParseDigest(string(b))
	*d = got
	return err
}

// A Blob is a reference to immutable bytes: their SHA-256 and their length.
type Blob struct {
	Digest Digest `json:"digest"`
	Size   int64  `json:"size"` // bytes
}

// IsZero reports whether b refers to nothing.
func (b Blob) IsZero() bool { return b.Digest.IsZero() }

// Verify reads b.Size bytes from r. The error is that of r, io.ErrUnexpectedEOF if r has fewer, or says that they have another digest.
func (b Blob) Verify(r io.Reader) error {
	sum := sha256.New()
	n, err := io.Copy(sum, io.LimitReader(r, b.Size))
	switch got := Digest(sum.Sum(nil)); {
	case err != nil:
		return err
	case n < b.Size:
		return io.ErrUnexpectedEOF
	case got != b.Digest:
		return fmt.Errorf("it has SHA-256 %s, want %s: discarded", got.Short(), b.Digest.Short())
	}
	return nil
}

func (b Blob) check(what string) error {
	if b.Digest.IsZero() || b.Size <= 0 {
		return fmt.Errorf("%w %s: a blob needs a digest and a size", ErrInvalid, what)
	}
	return nil
}
