package overlay

import (
	"bytes"
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"text/template"
	"text/template/parse"
	"time"
	"unicode"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/tagvalue"
)

// Limits on one template for one node. A worker enforces limits on memory and time that hold even if a single function exceeds them.
const (
	maxOutput = fleet.MaxOverlayContent // bytes
	maxTime   = 2 * time.Second         // of the processor
)

// A compiled template renders for one node at a time.
type compiled struct {
	tmpl    *template.Template
	context *renderContext
	traced  func() *compiled // the same with traceValues

	namesOldServer bool // see the function
	copiesSecrets  bool // likewise
}

// A renderContext is one execution of a template.
type renderContext struct {
	*root
	release release
	out     bytes.Buffer
	loops   int
	aborted bool
	random  func() *random
}

// errAbort ends a template that writes nothing.
var errAbort = errors.New("abort")

// compile parses a template. name is what errors call it: the overlay and the path.
func compile(name, content string, r release) (*compiled, error) {
	c := &compiled{context: &renderContext{release: r}, namesOldServer: namesOldServer(name, content)}
	t := template.New(name).Option("missingkey=default").Funcs(c.context.functionsIn(content))
	t, err := t.Parse(content + "{{" + checkFunction + "}}")
	if err != nil {
		return nil, renderError{err}
	}
	c.copiesSecrets = copiesSecrets(t, content)
	for _, one := range t.Templates() {
		if r.isOld() {
			eachPipe(one.Root, allowGetters)
		}
		if one.Name() == name {
			root := one.Tree.Root
			check := root.Nodes[len(root.Nodes)-1]
			root.Nodes = root.Nodes[:len(root.Nodes)-1]
			addChecks(root, check.(*parse.ActionNode))
			if !r.isOld() {
				eachPipe(root, dropGetters)
			}
		}
	}
	c.tmpl = t
	c.traced = sync.OnceValue(func() *compiled {
		traced, _ := compile(name, content, r) // it was parsed above
		traced.traceValues()
		return traced
	})
	return c, nil
}

// checkFunction is the name of the function that checks the limits of a call. It stands in the body of every loop, so that errors name
// the loop's line.
const checkFunction = "_check"

// addChecks puts check into the body of every loop.
func addChecks(list *parse.ListNode, check *parse.ActionNode) {
	eachNode(list, func(n parse.Node) {
		if loop, ok := n.(*parse.RangeNode); ok {
			loop.List.Nodes = slices.Insert(loop.List.Nodes, 0, parse.Node(checkAt(check, loop.Position())))
		}
	})
}

// dropGetters removes the methods with which templates for Warewulf 4.5 and older read values, so that most of them
// also work in an overlay that does not name that release.
func dropGetters(p *parse.PipeNode) {
	for _, c := range p.Cmds {
		for i, arg := range c.Args {
			switch n := arg.(type) {
			case *parse.FieldNode:
				n.Ident = withoutGet(n.Ident)
			case *parse.VariableNode:
				n.Ident = withoutGet(n.Ident)
			case *parse.ChainNode:
				if n.Field = withoutGet(append([]string{""}, n.Field...))[1:]; len(n.Field) == 0 { // they follow a value
					c.Args[i] = n.Node
				}
			}
		}
	}
}

func isGetter(name string) bool { return name == "Get" || name == "GetSlice" || name == "GetB" }

// checkAt returns a copy of check at another position.
func checkAt(check *parse.ActionNode, at parse.Pos) *parse.ActionNode {
	n := check.Copy().(*parse.ActionNode)
	n.Pos, n.Pipe.Pos = at, at
	for _, c := range n.Pipe.Cmds {
		c.Pos = at
		for _, arg := range c.Args {
			if id, ok := arg.(*parse.IdentifierNode); ok {
				id.SetPos(at)
			}
		}
	}
	return n
}

// withoutGet removes old getters behind a field. A tag can have such a name, too, but then it follows .Tags.
func withoutGet(names []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		i := slices.Index(names, name)
		return i > 0 && isGetter(name) && names[i-1] != "Tags"
	})
}

// Write adds output of the template, up to maxOutput.
func (c *renderContext) Write(b []byte) (int, error) {
	if c.out.Len()+len(b) > 2*maxOutput { // check finds out earlier, and knows the line
		return 0, errOutput
	}
	return c.out.Write(b)
}

var errOutput = fmt.Errorf("it writes more than %d MiB", maxOutput>>20)

// check is the function checkFunction.
func (c *renderContext) check() (string, error) {
	switch {
	case c.out.Len() > maxOutput:
		return "", errOutput
	case c.loops%256 == 0 && cpuTime()-c.started > c.timeLimit():
		return "", fmt.Errorf("it takes more than %s of processor time", c.timeLimit())
	}
	c.loops++
	return "", nil
}

// timeLimit returns the processor time that the template may take, given what it has read so far.
func (c *renderContext) timeLimit() time.Duration {
	if c.read&(1<<inNodes|1<<inHostLines) == 0 {
		return maxTime
	}
	return c.site.scaled(maxTime)
}

// scaled returns a limit for work on all nodes: limit for every 10,000 nodes or part of them.
func (s *Site) scaled(limit time.Duration) time.Duration {
	return limit * time.Duration(1+max(0, s.State.CountNodes()-1)/10_000)
}

