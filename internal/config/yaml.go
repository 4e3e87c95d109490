package config

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"
	"go.yaml.in/yaml/v4/plugin/loaderlimits"
)

// The bounds of one file. The nodes below an alias count at each place where it stands.
const (
	maxDepth = 64      // nested collections
	maxNodes = 8 << 20 // keys and values, collections included

	maxMarks = 3 << 20   // line ends, commas and other marks before values; there may be three nodes for each
	maxFlow  = 512 << 10 // those of them in flow collections, for each of which the library holds 3 KiB
)

// A SyntaxError is an error in the syntax of a YAML file.
type SyntaxError struct {
	Line, Column int
	Message      string // what is wrong, and what is wanted
}

// Error returns LINE:COLUMN: MESSAGE.
func (e *SyntaxError) Error() string { return fmt.Sprintf("%d:%d: %s", e.Line, e.Column, e.Message) }

func syntaxError(n *yaml.Node, format string, args ...any) error {
	return &SyntaxError{Line: n.Line, Column: n.Column, Message: fmt.Sprintf(format, args...)}
}

// ParseYAML returns the root nodes of the documents in a file; those without content are left out. In the place of an alias is
// the node that it stands for, so that a node can have several parents. Keys are scalars, and only tags of JSON's types are
// accepted. The error is a *SyntaxError.
func ParseYAML(data []byte) ([]*yaml.Node, error) {
	if !utf8.Valid(data) {
		return nil, badCharacter(data, "want UTF-8")
	}
	if json.Valid(data) {
		data = joinSurrogates(data)
	}
	if err := checkMarks(data); err != nil {
		return nil, err
	}
	tooDeep := func(depth int, _ *yaml.DepthContext) error {
		if depth > maxDepth {
			return fmt.Errorf("more than %d collections within each other", maxDepth)
		}
		return nil
	}
	limits := loaderlimits.New(loaderlimits.DepthFunc(tooDeep), loaderlimits.AliasNone()) // resolveAliases counts them
	loader, err := yaml.NewLoader(bytes.NewReader(data), yaml.WithPlugin(limits))
	if err != nil {
		return nil, &SyntaxError{Line: 1, Column: 1, Message: err.Error()}
	}
	var docs []*yaml.Node
	nodes := 0
	for {
		var doc yaml.Node
		switch err := loader.Load(&doc); {
		case errors.Is(err, io.EOF):
			return docs, nil
		case err != nil:
			return nil, explainSyntax(err, data)
		}
		r := aliasResolver{nodes: &nodes, complete: map[*yaml.Node]extent{}}
		if _, err := r.resolve(doc.Content[0], 0); err != nil {
			return nil, err
		}
		if !isNull(doc.Content[0]) {
			docs = append(docs, doc.Content[0])
		}
	}
}

// joinSurrogates returns JSON with UTF-8 in the place of each pair of escaped surrogates, which YAML does not have.
func joinSurrogates(data []byte) []byte {
	escapes := regexp.MustCompile(`\\\\|\\u[dD][89abAB][0-9a-fA-F]{2}\\u[dD][c-fC-F][0-9a-fA-F]{2}`)
	return escapes.ReplaceAllFunc(data, func(pair []byte) []byte {
		var s string
		if len(pair) == 2 || json.Unmarshal([]byte(`"`+string(pair)+`"`), &s) != nil {
			return pair // an escaped backslash
		}
		return []byte(s)
	})
}

// checkMarks refuses text that could have more nodes than maxNodes, and text that takes the library time or memory out of
// proportion: it compares each tag directive with all before, and reads a flow collection to its end before it makes a node.
func checkMarks(data []byte) error {
	count := func(marks ...string) (n int) {
		for _, mark := range marks {
			n += bytes.Count(data, []byte(mark))
		}
		return n
	}
	message := ""
	switch flow := count(",", "[", "{"); {
	case count("%TAG") > maxDepth:
		message = fmt.Sprintf("more than %d times %%TAG; leave these lines out", maxDepth)
	case flow > maxFlow:
		message = fmt.Sprintf("more than %d commas and brackets; put lists and mappings on lines of their own, or into several files", maxFlow)
	case flow+count("\n", "\r", "\u0085", "\u2028", "\u2029", "- ", "-\t", "? ", "?\t")-count("\r\n") > maxMarks:
		message = fmt.Sprintf("more than %d lines; put them into several files", maxMarks)
	default:
		return nil
	}
	return &SyntaxError{Line: 1, Column: 1, Message: message}
}

