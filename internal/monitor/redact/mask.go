package redact

// This file hides values from the roles below operator. It works on finished answers, so that it covers every route.

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/bios"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/node/inventory"
)

// A Mask hides the arguments of the site's commands, and the values of the BIOS settings that may be passwords. It is
// safe for concurrent use.
type Mask struct {
	commands  *strings.Replacer // of their forms in JSON; nil if no command has arguments
	names     map[string]bool   // of the BIOS settings: bare, as the path of a field, and as an outlier has them
	mentions  *strings.Replacer // removes those names from JSON
	sentences *strings.Replacer // puts valueMark where a sentence begins to state their values
}

// valueMark is in no text of an answer.
const valueMark = "\x00"

// NewMask returns the mask for a state. It covers the history too, because events and reports outlast a change.
func NewMask(state fleet.State, machines *inventory.Store) *Mask {
	commands, settings := map[string]bool{}, map[string]bool{}
	for _, o := range allObjects(state) {
		for _, command := range commandsOf(o) {
			commands[command] = true
		}
		for name := range o.Settings().BIOS {
			settings[name] = true
		}
	}
	operations := slices.Collect(state.Operations())
	for result := range state.Results() {
		operations = append(operations, result.Operation)
	}
	for _, one := range operations {
		if one.Update.IsFirmware() {
			commands[one.Update.Flash] = true
		}
	}
	m := &Mask{commands: commandReplacer(commands), names: map[string]bool{}}
	var mentions, sentences []string
	for _, name := range machines.MayBePasswords(settings) {
		path := fleet.FieldPath(fleet.Field{Path: inventory.SettingBIOS + ".*"}, name)
		m.names[name], m.names[path], m.names["BIOS setting "+name] = true, true, true
		mentions = append(mentions, inJSON(name), "", inJSON(path), "")
		for _, verb := range []string{" is ", " changed from ", " from ", "="} {
			sentences = append(sentences, name+verb, name+verb+valueMark)
		}
	}
	m.mentions, m.sentences = strings.NewReplacer(mentions...), strings.NewReplacer(sentences...)
	return m
}

// allObjects returns the objects of a state that can have commands, and their earlier versions.
func allObjects(state fleet.State) []fleet.Object {
	cluster, _ := state.Cluster()
	all := []fleet.Object{{Cluster: new(cluster.Settings())}}
	for n := range state.Nodes() {
		all = append(all, fleet.Object{Node: &n})
	}
	for p := range state.Profiles() {
		all = append(all, fleet.Object{Profile: &p})
	}
	for o := range state.Overlays() {
		all = append(all, fleet.Object{Overlay: &o})
	}
	for record := range state.History() {
		for _, c := range record.Changed {
			all = append(all, c.Before)
		}
	}
	return all
}

// commandsOf returns the fields of an object that have the tag redact:"command". Reflection would be too slow for this.
func commandsOf(o fleet.Object) []string {
	switch {
	case o.Overlay != nil:
		return []string{o.Overlay.OnChange}
	case o.Cluster != nil:
		return []string{o.Cluster.Seeding.PauseCommand}
	}
	s := o.Settings()
	commands := slices.AppendSeq([]string{s.Drain, s.Undrain}, maps.Values(s.Checks))
	return slices.AppendSeq(commands, maps.Values(s.BurnIn))
}

// withoutArguments returns a command with bios.Hidden in the place of all that follows its program.
func withoutArguments(command string) string {
	if shown := program.FindString(command); shown != command {
		return shown + bios.Hidden
	}
	return command
}

// commandReplacer matches only whole commands. Otherwise a dry run, which repeats what it was sent, would confirm a
// guess letter by letter. The longest come first, since one may begin with another.
func commandReplacer(commands map[string]bool) *strings.Replacer {
	forms := func(command string) []string { return append(quotations(command), phrase.ShellWord(command)) }
	masks := map[string]string{}
	for command := range commands {
		if masked := withoutArguments(command); masked != command {
			maskedForms := forms(masked)
			for i, form := range forms(command) {
				masks[inJSON(form)] = inJSON(maskedForms[i])
			}
		}
	}
	delete(masks, "")
	if len(masks) == 0 {
		return nil
	}
	var pairs []string
	for _, form := range slices.SortedFunc(maps.Keys(masks), func(a, b string) int { return len(b) - len(a) }) {
		pairs = append(pairs, form, masks[form])
	}
	return strings.NewReplacer(pairs...)
}

