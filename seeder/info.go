package seeder

import (
	"bufio"
	"bytes"
	"crypto/sha1"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"

	"github.com/anacrolix/torrent/bencode"
	"github.com/anacrolix/torrent/metainfo"

	"github.com/samara-hpc/samara/fleet"
)

// A Hash is the SHA-1 of an info dictionary, which identifies a torrent.
type Hash [sha1.Size]byte

// String returns 40 hexadecimal digits.
func (h Hash) String() string { return hex.EncodeToString(h[:]) }

// InfoHash returns the hash of a bencoded info dictionary.
func InfoHash(info []byte) Hash { return sha1.Sum(info) }

// Limits of an info dictionary. MaxInfo suffices for 400 GiB; it must fit into fleet.MaxAgentResponse in base64.
const (
	MaxInfo        = 2 << 20 // bytes
	MinPieceLength = 64 << 10
	MaxPieceLength = 16 << 20
)

// ErrInfo is the reason of errors about an info dictionary.
var ErrInfo = errors.New("bad info dictionary")

// An Info describes a blob: an info dictionary with one private file, whose name is the blob's SHA-256.
type Info struct {
	Digest      fleet.Digest
	Size        int64  // bytes
	PieceLength int64  // bytes of every piece but the last
	Sums        []byte // concatenated SHA-1 sums of the pieces
}

func (i Info) Pieces() int { return len(i.Sums) / sha1.Size }

// Sum returns the SHA-1 of a piece.
func (i Info) Sum(piece int) [sha1.Size]byte {
	return [sha1.Size]byte(i.Sums[piece*sha1.Size:])
}

// Bounds returns the offset and length of a piece in bytes.
func (i Info) Bounds(piece int) (offset, length int64) {
	offset = int64(piece) * i.PieceLength
	return offset, min(i.PieceLength, i.Size-offset)
}

// PieceLength returns the piece length for a blob of size bytes: about a 2000th, a power of two between 256 KiB and 4
// MiB. Smaller pieces spread faster, larger ones need less bookkeeping.
func PieceLength(size int64) int64 {
	const mib, gib = 1 << 20, 1 << 30
	switch {
	case size <= gib/2:
		return mib / 4
	case size < gib:
		return mib / 2
	case size <= 2*gib:
		return mib
	case size < 8*gib:
		return 2 * mib
	default:
		return 4 * mib
	}
}

// MakeInfo reads a blob of size bytes from r and returns its bencoded info dictionary. Equal blobs have equal
// dictionaries. It fails if r holds fewer or more bytes.
func MakeInfo(r io.Reader, size int64) ([]byte, error) {
	if size <= 0 {
		return nil, fmt.Errorf("making a torrent: %d bytes cannot be seeded: a blob needs at least one", size)
	}
	i := Info{Size: size, PieceLength: PieceLength(size)}
	pieces := (size + i.PieceLength - 1) / i.PieceLength
	if pieces*sha1.Size > MaxInfo-256 {
		return nil, fmt.Errorf("making a torrent: %d bytes are too many: at most %d can be seeded as one blob",
			size, (MaxInfo-256)/sha1.Size*i.PieceLength)
	}
	whole := sha256.New()
	in := &io.LimitedReader{R: bufio.NewReaderSize(r, 1<<20), N: size + 1}
	var err error
	i.Sums, err = metainfo.GeneratePieces(io.TeeReader(in, whole), i.PieceLength, make([]byte, 0, (pieces+1)*sha1.Size))
	switch got := size + 1 - in.N; {
	case err != nil:
		return nil, fmt.Errorf("making a torrent: reading the blob: %w", err)
	case got < size:
		return nil, fmt.Errorf("making a torrent: reading the blob: it ends after %d of its %d bytes: %w", got, size, io.ErrUnexpectedEOF)
	case got > size:
		return nil, fmt.Errorf("making a torrent: the blob is longer than the %d bytes it should have", size)
	}
	whole.Sum(i.Digest[:0])
	return i.encode(), nil
}

// Encode returns what MakeInfo does, for a caller that has hashed the blob itself. Its errors are those of ParseInfo.
func (i Info) Encode() ([]byte, error) {
	info := i.encode()
	if _, err := ParseInfo(info); err != nil {
		return nil, err
	}
	return info, nil
}

// encode returns the only form that ParseInfo accepts.
func (i Info) encode() []byte {
	private := true
	return bencode.MustMarshal(metainfo.Info{Name: i.Digest.String(), Length: i.Size, PieceLength: i.PieceLength, Pieces: i.Sums, Private: &private})
}

// ParseInfo parses an info dictionary that MakeInfo wrote. It accepts no other form, so that no dictionary of another
// origin reaches the BitTorrent library. Its errors are ErrInfo.
func ParseInfo(info []byte) (Info, error) {
	i, err := parseInfo(info)
	if err != nil {
		return Info{}, fmt.Errorf("%w: %w", ErrInfo, err)
	}
	return i, nil
}

func parseInfo(info []byte) (Info, error) {
	if len(info) > MaxInfo {
		return Info{}, fmt.Errorf("it has %d bytes: at most %d are allowed", len(info), MaxInfo)
	}
	var parsed metainfo.Info
	if err := bencode.Unmarshal(info, &parsed); err != nil {
		return Info{}, err
	}
	i := Info{Size: parsed.Length, PieceLength: parsed.PieceLength, Sums: parsed.Pieces}
	var err error
	if i.Digest, err = fleet.ParseDigest(parsed.Name); err != nil {
		return Info{}, fmt.Errorf("its file's name: %w", err)
	}
	if i.PieceLength < MinPieceLength || i.PieceLength > MaxPieceLength || i.PieceLength&(i.PieceLength-1) != 0 {
		return Info{}, fmt.Errorf("its piece length is %d: want a power of two between %d and %d", i.PieceLength, MinPieceLength, MaxPieceLength)
	}
	if i.Size <= 0 || int64(len(i.Sums)) != ((i.Size-1)/i.PieceLength+1)*sha1.Size {
		return Info{}, fmt.Errorf("its %d bytes of piece sums do not fit %d bytes in pieces of %d", len(i.Sums), i.Size, i.PieceLength)
	}
	if !bytes.Equal(i.encode(), info) {
		return Info{}, errors.New("it is not a single private file as this version writes it")
	}
	return i, nil
}

// parseInfoOf is ParseInfo for an info dictionary that must describe blob.
func parseInfoOf(info []byte, blob fleet.Blob) (Info, error) {
	i, err := ParseInfo(info)
	if err != nil {
		return Info{}, err
	}
	if i.Digest != blob.Digest || i.Size != blob.Size {
		return Info{}, fmt.Errorf("%w: it describes blob %s of %d bytes, not %s of %d", ErrInfo,
			i.Digest.Short(), i.Size, blob.Digest.Short(), blob.Size)
	}
	return i, nil
}
