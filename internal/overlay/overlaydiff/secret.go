package overlaydiff

import (
	"bytes"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
)

// private reports whether a node keeps v from some of its users: by its mode, by that of a directory of the overlay
// above it, or since it is in a home directory. Git records no such modes, so looksSecret is asked of all other files.
func (v version) private() bool {
	if v.of == nil {
		return false
	}
	if v.Mode != 0 && v.Mode&0o004 == 0 || strings.HasPrefix(v.Path, "/root/") || strings.HasPrefix(v.Path, "/home/") {
		return true
	}
	for dir := path.Dir(v.Path); dir != "/"; dir = path.Dir(dir) {
		if d, ok := v.of.merged.File(dir); ok && d.Type == fleet.TypeDirectory && d.Mode != 0 && d.Mode&0o001 == 0 {
			return true
		}
	}
	return false
}

// secretWords are how the names of settings and files with secrets end.
const secretWords = `(?:pass(?:word|wd|phrase)?|pwd?|psk|secret|token|authtok|credentials?|community|` +
	`(?:api|access|auth|private|secret|license|preshared)[-_]?key)`

var (
	// secretName matches the names of files that are a secret as a whole, in lower case.
	secretName = regexp.MustCompile(`(?:^g?shadow-?|[._-]key|^key|keytab|keyring|\.keys|netrc|` + secretWords + `s?)$`)

	// secretText matches what is a secret wherever it stands, in lower case.
	secretText = regexp.MustCompile(strings.Join([]string{
		`private key(?: block)?-----`, `age-secret-key-`, `putty-user-key-file`, `begin openvpn static key`,
		`\$(?:1|2[abxy]?|5|6|7|g?y|apr1|argon2\w*)\$[\w./$=,+]{16}`, `grub\.pbkdf2\.`, `\{s?sha\d*\}`, // password hashes
		`://[^\s/:@]*:[^\s/@{]+@`,                      // a password in a URL
		`(?:bearer|authorization: basic) [\w.~+/-]{8}`, // RFC 6750, RFC 7617
	}, "|"))

	// secretSetting matches a setting for a secret in lower case, and captures the first word of its value. Name and
	// value are joined by = or :, or by blanks in an option, in netrc(5) and at the start of a line.
	secretSetting = regexp.MustCompile(`(?m)(?:` + secretWords + `["']?[ \t]*[=:]|` +
		`(?:--[\w-]*|^[ \t]*[\w.-]*|login \S+ )` + secretWords + `[ \t])[ \t]*["']?([^\s"']*)`)

	// noSecret matches values of such settings that are none: switches, what a template inserts, the sources of
	// nsswitch.conf(5), the controls of pam.conf(5), and the passes of fsck.
	noSecret = regexp.MustCompile(`^(?:\{\{.*|\[\w+=.*|(?:yes|no|true|false|on|off|none|files|compat|sss|systemd|` +
		`required|requisite|sufficient|optional|include|substack|\d),?)$`)
)

// suspectLines returns the lines in which secretText or secretSetting can match. Regular expressions take a second for
// each megabyte, which few lines are worth.
func suspectLines(content []byte) (suspect []byte) {
	hints := bytes.Fields([]byte(
		"pass pw psk secret tok credential community key $ pbkdf2 sha :// bearer authorization"))
	for line := range bytes.Lines(content) {
		if slices.ContainsFunc(hints, func(hint []byte) bool { return bytes.Contains(line, hint) }) {
			suspect = append(suspect, line...)
		}
	}
	return suspect
}

// looksSecret reports whether the name or the content of a file suggests that it holds a key, a password or a token.
// It errs on the side of yes, and cannot recognize every secret.
func looksSecret(file string, content []byte) bool {
	name := strings.ToLower(path.Base(strings.TrimSuffix(file, fleet.TemplateSuffix)))
	if name != "passwd" && secretName.MatchString(name) {
		return true
	}
	content = suspectLines(bytes.ToLower(content))
	if secretText.Match(content) {
		return true
	}
	for _, setting := range secretSetting.FindAllSubmatch(content, -1) {
		if !noSecret.Match(setting[1]) {
			return true
		}
	}
	return false
}
