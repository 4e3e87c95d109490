package overlay

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"text/template/parse"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// What text/template writes for a value that does not exist. Warewulf's templates test for such values, so reading one
// is no error. Writing one is: a template that has done so runs again, with a call of valueFunction behind each action.
const (
	noValue  = "<no value>" // a tag, a resource or an interface
	nilValue = "<nil>"      // an address, or one of those as an argument of print

	valueFunction = "_value"
)

func hasMissingValue(f fleet.NodeFile) bool {
	return bytes.Contains(f.Content, []byte(noValue)) || bytes.Contains(f.Content, []byte(nilValue)) ||
		strings.Contains(f.Path+f.Target, noValue) || strings.Contains(f.Path+f.Target, nilValue)
}

// traceValues passes the value of each action that writes to valueFunction, with its place and its text.
func (c *compiled) traceValues() {
	for _, t := range c.tmpl.Templates() {
		eachNode(t.Root, func(n parse.Node) {
			a, ok := n.(*parse.ActionNode)
			if !ok || len(a.Pipe.Decl) > 0 || a.Pipe.String() == checkFunction {
				return
			}
			place, _ := t.ErrorContext(a)
			call := &parse.CommandNode{NodeType: parse.NodeCommand, Args: []parse.Node{parse.NewIdentifier(valueFunction)}}
			for _, text := range []string{place, asWritten(a.Pipe.String())} {
				argument := &parse.StringNode{NodeType: parse.NodeString, Quoted: strconv.Quote(text), Text: text}
				call.Args = append(call.Args, argument)
			}
			a.Pipe.Cmds = append(a.Pipe.Cmds, call)
		})
	}
}

// value is the function valueFunction.
func (c *renderContext) value(place, action string, v any) string {
	switch {
	case v == nil:
		c.refuse(fmt.Sprintf(`%s: {{ %s }} is not set, so the file would have %q; set it, or add | default ""%s`,
			place, action, noValue, c.hint(action)))
	case strings.Contains(fmt.Sprint(v), nilValue):
		c.warn(fmt.Sprintf("%s: {{ %s }} uses a value that is not set, so the file has %q%s",
			place, action, nilValue, c.hint(action)))
	}
	return ""
}

// hint suggests a tag, a resource or an interface of the node for one that an action names and the node lacks.
func (c *renderContext) hint(action string) string {
	words := strings.FieldsFunc(action, func(r rune) bool { return strings.ContainsRune(". ()|", r) })
	for i := 1; i < len(words); i++ {
		var names []string
		switch words[i-1] {
		case "Tags":
			names = sortedKeys(c.Tags())
		case "Resources":
			names = sortedKeys(c.reads(inResources).resolved.Resources)
		case "NetDevs":
			if names = sortedKeys(c.NetDevs()); c.release != samara {
				names = sortedKeys((&importedRoot{c.root, c.release}).NetDevs())
			}
		}
		if hint := phrase.Hint(words[i], names); hint != "" && !slices.Contains(names, words[i]) {
			return hint
		}
	}
	return ""
}
