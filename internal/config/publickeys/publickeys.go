// Package publickeys reads SSH public keys as people send them, and returns lines for authorized_keys.
package publickeys

import (
	"encoding/base64"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/crypto/ssh"
)

var (
	// keyLine matches a line of authorized_keys up to the end of its key type: see sshd(8).
	keyLine = regexp.MustCompile(`^(?:((?:[^\s"]|"(?:[^"\\]|\\.)*")+)\s+)??` +
		`((?:ssh|ecdsa|sk|webauthn)-[\w@.-]+)(?:\s|$)`)
	// option matches how the options of sshd(8) begin.
	option = regexp.MustCompile(`^(?i:[\w-]+="|no-[\w-]+|restrict|cert-authority|pty|user-rc|` +
		`(?:agent|port|x11)-forwarding|(?:verify|touch)-required)`)
	keyData   = regexp.MustCompile(`^[A-Za-z0-9+/=]+$`)
	mailQuote = regexp.MustCompile(`^[>\s]+`)
)

// maxFolds bounds the pieces of one key. An RSA key of 16,384 bits has 44 lines of 64 characters.
const maxFolds = 256

// A parser is the state of one Parse.
type parser struct {
	lines    []string
	next     int // the index of the next line, which is the number of the present one
	warnings []string
}

// Parse returns the keys in a text, and what it converted. The text has lines of authorized_keys, which a mail
// program may have folded or quoted, or keys in the format of RFC 4716, or it is a key file of PuTTY.
// No error quotes the text.
func Parse(text string) (keys, warnings []string, err error) {
	p := &parser{}
	for line := range strings.Lines(strings.ReplaceAll(text, "\u00a0", " ")) {
		p.lines = append(p.lines, strings.TrimSpace(mailQuote.ReplaceAllString(line, "")))
	}
	for p.next < len(p.lines) {
		line := p.take()
		start := p.next
		var key string
		switch {
		case line == "" || line[0] == '#':
			continue
		case strings.Contains(line, "PRIVATE KEY"):
			return nil, nil, errors.New("this is a private key; use the .pub file next to it")
		case strings.Contains(line, "BEGIN SSH2 PUBLIC KEY"):
			key, err = p.rfc4716()
		case strings.HasPrefix(line, "PuTTY-User-Key-File-"):
			key, err = p.putty()
		case strings.HasPrefix(line, "-----BEGIN "):
			err = errors.New("this is a PEM file, not an SSH key; use the .pub file that ssh-keygen made")
		default:
			if key, err = p.openSSH(line); err == nil && hasSecondKey(key) {
				err = errors.New("a second key follows in the same line, where sshd would ignore it; " +
					"put each key on a line of its own")
			}
		}
		if err != nil {
			return nil, nil, fmt.Errorf("line %d: %w", start, err)
		}
		keys = append(keys, key)
	}
	if len(keys) == 0 {
		return nil, nil, errors.New("no key in this file")
	}
	return keys, p.warnings, nil
}

// peek returns the next line; "" at the end.
func (p *parser) peek() string {
	if p.next < len(p.lines) {
		return p.lines[p.next]
	}
	return ""
}

func (p *parser) take() string {
	line := p.peek()
	p.next++
	return line
}

func (p *parser) warn(line int, text string) {
	p.warnings = append(p.warnings, fmt.Sprintf("line %d: %s", line, text))
}

var errDamaged = errors.New("the key is cut short or damaged; ask for the .pub file as an attachment")

