package selinux

import (
	"cmp"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
	"unicode/utf8"
)

// Contexts are the rules by which a policy labels files: file_contexts(5) and the files beside it. They are not safe
// for concurrent use.
type Contexts struct {
	all     []*rule
	byDir   map[string][]*rule // by the directory that all their matches are below, with a final slash; in order
	aliases [2][]alias         // the site's, then the distribution's
	faults  []error            // lines that are no rules
}

// A rule is a line of file_contexts. Of the rules that match a file, the one with the highest rank counts.
type rule struct {
	file    string
	line    int
	pattern string
	anyKind bool
	kind    fs.FileMode
	label   string // "" for <<none>>
	rank    int

	// A policy has thousands of rules, of which a node needs few. So these are filled when they are first needed.
	parsed bool
	needs  string // a text that every match contains
	re     *regexp.Regexp
	err    error
}

// An alias gives the files in one directory the labels of those in another.
type alias struct{ dir, like string }

// metaCharacters make a pattern more than a file's name.
const metaCharacters = `.^$?*+|[({`

// ContextsFile returns the name of the policy's file_contexts.
func (c Config) ContextsFile() string { return c.Dir() + "/contexts/files/file_contexts" }

// LoadContexts reads the rules of the policy. It leaves out those that are malformed: see Faults.
func (c Config) LoadContexts(read ReadFile) (*Contexts, error) {
	x := &Contexts{byDir: map[string][]*rule{}}
	for i, suffix := range [...]string{".subs", ".subs_dist"} {
		text, err := read.optional(c.ContextsFile() + suffix)
		if err != nil {
			return nil, err
		}
		for line := range strings.Lines(text) {
			if f := strings.Fields(line); len(f) >= 2 && f[0][0] != '#' {
				x.aliases[i] = append(x.aliases[i], alias{f[0], f[1]})
			}
		}
	}
	for _, suffix := range [...]string{"", ".homedirs", ".local"} {
		text, err := read.optional(c.ContextsFile() + suffix)
		if err != nil {
			return nil, err
		}
		x.parse(c.ContextsFile()+suffix, text)
	}
	// A later rule beats an earlier one, but a rule for one name beats all patterns.
	for i, r := range x.all {
		if r.rank = i + 1; isName(r.pattern) {
			r.rank += len(x.all)
		}
	}
	slices.SortFunc(x.all, func(a, b *rule) int { return cmp.Compare(b.rank, a.rank) })
	for _, r := range x.all {
		dir := fixedDir(r.pattern)
		x.byDir[dir] = append(x.byDir[dir], r)
	}
	return x, nil
}

func (x *Contexts) parse(file, text string) {
	number := 0
	for line := range strings.Lines(text) {
		number++
		f := strings.Fields(line)
		if len(f) == 0 || f[0][0] == '#' {
			continue
		}
		r := &rule{file: file, line: number, pattern: f[0], anyKind: len(f) == 2}
		known := r.anyKind
		if len(f) > 2 {
			r.kind, known = parseKind(f[1])
		}
		if !known {
			x.faults = append(x.faults, fmt.Errorf("%s:%d: want a pattern, perhaps a file type, and a label", file, number))
			continue
		}
		if label := f[min(len(f), 3)-1]; label != "<<none>>" {
			r.label = label
		}
		x.all = append(x.all, r)
	}
}

func parseKind(text string) (kind fs.FileMode, ok bool) {
	kinds := [...]fs.FileMode{
		0, fs.ModeDir, fs.ModeSymlink, fs.ModeDevice | fs.ModeCharDevice, fs.ModeDevice, fs.ModeNamedPipe, fs.ModeSocket,
	}
	i := slices.Index([]string{"--", "-d", "-l", "-c", "-b", "-p", "-s"}, text)
	return kinds[max(i, 0)], i >= 0
}

