// Package jsonhash gives a value a short name that changes whenever the value does.
package jsonhash

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
)

// Of returns the first bytes of the SHA-256 of a value's JSON, in hexadecimal. The value must have only what JSON can
// always encode, such as texts and integers.
func Of(value any, bytes int) string {
	text, _ := json.Marshal(value)
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:bytes])
}
