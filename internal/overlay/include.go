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
	branch := func(b *parse.BranchNode) {
		eachPipe(b.Pipe, do)
		eachPipe(b.List, do)
		eachPipe(b.ElseList, do)
	}
	switch n := n.(type) {
	case *parse.ListNode:
		if n != nil {
			for _, child := range n.Nodes {
				eachPipe(child, do)
			}
		}
	case *parse.IfNode:
		branch(&n.BranchNode)
	case *parse.WithNode:
		branch(&n.BranchNode)
	case *parse.RangeNode:
		branch(&n.BranchNode)
	case *parse.ActionNode:
		eachPipe(n.Pipe, do)
	case *parse.TemplateNode:
		eachPipe(n.Pipe, do)
	case *parse.ChainNode:
		eachPipe(n.Node, do)
	case *parse.PipeNode:
		if n == nil {
			return
		}
		do(n)
		for _, c := range n.Cmds {
			for _, argument := range c.Args {
				eachPipe(argument, do)
			}
		}
	}
}
