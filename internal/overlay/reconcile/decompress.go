package reconcile

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"

	"github.com/samara-hpc/samara/fleet"
)

// Decompress replaces the compressed contents in a controller's answer by the plain ones, in place. Together these may
// have fleet.MaxFilesResponse bytes, which is more than an answer without compression can hold.
func Decompress(all fleet.NodeFiles) error {
	left := fleet.MaxFilesResponse
	for _, files := range [][]fleet.NodeFile{all.Files, all.Shadowed} {
		for i, f := range files {
			if !f.Gzip {
				continue
			}
			content, err := gunzip(f.Content, left)
			if err != nil {
				return fmt.Errorf("decompress %s of overlay %s: %w; check the node's files with samara overlay check",
					f.Path, f.Overlay, err)
			}
			files[i].Content, files[i].Gzip = content, false
			left -= len(content)
		}
	}
	return nil
}

func gunzip(compressed []byte, limit int) ([]byte, error) {
	r, err := gzip.NewReader(bytes.NewReader(compressed))
	if err != nil {
		return nil, err
	}
	content, err := io.ReadAll(io.LimitReader(r, int64(limit)+1))
	if len(content) > limit {
		return nil, fmt.Errorf("the node's files have more than %d MiB", fleet.MaxFilesResponse>>20)
	}
	return content, err
}