// isName reports whether a pattern has no meta character without a backslash before it.
func isName(pattern string) bool {
	for i := 0; i < len(pattern); i++ {
		if pattern[i] == '\\' {
			i++
		} else if strings.IndexByte(metaCharacters, pattern[i]) >= 0 {
			return false
		}
	}
	return true
}

// fixedDir returns the directory with which all matches of a pattern begin, with its final slash, or "".
func fixedDir(pattern string) string {
	if i := strings.IndexAny(pattern, metaCharacters+`\`); i >= 0 {
		if strings.IndexByte("?*{", pattern[i]) >= 0 {
			i = max(i-1, 0) // the character before it is optional
		}
		pattern = pattern[:i]
	}
	return pattern[:strings.LastIndexByte(pattern, '/')+1]
}

// Empty reports whether there are no rules.
func (x *Contexts) Empty() bool { return len(x.all) == 0 }

// Faults returns why lines are left out: they are malformed, or use what Perl's regular expressions have and Go's lack.
func (x *Contexts) Faults() []error {
	faults := slices.Clone(x.faults)
	for _, r := range x.all {
		if r.parse(); r.err != nil {
			faults = append(faults, fmt.Errorf("%s:%d: %w", r.file, r.line, r.err))
		}
	}
	return faults
}

// Label returns the label of the file with a clean absolute name, in which no directory is a link. A file for which the
// policy has none gets that of its directory, as a new file does from the kernel. It is "" if not even "/" has one.
func (x *Contexts) Label(name string, mode fs.FileMode) string {
	label := x.lookup(name, mode.Type())
	for label == "" && len(name) > 1 {
		name = path.Dir(name)
		label = x.lookup(name, fs.ModeDir)
	}
	return label
}

// lookup is selabel_lookup(3). It returns "" for a file without a label.
func (x *Contexts) lookup(name string, kind fs.FileMode) string {
	for _, aliases := range x.aliases {
		name = substitute(aliases, name)
	}
	best, text := &rule{}, bytewise(name)
	for end := len(name); end >= 0; end-- {
		if end > 0 && name[end-1] != '/' {
			continue
		}
		for _, r := range x.byDir[name[:end]] {
			if r.rank < best.rank {
				break
			}
			if (r.anyKind || r.kind == kind) && r.matches(text) {
				best = r
			}
		}
	}
	return best.label
}

// substitute applies the last alias that fits.
func substitute(aliases []alias, name string) string {
	for _, a := range slices.Backward(aliases) {
		if rest, ok := strings.CutPrefix(name, a.dir); ok && (rest == "" || rest[0] == '/') {
			return path.Join(a.like, rest)
		}
	}
	return name
}

// bytewise makes a character of each byte: libselinux matches bytes, and Go characters.
func bytewise(text string) string {
	if !strings.ContainsFunc(text, func(r rune) bool { return r >= utf8.RuneSelf }) {
		return text
	}
	runes := make([]rune, len(text))
	for i := range runes {
		runes[i] = rune(text[i])
	}
	return string(runes)
}

// expression anchors the pattern as libselinux does, without parentheses around it.
func (r *rule) expression() string { return "(?s)^" + bytewise(r.pattern) + "$" }

func (r *rule) parse() {
	if r.parsed {
		return
	}
	r.parsed = true
	var tree *syntax.Regexp
	if tree, r.err = syntax.Parse(r.expression(), syntax.Perl); r.err != nil || tree.Op != syntax.OpConcat {
		return
	}
	for _, part := range tree.Sub { // the last text is the one that tells most files apart
		if part.Op == syntax.OpLiteral && part.Flags&syntax.FoldCase == 0 && (len(part.Rune) > 2 || r.needs == "") {
			r.needs = string(part.Rune)
		}
	}
}

func (r *rule) matches(text string) bool {
	if r.parse(); r.err != nil || !strings.Contains(text, r.needs) {
		return false
	}
	if r.re == nil {
		r.re, r.err = regexp.Compile(r.expression())
	}
	return r.err == nil && r.re.MatchString(text)
}
