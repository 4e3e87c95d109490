package scheduler

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// test/suites/ha runs these commands with the real Slurm.
func TestReservationsAreComparedWithThoseOfOutages(t *testing.T) {
	state := statetest.Cluster(t, fleet.Put(
		fleet.Node{Name: "n1", Settings: fleet.Settings{Scheduler: fleet.SchedulerSlurm}},
		fleet.Node{Name: "unknown", Settings: fleet.Settings{Scheduler: fleet.SchedulerSlurm}}))
	own, now := ReservationName(state, "fan"), time.Unix(1000, 0)
	wanted := []Reservation{{own, []string{"n1", "unknown"}, time.Unix(2000, 0), time.Unix(3000, 0)}}
	over := []Reservation{{own, []string{"n1"}, time.Unix(500, 0), time.Unix(900, 0)}}
	lists := func(name, nodes string) string {
		return fmt.Sprintf("*reservations) echo ReservationName=%s StartTime=2000 Nodes=%s NodeCnt=1;;", name, nodes)
	}
	const create = "scontrol create reservationname=OWN nodes=n1 users=root flags=maint,ignore_jobs starttime="
	for name, c := range map[string]struct {
		wanted      []Reservation
		slurm, want string
	}{
		"it is missing":          {wanted, "", create + "uts2000 endtime=uts3000; "},
		"it is there":            {wanted, lists(own, "n1"), ""},
		"it has other nodes":     {wanted, lists(own, "n[1-2]"), "scontrol update reservationname=OWN nodes=n1; "},
		"it is not wanted":       {nil, lists(own, "n1"), "scontrol delete reservationname=OWN; "},
		"its end has passed":     {over, "", ""},
		"one of the site":        {nil, lists("samara_fan", "n1"), ""},
		"one of another cluster": {nil, lists("samara_ffffffff_fan", "n1"), ""},
		"its start has passed": {wanted, "*starttime=uts*) echo Invalid time specified; exit 1;;",
			create + "uts2000 endtime=uts3000; " + create + "now endtime=uts3000; "},
		"Slurm refuses it": {wanted, "*create*) echo Access/permission denied; exit 1;;",
			create + "uts2000 endtime=uts3000; failed"},
		"the list is refused":                 {wanted, "*reservations) exit 1;;", "failed"},
		"the list is refused, and not needed": {nil, "*reservations) exit 1;;", ""},
	} {
		t.Run(name, func(t *testing.T) {
			commands := fakeSlurm(t, c.slurm+`*"show nodes") cat idle;;`)
			r := Reconciler{
				Schedulers: map[fleet.Scheduler]Scheduler{fleet.SchedulerSlurm: new(Slurm)},
				State:      func() fleet.State { return state },
				Orders:     func(fleet.State) Orders { return Orders{Reservations: c.wanted} },
				Present:    func(string) fleet.Boot { return fleet.Boot{} },
				Now:        func() time.Time { return now },
			}
			err := r.Step(t.Context())
			_, got, _ := strings.Cut(strings.ReplaceAll(commands(), own, "OWN"), "show reservations; ")
			if err != nil {
				got += "failed"
			}
			if got != c.want {
				t.Errorf("got %q and the error %v, want %q", got, err, c.want)
			}
		})
	}
}

func TestOnlyOverdueJobsOnDrainedNodesAreCanceled(t *testing.T) {
	commands := fakeSlurm(t, `*"show nodes") cat idle;; scancel*) test -z "$SCANCEL_USER";;`)
	t.Setenv("SCANCEL_USER", "mia") // it would spare the jobs of others
	s := new(Slurm)
	if _, err := s.Nodes(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		turn Turn
		node Node
		want string
	}{
		{Turn{EndsJobs: true}, Node{Drained: true, Busy: true}, "scancel --nodelist=n1; "},
		{Turn{Empties: true}, Node{Drained: true, Busy: true}, ""},
		{Turn{EndsJobs: true}, Node{Busy: true}, ""},
		{Turn{EndsJobs: true}, Node{Drained: true}, ""},
	} {
		commands()
		view := View{Nodes: map[string]Node{"n1": c.node}}
		err := cancelJobs(t.Context(), s, []string{"n1"}, map[string]Turn{"n1": c.turn}, &view)
		if got := commands(); got != c.want || err != nil {
			t.Errorf("%+v, %+v: got %q, %v, want %q", c.turn, c.node, got, err, c.want)
		}
	}
}

func TestAReservationIsRemovedWhenItsLastNodeLeavesSlurm(t *testing.T) {
	state := statetest.Cluster(t, fleet.Put(
		fleet.Node{Name: "n1", Settings: fleet.Settings{Scheduler: fleet.SchedulerSlurm}}))
	own, now := ReservationName(state, "fan"), time.Unix(1000, 0)
	commands := fakeSlurm(t, `*reservations) echo ReservationName=`+own+` Nodes=n1;; *"show nodes") cat idle;;`)
	wanted := []Reservation{{own, []string{"n1"}, time.Unix(2000, 0), time.Unix(3000, 0)}}
	r := Reconciler{
		Schedulers: map[fleet.Scheduler]Scheduler{fleet.SchedulerSlurm: new(Slurm)},
		State:      func() fleet.State { return state },
		Orders:     func(fleet.State) Orders { return Orders{Reservations: wanted} },
		Present:    func(string) fleet.Boot { return fleet.Boot{} },
		Now:        func() time.Time { return now },
	}
	for _, isRemoved := range []bool{false, true} {
		err := r.Step(t.Context())
		if got := commands(); strings.Contains(got, "scontrol delete") != isRemoved || err != nil {
			t.Errorf("got %q and the error %v, want a removal: %t", got, err, isRemoved)
		}
		state, _ = state.Apply(fleet.Entry{Command: fleet.Put(fleet.Node{Name: "n1"})}, state.Revision()+1)
	}
}
