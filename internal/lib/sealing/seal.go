// Package sealing encrypts the secrets of the replicated state. Only controllers have the key, or need this code.
package sealing

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"errors"
	"fmt"
)

// sealKeyLength is the length of a key for Seal in bytes: AES-256.
const sealKeyLength = 32

// sealPrefix begins what Seal returns.
var sealPrefix = []byte("samara-sealed-1\x00")

// ErrSealed means that a secret cannot be decrypted with this controller's seal key.
var ErrSealed = errors.New("cannot be unsealed")

// NewSealKey returns a random key for Seal.
func NewSealKey() []byte {
	key := make([]byte, sealKeyLength)
	_, _ = rand.Read(key) // never fails since Go 1.24
	return key
}

// The purposes for which secrets of the state are sealed.
const (
	AboutCAKey      = "ca-key"
	AboutHostKeys   = "host-key-seed"
	AboutKubernetes = "kubernetes-token"
	AboutSecretFile = "secret "      // and the path
	AboutNodeSecret = "node secret " // and the path; without the node, which a rename changes
)

// Seal encrypts a secret for the replicated state. Each controller has the key in a file, so that the state alone, such as a
// stolen backup, does not reveal the secret. Unseal needs the same purpose, such as "ca-key".
func Seal(key, secret []byte, purpose string) ([]byte, error) {
	aead, err := newCipher(key)
	if err != nil {
		return nil, fmt.Errorf("seal %s: %w", purpose, err)
	}
	return aead.Seal(bytes.Clone(sealPrefix), nil, secret, []byte(purpose)), nil
}

// Unseal decrypts a secret of Seal. Its errors wrap ErrSealed.
func Unseal(key, b []byte, purpose string) ([]byte, error) {
	aead, err := newCipher(key)
	if err != nil {
		return nil, fmt.Errorf("%s %w: %w", purpose, ErrSealed, err)
	}
	sealed, ok := bytes.CutPrefix(b, sealPrefix)
	if !ok {
		return nil, fmt.Errorf("%s %w: it is not encrypted", purpose, ErrSealed)
	}
	secret, err := aead.Open(nil, nil, sealed, []byte(purpose))
	if err != nil {
		return nil, fmt.Errorf("%s %w: keys/seal.key is not this cluster's; copy it from another controller", purpose, ErrSealed)
	}
	return secret, nil
}

// newCipher returns AES-256-GCM that puts a random nonce before what it encrypts.
func newCipher(key []byte) (cipher.AEAD, error) {
	if len(key) != sealKeyLength {
		return nil, fmt.Errorf("key of %d bytes, want %d", len(key), sealKeyLength)
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}
