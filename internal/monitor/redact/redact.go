// Package redact removes secrets from the files of a support bundle.
//
// It has three rules, because each alone misses some secrets:
//
//   - A secret that the cluster stores is removed wherever it appears, for example in the log of a node.
//   - A value in JSON is removed if its key is named like a secret, or if a site has chosen its meaning, as with most
//     tags and the arguments of commands. Its words that look random are then removed everywhere else, too.
//   - Text is removed if it has the form of a secret, such as a private key or "password=VALUE".
package redact

import (
	"context"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

// Mark stands in the place of what was removed.
const Mark = "[removed]"

// minSecret is the length of the shortest secret that is searched for, in bytes. To remove a shorter one, such as
// "admin", from ordinary text would show the reader what it is.
const minSecret = 6

// A File is a file of a support bundle. If its name ends in .json, its content is one JSON value.
type File struct {
	Name    string `json:"name"`
	Content string `json:"content"`
}

// Files returns files without secrets, in the same order. stored are the secrets that the cluster stores.
func Files(ctx context.Context, files []File, stored [][]byte) ([]File, error) {
	found := finder{secrets: map[string]bool{}, words: map[string]bool{}, names: map[string]bool{}}
	for _, secret := range stored {
		found.addStored(secret)
	}
	values := make([]any, len(files))
	for i, f := range files {
		if path.Ext(f.Name) != ".json" {
			continue
		}
		decoder := json.NewDecoder(strings.NewReader(f.Content))
		decoder.UseNumber()
		if err := decoder.Decode(&values[i]); err != nil {
			return nil, fmt.Errorf("file %.80q is not JSON: %w", f.Name, err)
		}
		values[i] = rewrite(values[i], nil, found.removeByKey)
	}

	clean := found.known().remove
	cleaned := append([]File{}, files...)
	for i, f := range files {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if path.Ext(f.Name) != ".json" {
			cleaned[i].Content = clean(f.Content)
			continue
		}
		var content strings.Builder
		encoder := json.NewEncoder(&content)
		encoder.SetEscapeHTML(false)
		encoder.SetIndent("", "  ")
		value := rewrite(values[i], nil, func(_ []string, text string) string { return clean(text) })
		if err := encoder.Encode(value); err != nil {
			return nil, err
		}
		cleaned[i].Content = content.String()
	}
	return cleaned, nil
}

// rewrite replaces each string and number in a decoded JSON value by what change returns for it. change also gets the
// keys of the objects that hold the value, the outermost first.
func rewrite(v any, keys []string, change func(keys []string, text string) string) any {
	switch v := v.(type) {
	case map[string]any:
		for key, item := range v {
			v[key] = rewrite(item, append(keys, key), change)
		}
	case []any:
		for i, item := range v {
			v[i] = rewrite(item, keys, change)
		}
	case string:
		return change(keys, v)
	case json.Number:
		if changed := change(keys, v.String()); changed != v.String() {
			return changed
		}
	}
	return v
}

// A finder collects the texts that must not appear in any file.
type finder struct {
	secrets map[string]bool
	words   map[string]bool // may be secrets, unless they are also in names
	names   map[string]bool // the names of nodes, images and other objects
}

// addStored adds a secret in the forms in which programs print it. Of a secret file, it also adds each line and the
// value that ends the line.
func (f *finder) addStored(secret []byte) {
	text := strings.TrimSpace(string(secret))
	if len(text) < minSecret {
		return
	}
	quoted := strconv.Quote(text)
	for _, form := range []string{
		text, quoted[1 : len(quoted)-1], hex.EncodeToString(secret),
		url.QueryEscape(text), url.PathEscape(text), strings.ReplaceAll(url.QueryEscape(text), "+", "%20"),
		base64.StdEncoding.EncodeToString(secret), base64.StdEncoding.EncodeToString([]byte(text)),
	} {
		f.secrets[form] = true
	}
	for line := range strings.Lines(text) {
		if words := splitWords(line); len(words) > 0 {
			f.secrets[strings.TrimSpace(line)] = true
			if !isURL(line) { // which may end with an ordinary word
				f.words[words[len(words)-1]] = true
			}
		}
	}
	f.addRandomWords(text)
}

// addRandomWords adds the words of a text that look like passwords or tokens.
func (f *finder) addRandomWords(text string) {
	for _, word := range splitWords(text) {
		isPlain := !strings.ContainsFunc(word[1:], func(r rune) bool { return unicode.IsDigit(r) || unicode.IsUpper(r) })
		if !isPlain && !strings.ContainsAny(word[:1], "/-") {
			f.words[word] = true
		}
	}
}

func splitWords(text string) []string {
	separators := `=:,;'"`
	if isURL(text) {
		separators += "/?&@"
	}
	return strings.FieldsFunc(text, func(r rune) bool { return unicode.IsSpace(r) || strings.ContainsRune(separators, r) })
}

func isURL(text string) bool { return strings.Contains(text, "://") }

var (
	secretKey = regexp.MustCompile(`(?i)pass(word|wd|phrase|$|[_-])|pw$|secret|token|credential|community|otp$|key$`)

	// ownSetting matches the tags and resources whose meaning Samara defines, and which a bug report needs.
	ownSetting = regexp.MustCompile(`^(fstab|localusers|localgroups|slurm|slurm_partitions|localtime|ntp_servers?|` +
		`gpuMigProfiles|syslog_server|kdump_nfs|master|mode|parent_device|hwaddr|pkey|DNS\w*|route\d*)$`)
)

// removeByKey returns what may be shown of a value in JSON, given the keys that lead to it.
func (f *finder) removeByKey(keys []string, text string) string {
	if len(keys) == 0 || text == "" || text == "true" || text == "false" {
		return text
	}
	key, parents := keys[len(keys)-1], keys[:len(keys)-1]
	free := slices.IndexFunc(parents, func(k string) bool { return k == "tags" || k == "resources" })
	switch {
	case secretKey.MatchString(key) && key != "pkey":
		f.words[text] = true
		return Mark
	case free >= 0 && !ownSetting.MatchString(keys[free+1]) && !isAddressOrCount(text):
		f.addRandomWords(text)
		return Mark
	case isCommand(key, parents):
		words := strings.Fields(text)
		if len(words) == 0 || len(words) == 1 && !strings.Contains(text, "=") {
			return text
		}
		if strings.Contains(words[0], "=") { // it sets a variable
			f.addRandomWords(text)
			return Mark
		}
		f.addRandomWords(strings.Join(words[1:], " "))
		return words[0] + " " + Mark
	case key == "digest" && slices.Contains(parents, "files"): // the content of a short file could be guessed from it
		return Mark
	case key == "name" && free < 0:
		f.names[text] = true
	}
	return text
}

// isCommand reports whether a key is that of a shell command in the configuration.
func isCommand(key string, parents []string) bool {
	return slices.Contains([]string{"drain", "undrain", "pause_command", "on_change"}, key) ||
		len(parents) > 0 && parents[len(parents)-1] == "checks"
}

func isAddressOrCount(text string) bool {
	_, notAddress := netip.ParseAddr(text)
	_, notSubnet := netip.ParsePrefix(text)
	_, notCount := strconv.ParseUint(text, 10, 16)
	return notAddress == nil || notSubnet == nil || notCount == nil
}

// ordinaryWords are passwords that Samara's own texts use as words. To remove them there would give them away.
var ordinaryWords = []string{"administrator", "cluster", "default", "password", "redfish", "samara", "secret"}

// known returns all that f has found.
func (f *finder) known() knownSecrets {
	all := maps.Clone(f.secrets)
	for word := range f.words {
		if !f.names[word] && !isAddressOrCount(word) {
			all[word] = true
		}
	}
	known := knownSecrets{}
	for text := range all {
		if len(text) >= minSecret && !slices.Contains(ordinaryWords, strings.ToLower(text)) {
			known[text[:minSecret]] = append(known[text[:minSecret]], text)
		}
	}
	return known
}
