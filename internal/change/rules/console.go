package rules

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// serialConsole matches a kernel argument that names a serial port. Its groups are the port and its type.
var serialConsole = regexp.MustCompile(`^console=((tty[A-Za-z]+)\d+)(,|$)`)

// ConsoleWarnings returns where a change gives nodes two serial consoles of one type. The kernel prints only to the
// first (Documentation/admin-guide/serial-console.rst), so a node's argument does not override that of its profile.
func ConsoleWarnings(c Change) []string {
	before, nodes := c.Before.Resolver(), map[string][]string{}
	for n := range nodestate.Resolve(c.After, c.Nodes) {
		conflict := consoleConflict(n.KernelArgs)
		if conflict == "" {
			continue
		}
		if was, _ := before(n.Name); consoleConflict(was.KernelArgs) != conflict {
			nodes[conflict] = append(nodes[conflict], n.Name)
		}
	}
	return nodeWarnings(nodes)
}

// consoleConflict describes the first serial console that the kernel ignores, or returns "".
func consoleConflict(args []string) string {
	type console struct{ arg, port string }
	first := map[string]console{} // by type
	for _, arg := range args {
		if !strings.HasPrefix(arg, "console=") { // much faster than the expression
			continue
		}
		match := serialConsole.FindStringSubmatch(arg)
		if match == nil {
			continue
		}
		port, kind := match[1], match[2]
		switch used, found := first[kind]; {
		case !found:
			first[kind] = console{arg, port}
		case used.port != port:
			return fmt.Sprintf("the kernel prints nothing to %s, because %s comes first; "+
				"to use %[1]s: samara node set NODES --remove-kernel-arg %[3]s",
				port, used.arg, phrase.ShellWord(used.arg))
		}
	}
	return ""
}
