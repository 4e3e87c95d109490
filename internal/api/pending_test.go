package api

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rollout"
)

func TestAPendingRebootIsTheSameWhereverItIsShown(t *testing.T) {
	rig := newVersions(t)
	c := rig.local(t)
	boot := func(name string) {
		b := rig.latest[name]
		b.Files.System.Revision = rig.State().Revision()
		rig.latest[name] = b
	}
	setArgs := func(args string, asBooted ...string) func() {
		return func() {
			patch := Patch{Kind: fleet.ObjectNode, Select: "g[1-3]", Set: fieldValues("kernel_args", args)}
			if got, err := PatchConfig.Send(t.Context(), c, patch, ChangeOptions{}); err != nil ||
				!slices.Equal(got.AsBooted, asBooted) {
				t.Fatalf("%s ends the pending reboots of %v, %v; want %v", args, got.AsBooted, err, asBooted)
			}
		}
	}
	setArgs("quiet")()
	boot("g1")
	boot("g2") // g3 does not run
	for _, step := range []struct {
		what string
		do   func()
		want []string
	}{
		{"a change", setArgs("nosmt"), []string{"g1", "g2"}},
		{"changing it back", setArgs("quiet", "g1", "g2"), nil},
		{"another change", setArgs("nosmt"), []string{"g1", "g2"}},
		{"a reboot of one node", func() { boot("g1") }, []string{"g2"}},
	} {
		step.do()
		found := map[string][]string{}
		selected, err := c.ListNodes(t.Context(), NodeQuery{Select: "&reboot_pending=kernel_args", AllowEmpty: true})
		for _, n := range selected {
			found["the selection"] = append(found["the selection"], n.Name)
		}
		for _, name := range []string{"g1", "g2", "g3"} {
			if n, _ := c.Node(t.Context(), name); fmt.Sprint(n.RebootPending) == "[kernel_args]" {
				found["the node"] = append(found["the node"], name)
			}
		}
		s, _ := c.Status(t.Context())
		found["the status"], found["its reasons"] = s.RebootPending.Nodes, s.RebootPending.Reasons["kernel_args"]
		q := rollout.RolloutRequest{Revision: "latest", Select: "g[1-3]"}
		plan, failed := StartRollout.Send(t.Context(), c, q, ChangeOptions{DryRun: true})
		if err != nil || failed != nil {
			t.Fatal(err, failed)
		}
		found["the rollout"] = slices.Concat(plan.Waves...)
		for _, where := range []string{"the selection", "the node", "the status", "its reasons", "the rollout"} {
			if !slices.Equal(found[where], step.want) {
				t.Errorf("after %s, %s has %v, want %v", step.what, where, found[where], step.want)
			}
		}
	}
	metrics := scrape(t, plain(t, c, http.MethodGet, MetricsPath, "")) +
		scrape(t, plain(t, c, http.MethodGet, pathOf(getNodeMetrics), ""))
	for _, line := range []string{
		`samara_nodes_reboot_pending 1`, `samara_nodes_reboot_reason{reason="kernel_args"} 1`,
		`samara_node_reboot_pending{node="g2",reason="kernel_args"} 1`,
	} {
		if !strings.Contains(metrics, line+"\n") {
			t.Errorf("the metrics lack the line %s", line)
		}
	}
}
