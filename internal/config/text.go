package config

import (
	"errors"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v4"
)

// What mail programs, web pages and word processors do to YAML.
var (
	// oddBlank matches a no-break space in the indentation, or after a key or a dash. YAML takes it for a letter.
	oddBlank = regexp.MustCompile(`^ *(?:- +)*(?:-|[\w. -]+:)?\x{A0}`)
	// curlyQuotes matches a value in typographic quotes, which YAML keeps as a part of it.
	curlyQuotes = regexp.MustCompile(`^[“”„‘’].*[“”‘’]$`)
)

// documents decodes a file and returns its YAML documents; none after an error.
func (p *parser) documents(f File) []*yaml.Node {
	text, err := f.Text()
	if faults, ok := errors.AsType[ParseErrors](err); ok {
		faults[0].file = p.file
		p.errors.add(faults[0])
		return nil
	}
	if text.Note != "" {
		p.docs.Warnings = append(p.docs.Warnings, ParseError{Position: Position{File: f.Name}, Message: text.Note})
	}
	docs, err := ParseYAML([]byte(text.Content))
	inText := map[int]bool{} // lines that are within a text of several lines
	if strings.ContainsAny(text.Content, "\u00a0“”‘’") {
		for _, doc := range docs {
			p.checkTypography(doc, inText, strings.Count(text.Content, "\n")+1)
		}
	}
	if line := firstOddBlank(text.Content, inText); line > 0 {
		err = &SyntaxError{Line: line, Column: 1,
			Message: "a no-break space (U+00A0), as mails and web pages have them; replace each with a blank"}
	}
	if strings.HasPrefix(text.Content, "```") {
		err = &SyntaxError{Line: 1, Column: 1, Message: "a code fence of Markdown; remove the lines with ```"}
	}
	if syntax, ok := errors.AsType[*SyntaxError](err); ok {
		at := Position{f.Name, syntax.Line, syntax.Column}
		p.errors.add(ParseError{Position: at, Message: syntax.Message, file: p.file})
		return nil
	}
	return docs
}

// checkTypography warns of typographic quotes, and records the further lines of literal and quoted texts.
// They end before the line next.
func (p *parser) checkTypography(n *yaml.Node, inText map[int]bool, next int) {
	switch {
	case n.Kind != yaml.ScalarNode:
		for i, child := range n.Content {
			end := next
			if i+1 < len(n.Content) {
				end = n.Content[i+1].Line
			}
			p.checkTypography(child, inText, end)
		}
	case n.Style&^yaml.TaggedStyle != 0 && strings.Contains(n.Value, "\u00a0"):
		for line := n.Line + 1; line <= next && !inText[line]; line++ {
			inText[line] = true
		}
	case n.Style == 0 && curlyQuotes.MatchString(n.Value):
		p.addWarning(n, `typographic quotes become a part of the value; write " or ' if they are meant as quotes`)
	}
}

// firstOddBlank returns the first line with a no-break space where YAML wants a blank; 0 if there is none.
func firstOddBlank(text string, inText map[int]bool) int {
	if !strings.Contains(text, "\u00a0") {
		return 0
	}
	number := 0
	for line := range strings.Lines(text) {
		if number++; !inText[number] && oddBlank.MatchString(line) {
			return number
		}
	}
	return 0
}
