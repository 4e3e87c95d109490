package rollout

import (
	"fmt"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// A largeStart is the ordered start of 10,000 nodes in 250 racks, of which 1,000 may start at a time.
type largeStart struct {
	Cluster
	run      *Run
	starting []string // the machines that are on and not ready, the first one first
}

const largeStartName = "start"

// newLargeStart returns a start that is half done, and whose limits have no room.
func newLargeStart(b *testing.B) *largeStart {
	const nodes, storageNodes, rackSize = 10_000, 40, 40
	compute := fleet.Settings{After: []string{"storage"}, RackMaxStarting: 8}
	profiles := fleet.Put(fleet.Profile{Name: "storage"}, fleet.Profile{Name: "compute", Settings: compute})
	var all []fleet.Node
	var names []string
	for i := range nodes {
		n := fleet.Node{Name: fmt.Sprintf("n%05d", i), Profiles: []string{"compute"}}
		n.Image, n.Rack = fleet.ImageRef{Name: "debian"}, fmt.Sprint("r", i/rackSize)
		if i < storageNodes {
			n.Profiles = []string{"storage"}
		}
		all, names = append(all, n), append(names, n.Name)
	}
	pace := fleet.Put(fleet.ClusterSettings{Limits: fleet.Limits{MaxStarting: 1000}})
	s := &largeStart{run: NewRun(time.Now().Add(-time.Hour))}
	s.State, s.Now = statetest.Cluster(b, profiles, fleet.Put(all...), pace), time.Now()
	s.Latest = map[string]fleet.Boot{}
	selectAll := func(string) ([]string, error) { return names, nil }
	plan, _, err := s.PlanOperation(OperationRequest{Purpose: fleet.PurposePowerOn, Select: "@all"}, selectAll)
	if err != nil {
		b.Fatal(err)
	}
	plan.Name = largeStartName
	s.State = statetest.Apply(b, s.State, fleet.StartRollout{Rollout: plan})
	for s.settle(b); len(s.Latest) < nodes/2; s.settle(b) {
		if len(s.starting) == 0 {
			b.Fatalf("the start hangs after %d nodes", len(s.Latest))
		}
		s.makeReady(len(s.starting))
	}
	return s
}

func (s *largeStart) operation() fleet.Rollout {
	one, _ := s.State.Rollout(largeStartName)
	return one
}

// settle takes turns until nothing more is due.
func (s *largeStart) settle(b *testing.B) {
	for {
		due := s.run.Next(s.operation(), s.Cluster)
		for _, node := range due.Switch[power.On] {
			s.run.Switched(power.On, power.Result{Node: node, State: power.StateOn}, s.Now)
			s.starting = append(s.starting, node)
		}
		if due.Step == nil {
			return
		}
		s.State = statetest.Apply(b, s.State, *due.Step)
	}
}

// makeReady lets some of the starting machines get ready.
func (s *largeStart) makeReady(count int) {
	s.Now = s.Now.Add(time.Second)
	phases := []fleet.PhaseEvent{{Phase: fleet.PhaseAgent, At: s.Now}, {Phase: fleet.PhaseReady, At: s.Now}}
	for _, node := range s.starting[:count] {
		s.Latest[node] = fleet.Boot{Node: node, ID: node, LastSeen: s.Now, Phases: phases, UserProcesses: new(false)}
	}
	s.starting = s.starting[count:]
}

// BenchmarkStartOf10000Nodes measures the leader's turn when ten machines have got ready, what the resulting step costs
// each controller, and the status of the operation.
func BenchmarkStartOf10000Nodes(b *testing.B) {
	const ready = 10
	s := newLargeStart(b)
	s.makeReady(ready)
	step := s.run.Next(s.operation(), s.Cluster).Step
	if step == nil || len(step.Stages) != 2*ready {
		b.Fatalf("the step is %+v, want %d nodes that are done and as many that start", step, ready)
	}
	b.Run("turn", func(b *testing.B) {
		for b.Loop() {
			s.run.Next(s.operation(), s.Cluster)
		}
	})
	b.Run("step", func(b *testing.B) {
		for b.Loop() {
			statetest.Apply(b, s.State, *step)
		}
	})
	b.Run("status", func(b *testing.B) {
		for b.Loop() {
			s.View(s.operation())
		}
	})
}
