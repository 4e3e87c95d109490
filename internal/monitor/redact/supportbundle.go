// Package redact removes secrets from the files of a support bundle, and masks answers for the lower roles.
//
// For a bundle it has four rules, because each alone misses some secrets:
//
//   - A secret that the cluster stores is removed wherever it appears, for example in the log of a node. A field that
//     holds one has the type fleet.Secret.
//   - The arguments of the site's commands are removed wherever they appear, for example in the reason of a failure.
//     A field that holds commands has the tag redact:"command".
//   - A value in JSON is removed if its key is named like a secret, or if a site has chosen its meaning, as with most
//     tags. Its words that look random, and those of commands, are then removed everywhere else, too.
//   - Text is removed if it has the form of a secret, such as a private key or "password=VALUE".
//
// It also removes the owners of jobs, who are the site's users and have no part in a bug report.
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
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// Mark stands in the place of what was removed.
const Mark = "[removed]"

// minSecret is the length of the shortest secret that is searched for within words, in bytes. A shorter one is removed
// only if the cluster stores it, and only as a whole word.
const minSecret = 6

// A File is a file of a support bundle. If its name ends in .json, its content is one JSON value.
type File struct {
	Name    string `json:"name"`
	Content string `json:"content"`
}

// Objects returns the parts of a state that have secrets or commands. The history is one of them, because logs and
// events outlast a change.
func Objects(state fleet.State) []any {
	cluster, _ := state.Cluster()
	return []any{
		cluster.Settings(), slices.Collect(state.Nodes()), slices.Collect(state.Profiles()),
		slices.Collect(state.Overlays()), slices.Collect(state.Operations()), slices.Collect(state.History()),
	}
}

// Files returns files without secrets, in the same order. It removes the secrets and the arguments of commands that are
// in objects, and the further secrets in stored.
func Files(ctx context.Context, files []File, stored [][]byte, objects ...any) ([]File, error) {
	found := finder{
		secrets: map[string]bool{}, commands: map[string]int{}, words: map[string]bool{}, names: map[string]bool{},
		inFiles: newPieceSet(files),
	}
	values := make([]any, len(files))
	for i, f := range files {
		if path.Ext(f.Name) != ".json" {
			found.inFiles.add(f.Content)
			continue
		}
		decoder := json.NewDecoder(strings.NewReader(f.Content))
		decoder.UseNumber()
		if err := decoder.Decode(&values[i]); err != nil {
			return nil, fmt.Errorf("file %.80q is not JSON: %w", f.Name, err)
		}
		rewrite(values[i], nil, func(_ []string, text string) string {
			found.inFiles.add(text)
			return text
		})
	}
	found.addMarked(reflect.ValueOf(objects), false)
	for _, secret := range stored {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		found.addStored(secret)
	}
	for i := range values {
		values[i] = rewrite(values[i], nil, found.removeByKey)
	}

	known := found.known()
	clean := func(text string) string { return known.remove(jobOwner.ReplaceAllString(text, "${1}"+Mark+" (")) }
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
	secrets  map[string]bool
	commands map[string]int  // where the arguments of each begin
	words    map[string]bool // may be secrets, unless they are also in names
	names    map[string]bool // the names of nodes, images and other objects
	inFiles  pieceSet
}

// keep adds a text to the secrets or the words, if it is long enough to be searched for and may be in the files.
func (f *finder) keep(in map[string]bool, text string) {
	if len(text) >= minSecret && f.inFiles.mayHave(text) {
		in[text] = true
	}
}

// keepShort adds a secret that is too short for keep, unless it is a number that any count may be.
func (f *finder) keepShort(text string) {
	if text != "" && len(text) < minSecret && (len(text) > 3 || !isAddressOrCount(text)) {
		for _, form := range quotations(text) {
			f.secrets[form] = true
		}
	}
}

// addMarked adds the secrets and the commands in a value. isCommand is whether its field is tagged as one.
func (f *finder) addMarked(v reflect.Value, isCommand bool) {
	switch kind := v.Kind(); {
	case v.IsZero():
	case v.Type() == reflect.TypeFor[fleet.Secret]():
		f.addStored(v.Bytes())
	case kind == reflect.String && isCommand:
		f.addCommand(strings.TrimSpace(v.String()))
	case kind == reflect.Pointer, kind == reflect.Interface:
		f.addMarked(v.Elem(), isCommand)
	case kind == reflect.Slice, kind == reflect.Map:
		for _, item := range v.Seq2() {
			f.addMarked(item, isCommand)
		}
	case kind == reflect.Struct:
		for field, value := range v.Fields() {
			if field.IsExported() {
				f.addMarked(value, field.Tag.Get("redact") == "command")
			}
		}
	}
}

