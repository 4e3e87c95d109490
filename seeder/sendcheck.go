package seeder

import (
	"fmt"
	"io"
	"sync/atomic"
)

// A verifiedBlob verifies every piece of a blob before a Server sends it, and again for every further copy: a file can
// be damaged at any time. Its methods are safe for concurrent use.
type verifiedBlob struct {
	info          Info
	data          *blobData
	reportCorrupt func(off int64) error // nil if the blob has no such method
	verifier      atomic.Pointer[pieceVerifier]
	hashers       chan struct{}   // has a value for each piece that the server is hashing
	credit        []atomic.Int64  // by piece: bytes that may be sent before its next verification
	passed        []atomic.Uint32 // by piece: how often it was found intact
	pieceLocks    []chan struct{} // by piece, modulo the length
	resets        atomic.Uint32
}

func newVerifiedBlob(i Info, blob io.ReaderAt, hashers chan struct{}) *verifiedBlob {
	s := &verifiedBlob{
		info:       i,
		data:       newBlobData(blob),
		hashers:    hashers,
		credit:     make([]atomic.Int64, i.Pieces()),
		passed:     make([]atomic.Uint32, i.Pieces()),
		pieceLocks: make([]chan struct{}, min(i.Pieces(), 256)),
	}
	s.verifier.Store(new(pieceVerifier(i.verifySHA1)))
	if m, ok := blob.(interface{ ReportCorrupt(off int64) error }); ok {
		s.reportCorrupt = m.ReportCorrupt
	}
	for n := range s.pieceLocks {
		s.pieceLocks[n] = make(chan struct{}, 1)
	}
	return s
}

// verified reports whether a piece was verified, and not sent completely since.
func (s *verifiedBlob) verified(piece int) bool { return s.credit[piece].Load() > 0 }

// countSent records that bytes of a piece were sent.
func (s *verifiedBlob) countSent(piece int, bytes int64) { s.credit[piece].Add(-bytes) }

// verify compares a piece with its sum, unless it is verified. It returns false without an error if gone is closed
// first.
func (s *verifiedBlob) verify(piece int, gone <-chan struct{}) (bool, error) {
	return s.hashUntil(piece, func() bool { return s.verified(piece) }, gone)
}

// verifyLater returns a function that verifies a piece for its next copy. The function does nothing if the piece has
// passed in the meantime. That copy may be sent already, and a new result would vouch for a copy at any later time.
func (s *verifiedBlob) verifyLater(piece int, gone <-chan struct{}) func() error {
	before := s.passed[piece].Load()
	done := func() bool { return s.verified(piece) || s.passed[piece].Load() != before }
	return func() error {
		_, err := s.hashUntil(piece, done, gone)
		return err
	}
}

// hashUntil hashes a piece until done reports true. It returns false without an error if gone is closed first.
func (s *verifiedBlob) hashUntil(piece int, done func() bool, gone <-chan struct{}) (bool, error) {
	if done() {
		return true, nil
	}
	// one goroutine hashes a piece, others wait for it
	turn := s.pieceLocks[piece%len(s.pieceLocks)]
	select {
	case turn <- struct{}{}:
		defer func() { <-turn }()
	case <-gone:
		return false, nil
	}
	for !done() {
		select {
		case s.hashers <- struct{}{}:
			err := s.hashPiece(piece)
			<-s.hashers
			if err != nil {
				return false, err
			}
		case <-gone:
			return false, nil
		}
	}
	return true, nil
}

func (s *verifiedBlob) hashPiece(piece int) error {
	resets, verify := s.resets.Load(), *s.verifier.Load()
	start, length := s.info.Bounds(piece)
	if err := s.data.inspect(start, length, func(b []byte) error { return verify(piece, b) }); err != nil {
		if s.reportCorrupt != nil {
			err = fmt.Errorf("%w: %w", err, s.reportCorrupt(start))
		}
		return err
	}
	s.credit[piece].Store(length)
	s.passed[piece].Add(1)
	if s.resets.Load() != resets {
		s.credit[piece].Store(0) // reset was called meanwhile
	}
	return nil
}

// reset makes verify compare every piece again.
func (s *verifiedBlob) reset() {
	s.resets.Add(1)
	for n := range s.credit {
		s.credit[n].Store(0)
	}
}
