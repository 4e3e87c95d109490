package identity

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

func TestJoinTokens(t *testing.T) {
	token := NewJoinToken(strings.Repeat("ab", 32))
	if got, err := ParseJoinToken(" " + token.Encode() + "\n"); err != nil || got != token {
		t.Errorf("got %+v, %v, want %+v", got, err, token)
	}
	if shown := fmt.Sprintf("%v %s", token, token); strings.Contains(shown, token.Secret) {
		t.Errorf("a printed token shows its secret: %s", shown)
	}
	if NewJoinToken(token.Pin).SecretHash() == token.SecretHash() {
		t.Error("two tokens have one secret")
	}
	for _, word := range []string{"", "samara-join", token.Encode()[1:], token.Encode()[:len(token.Encode())-1], token.Encode() + ".x",
		strings.Replace(token.Encode(), token.ID, "../../../etc/pass", 1)} {
		_, err := ParseJoinToken(word)
		if !errors.Is(err, ErrJoinToken) {
			t.Errorf("%q: got %v, want %v", word, err, ErrJoinToken)
		}
		if err != nil && strings.Contains(err.Error(), token.Secret[:8]) {
			t.Errorf("the error repeats the secret: %v", err)
		}
	}
}
