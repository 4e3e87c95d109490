package overlay

import (
	"strings"
	"text/template/parse"
)

// An Include is a call of Include, IncludeBlock or Secret in a template.
type Include struct {
	Path string // of the secret file; "" if the template computes it
	Line int
}

// Includes returns which secret files a template includes. One that cannot be parsed includes none.
func Includes(content string) []Include {
	trees := map[string]*parse.Tree{}
	tree := parse.New("template")
	tree.Mode = parse.SkipFuncCheck
	if _, err := tree.Parse(content, "", "", trees); err != nil {
		return nil
	}
	var all []Include
	for _, name := range sortedKeys(trees) {
		eachPipe(trees[name].Root, func(p *parse.PipeNode) {
			for i, c := range p.Cmds {
				id, ok := c.Args[0].(*parse.IdentifierNode)
				if !ok || id.Ident != "Include" && id.Ident != "IncludeBlock" && id.Ident != "Secret" {
					continue
				}
				argument := parse.Node(nil)
				if len(c.Args) > 1 {
					argument = c.Args[1]
				} else if i > 0 && len(p.Cmds[i-1].Args) == 1 {
					argument = p.Cmds[i-1].Args[0]
				}
				found := Include{Line: 1 + strings.Count(content[:c.Position()], "\n")}
				if text, ok := argument.(*parse.StringNode); ok {
					found.Path = secretPath(text.Text)
				}
				all = append(all, found)
			}
		})
	}
	return all
}

// eachPipe calls do for all pipelines below a node.
func eachPipe(n parse.Node, do func(*parse.PipeNode)) {
	eachNode(n, func(n parse.Node) {
		if pipe, ok := n.(*parse.PipeNode); ok {
			do(pipe)
		}
	})
}

// eachNode calls do for n and all nodes below it. It visits the children of a node as do has left them.
func eachNode(n parse.Node, do func(parse.Node)) {
	if n == (*parse.ListNode)(nil) || n == (*parse.PipeNode)(nil) { // no else, or a template without an argument
		return
	}
	do(n)
	var children []parse.Node
	switch n := n.(type) {
	case *parse.ListNode:
		children = n.Nodes
	case *parse.IfNode:
		children = []parse.Node{n.Pipe, n.List, n.ElseList}
	case *parse.WithNode:
		children = []parse.Node{n.Pipe, n.List, n.ElseList}
	case *parse.RangeNode:
		children = []parse.Node{n.Pipe, n.List, n.ElseList}
	case *parse.ActionNode:
		children = []parse.Node{n.Pipe}
	case *parse.TemplateNode:
		children = []parse.Node{n.Pipe}
	case *parse.ChainNode:
		children = []parse.Node{n.Node}
	case *parse.PipeNode:
		for _, c := range n.Cmds {
			children = append(children, c.Args...)
		}
	}
	for _, child := range children {
		eachNode(child, do)
	}
}
