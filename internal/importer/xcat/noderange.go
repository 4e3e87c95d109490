package xcat

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/fleet/hostlist"
)

const (
	maxRangeNames = 200_000 // that all ranges of a site may generate together
	maxDepth      = 32      // of parentheses and brackets, in ranges and in expressions
)

// A rangeExpander expands node ranges as in noderange(3). It reads no files, and does not select by attributes.
type rangeExpander struct {
	nodes   objects
	members map[string][]string // by group
	budget  int                 // how many more names it generates
	depth   int
}

var errRangeSize = fmt.Errorf("node ranges have more than %d names; look for a typing error", maxRangeNames)

// expand returns the sorted names in a range.
func (x *rangeExpander) expand(text string) ([]string, error) {
	set, err := x.list(strings.NewReplacer(`"`, "", "'", "", " ", "").Replace(text))
	return slices.SortedFunc(maps.Keys(set), hostlist.Compare), err
}

// list expands items between commas. Those after a minus are removed at the end, and "@" intersects.
func (x *rangeExpander) list(text string) (map[string]bool, error) {
	all := map[string]bool{}
	var excluded []string
	for _, item := range splitOutside(text, ',') {
		item, excludes := strings.CutPrefix(item, "-")
		var names []string
		for i, atom := range splitOutside(item, '@') {
			more, err := x.atom(atom)
			if err != nil {
				return nil, err
			}
			if i == 0 {
				names = slices.Clone(more)
			} else {
				in := setOf(more)
				names = slices.DeleteFunc(names, func(name string) bool { return !in[name] })
			}
		}
		if excludes {
			excluded = append(excluded, names...)
		} else {
			maps.Copy(all, setOf(names))
		}
	}
	for _, name := range excluded {
		delete(all, name)
	}
	return all, nil
}

// splitOutside splits a text at a separator that stands outside of parentheses and brackets.
func splitOutside(text string, separator byte) (parts []string) {
	depth, from := 0, 0
	for i := range len(text) {
		switch c := text[i]; {
		case c == '(' || c == '[':
			depth++
		case c == ')' || c == ']':
			depth = max(0, depth-1)
		case c == separator && depth == 0:
			parts, from = append(parts, text[from:i]), i+1
		}
	}
	return append(parts, text[from:])
}

var (
	bracketRange = regexp.MustCompile(`^(.+?)\[(.+?)\](.*)$`)
	plusRange    = regexp.MustCompile(`^(.*?)(\d+)(\..+)?\+(\d{1,9})$`)
	digits       = regexp.MustCompile(`\d+`)
)

func (x *rangeExpander) atom(text string) ([]string, error) {
	x.depth++
	defer func() { x.depth-- }()
	switch {
	case x.depth > maxDepth:
		return nil, errors.New("a node range is nested too deeply")
	case text == "":
		return nil, nil
	case x.nodes[text] != nil:
		return []string{text}, nil
	case x.members[text] != nil:
		return x.members[text], nil
	case text[0] == '(' && text[len(text)-1] == ')':
		set, err := x.list(text[1 : len(text)-1])
		return slices.Collect(maps.Keys(set)), err
	case text[0] == '/':
		return x.matching(text[1:])
	case text[0] == '^' || strings.ContainsAny(text, "=~"):
		return nil, errors.New("a node range reads a file or selects by attributes; list its nodes instead")
	case digits.FindString(text) == text:
		return []string{"node" + text}, nil
	}
	if m := bracketRange.FindStringSubmatch(text); m != nil {
		return x.brackets(m[1], m[2], m[3])
	}
	if m := plusRange.FindStringSubmatch(text); m != nil {
		first, _ := strconv.Atoi(m[2])
		more, _ := strconv.Atoi(m[4])
		return x.count(m[1], m[2], strconv.Itoa(first+more), m[3])
	}
	if prefix, first, last, suffix, ok := cutEnds(text); ok {
		return x.count(prefix, first, last, suffix)
	}
	return []string{text}, nil
}

func (x *rangeExpander) matching(pattern string) (names []string, err error) {
	re, err := compile("^" + pattern + "$")
	if err != nil {
		return nil, err
	}
	for name := range x.nodes {
		if re.MatchString(name) {
			names = append(names, name)
		}
	}
	return names, nil
}

// brackets expands prefix[list]rest, where rest may have more brackets.
func (x *rangeExpander) brackets(prefix, list, rest string) (all []string, err error) {
	for item := range strings.SplitSeq(list, ",") {
		names := []string{prefix + item + rest}
		if _, first, last, _, ok := cutEnds(item); ok && len(first)+len(last)+1 == len(item) {
			names, err = x.count(prefix, first, last, rest)
		} else if strings.ContainsAny(item, "-:") {
			err = errors.New("a node range has brackets with other than numbers, such as [1-4,7]")
		} else if x.budget--; x.budget < 0 {
			err = errRangeSize
		}
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			more := []string{name}
			if bracketRange.MatchString(name) {
				if more, err = x.atom(name); err != nil {
					return nil, err
				}
			}
			all = append(all, more...)
		}
	}
	return all, nil
}

// cutEnds parses n1-n9 or n1:n9, two names that differ in one number. The hyphen is the one in the middle.
func cutEnds(text string) (prefix, first, last, suffix string, ok bool) {
	left, right, found := strings.Cut(text, ":")
	if !found {
		parts := strings.Split(text, "-")
		if len(parts)%2 == 1 {
			return "", "", "", "", false
		}
		left, right = strings.Join(parts[:len(parts)/2], "-"), strings.Join(parts[len(parts)/2:], "-")
	}
	for _, at := range digits.FindAllStringIndex(left, -1) {
		prefix, first, suffix = left[:at[0]], left[at[0]:at[1]], left[at[1]:]
		rest, samePrefix := strings.CutPrefix(right, prefix)
		last, sameSuffix := strings.CutSuffix(rest, suffix)
		if samePrefix && sameSuffix && last != "" && digits.FindString(last) == last {
			return prefix, first, last, suffix, true
		}
	}
	return "", "", "", "", false
}

// count returns the names with the numbers from first to last, which have at least as many digits as first.
func (x *rangeExpander) count(prefix, first, last, suffix string) (names []string, err error) {
	from, err1 := strconv.ParseUint(first, 10, 31)
	to, err2 := strconv.ParseUint(last, 10, 31)
	switch {
	case err1 != nil || err2 != nil || to >= from && int(to-from) >= x.budget || len(prefix+first+suffix) > 255:
		return nil, errRangeSize
	case to < from:
		return nil, errors.New("a node range counts down; put the lower number first")
	}
	if prefix+suffix == "" {
		prefix = "node"
	}
	for n := from; n <= to; n++ {
		names = append(names, fmt.Sprintf("%s%0*d%s", prefix, len(first), n, suffix))
	}
	x.budget -= len(names)
	return names, nil
}