// An aliasResolver checks the nodes of a document, and replaces aliases by the nodes that they stand for.
type aliasResolver struct {
	nodes    *int                  // in the file so far
	complete map[*yaml.Node]extent // nodes with an anchor
}

// An extent is the size of a tree of nodes.
type extent struct{ nodes, depth int }

// resolve returns the extent of n, which is nested in that many collections.
func (r aliasResolver) resolve(n *yaml.Node, depth int) (extent, error) {
	if n.Style&yaml.TaggedStyle != 0 && !isKnownTag(n.Tag) {
		return extent{}, syntaxError(n, "unknown tag %.40q; text that begins with ! needs quotes", n.Tag)
	}
	if *r.nodes++; *r.nodes > maxNodes {
		return extent{}, syntaxError(n, "more than %d values, including those of aliases; put them into several files", maxNodes)
	}
	size := extent{nodes: 1}
	if n.Kind != yaml.ScalarNode {
		if size.depth = 1; depth == maxDepth {
			return extent{}, syntaxError(n, "more than %d collections within each other", maxDepth)
		}
	}
	for i, child := range n.Content {
		var below extent
		var err error
		if child.Kind == yaml.AliasNode {
			n.Content[i] = child.Alias
			below, err = r.alias(child, depth+1)
		} else {
			below, err = r.resolve(child, depth+1)
		}
		if err != nil {
			return extent{}, err
		}
		if n.Kind == yaml.MappingNode && i%2 == 0 && n.Content[i].Kind != yaml.ScalarNode {
			return extent{}, syntaxError(child, "a collection cannot be a key; want text")
		}
		size = extent{size.nodes + below.nodes, max(size.depth, below.depth+1)}
	}
	if n.Anchor != "" {
		r.complete[n] = size
	}
	return size, nil
}

// alias returns the extent of what an alias stands for.
func (r aliasResolver) alias(n *yaml.Node, depth int) (extent, error) {
	size, complete := r.complete[n.Alias]
	switch {
	case !complete:
		return extent{}, syntaxError(n, "alias *%.40s refers to a collection that contains it", n.Value)
	case depth+size.depth > maxDepth:
		return extent{}, syntaxError(n, "alias *%.40s makes more than %d collections within each other", n.Value, maxDepth)
	}
	if *r.nodes += size.nodes; *r.nodes > maxNodes {
		return extent{}, syntaxError(n, "with *%.40s the aliases stand for more than %d values", n.Value, maxNodes)
	}
	return size, nil
}

func isKnownTag(tag string) bool {
	switch tag {
	case "!!str", "!!int", "!!float", "!!bool", "!!null", "!!map", "!!seq", "!!timestamp":
		return true
	}
	return false
}

// countNodes returns the number of nodes in n and the bytes of their text, those of aliases at each place.
func countNodes(n *yaml.Node) (nodes, text int) {
	nodes, text = 1, len(n.Value)
	for _, child := range n.Content {
		below, bytes := countNodes(child)
		nodes, text = nodes+below, text+bytes
	}
	return nodes, text
}

func isNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.Tag == "!!null" }

// IsMerge reports whether n is the key "<<", whose value has more keys for the mapping.
func IsMerge(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.Tag == "!!merge" }

// ScalarValue returns the value of a scalar: nil, a bool, a string, a json.Number if it is written as in JSON, else an int64
// or a float64. Digits after a zero are octal, as in YAML 1.1 and Warewulf.
func ScalarValue(n *yaml.Node) any {
	switch n.Tag {
	case "!!null":
		return nil
	case "!!int", "!!float":
		if json.Valid([]byte(n.Value)) {
			return json.Number(n.Value)
		}
	case "!!bool":
	default:
		return n.Value
	}
	var v any
	if err := (&yaml.Node{Kind: yaml.ScalarNode, Tag: n.Tag, Value: n.Value}).Decode(&v); err != nil {
		return n.Value // it does not have the type of its tag
	}
	switch v := v.(type) {
	case int:
		return int64(v)
	case uint64:
		return json.Number(strconv.FormatUint(v, 10))
	}
	return v
}

