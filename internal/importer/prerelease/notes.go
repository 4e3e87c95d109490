package prerelease

import (
	"fmt"
	"maps"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rules"
)

// notes returns what the conversion to a state has done, and what is left to an administrator, as steps of a restore.
func notes(s fleet.State) []string {
	return slices.Concat([]string{
		"convert the state of cf7c2ef: drop its key for boot tokens, add a secret for the SSH host keys of nodes, " +
			"and reissue the CA certificate with the same key, so that the keys can be rotated",
		"forget all join tokens, as every restore does: other controllers join with new ones",
		"afterwards, reboot all nodes: controllers do not accept agents of cf7c2ef. At that boot nodes get " +
			"the default overlays, new SSH host keys, and the settings that cf7c2ef only stored",
	}, missingKernels(s), invalidObjects(s))
}

// missingKernels names the nodes that no longer boot: cf7c2ef stored kernel_version and did not apply it.
func missingKernels(s fleet.State) []string {
	nodes := map[string][]string{} // by reason
	for n := range s.ResolveAll() {
		_, v, err := s.ImageVersion(n.Image)
		if err != nil {
			continue // it did not boot before either
		}
		if _, err := v.WithKernel(n.KernelVersion); err != nil {
			reason := fmt.Sprintf("kernel_version is %s, and image %s has %s", n.KernelVersion, n.Image, v.KernelRelease)
			nodes[reason] = append(nodes[reason], n.Name)
		}
	}
	var lines []string
	for _, reason := range slices.Sorted(maps.Keys(nodes)) {
		lines = append(lines, fmt.Sprintf("afterwards, unset kernel_version or import the image again, or %s cannot boot: %s",
			fleet.NodeRange(nodes[reason]), reason))
	}
	return lines
}

// invalidObjects names the nodes and profiles with a value that cf7c2ef accepted and a change is refused for.
func invalidObjects(s fleet.State) []string {
	var lines []string
	for _, v := range rules.Violations(s) {
		lines = append(lines, "afterwards, correct "+v.String())
	}
	try := func(o fleet.Object) {
		_, err := s.Apply(fleet.Entry{Command: &fleet.Edit{Puts: []fleet.Object{o}}}, s.Revision()+1)
		if err != nil {
			lines = append(lines, fmt.Sprintf("afterwards, correct %s with its next change: %v", o.Ref(), err))
		}
	}
	// Only an object that differs from the stored one is validated.
	otherThan := func(comment string) string {
		if comment == "" {
			return "changed"
		}
		return ""
	}
	for p := range s.Profiles() {
		p.Comment = otherThan(p.Comment)
		try(fleet.Object{Profile: &p})
	}
	for n := range s.Nodes() {
		n.Comment = otherThan(n.Comment)
		try(fleet.Object{Node: &n})
	}
	return lines
}
