package problem

import (
	"slices"
	"testing"

	"github.com/samara-hpc/samara/internal/bmc"
)

func TestUnusableBMCsAreGroupedByReason(t *testing.T) {
	f := healthy(t, 0)
	refused := bmc.CauseOf(bmc.RejectedError(bmc.Machine{Node: "n1"}))
	f.BMCFaults = map[string]string{"n1": refused, "n2": refused, "n3": "no answer from its BMC"}
	var got []string
	for _, p := range describe(bmcUnusable(f)) {
		got = append(got, p.What, p.Fix)
	}
	want := []string{
		"n[1-2]: its BMC rejects the user or password, or has none here",
		"samara node set 'n[1-2]' --bmc-user USER --bmc-password PASSWORD; then: samara power check 'n[1-2]'",
		"n3: no answer from its BMC",
		"check the BMC's power and network, or restart it; then: samara power check n3",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
