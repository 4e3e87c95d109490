package warewulfdiff

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"strconv"
	"strings"

	"github.com/u-root/u-root/pkg/cpio"

	"github.com/samara-hpc/samara/fleet"
)

// maxImage bounds an overlay image once it is unpacked, in bytes. It is far more than a node can get from Samara.
const maxImage = 512 << 20

// loadImage returns the files in an overlay image, with their contents and digests.
func loadImage(name string) ([]fleet.NodeFile, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	in := io.Reader(f)
	if strings.HasSuffix(name, ".gz") {
		if in, err = gzip.NewReader(f); err != nil {
			return nil, err
		}
	}
	data, err := io.ReadAll(io.LimitReader(in, maxImage+1))
	switch {
	case err != nil:
		return nil, err
	case len(data) > maxImage:
		return nil, fmt.Errorf("it has more than %d MiB", maxImage>>20)
	}
	return parseImage(data)
}

var errDamaged = errors.New("it is cut short, or no cpio archive")

// The header of a record in the format newc: see cpio(5).
const (
	headerSize   = 110
	nameSizeFrom = 94 // the length of the name, in 8 hexadecimal digits
	trailerName  = "TRAILER!!!\x00"
)

// parseImage reads a cpio archive. The contents of the files are parts of data.
func parseImage(data []byte) ([]fleet.NodeFile, error) {
	var files []fleet.NodeFile
	for len(data) >= headerSize {
		// The library takes the end of the data for the trailer, and allocates a name of any length.
		if n, err := strconv.ParseUint(string(data[nameSizeFrom:nameSizeFrom+8]), 16, 32); err != nil ||
			n > uint64(len(data)) {
			break
		}
		if bytes.HasPrefix(data[headerSize:], []byte(trailerName)) {
			return files, nil
		}
		r, err := cpio.Newc.Reader(bytes.NewReader(data)).ReadRecord()
		end := r.FilePos + int64(r.FileSize)
		if err != nil || end > int64(len(data)) {
			break
		}
		if f := fileOf(r.Info, data[r.FilePos:end]); f.Path != "/" {
			files = append(files, f)
		}
		data = data[min((end+3)&^3, int64(len(data))):]
	}
	return nil, errDamaged
}

// typeSpecial is a device, socket or pipe, which no overlay of Samara has.
const typeSpecial fleet.FileType = "special file"

func fileOf(info cpio.Info, content []byte) fleet.NodeFile {
	f := fleet.NodeFile{
		Path:  path.Join("/", info.Name),
		Mode:  fleet.Permissions(info.Mode & 0o7777),
		Owner: strconv.FormatUint(info.UID, 10),
		Group: strconv.FormatUint(info.GID, 10),
	}
	switch info.Mode & cpio.S_IFMT {
	case cpio.S_IFDIR:
		f.Type = fleet.TypeDirectory
	case cpio.S_IFLNK:
		f.Type, f.Target = fleet.TypeLink, string(content)
	case cpio.S_IFREG:
		if f.Content = content; len(content) > 0 {
			f.Digest = sha256.Sum256(content)
		}
	default:
		f.Type = typeSpecial
	}
	return f
}
