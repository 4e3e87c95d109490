package fleet

import (
	"errors"
	"fmt"
	"testing"
	"time"
)

func TestSilences(t *testing.T) {
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	silence := func(code string, hours time.Duration, nodes ...string) Command {
		return SilenceProblem{Code: code, Nodes: nodes, Until: now.Add(hours * time.Hour), Reason: "known"}
	}
	end := func(code string, nodes ...string) Command { return UnsilenceProblem{Code: code, Nodes: nodes} }
	of := func(subject string) Command {
		return SilenceProblem{Code: "a", Subject: subject, Until: now.Add(2 * time.Hour), Reason: "known"}
	}
	for what, c := range map[string]struct {
		commands []Command
		want     string // after 90 minutes
		err      error  // of the last command
	}{
		"nodes are sorted":      {[]Command{silence("a", 2, "y", "x", "y")}, "a[x y]", nil},
		"one expires":           {[]Command{silence("a", 1), silence("b", 2)}, "b[]", nil},
		"the newer one counts":  {[]Command{silence("a", 2, "x", "y"), silence("a", 1, "x")}, "a[y]", nil},
		"all replace some":      {[]Command{silence("a", 2, "x"), silence("b", 2, "x"), silence("a", 2)}, "b[x]a[]", nil},
		"some beside all":       {[]Command{silence("a", 2), silence("a", 3, "x")}, "a[]a[x]", nil},
		"it ends for one node":  {[]Command{silence("a", 2, "x", "y"), end("a", "x")}, "a[y]", nil},
		"its last node ends it": {[]Command{silence("a", 2, "x"), end("a", "x")}, "", nil},
		"it ends for all":       {[]Command{silence("a", 2), silence("a", 2, "x"), end("a")}, "", nil},
		"one node of all":       {[]Command{silence("a", 2), end("a", "x")}, "a[]", ErrInvalid},
		"nothing to end":        {[]Command{silence("a", 2, "x"), end("a", "y")}, "a[x]", ErrNotFound},
		"an unknown node":       {[]Command{silence("a", 2, "z")}, "", ErrNotFound},
		"an end in the past":    {[]Command{silence("a", 0)}, "", ErrInvalid},
		"two subjects":          {[]Command{of("h1"), of("h2"), of("h1")}, "ah2[]ah1[]", nil},
		"one of them ends":      {[]Command{of("h1"), of("h2"), UnsilenceProblem{"a", "h1", nil}}, "ah2[]", nil},
		"no reason":             {[]Command{SilenceProblem{Code: "a", Until: now.Add(time.Hour)}}, "", ErrInvalid},
	} {
		s := mustApply(t, start(t), Put(node("x"), node("y")))
		var err error
		for _, command := range c.commands {
			s, err = s.Apply(Entry{Command: command, At: now}, s.Revision()+1)
		}
		got := ""
		for _, one := range reread(t, s).Silences(now.Add(90 * time.Minute)) {
			got += fmt.Sprintf("%s%s%v", one.Code, one.Subject, one.Nodes)
		}
		if got != c.want || !errors.Is(err, c.err) {
			t.Errorf("%s: got %q, %v; want %q, %v", what, got, err, c.want, c.err)
		}
	}
}
