package fleet

import (
	"maps"
	"slices"
	"strings"
)

// merge applies over on top of s: see State.Resolve. Memory that s and over share is not modified.
func (s *Settings) merge(over *Settings) {
	s.takeZeros(over)
	s.mergeFields(over)
	s.normalizeZeros()
}

// override replaces a value by another one that is set.
func override[T comparable](value *T, over T) {
	var unset T
	if over != unset {
		*value = over
	}
}

// laterText merges two texts of a map with the same key.
func laterText(_, over string) string { return over }

func mergeLists(below, over []string) []string {
	switch {
	case len(over) == 0:
		return below
	case len(below) == 0:
		return over
	}
	return slices.Concat(below, over)
}

func mergeMaps[V any](below, over map[string]V, merge func(below, over V) V) map[string]V {
	switch {
	case len(over) == 0:
		return below
	case len(below) == 0:
		return over
	}
	all := maps.Clone(below)
	for key, v := range over {
		if was, ok := all[key]; ok {
			v = merge(was, v)
		}
		all[key] = v
	}
	return all
}

// mergeNamed merges lists of structs by name, and sorts the result by name if both lists have some.
func mergeNamed[T any](below, over []T, name func(*T) string, merge func(below, over *T)) []T {
	switch {
	case len(over) == 0:
		return below
	case len(below) == 0:
		return over
	}
	all := slices.Clone(below)
	for i := range over {
		at := slices.IndexFunc(all, func(t T) bool { return name(&t) == name(&over[i]) })
		if at < 0 {
			all = append(all, over[i])
			continue
		}
		merge(&all[at], &over[i])
	}
	slices.SortStableFunc(all, func(a, b T) int { return strings.Compare(name(&a), name(&b)) })
	return all
}

// removeNegated removes each "~word" from the lists that have them, and the words that it stands for. A "~word" that stands for an overlay
// which every node has stays.
func (s *Settings) removeNegated() {
	if len(s.Groups) > 0 && slices.Contains(s.Groups, "~"+s.Group) {
		s.Group = ""
	}
	s.removeNegatedItems()
}

// withoutNegated returns words without each "~word" and the words that it stands for. It keeps a "~word" once if keep returns true for the word.
func withoutNegated(words []string, keep func(string) bool) []string {
	if !slices.ContainsFunc(words, isNegation) {
		return words
	}
	var left []string
	for _, w := range words {
		if isNegation(w) && keep != nil && keep(w[1:]) && !slices.Contains(left, w) || !isNegation(w) && !slices.Contains(words, "~"+w) {
			left = append(left, w)
		}
	}
	return left
}

func isNegation(word string) bool { return strings.HasPrefix(word, "~") }
