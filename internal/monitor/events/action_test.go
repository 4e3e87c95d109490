package events

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
)

func TestActRecordsTheRequestFirstAndThenTheOutcomes(t *testing.T) {
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	for name, c := range map[string]struct {
		ctx      context.Context
		failures map[string]string
		err      error
		want     string
	}{
		"success": {t.Context(), nil, nil, "done n[1-3] off done"},
		"one reason": {t.Context(), map[string]string{"n2": "x", "n3": "x"}, nil,
			"done n1 off done|failed n[2-3] off failed: x"},
		"several reasons": {t.Context(), map[string]string{"n1": "x", "n2": "y", "n3": "y"}, nil,
			"failed n[1-3] off failed, such as n1: x"},
		"an error": {t.Context(), nil, errors.New("x"), "failed n[1-3] off failed: x"},
		"the client leaves": {gone, map[string]string{"n3": "canceled"}, nil,
			"done n[1-2] off done|interrupted n3 off interrupted: canceled"},
	} {
		dir := t.TempDir()
		l := open(dir, 0)
		l.Act(c.ctx, Event{Nodes: "n[1-3]", Text: "off"}, func() (map[string]string, error) {
			wantTexts(t, l, "off requested")
			return c.failures, c.err
		})
		var got []string
		for _, e := range list(t, l, Filter{})[1:] {
			got = append(got, fmt.Sprint(e.Outcome, " ", e.Nodes, " ", e.Text))
		}
		if got := strings.Join(got, "|"); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
