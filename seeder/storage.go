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
		Piece: func(p metainfo.Piece) storage.PieceImpl {
			start, _ := d.info.Bounds(p.Index())
			return filePiece{d, p.Index(), start}
		},
		Close: func() error {
			d.fileLock.Lock()
			defer d.fileLock.Unlock()
			d.closed = true
			return nil
		},
	}, nil
}

// A filePiece is the library's storage of a piece.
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

// unlessVerified calls write unless the piece is verified: verified bytes are mounted or being sent, and must not
// change. write must not wait for a peer.
func (p filePiece) unlessVerified(write func() error) error {
	p.d.fileLock.RLock()
	defer p.d.fileLock.RUnlock()
	if p.d.closed {
		return ErrDropped
	}
	p.d.pieceLocks[p.index].RLock()
	defer p.d.pieceLocks[p.index].RUnlock()
	if p.d.verified(p.index) {
		return nil
	}
	return write()
}

// store writes b at an offset of the piece, unless that is verified.
func (p filePiece) store(b []byte, begin int64) error {
	return p.unlessVerified(func() error { return p.d.write(b, p.start+begin) })
}

// withMapped lets write fill a part of the piece in place, if the file is mapped and the piece is not verified.
func (p filePiece) withMapped(begin, length int64, write func([]byte)) {
	_ = p.unlessVerified(func() error { // store reports the error
		p.d.data.withMapped(p.start+begin, length, write)
		return nil
	})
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
	d.have[piece], d.lastAsked[piece] = true, nil
	delete(d.senders, piece)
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
