package main

import (
	"strings"
	"testing"

	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/overlay/drift"
)

func TestDifferencesAreShownUnderTheirNodes(t *testing.T) {
	difference := func(path, diff string, nodes ...string) drift.Shared {
		d := drift.Difference{Path: path, Overlay: "site", Kind: drift.Drifted, What: []string{"a", "b"}, Diff: diff}
		return drift.Shared{Nodes: nodes, Difference: d}
	}
	got := diffsText(api.NodeDiffs{
		Differences: []drift.Shared{
			difference("/a", "-x\ty\n+\x1b[2J\n", "n1", "n2"),
			difference("/b\nn9: no drift", "", "n2"),
			difference("/c", "", "n1", "n2"),
		},
		Clean:     []string{"n3"},
		Unchecked: []api.RefreshFailure{{Node: "n4", Reason: "it does not run"}, {Node: "n5", Reason: "it does not run"}},
	})
	want := "n[1-2]:\n  /a (overlay site): a; b\n    -x\ty\n    +\ufffd[2J\n  /c (overlay site): a; b\n" +
		"n2:\n  /b\ufffdn9: no drift (overlay site): a; b\nn3: no drift\nn[4-5]: not checked: it does not run\n"
	if got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestANodeThatWasNotCheckedIsNotSaidToHaveTheNewestFiles(t *testing.T) {
	unchecked := api.NodeDiffs{Unchecked: []api.RefreshFailure{{Node: "n1", Reason: "its agent is too old"}}}
	_, got := withDrift("n1", nil, unchecked)
	if got != "n1: its disk was not checked: its agent is too old\n" {
		t.Errorf("overlay diff: got %q", got)
	}
	got = refreshedText(1, api.Refreshed{Unchecked: []string{"n1"}})
	if strings.Contains(got, "1 node") || !strings.Contains(got, "changes on the node were not looked for") {
		t.Errorf("node refresh: got %q", got)
	}
}
