package main

import (
	"io"
	"strings"
	"sync"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestAnAnswerAcceptsOnlyTheHarmThatWasShown(t *testing.T) {
	const question = "drop changes? [y/N]"
	for name, c := range map[string]struct {
		answers   []string
		meanwhile string // the node that gets a maintenance while the first question is open
		questions int
		left      int // nodes
	}{
		"declined":                {answers: []string{"\n"}, questions: 1, left: 3},
		"accepted":                {answers: []string{"y\n"}, questions: 1, left: 1},
		"more, and then declined": {answers: []string{"y\n", "n\n"}, meanwhile: "n2", questions: 2, left: 3},
		"more, and then accepted": {answers: []string{"y\n", "y\n"}, meanwhile: "n2", questions: 2, left: 1},
	} {
		m, client := serveFakeController(t)
		e := environment{socket: client.Addresses()[0], isTerminal: func(any) bool { return true }}
		samara := func(line string) {
			if got := runIn(t, e, "", strings.Fields(line)...); got.status != exitOK {
				t.Errorf("%s: samara %s: %+v", name, line, got)
			}
		}
		samara("node add n3")
		samara("node add n[1-2]")
		samara("maintenance start n1 -m fan --detach --yes")
		first := sync.OnceFunc(func() {
			if c.meanwhile != "" {
				samara("maintenance start " + c.meanwhile + " -m fan --detach --yes")
			}
		})
		in := typedAnswer{first, io.MultiReader(mapSlice(c.answers, func(s string) io.Reader {
			return strings.NewReader(s)
		})...)}
		var out, stderr strings.Builder
		run(t.Context(), e, strings.Fields("revert 3 --yes"), in, &out, &stderr)
		questions, left := strings.Count(stderr.String(), question), m.State().CountNodes()
		shown := strings.Contains(stderr.String(), "harm (--"+string(fleet.HarmDropChanges)+"): this ends the maintenance")
		if questions != c.questions || left != c.left || !shown {
			t.Errorf("%s: asked %d times and left %d nodes, want %d and %d\n%s",
				name, questions, left, c.questions, c.left, &stderr)
		}
	}
}