// cpuTime returns the processor time of this process. A busy machine must not make templates fail.
func cpuTime() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_PROCESS_CPUTIME_ID, &t) // fails for unknown clocks only
	return time.Duration(t.Nano())
}

// execute renders the template for a node and returns the files that it makes. They have no owner and mode yet.
func (c *compiled) execute(of *root, f fleet.OverlayFile) ([]fleet.NodeFile, error) {
	err := c.run(of, f)
	var fault tagvalue.Fault
	switch {
	case c.context.aborted:
		return nil, nil
	case errors.As(err, &fault): // the setting is wrong, not the line of the template
		return nil, fault
	case err != nil:
		return nil, renderError{err}
	case c.context.out.Len() > maxOutput:
		return nil, errOutput
	}
	out := c.context.out.Bytes()
	if c.context.release.isOld() {
		out = withFileMarks(out)
	}
	if of.site.read != nil && hasPreamble(out) {
		of.trace(ReadPreamble, "")
	}
	files, err := split(strings.TrimSuffix(f.Path, fleet.TemplateSuffix), out)
	if slices.ContainsFunc(files, hasMissingValue) {
		of.started = cpuTime()
		_ = c.traced().run(of, f) // only its notes count
	}
	return files, err
}

// run executes the template into c.context.
func (c *compiled) run(of *root, f fleet.OverlayFile) error {
	*c.context = renderContext{root: of, release: c.context.release, loops: 1}
	of.namesOldServer = c.namesOldServer
	c.context.random = sync.OnceValue(func() *random { return newRandom(of.overlay, f, of.reads(inName).id) })
	return c.tmpl.Execute(c.context, of.dot(c.context.release))
}

// A renderError is an error of text/template without the prefix "template: ".
type renderError struct{ error }

func (e renderError) Error() string {
	return asWritten(strings.TrimPrefix(e.error.Error(), "template: "))
}

func (e renderError) Unwrap() error { return e.error }

// Marks that the functions file and softlink leave in the output: markStart, markFile or markLink, the name, markEnd. Templates cannot
// write them otherwise but on purpose.
const (
	markStart = "\x00\x01samara "
	markFile  = "file "
	markLink  = "link "
	markEnd   = "\x01\x00"
)

// split returns the files in the output of a template. What follows a call of "file" is the content of that file. What stands before the
// first one is dropped if there is one, but for a link.
func split(name string, out []byte) ([]fleet.NodeFile, error) {
	var files []fleet.NodeFile
	dir := path.Dir(name)
	current := fleet.NodeFile{Path: name}
	named := false
	for {
		text, rest, marked := bytes.Cut(out, []byte(markStart))
		if !marked {
			current.Content = append(current.Content, text...)
			break
		}
		current.Content = append(current.Content, trimBlankEnd(text)...)
		mark, rest, _ := bytes.Cut(rest, []byte(markEnd))
		out = trimBlankStart(rest)
		if target, ok := strings.CutPrefix(string(mark), markLink); ok {
			current.Type, current.Target = fleet.TypeLink, target
			continue
		}
		if named || current.Type == fleet.TypeLink {
			files = append(files, finished(current))
		}
		next := strings.TrimPrefix(string(mark), markFile)
		at, err := inRoot(dir, next)
		if err != nil {
			return nil, fmt.Errorf("%s: file %q: %w", name, next, err)
		}
		current, named = fleet.NodeFile{Path: at}, true
	}
	return append(files, finished(current)), nil
}

// hasPreamble reports whether split drops more than blanks before the first call of "file".
func hasPreamble(out []byte) bool {
	text, rest, _ := bytes.Cut(out, []byte(markStart))
	return bytes.HasPrefix(rest, []byte(markFile)) && len(bytes.TrimSpace(text)) > 0
}

// finished returns a file, or a link without content.
func finished(f fleet.NodeFile) fleet.NodeFile {
	if f.Type == fleet.TypeLink {
		f.Content = nil
	}
	return f
}

// inRoot returns the path of a file that a template names. Relative names count from the directory of the template.
func inRoot(dir, name string) (string, error) {
	local := strings.TrimPrefix(name, "/")
	if !path.IsAbs(name) {
		local = strings.TrimPrefix(dir+"/"+name, "/")
	}
	if !filepath.IsLocal(strings.TrimLeft(local, "/")) {
		return "", errors.New("the path leads out of the node's root")
	}
	at := path.Join("/", local)
	return at, fleet.CheckFilePath(at)
}

// trimBlankEnd removes blanks that follow the last newline, which stand before a mark on its line, and ends the text with a newline.
func trimBlankEnd(b []byte) []byte {
	line := bytes.LastIndexByte(b, '\n') + 1
	if len(bytes.TrimRightFunc(b[line:], unicode.IsSpace)) == 0 {
		return b[:line]
	}
	return append(slices.Clip(b), '\n')
}

// trimBlankStart removes the rest of a mark's line if it is blank.
func trimBlankStart(b []byte) []byte {
	line, rest, found := bytes.Cut(b, []byte{'\n'})
	if found && len(bytes.TrimSpace(line)) == 0 {
		return rest
	}
	return b
}
