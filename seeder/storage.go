package seeder

import (
	"context"
	"fmt"
	"time"

	"github.com/anacrolix/torrent/metainfo"
	"github.com/anacrolix/torrent/storage"
)

// OpenTorrent makes d the storage of its torrent.
func (d *Download) OpenTorrent(context.Context, *metainfo.Info, metainfo.Hash) (storage.TorrentImpl, error) {
	return storage.TorrentImpl{
		Piece: func(p metainfo.Piece) storage.PieceImpl { return d.piece(p.Index()) },
		Close: func() error {
			d.fileLock.Lock()
			defer d.fileLock.Unlock()
			d.closed = true
			return nil
		},
	}, nil
}

// piece returns the library's storage of a piece. A piece normally hashes itself. Once it was corrupt the library reads
// it too, to find out which peer sent the wrong block.
func (d *Download) piece(index int) storage.PieceImpl {
	start, _ := d.info.Bounds(index)
	p := filePiece{d, index, start}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.corrupt[index] {
		return p
	}
	return hashingPiece{p}
}

type filePiece struct {
	d     *Download
	index int
	start int64
}

// ReadAt reads from the file.
func (p filePiece) ReadAt(b []byte, off int64) (int, error) {
	if err := p.d.read(b, p.start+off); err != nil {
		return 0, err
	}
	return len(b), nil
}

func (d *Download) read(b []byte, off int64) error {
	d.fileLock.RLock()
	defer d.fileLock.RUnlock()
	if d.closed {
		return ErrDropped
	}
	return readFull(d.file, b, off)
}

func (d *Download) verified(piece int) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.have[piece]
}

// WriteAt writes a block, unless the piece is verified: verified bytes are mounted or being sent, and must not change.
func (p filePiece) WriteAt(b []byte, off int64) (int, error) {
	p.d.fileLock.RLock()
	defer p.d.fileLock.RUnlock()
	if p.d.closed {
		return 0, ErrDropped
	}
	p.d.pieceLocks[p.index].RLock()
	defer p.d.pieceLocks[p.index].RUnlock()
	if p.d.verified(p.index) {
		return len(b), nil
	}
	if err := p.d.write(b, p.start+off); err != nil {
		return 0, err
	}
	return len(b), nil
}

// write writes to the file, and fails the download if it cannot. The caller holds d.fileLock and the piece's lock.
func (d *Download) write(b []byte, off int64) error {
	if d.data.writeMapped(b, off) {
		return nil
	}
	_, err := d.file.WriteAt(b, off)
	if err != nil {
		err = fmt.Errorf("writing %d bytes at %d: %w", len(b), off, err)
		d.fail(err)
	}
	return err
}

// markVerified records a piece that was not verified before. The caller holds the piece's lock for writing.
func (d *Download) markVerified(piece int) {
	_, length := d.info.Bounds(piece)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.have[piece] = true
	d.notePiece(piece)
	d.bytes += length
	if d.missing == len(d.have) {
		d.first = time.Now()
	}
	if d.missing--; d.missing == 0 {
		close(d.complete)
	}
	close(d.changed)
	d.changed = make(chan struct{})
}

// MarkNotComplete records that the piece is corrupt. A verified piece stays verified.
func (p filePiece) MarkNotComplete() error {
	p.d.mu.Lock()
	defer p.d.mu.Unlock()
	p.d.corrupt[p.index] = true
	if p.d.have[p.index] {
		p.d.disputed[p.index] = struct{}{}
	}
	return nil
}

// Completion reports whether the piece is verified.
func (p filePiece) Completion() storage.Completion {
	p.d.mu.Lock()
	defer p.d.mu.Unlock()
	return storage.Completion{Ok: true, Complete: p.d.have[p.index]}
}
