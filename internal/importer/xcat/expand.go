package xcat

import (
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"strings"
)

// maxExpression bounds the bytes of an expression, and of each text that it computes.
const maxExpression = 4096

// isExpression reports whether xCAT computes the value of an attribute from the name of the node.
func isExpression(text string) bool {
	if len(text) < 2 || text[0] != text[len(text)-1] {
		return false
	}
	return text[0] == '|' || text[0] == '/' && strings.Count(text, "/") == 3
}

// An expander computes the values of expressions, as transRegexAttrs in xCAT's Table.pm does. It caches patterns.
type expander map[string]*regexp.Regexp

// number is the pattern of each number in a name, where an expression has no pattern of its own.
const number = `[\D0]*(\d+)`

var numbers = regexp.MustCompile(number)

// expand returns the value that an attribute has for a node. The forms are /PATTERN/TEXT/, |PATTERN|TEXT| and |TEXT|:
// the text replaces the first match of the pattern in the name. Between bars, what the text has in parentheses is Perl,
// with the submatches as $1, $2 and so on. Any other text is its own value.
func (x expander) expand(node, text string) (string, error) {
	if !isExpression(text) {
		return text, nil
	}
	if len(text) > maxExpression {
		return "", fmt.Errorf("it is longer than %d characters", maxExpression)
	}
	pattern, replacement, ok := strings.Cut(text[1:len(text)-1], text[:1])
	if !ok {
		pattern, replacement = strings.Repeat(number, len(numbers.FindAllString(node, -1)))+".*$", pattern
	}
	if x[pattern] == nil {
		re, err := compile(pattern)
		if err != nil {
			return "", err
		}
		x[pattern] = re
	}
	at := x[pattern].FindStringIndex(node)
	if at == nil {
		return node, nil
	}
	if text[0] == '|' && strings.Contains(replacement, "(") {
		if at[1]-at[0] < len(node) { // xCAT would run the rest of the name as Perl
			return "", errors.New("its pattern matches only a part of the node's name")
		}
		var err error
		if replacement, err = interpolate(replacement, x[pattern].FindStringSubmatch(node)); err != nil {
			return "", err
		}
	}
	return node[:at[0]] + replacement + node[at[1]:], nil
}

// compile compiles one of Perl's patterns. Those that need backtracking are errors, so that matching takes linear time.
func compile(pattern string) (*regexp.Regexp, error) {
	re, err := regexp.Compile(strings.NewReplacer(`\\`, `\\`, `\Z`, `\z`).Replace(pattern))
	if e, ok := errors.AsType[*syntax.Error](err); ok {
		return nil, fmt.Errorf("its pattern has %s", e.Code)
	}
	return re, err
}

// interpolate replaces what a text has in parentheses by its value.
func interpolate(text string, submatches []string) (string, error) {
	var b strings.Builder
	for {
		open := strings.IndexByte(text, '(')
		if open < 0 {
			return b.String() + text, nil
		}
		b.WriteString(text[:open])
		p := evaluator{rest: text[open+1:], submatches: submatches}
		v := p.expression()
		if p.expect(")"); p.err != nil {
			return "", p.err
		}
		if b.WriteString(v.text); b.Len() > maxExpression {
			return "", errTooLong
		}
		text = p.rest
	}
}
