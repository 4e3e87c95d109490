package rules

import (
	"cmp"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/internal/lib/orderedset"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// dracutArguments are those arguments of dracut that the agent applies.
var dracutArguments = []string{"rd.driver.blacklist", "rd.driver.pre", "rd.driver.post"}

// dracutWarnings names the arguments of dracut that a change gives to nodes and that have no effect. It leaves out
// their values, which may be passwords.
func dracutWarnings(c Change) []string {
	before, nodes := c.Before.Resolver(), map[string][]string{}
	for n := range nodestate.Resolve(c.After, c.Nodes) {
		for _, key := range idleDracutArguments(n.KernelArgs) {
			if was, _ := before(n.Name); !slices.Contains(idleDracutArguments(was.KernelArgs), key) {
				text := "the kernel argument " + key + " has no effect, because nodes boot without dracut" +
					cmp.Or(phrase.Hint(key, dracutArguments), "; remove it")
				nodes[text] = append(nodes[text], n.Name)
			}
		}
	}
	return nodeWarnings(nodes)
}

// idleDracutArguments returns the names of the arguments that only the initramfs of a distribution would read.
func idleDracutArguments(args []string) (keys []string) {
	for _, arg := range args {
		if key, _, _ := strings.Cut(arg, "="); strings.HasPrefix(key, "rd.") && !slices.Contains(dracutArguments, key) {
			keys = orderedset.Add(keys, key)
		}
	}
	return keys
}
