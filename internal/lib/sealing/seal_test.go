package sealing

import (
	"bytes"
	"errors"
	"testing"
)

func TestSealedSecrets(t *testing.T) {
	key, secret := NewSealKey(), []byte("-----BEGIN EC PRIVATE KEY-----")
	b, err := Seal(key, secret, "ca-key")
	if err != nil {
		t.Fatal(err)
	}
	if bytes.Contains(b, secret) {
		t.Errorf("not encrypted: %q", b)
	}
	if got, err := Unseal(key, b, "ca-key"); err != nil || !bytes.Equal(got, secret) {
		t.Errorf("unsealed: got %q, %v", got, err)
	}
	torn, flipped := b[:len(sealPrefix)+3], bytes.Clone(b)
	flipped[len(flipped)-1] ^= 1
	for name, c := range map[string]struct {
		key, b []byte
		about  string
	}{
		"another key":     {NewSealKey(), b, "ca-key"},
		"no key":          {nil, b, "ca-key"},
		"another purpose": {key, b, "mesh-key"},
		"never sealed":    {key, secret, "ca-key"},
		"torn":            {key, torn, "ca-key"},
		"flipped":         {key, flipped, "ca-key"},
	} {
		if got, err := Unseal(c.key, c.b, c.about); !errors.Is(err, ErrSealed) {
			t.Errorf("%s: got %q, %v, want %v", name, got, err, ErrSealed)
		}
	}
}