// openSSH reads the key that begins in a line.
func (p *parser) openSSH(line string) (string, error) {
	m := keyLine.FindStringSubmatch(line)
	if m == nil || m[1] != "" && !option.MatchString(m[1]) {
		return "", errors.New(`want a key such as "ssh-ed25519 AAAA… comment"; remove other text, or put # before it`)
	}
	start, keyType := p.next, m[2]
	words := strings.Fields(line[len(m[0]):])
	if len(words) > 0 && typeOf(words[0]) == keyType {
		if len(words) == 1 && isComment(p.peek()) {
			p.warn(start, "the next line is taken as the comment of this key")
			return line + " " + p.take(), nil
		}
		return line, nil
	}
	// No prefix of a key is a key, so it ends with the first piece that makes it valid.
	data, rest := "", words
	for range maxFolds {
		if len(rest) == 0 {
			rest = strings.Fields(p.take())
		}
		if len(rest) == 0 || !keyData.MatchString(rest[0]) {
			break
		}
		if data, rest = data+rest[0], rest[1:]; typeOf(data) == keyType {
			if len(rest) == 0 && isComment(p.peek()) {
				rest = []string{p.take()}
			}
			p.warn(start, "the key was folded over several lines, and is joined again")
			return strings.Join(slices.Concat([]string{strings.TrimSpace(m[0]), data}, rest), " "), nil
		}
	}
	// Every key begins with the length of its type. What is too short for that is a stand-in, not a damaged key.
	if p.next = start; len(words) > 1 && len(words[0]) <= len("AAAA") {
		p.warn(start, "this is not a valid key, and sshd will ignore it")
		return line, nil
	}
	return "", errDamaged
}

// hasSecondKey reports whether the comment of a key has another key. cat joins two files so if the first one lacks
// its last line end.
func hasSecondKey(line string) bool {
	words := strings.Fields(line[len(keyLine.FindString(line)):])
	return len(words) > 1 && slices.ContainsFunc(words[1:], func(word string) bool { return typeOf(word) != "" })
}

// isComment reports whether a line after a key without a comment is that comment, such as root@head.
func isComment(line string) bool {
	return strings.Contains(line, "@") && !strings.ContainsAny(line, " \t\"#") && !keyLine.MatchString(line)
}

// typeOf returns the type of the key that base64 encodes; "" if that is no whole key.
func typeOf(encoded string) string {
	blob, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil {
		return ""
	}
	if key, err := ssh.ParsePublicKey(blob); err == nil {
		return key.Type()
	}
	// A type that is newer than the library, with its one field. Whether sshd knows it is sshd's to say.
	var newer struct{ Type, Key string }
	if ssh.Unmarshal(blob, &newer) != nil || slices.Contains(knownTypes, newer.Type) ||
		strings.Contains(newer.Type, "-cert-") || !keyLine.MatchString(newer.Type) {
		return ""
	}
	return newer.Type
}

var knownTypes = []string{
	ssh.KeyAlgoRSA, "ssh-dss", ssh.KeyAlgoECDSA256, ssh.KeyAlgoECDSA384, ssh.KeyAlgoECDSA521, ssh.KeyAlgoED25519,
	ssh.KeyAlgoSKECDSA256, ssh.KeyAlgoSKED25519,
}

// rfc4716 reads the rest of a key in the format of RFC 4716, which PuTTYgen saves as "public key": headers,
// which a backslash continues, and then base64.
func (p *parser) rfc4716() (string, error) {
	var data strings.Builder
	comment := ""
	for p.next < len(p.lines) {
		line := p.take()
		if strings.Contains(line, "END SSH2 PUBLIC KEY") {
			return authorizedLine(data.String(), comment)
		}
		for folds := 0; strings.HasSuffix(line, `\`) && folds < maxFolds; folds++ {
			line = strings.TrimSuffix(line, `\`) + p.take()
		}
		if tag, value, isHeader := strings.Cut(line, ":"); !isHeader {
			data.WriteString(line)
		} else if strings.EqualFold(tag, "Comment") {
			comment = strings.Trim(value, ` "`)
		}
	}
	return "", errDamaged
}

// putty reads the public half of a .ppk file, which is never encrypted: see appendix C of PuTTY's manual.
func (p *parser) putty() (string, error) {
	start, comment := p.next, ""
	for p.next < len(p.lines) {
		switch tag, value, _ := strings.Cut(p.take(), ": "); tag {
		case "Comment":
			comment = value
		case "Public-Lines":
			count, err := strconv.Atoi(value)
			if err != nil || count < 0 || count > len(p.lines)-p.next {
				return "", errDamaged
			}
			data := strings.Join(p.lines[p.next:p.next+count], "")
			p.warn(start, "this file of PuTTY also has the private key; only the public key is taken")
			p.next = len(p.lines)
			return authorizedLine(data, comment)
		}
	}
	return "", errDamaged
}

func authorizedLine(data, comment string) (string, error) {
	keyType := typeOf(data)
	if keyType == "" {
		return "", errDamaged
	}
	return strings.TrimSpace(keyType + " " + data + " " + comment), nil
}
