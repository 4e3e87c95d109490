package fleet

import (
	"errors"
	"fmt"
	"testing"
)

func TestWebhooks(t *testing.T) {
	add := func(name string) Command { return SetWebhook{name, SeverityWarning, Secret("x"), false} }
	replace := SetWebhook{"a", SeverityCritical, Secret("y"), true}
	var tooMany []Command
	for i := range MaxWebhooks + 1 {
		tooMany = append(tooMany, add(fmt.Sprint("w", i)))
	}
	for what, c := range map[string]struct {
		commands []Command
		want     string // of the webhook a, with the numbers of the commands that added and last set it
		err      error  // of the last command
	}{
		"a name is taken":       {[]Command{add("a"), add("a")}, "warning x 1 1", ErrExists},
		"replaced, it is same":  {[]Command{add("a"), replace}, "critical y 1 2", nil},
		"nothing to replace":    {[]Command{replace}, "critical y 1 1", nil},
		"added again, it's new": {[]Command{add("a"), DeleteWebhook{"a"}, add("a")}, "warning x 3 3", nil},
		"nothing to delete":     {[]Command{DeleteWebhook{"a"}}, "", ErrNotFound},
		"an unknown severity":   {[]Command{SetWebhook{"a", "info", Secret("x"), false}}, "", ErrInvalid},
		"too many":              {tooMany, "", ErrInvalid},
	} {
		s := start(t)
		first := s.Revision()
		var err error
		for _, command := range c.commands {
			s, err = s.Apply(Entry{Command: command}, s.Revision()+1)
		}
		got := ""
		if w, err := reread(t, s).Webhook("a"); err == nil {
			got = fmt.Sprintf("%s %s %d %d", w.Severity, []byte(w.Sealed), w.Added-first, w.Revision-first)
		}
		if got != c.want || !errors.Is(err, c.err) {
			t.Errorf("%s: got %q, %v; want %q, %v", what, got, err, c.want, c.err)
		}
	}
}
