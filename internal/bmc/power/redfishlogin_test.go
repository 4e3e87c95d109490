package power

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/test/fakes/bmctest"
	"github.com/samara-hpc/samara/test/fakes/personality"
	"github.com/samara-hpc/samara/test/fakes/redfish"
)

const sessionRequest = "POST /redfish/v1/SessionService/Sessions"

func TestPasswordReplacesASessionThatTheBMCRefuses(t *testing.T) {
	for _, status := range []int{400, 401, 403, 404, 405, 429, 500, 501, 503} {
		for _, isLimit := range []bool{true, status == 401 || status == 403} {
			r := bmctest.NewRedfishServer(t, personality.Supermicro)
			r.BasicAuth = true
			if isLimit {
				r.SessionLimit = status
			} else {
				r.Fail[sessionRequest] = status
			}
			if got := do(t, bmctest.MachineOf(t, r), On); got != (Result{Node: "n1", State: StateOn}) {
				t.Errorf("status %d, for a limit: %t: got %+v, want on", status, isLimit, got)
			}
			if got := checkOf(t, bmctest.MachineOf(t, r)).Warnings; hasOnly(got, "all sessions") != isLimit {
				t.Errorf("status %d, for a limit: %t: the check warns of %q", status, isLimit, got)
			}
		}
	}
}

func TestRejectedPasswordIsSentOnce(t *testing.T) { synctest.Test(t, testRejectedPassword) }

func testRejectedPassword(t *testing.T) {
	for what, c := range map[string]struct {
		change func(*redfish.Server, *bmc.Machine)
		want   string
	}{
		"a wrong one": {func(_ *redfish.Server, m *bmc.Machine) { m.BMC.Password = []byte("wrong") }, "rejects the user"},
		"a wrong one without sessions": {func(r *redfish.Server, m *bmc.Machine) {
			r.Fail[sessionRequest], r.BasicAuth, m.BMC.Password = 405, true, []byte("wrong")
		}, "rejects the user"},
		"only sessions count, and all are taken": {
			func(r *redfish.Server, _ *bmc.Machine) { r.SessionLimit = 400 }, "end the sessions of other programs"},
		"only sessions count, and one becomes free": {func(r *redfish.Server, _ *bmc.Machine) {
			r.Before = func(string) { r.SessionLimit = map[int]int{0: 503}[r.Rejections] }
		}, ""},
	} {
		r, m := newVirtualBMC(t, personality.ILO)
		c.change(r, &m)
		got := NewSwitch("").Do(t.Context(), []bmc.Machine{m}, Status, nil)[0].Error
		if !strings.Contains(got, c.want) || (got == "") != (c.want == "") || r.Rejections != 1 {
			t.Errorf("%s: got %q after %d rejections, want %q after one", what, got, r.Rejections, c.want)
		}
	}
}
