package main

// This file turns the text of a field's flags into its value.

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/fleet"
)

// A fieldValue is the value that flags give to a field.
type fieldValue struct {
	fieldFlag
	flag     string   // the one given last; "" if none was
	words    []string // one value, the words of a list, or KEY=VALUE pairs; none unsets the field
	warnings []string // about values that can be read in two ways
}

// isCommand reports whether the values are commands, which may contain commas.
func (v *fieldValue) isCommand() bool { return v.Path == "checks.*" || v.Path == "burn_in.*" }

// isVerbatim reports whether each value of a flag is one pair. Names and values of a baseline may have commas too.
func (v *fieldValue) isVerbatim() bool {
	return v.Kind == fleet.KindValue || v.isCommand() || v.Path == "firmware.*" || v.Path == "bios.*"
}

// isList reports whether the field has several words or keys.
func (v *fieldValue) isList() bool { return v.hasKeys() || v.Kind == fleet.KindList }

// splits reports whether one value of the field's main flag may have several of them.
func (v *fieldValue) splits() bool { return v.isList() && !v.isVerbatim() }

func (v *fieldValue) usage() string {
	switch {
	case v.isVerbatim():
		return v.Doc + " (repeatable)"
	case v.splitting != "":
		return v.Doc + " (repeatable; each value is one item, and may contain commas)"
	case v.Kind == fleet.KindList:
		return v.Doc + " (repeatable, or separated by commas or spaces)"
	case v.NodeOnly && v.Kind == fleet.KindAddress:
		return v.Doc + "; for several nodes the first address, from which the others count up"
	case v.NodeOnly && v.Kind == fleet.KindMAC:
		return v.Doc + "; for several nodes a comma-separated list"
	case v.Secret:
		return v.Doc + "; - reads it from standard input, which hides it from other users"
	}
	return v.Doc
}

// A namedValue sets a fieldValue by one of its flags.
type namedValue struct {
	*fieldValue
	name  string
	split bool // at commas and line breaks
}

func (v *namedValue) String() string { return "" }

// Type names the value in help texts.
func (v *namedValue) Type() string {
	switch {
	case v.Kind == fleet.KindValue:
		return "NAME=JSON"
	case v.isCommand():
		return "NAME=COMMAND"
	case v.hasKeys():
		return "KEY=VALUE"
	case !v.split && v.Kind == fleet.KindList:
		return "word"
	}
	return string(v.Kind)
}

// Set adds to a list, or replaces the value. "", and Warewulf's UNSET and UNDEF, unset the field, except in the
// flags that take one tag as it is.
func (v *namedValue) Set(s string) error {
	unset := (s == "" || s == "UNSET" || s == "UNDEF") && (v.split || !v.hasKeys())
	if v.isList() && v.flag != "" && (unset && len(v.words) > 0 || !unset && len(v.words) == 0 && v.hasKeys()) {
		return errors.New("the flag is given with and without a value; keep one of them")
	}
	if !v.isList() || unset {
		v.words = nil
	}
	v.flag = v.name
	if unset {
		return nil
	}
	if _, err := strconv.Atoi(s); err == nil && v.Path == "raid.*.level" { // as mdadm takes it
		s = "raid" + s
	}
	words := []string{s}
	if v.split && v.splits() {
		var err error
		if words, err = v.splitWords(s); err != nil {
			return err
		}
	}
	for _, w := range words {
		if err := v.checkWord(w); err != nil {
			return err
		}
		v.words = append(v.words, w)
	}
	return nil
}

func (v *namedValue) warnf(format string, args ...any) {
	v.warnings = append(v.warnings, "--"+v.name+": "+fmt.Sprintf(format, args...))
}

// checkWord validates the next word, which must not replace the value of a key.
func (v *namedValue) checkWord(w string) error {
	if v.Kind == fleet.KindList {
		return checkItem(w)
	}
	key, value, found := strings.Cut(w, "=")
	switch {
	case !v.hasKeys():
	case !found || key == "" || value == "":
		return fmt.Errorf("%q: want KEY=VALUE", w)
	case slices.ContainsFunc(v.words, func(old string) bool { return old != w && strings.HasPrefix(old, key+"=") }):
		return fmt.Errorf("%s has several values; keep one of them", key)
	}
	return nil
}

// checkItem returns an error unless w is one item of a list.
func checkItem(w string) error {
	if !fleet.IsListItem(w) {
		return fmt.Errorf("%q: want one word without spaces, except within a pair of double quotes", w)
	}
	return nil
}

