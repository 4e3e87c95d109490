package api

import (
	"errors"
	"fmt"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/lib/identity"
)

func TestAViewerPreviewsPowerActions(t *testing.T) {
	c := newSite(t).remote(t, identity.Subject{Role: identity.RoleViewer, Name: "eve"})
	for action, want := range map[power.Action]string{
		power.On:    "on g4 (1 node) false samara power on 'g[4]'",
		power.Off:   "off g4 (1 node) true samara power off 'g[4]'",
		PowerReboot: "reboot g4 (1 node) true samara reboot 'g[4]'",
	} {
		plan, err := PlanPower.Send(t.Context(), c, PowerPlanRequest{"g[4]", action}, ChangeOptions{})
		if got := fmt.Sprintf("%s %v %s", plan.Question, plan.Confirm, plan.Command); got != want || err != nil {
			t.Errorf("%s: got %q, %v, want %q", action, got, err, want)
		}
	}
	for q, want := range map[PowerPlanRequest]error{
		{"g4", power.Certificate}: fleet.ErrInvalid, {"", power.Off}: fleet.ErrInvalid, {"x9", power.Off}: fleet.ErrNotFound,
	} {
		if _, err := PlanPower.Send(t.Context(), c, q, ChangeOptions{}); !errors.Is(err, want) {
			t.Errorf("%+v: got %v, want %v", q, err, want)
		}
	}
}