// inJSON returns a text as it stands between the quotes of a JSON string.
func inJSON(text string) string {
	encoded, _ := json.Marshal(text) // strings always encode
	return string(encoded[1 : len(encoded)-1])
}

// IsEmpty reports whether m hides nothing.
func (m *Mask) IsEmpty() bool { return m.commands == nil && len(m.names) == 0 }

// Value returns what may be shown of the value of a node's setting.
func (m *Mask) Value(path, value string) string {
	kind, _, _ := strings.Cut(path, ".")
	switch {
	case kind == inventory.SettingBIOS && m.names[path] && value != "":
		return bios.Hidden
	case slices.Contains([]string{"drain", "undrain", "checks", "burn_in"}, kind):
		return withoutArguments(value)
	}
	return value
}

// HidesCondition reports whether a condition of a selection would confirm a guess at a hidden value.
func (m *Mask) HidesCondition(field, value string) bool {
	name, isBIOS := strings.CutPrefix(strings.TrimPrefix(strings.ReplaceAll(field, `"`, ""), "found."), "bios.")
	return isBIOS && m.names[name] || m.Value(field, value) != value
}

// JSON returns what may be shown of one JSON value.
func (m *Mask) JSON(encoded []byte) ([]byte, error) {
	if m.commands != nil {
		encoded = []byte(m.commands.Replace(string(encoded)))
	}
	if len(m.names) == 0 || len(m.mentions.Replace(string(encoded))) == len(encoded) {
		return encoded, nil
	}
	var v any
	decoder := json.NewDecoder(bytes.NewReader(encoded))
	decoder.UseNumber()
	if err := decoder.Decode(&v); err != nil {
		return nil, err
	}
	return json.Marshal(m.hideSettings(v, "", false))
}

// Files masks the files of a support bundle, in place.
func (m *Mask) Files(files []File) {
	for i, f := range files {
		var indented bytes.Buffer
		masked, err := m.JSON([]byte(f.Content))
		if strings.HasSuffix(f.Name, ".json") && err == nil && json.Indent(&indented, masked, "", "  ") == nil {
			files[i].Content = indented.String()
		}
	}
}

// The keys with which an object of an answer names a setting, and those of the setting's values.
var (
	nameKeys  = []string{"name", "field", "path", "what"}
	valueKeys = []string{"value", "was", "is", "want", "have", "usual"}
)

// hideSettings hides BIOS values in a decoded value that has a key. They are recognized by their place and not by
// their text, which may be as common as "1". isNamed is whether an object around v names one of the settings.
func (m *Mask) hideSettings(v any, key string, isNamed bool) any {
	switch v := v.(type) {
	case map[string]any:
		isNamed = isNamed || slices.ContainsFunc(nameKeys, func(key string) bool {
			name, _ := v[key].(string)
			return m.names[name]
		})
		for key, item := range v {
			v[key] = m.hideSettings(item, key, isNamed)
		}
	case []any:
		for i, item := range v {
			v[i] = m.hideSettings(item, key, isNamed)
		}
	case string:
		if v != "" && (m.names[key] || isNamed && slices.Contains(valueKeys, key)) {
			return bios.Hidden
		}
		if shown, _, found := strings.Cut(m.sentences.Replace(v), valueMark); found {
			return shown + bios.Hidden
		}
	}
	return v
}

// CheckUnmasked refuses an edit with a value that a Mask has hidden. It would replace the real one.
func CheckUnmasked(edit fleet.Edit) error {
	isMasked := func(value string) bool { return strings.HasSuffix(value, bios.Hidden) }
	for _, o := range edit.Puts {
		if slices.ContainsFunc(slices.AppendSeq(commandsOf(o), maps.Values(o.Settings().BIOS)), isMasked) {
			const text = "%w value %s: a command or a BIOS setting is as the roles below operator see it; " +
				"export again with the role operator"
			return &fleet.Refusal{Object: o.Ref(), Err: fmt.Errorf(text, fleet.ErrInvalid, bios.Hidden)}
		}
	}
	return nil
}
