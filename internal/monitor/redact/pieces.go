package redact

import "hash/maphash"

// A pieceSet knows which pieces of minSecret bytes the files of a bundle have. The forms of a secret are about twenty
// times as large as the secret, and each node can have some, so only those that may be in the files are kept.
type pieceSet struct {
	seed maphash.Seed
	seen []bool // by the hash of a piece
}

func newPieceSet(files []File) pieceSet {
	size := 1
	for _, f := range files {
		size += 2 * len(f.Content) // most places stay empty
	}
	return pieceSet{maphash.MakeSeed(), make([]bool, size)}
}

// place returns the place in seen of the piece with which a text begins.
func (s pieceSet) place(text string) uint64 {
	return maphash.String(s.seed, text[:minSecret]) % uint64(len(s.seen))
}

// add adds the pieces of a text.
func (s pieceSet) add(text string) {
	for ; len(text) >= minSecret; text = text[1:] {
		s.seen[s.place(text)] = true
	}
}

// mayHave returns true for every part of a text that was added, and false for most other texts.
func (s pieceSet) mayHave(text string) bool {
	for ; len(text) >= minSecret; text = text[1:] {
		if !s.seen[s.place(text)] {
			return false
		}
	}
	return true
}
