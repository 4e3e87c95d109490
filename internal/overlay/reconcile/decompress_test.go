package reconcile

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestDecompressRefusesWhatIsBrokenOrTooLarge(t *testing.T) {
	var b bytes.Buffer
	z, _ := gzip.NewWriterLevel(&b, gzip.BestSpeed)
	_, _ = z.Write(make([]byte, 1<<20))
	_ = z.Close()
	mebibyte := b.Bytes()
	wrongSum := slices.Clone(mebibyte)
	wrongSum[len(wrongSum)-5]++
	for name, c := range map[string]struct {
		content []byte
		want    string
	}{
		"empty":            {nil, "EOF"},
		"not gzip":         {[]byte("127.0.0.1 localhost"), "invalid header"},
		"cut off":          {mebibyte[:len(mebibyte)/2], "unexpected EOF"},
		"a wrong checksum": {wrongSum, "invalid checksum"},
		"too large in sum": {bytes.Repeat(mebibyte, fleet.MaxFilesResponse>>20), "more than 50 MiB"},
	} {
		err := Decompress(fleet.NodeFiles{
			Files:    []fleet.NodeFile{{Path: "/good", Content: mebibyte, Gzip: true}},
			Shadowed: []fleet.NodeFile{{Path: "/bad", Overlay: "site", Content: c.content, Gzip: true}},
		})
		if got := fmt.Sprint(err); !strings.Contains(got, "/bad of overlay site") || !strings.Contains(got, c.want) {
			t.Errorf("%s: got %v, want an error about /bad with %q", name, err, c.want)
		}
	}
}
