package power

import (
	"context"
	"testing"
	"time"

	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/redfish"
	"github.com/samara-hpc/samara/test/fakes/bmctest"
	"github.com/samara-hpc/samara/test/fakes/personality"
)

func TestAPowerCommandGetsThroughDuringALongSession(t *testing.T) {
	t.Parallel()
	r, s := bmctest.RunningServer(t, personality.ILO), NewSwitch("")
	s.poll = time.Millisecond
	m := bmctest.MachineOf(t, r)
	err := s.NewPacer().InLongSession(t.Context(), m, func(ctx context.Context, _ *redfish.Session) error {
		if got := s.Do(ctx, []bmc.Machine{m}, Off, nil)[0]; got.State != StateOff {
			t.Errorf("got %+v, want off", got)
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}
