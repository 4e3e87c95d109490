package nodefiles

import (
	"crypto/subtle"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/sealing"
	"github.com/samara-hpc/samara/internal/overlay"
)

// A SealKey encrypts and decrypts the secrets of nodes.
type SealKey []byte

// Seal encrypts the content of a secret.
func (k SealKey) Seal(path string, content []byte) (fleet.SealedContent, error) {
	sealed, err := sealing.Seal(k, content, sealing.AboutNodeSecret+path)
	return fleet.SealedContent{Sealed: sealed, Size: len(content)}, err
}

// Unseal decrypts the content of a secret.
func (k SealKey) Unseal(path string, c fleet.SealedContent) ([]byte, error) {
	return sealing.Unseal(k, c.Sealed, sealing.AboutNodeSecret+path)
}

// Equal reports whether a stored secret has a content.
func (k SealKey) Equal(path string, stored fleet.SealedContent, content []byte) bool {
	if stored.Size != len(content) {
		return false
	}
	plain, err := k.Unseal(path, stored)
	return err == nil && subtle.ConstantTimeCompare(plain, content) == 1
}

// ownSecrets returns the present secrets of a node. It decrypts those that have at least from bytes.
func (k SealKey) ownSecrets(n fleet.NodeSecrets, from int) (own overlay.OwnSecrets, err error) {
	own = make(overlay.OwnSecrets, len(n.Files))
	for _, f := range n.Files {
		switch {
		case f.Present.Size == 0:
		case f.Present.Size < from:
			own[f.Path] = nil
		default:
			if own[f.Path], err = k.Unseal(f.Path, f.Present); err != nil {
				return nil, err
			}
		}
	}
	return own, nil
}

// onlyOwnSecretsChanged reports whether the history has nothing but changes of the secrets of nodes after a revision.
func onlyOwnSecretsChanged(state fleet.State, since fleet.Revision) bool {
	for r := range state.Records() {
		if r.Revision <= since || !strings.HasPrefix(r.Kind, "node.secret.") {
			return r.Revision == since
		}
	}
	return false
}