// splitWords splits the value of a list into lines, and those at commas. Words without keys also end at spaces. Kernel
// arguments may contain commas: beside a space a comma separates nothing, and joinKernelArgs decides about the others.
func (v *namedValue) splitWords(s string) ([]string, error) {
	if v.hasKeys() && isBlank(s) || strings.Trim(s, "\r\n") == "" {
		return nil, fmt.Errorf("the value is blank; --%s '' removes all items", v.name)
	}
	if strings.Count(s, `"`)%2 != 0 {
		if v.hasKeys() {
			return nil, fmt.Errorf("a double quote is not closed; --%s takes one KEY=VALUE as it is", v.fieldFlag.name)
		}
		return nil, errors.New("a double quote is not closed")
	}
	isKernel := v.Path == "kernel_args"
	if isKernel && len(splitUnquoted(s, ' ')) > 1 {
		words := fleet.SplitList(s)
		for _, w := range words {
			if name, _, _ := strings.Cut(w, "="); strings.Contains(name, ",") {
				v.warnf("%s is one argument, since the value has spaces; if it is several, use spaces only", w)
			}
		}
		return words, nil
	}
	var words []string
	for _, line := range splitLines(s) {
		parts := splitUnquoted(line, ',')
		if isKernel {
			words = append(words, v.joinKernelArgs(parts)...)
			continue
		}
		if parts = mapSlice(parts, unquoteCSV); !v.hasKeys() {
			if v.Path == "filesystems.*.options" && splitsOptionValue(parts) {
				v.warnf("%q is split at its commas; to keep them, give each word with --add-filesystem-option", line)
			}
			words = append(words, strings.Fields(strings.Join(parts, " "))...)
			continue
		}
		if len(words) > 0 && !strings.Contains(parts[0], "=") {
			return nil, fmt.Errorf("%q: want KEY=VALUE on each line; --%s takes one value with several lines",
				line, v.fieldFlag.name)
		}
		words = append(words, v.joinPairs(parts)...)
	}
	return words, nil
}

// splitsOptionValue reports whether a comma between parts may belong to the value of an option, as in "-O a,b". One
// before an option or after its name, as in "-m,0,-F", does not.
func splitsOptionValue(parts []string) bool {
	for i, next := range parts[1:] {
		word := parts[i][strings.LastIndex(parts[i], " ")+1:]
		isName := len(word) == 2 && word[0] == '-' || strings.HasPrefix(word, "--") && !strings.Contains(word, "=")
		if word != "" && !isName && next != "" && next[0] != '-' && next[0] != ' ' {
			return true
		}
	}
	return false
}

// joinPairs returns the KEY=VALUE pairs of a line that was split at commas. A part without a key belongs to the value
// before it, as in ntp_servers=a,b. It warns if a value that is a list, or has pairs of its own, may go on.
func (v *namedValue) joinPairs(parts []string) []string {
	var pairs []string
	open := false // the last pair may be such a value
	for _, part := range parts {
		last := len(pairs) - 1
		if last >= 0 && part != "" && !strings.Contains(part, "=") {
			pairs[last], open = pairs[last]+","+part, true
			continue
		}
		if open && part != "" {
			v.warnf("%s and %s are two tags; if they are one, use --%s, which does not split",
				pairs[last], part, v.fieldFlag.name)
		}
		pairs, open = append(pairs, part), strings.Count(part, "=") > 1 && !strings.Contains(part, ",")
	}
	return pairs
}

// splitLines returns the lines of s that are not blank. They end at LF, CRLF or CR outside of double quotes.
func splitLines(s string) []string {
	lines := splitUnquoted(strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(s), '\n')
	return slices.DeleteFunc(lines, isBlank)
}

// splitUnquoted splits s at each separator outside of double quotes.
func splitUnquoted(s string, separator rune) []string {
	var parts []string
	from, quoted := 0, false
	for at, r := range s {
		if quoted = quoted != (r == '"'); r == separator && !quoted {
			parts, from = append(parts, s[from:at]), at+1
		}
	}
	return append(parts, s[from:])
}

// unquoteCSV returns the content of a part that is in quotes as a whole (RFC 4180), and any other part as it is.
func unquoteCSV(part string) string {
	if len(part) < 2 || part[0] != '"' || part[len(part)-1] != '"' {
		return part
	}
	inner := part[1 : len(part)-1]
	if strings.Contains(strings.ReplaceAll(inner, `""`, ""), `"`) {
		return part
	}
	return strings.ReplaceAll(inner, `""`, `"`)
}
