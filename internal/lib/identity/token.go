package identity

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// NewID returns a random id of 16 hexadecimal digits, such as that of a boot.
func NewID() string {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never fails since Go 1.24
	return hex.EncodeToString(b[:])
}

// NewRequestID returns an id for an entry of the log.
func NewRequestID() string { return NewID() + NewID() }

// IsID reports whether text has the form of NewID.
func IsID(text string) bool {
	return len(text) == 16 && strings.Trim(text, "0123456789abcdef") == ""
}

// A JoinToken lets one machine become a controller. It pins the cluster's authority, and has a secret of which the state
// stores the hash.
type JoinToken struct {
	Pin    string // of the cluster's authority; see Pin
	ID     string // in the state: 16 hexadecimal digits
	Secret string // 32 hexadecimal digits
}

const joinPrefix = "samara-join"

// ErrJoinToken means that a text is no join token.
var ErrJoinToken = errors.New("not a join token")

// NewJoinToken creates a token for the cluster whose authority has that pin.
func NewJoinToken(pin string) JoinToken {
	var secret [16]byte
	_, _ = rand.Read(secret[:])
	return JoinToken{Pin: pin, ID: NewID(), Secret: hex.EncodeToString(secret[:])}
}

// Encode returns the token as one word, for people to copy.
func (t JoinToken) Encode() string {
	return strings.Join([]string{joinPrefix, t.Pin, t.ID, t.Secret}, ".")
}

// String hides the secret.
func (t JoinToken) String() string { return "join token " + t.ID }

// SecretHash returns what the state stores of the secret.
func (t JoinToken) SecretHash() fleet.Digest { return sha256.Sum256([]byte(t.Secret)) }

// ParseJoinToken reads the result of Encode. Its errors wrap ErrJoinToken and do not repeat the text.
func ParseJoinToken(text string) (JoinToken, error) {
	parts := strings.Split(strings.TrimSpace(text), ".")
	if len(parts) != 4 || parts[0] != joinPrefix {
		return JoinToken{}, fmt.Errorf("%w: want the word that samara controller token prints, %s.….….…", ErrJoinToken, joinPrefix)
	}
	for i, digits := range map[int]int{1: 64, 2: 16, 3: 32} {
		if len(parts[i]) != digits || strings.Trim(parts[i], "0123456789abcdef") != "" {
			return JoinToken{}, fmt.Errorf("%w: part %d of 4 is not %d hexadecimal digits; was it cut off when it was copied?", ErrJoinToken, i+1, digits)
		}
	}
	return JoinToken{Pin: parts[1], ID: parts[2], Secret: parts[3]}, nil
}

// JWTExpiry returns the claim exp of a token that is a JWT (RFC 7519), or the zero time.
func JWTExpiry(token string) time.Time {
	_, rest, _ := strings.Cut(token, ".")
	payload, _, _ := strings.Cut(rest, ".")
	text, _ := base64.RawURLEncoding.DecodeString(payload) // another kind of token has no claims
	var claims struct{ Exp int64 }
	if json.Unmarshal(text, &claims) != nil || claims.Exp == 0 {
		return time.Time{}
	}
	return time.Unix(claims.Exp, 0).UTC()
}
