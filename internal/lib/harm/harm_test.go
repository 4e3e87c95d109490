package harm

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestAnAcceptanceCoversOnlyItsKindOrItsObjects(t *testing.T) {
	erase := func(nodes ...string) fleet.Harm { return New(fleet.HarmEraseData, nodes, "text") }
	asked := erase("n2", "n10")
	for name, c := range map[string]struct {
		accepts []string
		covered bool
	}{
		"nothing":                     {},
		"its kind":                    {[]string{"erase-data"}, true},
		"another kind":                {[]string{"end-jobs"}, false},
		"its id":                      {[]string{asked.ID}, true},
		"the objects in any order":    {[]string{erase("n10", "n2", "n2").ID}, true},
		"fewer objects":               {[]string{erase("n2").ID}, false},
		"names that join to the same": {[]string{erase("n2n10").ID}, false},
		"another kind of its objects": {[]string{New(fleet.HarmEndJobs, asked.Objects, "text").ID}, false},
	} {
		a, err := ParseAcceptance(c.accepts)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if err := a.Check(asked); (err == nil) != c.covered {
			t.Errorf("accepting %s: got %v, want covered %t", name, err, c.covered)
		}
	}
}

func TestAMalformedAcceptanceIsRefused(t *testing.T) {
	for _, item := range []string{"", "all", "1", "Erase-Data", "erase-data,end-jobs", "erase-data@", "erase-data@n1"} {
		if _, err := ParseAcceptance([]string{item}); !errors.Is(err, fleet.ErrInvalid) {
			t.Errorf("accept=%s: got %v, want it invalid", item, err)
		}
	}
}

func TestHarmsSurviveTheirEncodingAsAnError(t *testing.T) {
	sent := New(fleet.HarmEndJobs, []string{"n1"}, "n1 has jobs")
	answer := fleet.EncodeError(fmt.Errorf("reboot: %w", Err(sent)))
	got, err := Split(answer)
	isSent := func(h fleet.Harm) bool { return h.ID == sent.ID }
	if err != nil || !slices.ContainsFunc(got, isSent) || answer.Code != "harm" || !errors.Is(answer, fleet.ErrHarm) {
		t.Errorf("got %v, %v with the code %s; want %v", got, err, answer.Code, sent)
	}
}