// explainSyntax returns an error of the library as a *SyntaxError, with advice.
func explainSyntax(err error, data []byte) error {
	var load *yaml.LoadError
	if !errors.As(err, &load) {
		return &SyntaxError{Line: 1, Column: 1, Message: err.Error()}
	}
	if load.Stage == yaml.ReaderStage {
		return badCharacter(data, load.Message)
	}
	at, message, advice := load.Mark, load.Message, syntaxAdvice(load.Message)
	if within := load.ContextMsg; strings.HasPrefix(within, "while parsing a") || strings.HasPrefix(within, "while scanning a") {
		message += " " + within
		switch begins := load.ContextMark; {
		case begins.Line == 0 || begins.Line == at.Line:
		case load.Stage == yaml.ScannerStage: // something is missing between there and here
			at = begins
		default:
			message += fmt.Sprintf(" that begins in line %d", begins.Line)
		}
	}
	if text := bytes.TrimRight(data, " \t\r\n"); at.Line > bytes.Count(text, []byte("\n"))+1 {
		at, advice = endOf(text), "the file ends here: close each bracket, brace and quote"
	}
	if advice != "" {
		message += "; " + advice
	}
	return &SyntaxError{Line: max(at.Line, 1), Column: max(at.Column, 1), Message: message}
}

// endOf returns the position after text.
func endOf(text []byte) yaml.Mark {
	return yaml.Mark{Line: bytes.Count(text, []byte("\n")) + 1, Column: utf8.RuneCount(text[bytes.LastIndexByte(text, '\n')+1:]) + 1}
}

// syntaxAdvice returns what to do about a message of the library; "" if that is plain.
func syntaxAdvice(message string) string {
	switch {
	case strings.HasPrefix(message, "mapping values are not allowed"):
		return `indent the keys of a mapping alike, and put text that has ": " in quotes`
	case strings.HasPrefix(message, "block sequence entries are not allowed"):
		return "begin a list on a line of its own"
	case message == "did not find expected key", message == "did not find expected '-' indicator", message == "did not find expected <document start>":
		return "indent what belongs together alike, and put all of a text in quotes, or nothing of it"
	case message == "could not find expected ':'":
		return "want KEY: VALUE, with a blank after the colon"
	case message == "found character that cannot start any token":
		return "want blanks where tabs are, and quotes around such text"
	case message == "did not find expected node content":
		return "want a value; text that begins with one of ,[]{} needs quotes"
	case message == "found unknown escape character":
		return `a backslash is \\ in double quotes, and itself in single quotes`
	case message == "found incompatible YAML document":
		return "leave the line %YAML out"
	case strings.HasPrefix(message, "unknown anchor "):
		return "text that begins with * needs quotes"
	}
	return ""
}

// badCharacter returns an error at the first character that YAML does not have, since the library does not say where it is,
// or with another message at the begin of the file.
func badCharacter(data []byte, otherwise string) error {
	bad := func(r rune) bool {
		return r == utf8.RuneError || r < ' ' && r != '\t' && r != '\n' && r != '\r' || r == 0xfffe || r == 0xffff
	}
	size := 0
	for at := 0; ; at += size {
		next := bytes.IndexFunc(data[at:], bad)
		if next < 0 {
			return &SyntaxError{Line: 1, Column: 1, Message: otherwise}
		}
		at += next
		var r rune
		if r, size = utf8.DecodeRune(data[at:]); r == utf8.RuneError && size > 1 {
			continue // a replacement character in the text
		}
		message := fmt.Sprintf(`character %U cannot stand in YAML; in double quotes write it as \x%02x`, r, r)
		if r == utf8.RuneError {
			message = fmt.Sprintf("byte 0x%02x is not UTF-8", data[at])
		}
		before := endOf(data[:at])
		return &SyntaxError{Line: before.Line, Column: before.Column, Message: message}
	}
}
