package api

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rollout"
)

func TestAControllerWithAFullDiskRefusesOrShowsWhatWasCommitted(t *testing.T) {
	view := func(v RolloutView, err error) string { return fmt.Sprint(v.State, " ", v.Waves, " ", err) }
	maintain := func(o ChangeOptions) func(*Client) string {
		return func(c *Client) string {
			q := OperationRequest{Purpose: fleet.PurposeMaintenanceStart, Select: "n1", Reason: "fan"}
			return view(StartOperation.Send(t.Context(), c, q, o))
		}
	}
	rollOut := func(c *Client) string {
		return view(StartRollout.Send(t.Context(), c, rollout.RolloutRequest{Select: "n1", Revision: "latest"},
			ChangeOptions{}))
	}
	pause := func(name string) func(*Client) string {
		return func(c *Client) string {
			return view(SetRollout.Send(t.Context(), c, RolloutChange{State: fleet.RolloutPaused}, ChangeOptions{}, name))
		}
	}
	unchanged := func(c *Client) string {
		status, _ := c.Status(t.Context())
		_, err := RollbackConfig.Send(t.Context(), c, RollbackRequest{Revision: status.Revision}, ChangeOptions{})
		return fmt.Sprint(err)
	}
	full := fmt.Errorf("%w: the disk is full", fleet.ErrUnavailable)
	const refused = "the disk is full; nothing was changed"
	for name, c := range map[string]struct {
		known error // what the controller knows of its disk before the change
		do    func(*Client) string
		want  string
	}{
		"an operation":                  {full, maintain(ChangeOptions{}), refused},
		"its dry run":                   {full, maintain(ChangeOptions{DryRun: true}), "[[n1]] <nil>"},
		"a rollout":                     {full, rollOut, refused},
		"it fills during an operation":  {nil, maintain(ChangeOptions{}), "running [[n1]] <nil>"},
		"it fills during a rollout":     {nil, rollOut, "running [[n1]] <nil>"},
		"a pause":                       {full, pause("r"), "paused [[n2]] <nil>"},
		"a pause of what it has missed": {full, pause("later"), "later is paused now, but this controller lags"},
		"an edit":                       {full, unchanged, "the disk is full; this controller cannot get the newest"},
	} {
		r := newRig(t, func(config *parts) {
			config.Store, config.Writable = forwardingStore{config.Store.(*memory)}, func() error { return c.known }
		})
		n1, n2 := nodeOfMachine("n1", 1, "10.1.0.11"), nodeOfMachine("n2", 2, "10.1.0.12")
		n2.Image = fleet.ImageRef{Name: "debian", Version: 1}
		n1.Image = n2.Image
		one := fleet.Rollout{Name: "r", Waves: [][]string{{"n2"}}, Timeout: time.Hour}
		propose(t, r.memory, fleet.Put(n1, n2), fleet.HoldNodes{Names: []string{"n1"}, Hold: true})
		n1.KernelArgs = []string{"nosmt"}
		propose(t, r.memory, fleet.Put(n1), fleet.StartRollout{Rollout: one})
		r.unread = c.known
		if got := c.do(r.local(t)); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
