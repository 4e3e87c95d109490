package image

import (
	"bytes"
	"encoding/binary"
	"io"
	"strings"
	"testing"

	"github.com/klauspost/compress/gzip"
)

func TestKernelsAreTakenForWhatTheyAre(t *testing.T) {
	image := make([]byte, 128)
	copy(image[56:], "ARM\x64")
	pe := func(machine uint16) []byte {
		b := make([]byte, 256)
		copy(b, "MZ\x00\x00zimg")
		binary.LittleEndian.PutUint32(b[0x3c:], 0x80)
		copy(b[0x80:], "PE\x00\x00")
		binary.LittleEndian.PutUint16(b[0x84:], machine)
		return b
	}
	zipped := func(b []byte) []byte {
		return compressed(t, b, func(w io.Writer) (io.WriteCloser, error) { return gzip.NewWriter(w), nil })
	}
	short := bzImage("1")[:0x269]
	for name, c := range map[string]struct {
		file          []byte
		release, arch string
		fails         bool
	}{
		"bzImage":              {bzImage("6.1.0-9-amd64"), "6.1.0-9-amd64", "amd64", false},
		"bzImage cut":          {short, "", "amd64", false},
		"arm64 Image":          {image, "", "arm64", false},
		"arm64 Image.gz":       {zipped(image), "", "arm64", false},
		"arm64 zboot":          {pe(0xaa64), "", "arm64", false},
		"zboot for risc-v":     {pe(0x5064), "", "", true},
		"zboot torn":           {pe(0xaa64)[:0x70], "", "", true},
		"something compressed": {zipped(make([]byte, 100)), "", "", true},
		"gzip torn":            {zipped(image)[:12], "", "", true},
		"nothing":              {nil, "", "", true},
		"a text":               {[]byte("hello"), "", "", true},
	} {
		release, arch, err := identify(c.file)
		if release != c.release || arch != c.arch || (err != nil) != c.fails {
			t.Errorf("%s: got %q, %q, %v", name, release, arch, err)
		}
	}
}

func FuzzIdentify(f *testing.F) {
	f.Add(bzImage("6.1"))
	f.Add([]byte("MZ\x00\x00zimg" + strings.Repeat("\xff", 100)))
	f.Add([]byte("\x1f\x8b\x08\x00"))
	f.Fuzz(func(t *testing.T, b []byte) {
		if _, arch, err := identify(b); err == nil && arch != "amd64" && arch != "arm64" {
			t.Errorf("got %q", arch)
		}
	})
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// bzImage returns the header of a kernel for amd64 that says it is of that release.
func bzImage(release string) []byte {
	b := make([]byte, 4096)
	copy(b[0x202:], "HdrS")
	b[0x236] = 1
	binary.LittleEndian.PutUint16(b[0x20e:], 0x800)
	copy(b[0xa00:], release+" (builder@host) #1 SMP")
	return b
}

func compressed(t *testing.T, b []byte, pack func(io.Writer) (io.WriteCloser, error)) []byte {
	t.Helper()
	var out bytes.Buffer
	w, err := pack(&out)
	must(t, err)
	_, err = w.Write(b)
	must(t, err)
	must(t, w.Close())
	return out.Bytes()
}
