package overlay

// This file finds templates that write the password of a BMC without naming it, as {{ .Ipmi | toJson }} does. A value
// that contains the password is called a holder here.

import (
	"path"
	"slices"
	"strings"
)

var (
	// holderFields are the fields whose values are holders.
	holderFields = []string{".Ipmi", ".ThisNode", ".Node", ".AllNodes"}
	// opaqueFunctions give results that have nothing of the values of their arguments.
	opaqueFunctions = []string{"len", "eq", "ne", "not", "empty", "kindIs", "kindOf", "typeIs", "typeOf"}
)

// A holderFlow follows holders through the actions of a template.
type holderFlow struct {
	dots   []bool          // whether "." is a holder, for each open block
	names  map[string]bool // the same for variables, and for the arguments of templates by their quoted names
	writes bool
}

// writesPassword reports whether the actionTokens of a template write a holder.
func writesPassword(tokens []string) bool {
	flow := holderFlow{names: map[string]bool{"$": true}}
	for range 2 { // a template may be defined before its call
		flow.dots = []bool{true}
		start := 0
		for i, token := range tokens {
			if token == "}}" {
				flow.follow(tokens[start:i])
				start = i + 1
			}
		}
	}
	return flow.writes
}

// follow takes the tokens of the next action.
func (h *holderFlow) follow(action []string) {
	if len(action) == 0 {
		return
	}
	if action[0] == "end" || action[0] == "else" {
		h.dots = h.dots[:max(1, len(h.dots)-1)]
	}
	keyword := action[0]
	if keyword == "else" && len(action) > 1 {
		keyword = action[1]
	}
	assigns := slices.IndexFunc(action, func(token string) bool { return token == ":=" || token == "=" })
	holds := h.givesHolder(action[assigns+1:])
	if assigns > 0 {
		variable := action[assigns-1]
		h.names[variable] = holds || action[assigns] == "=" && h.names[variable]
	}
	switch keyword {
	case "if", "else":
		h.dots = append(h.dots, h.dot())
	case "range", "with", "block":
		h.dots = append(h.dots, holds)
	case "define":
		h.dots = append(h.dots, h.names[action[len(action)-1]])
	case "template":
		if holds {
			h.names[action[1]] = true
		}
	default:
		h.writes = h.writes || holds && assigns < 0
	}
}

func (h *holderFlow) dot() bool { return h.dots[len(h.dots)-1] }

// givesHolder reports whether the result of a pipeline may be a holder, or a text that was made of one.
func (h *holderFlow) givesHolder(pipeline []string) bool {
	type command struct{ holds, opaque bool }
	var current command
	var outer []command // those whose parentheses are open
	for _, token := range pipeline {
		switch result := current.holds && !current.opaque; {
		case token == "(":
			outer, current = append(outer, current), command{}
		case token == "|":
			current = command{holds: result}
		case token[0] == ')' && len(outer) > 0:
			outer, current = outer[:len(outer)-1], outer[len(outer)-1]
			current.holds = current.holds || token == ")" && result || h.isHolder(token)
		case slices.Contains(opaqueFunctions, token):
			current.opaque = true
		default:
			current.holds = current.holds || h.isHolder(token)
		}
	}
	return current.holds && !current.opaque
}

// isHolder reports whether a token is an operand whose value is a holder.
func (h *holderFlow) isHolder(token string) bool {
	switch {
	case token == ".":
		return h.dot()
	case !strings.ContainsAny(token[:1], ".$)"):
		return false
	case strings.Contains(token, ".Tags.") || strings.Contains(token, ".Resources."): // the site names their keys
		return false
	}
	return h.names[token] || slices.Contains(holderFields, path.Ext(token))
}
