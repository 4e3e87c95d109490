package machines

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/test/fakes/redfish"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// A fixedStore is a state that records what is proposed, or has no quorum.
type fixedStore struct {
	Store
	state    fleet.State
	proposed []fleet.Command
	err      error
}

func (s *fixedStore) State() fleet.State { return s.state }

func (s *fixedStore) Propose(_ context.Context, e fleet.Entry) (fleet.Revision, error) {
	s.proposed = append(s.proposed, e.Command)
	return 0, s.err
}

func TestAPowerOffTakesItsNodesFromOperations(t *testing.T) {
	start := fleet.Rollout{
		Name: "start", Purpose: fleet.PurposePowerOn, Stages: []fleet.Stage{fleet.StageStart},
		Waves: [][]string{{"n1"}}, Timeout: time.Hour,
	}
	for name, c := range map[string]struct {
		action  power.Action
		quorum  error
		warning string
	}{
		"off":              {power.Off, nil, "no longer part of start"},
		"soft":             {power.Soft, nil, "no longer part of start"},
		"without a quorum": {power.Off, fleet.ErrNotLeader, "no longer part of start; no majority"},
		"cycle":            {power.Cycle, nil, ""},
	} {
		nodes := fleet.Put(fleet.Node{Name: "n1"}, fleet.Node{Name: "n2"})
		store := &fixedStore{state: statetest.Cluster(t, nodes, fleet.StartRollout{Rollout: start}), err: c.quorum}
		journal := observe.New(func(fleet.MAC) (string, bool) { return "", false }, time.Now)
		(&WaveRecorder{Journal: journal}).Record(store.state)
		m := NewPower(store.State, journal, openTestEvents(t), nil)
		m.SetEnvironment(Environment{
			Now: time.Now,
			Switch: func(context.Context, []bmc.Machine, power.Action, func(power.Result)) []power.Result {
				return []power.Result{{Node: "n1"}, {Node: "n2"}}
			},
		})
		newTestRollouts(store, m)
		request := api.PowerRequest{Nodes: []string{"n1", "n2"}, Action: c.action}
		results, err := m.Do(api.WithAuthor(t.Context(), "mia"), request, func(api.Progress) {})
		must(t, err)
		one, _ := store.state.Rollout("start")
		overrules, user := c.warning != "", journal.PrecedenceOf("n1", one.Started).OffBy
		if !strings.HasPrefix(results[0].Warning, c.warning) || results[1].Warning != "" ||
			(len(store.proposed) == 1) != overrules || (user == "mia") != overrules {
			t.Errorf("%s: got %+v, the entries %+v and an order by %q", name, results, store.proposed, user)
		}
	}
}

func TestAGuardKeepsARequestFromTheBMC(t *testing.T) {
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	must(t, err)
	server := redfish.Start(l)
	defer server.Close()
	at := l.Addr().(*net.TCPAddr).AddrPort()
	machines := []bmc.Machine{{Node: "n1", BMC: fleet.BMC{
		Address: at.Addr(), Port: int(at.Port()), Driver: fleet.BMCRedfish,
		User: "admin", Password: fleet.Secret("secret"), Certificate: server.Fingerprint(),
	}}}
	switches := power.NewSwitch("")
	errStayOff := errors.New("n1 is to stay off")
	vetoes := guards{veto: func(string) error { return errStayOff }}
	onlyIfOn := guards{veto: func(string) error { return nil }, onlyIfOn: map[string]bool{"n1": true}}
	for action, c := range map[power.Action]struct {
		guards guards
		want   error
	}{
		power.On:    {vetoes, errStayOff},
		power.Cycle: {onlyIfOn, power.ErrFoundOff},
		power.Reset: {onlyIfOn, power.ErrFoundOff},
	} {
		got := switches.Do(t.Context(), c.guards.apply(machines), action, nil)[0]
		status := switches.Do(t.Context(), machines, power.Status, nil)[0]
		if got.Error != c.want.Error() || status.State != power.StateOff {
			t.Errorf("%s: got %+v, and then %+v; want %q and a machine that is off", action, got, status, c.want)
		}
	}
}
