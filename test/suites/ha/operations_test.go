//go:build system

package ha

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/test/suites/settings"
)

// operation returns the status of the operation with a name.
func (h *head) operation(t *testing.T, name string) (v api.RolloutView) {
	t.Helper()
	must(t, json.Unmarshal([]byte(h.samara(t, "operation", "status", name, "-o", "json")), &v))
	return v
}

// detach starts an operation, and returns its name.
func (h *head) detach(t *testing.T, args ...string) string {
	t.Helper()
	name, _, _ := strings.Cut(h.samara(t, append(args, "--detach", "--yes")...), ":")
	return name
}

// A maintenance, a rollout and a reboot compete for the one storage server that may be down, across a failover.
func TestOperationsShareABudget(t *testing.T) {
	t.Parallel()
	s := newScene(t, "budget", nil)
	s.samara(t, "profile", "add", "storage", "--max-down", "1")
	nodes := []string{"stor1", "stor2", "stor3"}
	boots := func() (ids []string) {
		for _, node := range nodes {
			b, _, err := s.fourth.Boot(t.Context(), node)
			must(t, err)
			ids = append(ids, b.ID)
		}
		return ids
	}
	for _, node := range nodes {
		s.other(node).boot(t, sound, "--profile", "storage")
	}
	at := s.fourth
	eventually(t, "all to be known", func() (bool, string) { return at.status(t).Nodes["ready"] == 3, "" })
	before := boots()

	refusal := at.refused(t, 2, nil, "maintenance", "start", "stor[1-2]", "-m", "disks")
	at.samara(t, at.suggested(t, refusal, "samara profile set storage --max-down 2", "--dry-run")...)
	at.samara(t, "maintenance", "start", "stor1", "-m", "disks")
	if plain := at.samara(t, "reboot", "stor2", "--dry-run"); !strings.Contains(plain, "and would have 2") {
		t.Errorf("a plain reboot does not warn of the budget:\n%s", plain)
	}
	at.samara(t, "rollout", "start", "--reboot", "stor2", "--name", "kernel", "--yes")
	reboot := at.detach(t, "reboot", "stor3", "--drain")
	const reason = "profile storage may have 1 node down at once, and has stor1 down"
	awaitStalled := func() {
		for _, name := range []string{"kernel", reboot} {
			eventually(t, name+" to wait", func() (bool, string) {
				v := at.operation(t, name)
				return v.Stalled == reason, fmt.Sprint(v.State, v.Waits)
			})
		}
	}
	awaitStalled()
	leader, _ := leaderOf(t, s.running()...)
	if leader == at {
		at = s.voters[0]
	}
	leader.Kill()
	leader.start(t)
	awaitStalled()
	if now := boots(); fmt.Sprint(now) != fmt.Sprint(before) {
		t.Fatalf("while stor1 used the budget, the boots changed from %v to %v", before, now)
	}
	settings.Observe(t, fleet.Node{Settings: fleet.Settings{MaxDown: "1"}}, "max_down",
		fmt.Sprint(at.status(t).Labels["maintenance"]))

	at.samara(t, "maintenance", "end", "stor1")
	at.samara(t, "rollout", "watch", "kernel")
	at.samara(t, "operation", "watch", reboot)
	for i, id := range boots() {
		if id == before[i] {
			t.Errorf("%s has not rebooted", nodes[i])
		}
	}
}