// quotations returns the forms that a text has in logs, events and reasons.
func quotations(text string) []string {
	quoted := strconv.Quote(text)
	line := phrase.Blank(text, "")
	encoded, _ := json.Marshal(line) // strings always encode
	return []string{text, quoted[1 : len(quoted)-1], line, string(encoded[1 : len(encoded)-1]), phrase.OneLine(text)}
}

// addStored adds a secret in the forms in which programs print it. Of a secret file, it also adds each line and the
// value that ends the line.
func (f *finder) addStored(secret []byte) {
	text := strings.TrimSpace(string(secret))
	if len(text) < minSecret {
		f.keepShort(text)
		return
	}
	for _, form := range append(quotations(text), hex.EncodeToString(secret),
		url.QueryEscape(text), url.PathEscape(text), strings.ReplaceAll(url.QueryEscape(text), "+", "%20"),
		base64.StdEncoding.EncodeToString(secret), base64.StdEncoding.EncodeToString([]byte(text)),
	) {
		f.keep(f.secrets, form)
	}
	for line := range strings.Lines(text) {
		if words := splitWords(line); len(words) > 0 {
			f.keep(f.secrets, strings.TrimSpace(line))
			if len(words) > 1 && secretKey.MatchString(words[len(words)-2]) {
				f.keepShort(words[len(words)-1])
			}
			if !isURL(line) { // which may end with an ordinary word
				f.keep(f.words, words[len(words)-1])
			}
		}
	}
	f.addRandomWords(text)
}

// addRandomWords adds the words of a text that look like passwords or tokens.
func (f *finder) addRandomWords(text string) {
	for _, word := range splitWords(text) {
		f.addIfRandom(word)
	}
}

// addIfRandom adds a word, unless it looks like a path, an option, or a word of a language.
func (f *finder) addIfRandom(word string) {
	if len(word) > 2 && word[0] == '-' && word[1] != '-' {
		word = word[2:] // the value of a short option, as in -pVALUE
	}
	isUnusual := func(r rune) bool {
		return unicode.IsDigit(r) || unicode.IsUpper(r) || strings.ContainsRune("!@#$%^&*+~;?", r)
	}
	if word != "" && !strings.ContainsAny(word[:1], "/-") && strings.ContainsFunc(word[1:], isUnusual) {
		f.keep(f.words, word)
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

	// jobOwner matches a job of Slurm up to its user, as scheduler.Job prints it.
	jobOwner = regexp.MustCompile(`\b(job [\d_+]+ of )[^(\n]+ \(`)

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
	shown, isCommand := f.commands[text]
	switch {
	case secretKey.MatchString(key) && key != "pkey":
		f.keep(f.words, text)
		return Mark
	case free >= 0 && !ownSetting.MatchString(keys[free+1]) && !isAddressOrCount(text):
		f.addRandomWords(text)
		return Mark
	case isCommand && len(text) < minSecret && shown < len(text): // it is too short to be searched for
		return text[:shown] + Mark
	case key == "owner" && slices.Contains(parents, "jobs"):
		return Mark
	case key == "digest" && slices.Contains(parents, "files"): // the content of a short file could be guessed from it
		return Mark
	case key == "name" && free < 0:
		f.names[text] = true
	}
	return text
}

func isAddressOrCount(text string) bool {
	_, notAddress := netip.ParseAddr(text)
	_, notSubnet := netip.ParsePrefix(text)
	_, notCount := strconv.ParseUint(text, 10, 16)
	return notAddress == nil || notSubnet == nil || notCount == nil
}

// ordinaryWords are passwords that Samara's own texts use as words. To remove them there would give them away.
var ordinaryWords = []string{
	"admin", "administrator", "cluster", "default", "password", "redfish", "root", "samara", "secret",
}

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
		if !slices.Contains(ordinaryWords, strings.ToLower(text)) {
			known.add(knownSecret{text, 0, len(text)})
		}
	}
	for text, shown := range f.commands {
		if len(text) >= minSecret && shown < len(text) {
			least := min(shown+minSecret, len(text)) // a message that quotes a command may be cut short
			known.add(knownSecret{text, shown, least})
		}
	}
	return known
}
