package publickeys

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rsa"
	"encoding/base64"
	"math/big"
	"slices"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"
)

func encode(t *testing.T, key any) string {
	t.Helper()
	public, err := ssh.NewPublicKey(key)
	if err != nil {
		t.Fatal(err)
	}
	return base64.StdEncoding.EncodeToString(public.Marshal())
}

// keys returns the base64 of a short and of a long key.
func keys(t *testing.T) (short, long string) {
	modulus := new(big.Int).SetBytes(bytes.Repeat([]byte{0xc5, 0x3b}, 192))
	return encode(t, ed25519.PublicKey(bytes.Repeat([]byte{7}, 32))), encode(t, &rsa.PublicKey{N: modulus, E: 65537})
}

func fold(text string, width int, with string) string {
	var lines []string
	for line := range slices.Chunk([]byte(text), width) {
		lines = append(lines, string(line))
	}
	return strings.Join(lines, with)
}

func TestKeysAsPeopleSendThem(t *testing.T) {
	short, long := keys(t)
	ed, rsa := "ssh-ed25519 "+short+" root@head", "ssh-rsa "+long+" mia@laptop"
	newer := "ssh-newer " + base64.StdEncoding.EncodeToString(ssh.Marshal(struct{ Type, Key string }{"ssh-newer", "key"}))
	restricted := `from="10.1.0.1",command="echo \"a  ssh-rsa b\"" ` + ed
	for about, c := range map[string]struct{ text, want, warning string }{
		"clean":              {"# admins\n\n" + rsa + "\n  " + ed + "  \n", rsa + "\n" + ed, ""},
		"options":            {restricted, restricted, ""},
		"a newer type":       {newer, newer, ""},
		"no comments":        {"ssh-rsa " + long + "\n" + ed, "ssh-rsa " + long + "\n" + ed, ""},
		"no-break spaces":    {strings.ReplaceAll(ed, " ", "\u00a0"), ed, ""},
		"folded":             {fold(rsa, 72, "\n") + "\n" + ed, rsa + "\n" + ed, "line 1: the key was folded"},
		"folded and quoted":  {"> " + fold(rsa, 72, "\n> "), rsa, "line 1: the key was folded"},
		"folded and joined":  {fold(rsa, 72, " "), rsa, "line 1: the key was folded"},
		"folded at blanks":   {strings.ReplaceAll(rsa, " ", "\n"), rsa, "line 1: the key was folded"},
		"the comment folded": {"ssh-ed25519 " + short + "\nroot@head", ed, "line 1: the next line is taken as the comment"},
		"RFC 4716": {"---- BEGIN SSH2 PUBLIC KEY ----\nSubject: mia\nComment: \"mia@\\\nlaptop\"\n" + fold(long, 70, "\n") +
			"\n---- END SSH2 PUBLIC KEY ----\n" + ed, rsa + "\n" + ed, ""},
		"PuTTY": {"PuTTY-User-Key-File-3: ssh-ed25519\nEncryption: none\nComment: root@head\nPublic-Lines: 2\n" +
			fold(short, 64, "\n") + "\nPrivate-Lines: 1\nAAAA\nPrivate-MAC: 00\n", ed,
			"line 1: this file of PuTTY also has the private key"},
		"a stand-in": {"ssh-rsa AAAA me\n" + ed, "ssh-rsa AAAA me\n" + ed, "line 1: this is not a valid key"},
	} {
		got, warnings, err := Parse(c.text)
		warning := strings.Join(warnings, "\n")
		if err != nil || strings.Join(got, "\n") != c.want || !strings.HasPrefix(warning, c.warning) || c.warning == "" &&
			warning != "" {
			t.Errorf("%s: got %q, %q, %v; want %q, %q", about, got, warning, err, c.want, c.warning)
		}
	}
}

func TestFaultyKeysNameLineAndCause(t *testing.T) {
	short, long := keys(t)
	ed := "ssh-ed25519 " + short + "\n"
	for about, c := range map[string]struct{ text, want string }{
		"nothing":             {"# none\n", "no key in this file"},
		"a private key":       {"-----BEGIN OPENSSH PRIVATE KEY-----\n", "this is a private key"},
		"PEM":                 {"-----BEGIN PUBLIC KEY-----\n", "line 1: this is a PEM file"},
		"cut short":           {ed + "ssh-rsa " + long[:400] + " mia\n" + ed, "line 2: the key is cut short"},
		"another type":        {"ssh-rsa " + short, "line 1: the key is cut short or damaged"},
		"two files joined":    {"ssh-rsa " + long + " mia@laptop" + ed, "line 1: a second key follows"},
		"two lines joined":    {ed + "ssh-rsa " + long + " " + ed, "line 2: a second key follows"},
		"a greeting":          {ed + "Best regards\n", "line 2: want a key such as"},
		"a label":             {"Key: " + ed, "line 1: want a key such as"},
		"options on the side": {ed + "from=\"mia@laptop\"\n" + ed, "line 2: want a key such as"},
		"RFC 4716 cut short":  {"---- BEGIN SSH2 PUBLIC KEY ----\n" + short, "line 1: the key is cut short"},
		"PuTTY cut short":     {"PuTTY-User-Key-File-2: ssh-rsa\nPublic-Lines: 6\nAAAA\n", "line 1: the key is cut short"},
	} {
		if got, _, err := Parse(c.text); err == nil || !strings.HasPrefix(err.Error(), c.want) {
			t.Errorf("%s: got %q, %v; want %s…", about, got, err, c.want)
		}
	}
}
