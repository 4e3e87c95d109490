package redact

// This file finds secrets in text: those that are known, and those that have the form of one.

import (
	"regexp"
	"slices"
	"strings"
	"unicode"
)

const (
	secretName = `pass(?:word|wd|phrase)|secret|token|authtok`
	argument   = colours + `("[^"\n]*"|'[^'\n]*'|[^\s"',;&]+)`

	// colours matches the codes that may stand between a name and its value. Logs have a space or ^[ for their escape.
	colours = `(?:(?:\x1b|\^\[| )?\[[\d;]*m)*`
)

// forms match secrets. The only group of each is the secret.
var forms = []*regexp.Regexp{
	regexp.MustCompile(`(?s)-----BEGIN [A-Z ]*PRIVATE KEY-----(.*?)(?:-----END |$)`),
	regexp.MustCompile(`(\$(?:1|2[abxy]?|5|6|7|g?y)\$[\w./$=]{8,})`), // a password's hash, see crypt(5)
	regexp.MustCompile(`(?:://|iscsi:)([^/\s]+)@`),                   // a user and a password, also in dracut's netroot
	regexp.MustCompile(`(?i)(?:` + secretName + `|pass|pw|otp|key|sig|signature|credential)` + colours + `=` + argument),
	regexp.MustCompile(`(?i)(?:` + secretName + `|"auth)` + colours + `["']?: *` + argument),
	regexp.MustCompile(`(?i)(?:` + secretName + `) += +(.+)`), // in such files, a value may have spaces
	regexp.MustCompile(`(?i)(?:--[\w-]*(?:` + secretName + `|pass|creds)|\bbearer|\bbindpw|authorization: *basic) +` +
		argument),
	regexp.MustCompile(`(?:ipmitool .*?-P *|sshpass -p *|mysql\w* (?:.*? )?-p|curl (?:.*? )?(?:-u|--user) +)` + argument),
	regexp.MustCompile(`echo +(\S+:.*?) *\| *chpasswd`),
	regexp.MustCompile(`\b(eyJ[\w-]+\.[\w-]+\.[\w-]*)`),      // a JSON Web Token (RFC 7519)
	regexp.MustCompile(`user(?:name)?=[^\s,%]+%` + argument), // see mount.cifs(8)
	regexp.MustCompile(`systemd\.(?:setenv=\w+=|set_credential\w*=)("[^"\n]*"|\S+)`),
}

// longWord matches what could be a key in base64.
var longWord = regexp.MustCompile(`[\w+/-]{40,}=*`)

// knownSecrets are texts to search for, by their first minSecret bytes. Shorter ones count only as whole words.
type knownSecrets map[string][]knownSecret

type knownSecret struct {
	text  string
	shown int // bytes at its start that are not secret
	least int // bytes at its start by which it is recognized
}

func (known knownSecrets) add(secret knownSecret) {
	start := secret.text[:min(len(secret.text), minSecret)]
	known[start] = append(known[start], secret)
}

// find returns the spans of the known secrets in a text.
func (known knownSecrets) find(text string) (spans [][]int) {
	isInWord := func(at int) bool {
		return at >= 0 && at < len(text) && (unicode.IsLetter(rune(text[at])) || unicode.IsDigit(rune(text[at])))
	}
	isBorder := func(at int) bool { return !isInWord(at-1) || !isInWord(at) }
	for at := range len(text) {
		for end := at + 1; end < at+minSecret && end <= len(text) && isBorder(at); end++ {
			if isBorder(end) && known[text[at:end]] != nil {
				spans = append(spans, []int{at, end})
			}
		}
		if at+minSecret > len(text) {
			continue
		}
		for _, secret := range known[text[at:at+minSecret]] {
			n := 0
			for n < len(secret.text) && at+n < len(text) && text[at+n] == secret.text[n] {
				n++
			}
			if n >= secret.least {
				spans = append(spans, []int{at + secret.shown, at + n})
			}
		}
	}
	return spans
}

// remove returns text without the known secrets, and without what has the form of a secret. Both are found in the
// original text: a secret that is removed first could be a part of the name by which another one is recognized.
func (known knownSecrets) remove(text string) string {
	spans := known.find(text)
	if len(text) < minSecret {
		return replaceSpans(text, spans)
	}
	for _, form := range forms {
		for _, match := range form.FindAllStringSubmatchIndex(text, -1) {
			spans = append(spans, match[2:])
		}
	}
	for _, span := range longWord.FindAllStringIndex(text, -1) {
		parts := strings.FieldsFunc(text[span[0]:span[1]], func(r rune) bool { return strings.ContainsRune("/_-", r) })
		if slices.ContainsFunc(parts, looksRandom) {
			spans = append(spans, span)
		}
	}
	return replaceSpans(text, spans)
}

// replaceSpans returns text with Mark in the place of each span. Spans that overlap get one Mark.
func replaceSpans(text string, spans [][]int) string {
	slices.SortFunc(spans, slices.Compare)
	var cleaned strings.Builder
	end := 0
	for _, span := range spans {
		if span[0] >= end {
			cleaned.WriteString(text[end:span[0]] + Mark)
		}
		end = max(end, span[1])
	}
	return cleaned.String() + text[end:]
}

// looksRandom tells a part of base64 from a part of a long path, a name in camel case, and a digest in hex.
func looksRandom(part string) bool {
	count := func(is func(rune) bool) (n int) {
		for _, r := range part {
			if is(r) {
				n++
			}
		}
		return n
	}
	return len(part) >= 16 && 4*count(unicode.IsUpper) >= len(part) && count(unicode.IsLower) > 0
}
