package overlay

// This file keeps the files that have secrets from the ordinary users of a node.
//
// A template that begins to read a secret is stored with a private mode, which needs nothing new in the log. Earlier
// releases have stored such templates without a mode. Of those, one that calls Secret is rendered as private. The
// others may include harmless files that users need, so they stay as they are, and the status names them.

import (
	"cmp"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// secretNames are the functions and fields that give a template a secret. IncludeFrom is none, since everybody can
// download an image.
var secretNames = []string{
	"Secret", "Include", "IncludeBlock", "SSHHostKey", ".Shadow", ".GShadow", ".KubernetesPassword", ".Password",
}

// bmcPassword is the key of SecretUse.reads for the password of a BMC.
const bmcPassword = ".Password "

// actionToken matches the strings, comments, operands and operators in an action of a template, and its end. An operand
// or a closing parenthesis has the fields that follow it. A planner may send templates, and unlike the parser of
// templates, this takes linear time.
var actionToken = regexp.MustCompile(
	`(?s)"(?:\\.|[^"\\])*"?|` + "`[^`]*`?" + `|'\\?.'|/\*.*?(?:\*/|$)|[\w.$)][\w.]*|:?=|[(|]|}}`)

// nameInToken matches the names in a token that is an operand.
var nameInToken = regexp.MustCompile(`[.$]?\w+`)

// publicKeys matches the paths of files with public keys, and of those in a directory of such files.
var publicKeys = regexp.MustCompile(`\.pub$|(^|[/._-])(authorized_keys|known_hosts)2?(\.d)?(/|$)`)

// A SecretUse is what the text of a template shows about the secrets that it reads.
type SecretUse struct {
	reads       map[string]bool // secretNames, each with its argument if that is a string
	callsSecret bool
	namesFiles  bool // it calls file
}

// SecretUseOf returns that of a file of an overlay. Account files and public keys do not count as secrets.
func SecretUseOf(f fleet.OverlayFile, content []byte) SecretUse {
	if !f.IsTemplate() {
		return SecretUse{}
	}
	tokens := actionTokens(string(content))
	use := SecretUse{reads: map[string]bool{}, namesFiles: slices.Contains(tokens, "file")}
	if isPublic(strings.TrimSuffix(f.Path, fleet.TemplateSuffix)) && !use.namesFiles {
		return SecretUse{}
	}
	if writesPassword(tokens) {
		use.reads[bmcPassword] = true
	}
	for i, token := range tokens {
		if strings.ContainsAny(token[:1], "\"`'/") { // a string or a comment
			continue
		}
		argument := ""
		if i+1 < len(tokens) && strings.ContainsAny(tokens[i+1][:1], "\"`") {
			argument = strings.Trim(tokens[i+1], "\"`")
		}
		for _, name := range nameInToken.FindAllString(token, -1) {
			if slices.Contains(secretNames, name) && !isPublic(argument) {
				use.reads[name+" "+argument] = true
				use.callsSecret = use.callsSecret || name == "Secret"
			}
		}
	}
	return use
}

// actionTokens returns the matches of actionToken in all actions of a template.
func actionTokens(text string) (tokens []string) {
	for {
		_, text, _ = strings.Cut(text, "{{")
		for token := ""; token != "}}"; {
			at := actionToken.FindStringIndex(text)
			if at == nil {
				return tokens
			}
			token, text = text[at[0]:at[1]], text[at[1]:]
			tokens = append(tokens, token)
		}
	}
}

// isPublic reports whether a path is that of an account file or of public keys, which all users need to read.
func isPublic(at string) bool {
	return slices.Contains([]string{usersFile, groupsFile, "/etc/subuid", "/etc/subgid"}, at) ||
		publicKeys.MatchString(at)
}

// Any reports whether the template reads a secret.
func (u SecretUse) Any() bool { return len(u.reads) > 0 }

// Exceeds reports whether the template reads a secret that an earlier version did not.
func (u SecretUse) Exceeds(earlier SecretUse) bool {
	return slices.ContainsFunc(sortedKeys(u.reads), func(read string) bool { return !earlier.reads[read] })
}

// Private returns the mode of a file without the rights of all but its owner. 0 stands for the default mode.
func Private(mode fleet.Permissions) fleet.Permissions { return cmp.Or(mode, 0o644) &^ 0o077 }

// IsUnchosen reports whether a stored mode lets everybody read a file although nobody may have asked for that. It is
// the default, that of any imported program, or what a umask has left on the disk of a Warewulf server.
func IsUnchosen(o fleet.Overlay, mode fleet.Permissions) bool {
	return mode == 0 || mode == 0o755 || o.Warewulf != "" && mode&0o204 == 0o204
}

// modeOf returns the mode of a file that the template f has made. One template may write a key and its public half.
func (u SecretUse) modeOf(o fleet.Overlay, f fleet.OverlayFile, made fleet.NodeFile) fleet.Permissions {
	switch public := isPublic(made.Path); {
	case made.Type != "":
	case !public && f.Mode == 0 && u.callsSecret:
		return Private(0)
	case public && f.Mode == Private(0) && u.Any() && u.namesFiles && o.Warewulf == "":
		return 0o644
	}
	return made.Mode
}

// IsPrivate reports whether the mode of the template f, or that of a directory above it, keeps the ordinary users of
// a node from reading what it makes.
func (u SecretUse) IsPrivate(o fleet.Overlay, f fleet.OverlayFile) bool {
	return f.Mode == 0 && u.callsSecret || f.Mode != 0 && f.Mode&0o004 == 0 || !u.namesFiles && isHidden(o, f.Path)
}

// isHidden reports whether a path is below a directory that ordinary users cannot enter.
func isHidden(o fleet.Overlay, at string) bool {
	for dir := path.Dir(at); dir != "/"; dir = path.Dir(dir) {
		if d, _ := o.File(dir); dir == "/root" || d.Mode != 0 && d.Mode&0o001 == 0 && !d.Implicit {
			return true
		}
	}
	return false
}

// isExposed reports whether all users of a node can read a file of an overlay that is not meant to be public.
func isExposed(o fleet.Overlay, made fleet.NodeFile) bool {
	return made.Mode&0o004 != 0 && len(made.Content) > 0 && !isPublic(made.Path) && !isHidden(o, made.Path)
}

// exposure returns the warning about a template whose files are exposed. No umask takes the right to write from the
// owner, so a mode without it is a choice.
func exposure(node, overlay string, f fleet.OverlayFile) *Failure {
	chmod := fmt.Sprintf("samara overlay chmod %s %s", overlay, phrase.ShellPath(f.Path))
	const text = "all users can read the secret in %s; protect it: %s %s; or confirm that it is harmless: %s %s"
	reason := fmt.Sprintf(text, f.Path, chmod, Private(f.Mode), chmod, cmp.Or(f.Mode, 0o644)&^0o222)
	return &Failure{Node: node, Overlay: overlay, Path: f.Path, Reason: reason, Level: Warning, Exposes: true}
}
