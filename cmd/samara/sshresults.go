package main

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
)

// Limits of what is kept of a command's output, in bytes.
const (
	maxOutput   = 1 << 20  // of one node
	maxOutputs  = 64 << 20 // of all different outputs
	shortOutput = 1 << 10  // of each output after that
)

// A limitedBuffer keeps the first maxOutput bytes.
type limitedBuffer struct {
	kept []byte
	cut  bool
}

func (b *limitedBuffer) Write(p []byte) (int, error) {
	n := min(len(p), maxOutput-len(b.kept))
	b.kept, b.cut = append(b.kept, p[:n]...), b.cut || n < len(p)
	return len(p), nil
}

// An sshResult is what a command wrote on a node, and how it ended.
type sshResult struct {
	Output     string `json:"output"` // standard output and standard error
	Truncated  bool   `json:"truncated,omitempty"`
	ExitStatus int    `json:"exit_status"`     // 255 if ssh has failed, -1 if it was ended or not started
	Error      string `json:"error,omitempty"` // "" for success
}

// An sshGroup is the nodes that have the same result.
type sshGroup struct {
	Nodes []string `json:"nodes"`
	sshResult
}

// sshResults collects the results of nodes, and keeps equal ones once. The zero value is empty.
type sshResults struct {
	groups map[sshResult]*sshGroup // by results with a hash in place of the output
	size   int                     // of the outputs that are kept
}

func (all *sshResults) add(node string, r sshResult) {
	key, sum := r, sha256.Sum256([]byte(r.Output))
	key.Output = string(sum[:])
	if all.groups == nil {
		all.groups = map[sshResult]*sshGroup{}
	}
	if all.groups[key] == nil {
		if all.size+len(r.Output) > maxOutputs && len(r.Output) > shortOutput {
			r.Output, r.Truncated = strings.Clone(r.Output[:shortOutput]), true
		}
		all.groups[key], all.size = &sshGroup{sshResult: r}, all.size+len(r.Output)
	}
	all.groups[key].Nodes = append(all.groups[key].Nodes, node)
}

// sorted returns the groups: success first, and then by their first nodes.
func (all *sshResults) sorted() []*sshGroup {
	for _, g := range all.groups {
		slices.SortFunc(g.Nodes, hostlist.Compare)
	}
	return slices.SortedFunc(maps.Values(all.groups), func(a, b *sshGroup) int {
		return cmp.Or(strings.Compare(a.Error, b.Error), hostlist.Compare(a.Nodes[0], b.Nodes[0]))
	})
}

// text returns the nodes and how they ended, and their output indented below.
func (g *sshGroup) text() string {
	var b strings.Builder
	b.WriteString(strings.TrimSpace(fleet.FoldNames(g.Nodes)+": "+g.Error) + "\n")
	for line := range strings.Lines(g.Output) {
		b.WriteString("  " + strings.TrimSuffix(line, "\n") + "\n")
	}
	if g.Truncated {
		fmt.Fprintf(&b, "  (truncated) after %d bytes\n", len(g.Output))
	}
	return b.String()
}

// printResults prints one group at a time: escaped, an output may have six times its size.
func (s *sshCommand) printResults(cmd *cobra.Command, groups []*sshGroup) error {
	if s.output != "json" {
		for _, g := range groups { // lists of YAML can be concatenated
			if err := s.print(cmd, result{data: []*sshGroup{g}, text: g.text(), verbatim: true}); err != nil {
				return err
			}
		}
		return nil
	}
	out := bufio.NewWriter(cmd.OutOrStdout()) // Flush returns the first error
	_ = out.WriteByte('[')
	for i, g := range groups {
		list, err := encode([]*sshGroup{g}, "json")
		if err != nil {
			return err
		}
		if i > 0 {
			_ = out.WriteByte(',')
		}
		_, _ = out.Write(bytes.TrimSuffix(list[1:], []byte("\n]\n")))
	}
	_, _ = out.WriteString("\n]\n")
	return out.Flush()
}
