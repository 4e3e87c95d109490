package api

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/overlay"
)

// pinnedSite returns a site with a rollout for g4 whose wave has not begun, and g4 as a document has it.
func pinnedSite(t *testing.T, edit ...func(*parts)) (*rig, fleet.Node) {
	r := newRig(t, edit...)
	plan := fleet.Rollout{Name: "r1", Waves: [][]string{{"g4"}}, Timeout: time.Hour}
	plan.Image = fleet.ImageRef{Name: "debian", Version: 1}
	n := fleet.Node{Name: "g4"}
	propose(t, r.memory, fleet.Put(n))
	propose(t, r.memory, fleet.StartRollout{Rollout: plan})
	return r, n
}

func TestAnEditWithoutOptionsKeepsManagedFields(t *testing.T) {
	r, document := pinnedSite(t)
	propose(t, r.memory, fleet.StepRollout{Name: "r1", Begin: 1})
	got, err := r.local(t).Edit(t.Context(), fleet.Put(document), ChangeOptions{})
	if err != nil || len(got.Changed) > 0 || len(got.Preserved) != 1 {
		t.Errorf("got %+v, %v; want no change, and the image kept", got, err)
	}
}

func TestAWaveThatBeginsDuringAnApplyIsKept(t *testing.T) {
	r, document := pinnedSite(t, func(c *parts) {
		begin := sync.OnceValue(func() error {
			_, err := c.Store.Propose(t.Context(), fleet.Entry{Command: fleet.StepRollout{Name: "r1", Begin: 1}})
			return err
		})
		c.Files = proofs{prove: func(context.Context, func(int, int)) ([]*overlay.Failure, error) {
			return nil, begin()
		}}
	})
	document.Comment = "from git"
	_, err := r.local(t).Edit(t.Context(), fleet.Put(document), ChangeOptions{})
	if n, _ := r.State().Node("g4"); err != nil || n.Comment != "from git" || n.Image.Version != 1 {
		t.Errorf("got the comment %q and the image %q, %v; want both changes", n.Comment, n.Image, err)
	}
}

func TestAnApplyKeepsOnlyTheFingerprintsOfPowerTrust(t *testing.T) {
	for manager, want := range map[string]int{"": 0, fleet.ByPowerTrust: 1} {
		r, document := pinnedSite(t)
		c := r.local(t)
		set := []FieldValue{{Field: "bmc.certificate", Value: strings.Repeat("ab", 32)}}
		_, err := PatchConfig.Send(t.Context(), c, Patch{Kind: "node", Select: "g4", Set: set},
			ChangeOptions{Manager: manager})
		if err != nil {
			t.Fatal(err)
		}
		got, err := c.Edit(t.Context(), fleet.Put(document), ChangeOptions{})
		if err != nil || len(got.Preserved) != want || len(got.Changed) != 1-want {
			t.Errorf("manager %q: got %+v, %v; want %d fields kept", manager, got, err, want)
		}
	}
}

func TestAnApplyIgnoresChangesToTheNodesThatItLeavesAlone(t *testing.T) {
	proven := 0
	r := newRig(t, func(c *parts) {
		c.Files = proofs{prove: func(ctx context.Context, _ func(int, int)) ([]*overlay.Failure, error) {
			proven++
			busy := fleet.Node{Name: "m7"}
			busy.Rack = fmt.Sprint("r", proven)
			_, err := c.Store.Propose(ctx, fleet.Entry{Command: fleet.Put(busy)})
			return nil, err
		}}
	})
	documents := make([]fleet.Node, fleet.MaxConditions)
	for i := range documents {
		documents[i].Name = fmt.Sprint("m", i)
	}
	propose(t, r.memory, fleet.Put(documents...))
	documents[3].Comment = "from git"
	_, err := r.local(t).Edit(t.Context(), fleet.Put(documents...), ChangeOptions{})
	changed, _ := r.State().Node("m3")
	if busy, _ := r.State().Node("m7"); err != nil || changed.Comment != "from git" || busy.Rack != "r1" {
		t.Errorf("got the comment %q and the rack %q, %v; want both at the first attempt",
			changed.Comment, busy.Rack, err)
	}
}

// A stuckStore passes changes on while its own state stands still, like a controller with a full disk.
type stuckStore struct {
	Store
	stuck atomic.Pointer[fleet.State]
	heals bool // it catches up once it has passed a change on
}

func (s *stuckStore) State() fleet.State {
	if state := s.stuck.Load(); state != nil {
		return *state
	}
	return s.Store.State()
}

func (s *stuckStore) StateAt(rev fleet.Revision) (fleet.State, bool) {
	if rev > s.State().Revision() {
		return fleet.State{}, false
	}
	return s.Store.StateAt(rev)
}

func (s *stuckStore) Read(ctx context.Context, c fleet.Consistency) (fleet.State, error) {
	if s.stuck.Load() != nil {
		return fleet.State{}, fleet.ErrUnavailable
	}
	return s.Store.Read(ctx, c)
}

func (s *stuckStore) Propose(ctx context.Context, e fleet.Entry) (fleet.Revision, error) {
	if s.heals {
		s.stuck.Store(nil)
	}
	return s.Store.Propose(ctx, e)
}

func TestAControllerThatLacksChangesLosesNoEdit(t *testing.T) {
	inRack := func(name, rack string) fleet.Node {
		return fleet.Node{Name: name, Settings: fleet.Settings{Rack: rack}}
	}
	for name, c := range map[string]struct {
		edit        fleet.Edit
		conditional bool // on the revision that m2 really has
		heals       bool
		want        error
		rack        string // of m2 afterwards
	}{
		"it knows the node":          {edit: fleet.Put(inRack("m1", "c")), rack: "b"},
		"it lacks a change":          {edit: fleet.Put(inRack("m2", "c")), want: fleet.ErrUnavailable, rack: "b"},
		"the client's condition":     {edit: fleet.Put(inRack("m2", "c")), conditional: true, heals: true, rack: "c"},
		"the node seems to be right": {edit: fleet.Put(inRack("m1", "c"), inRack("m2", "a")), heals: true, rack: "a"},
	} {
		t.Run(name, func(t *testing.T) {
			store := &stuckStore{heals: c.heals}
			r := newRig(t, func(c *parts) { store.Store, c.Store = c.Store, store })
			propose(t, r.memory, fleet.Put(inRack("m1", "a"), inRack("m2", "a")))
			store.stuck.Store(new(r.State()))
			propose(t, r.memory, fleet.Put(inRack("m2", "b")))
			o := ChangeOptions{RequestID: "repeated"}
			if c.conditional {
				o.If = []fleet.Condition{{Kind: fleet.ObjectNode, Name: "m2", Revision: r.State().Revision()}}
			}
			_, err := r.local(t).Edit(t.Context(), c.edit, o)
			if c.heals && errors.Is(err, fleet.ErrUnavailable) {
				_, err = r.local(t).Edit(t.Context(), c.edit, o)
			}
			if n, _ := r.State().Node("m2"); !errors.Is(err, c.want) || n.Rack != c.rack {
				t.Errorf("got rack %q and %v, want %q and %v", n.Rack, err, c.rack, c.want)
			}
		})
	}
}

func TestAControllerThatLacksChangesShowsWhatItHasPassedOn(t *testing.T) {
	for _, dryRun := range []bool{false, true} {
		store := &stuckStore{}
		r := newRig(t, func(c *parts) { store.Store, c.Store = c.Store, store })
		store.stuck.Store(new(r.State()))
		propose(t, r.memory, fleet.Put(fleet.Node{Name: "m1"}))
		got, err := r.local(t).Edit(t.Context(), fleet.Put(fleet.Node{Name: "m2"}), ChangeOptions{DryRun: dryRun})
		if err != nil || len(got.Changed) != 1 || !strings.Contains(fmt.Sprint(got.Warnings), "may be out of date") {
			t.Errorf("dry run %t: got %+v, %v; want the new node, and a warning", dryRun, got, err)
		}
	}
}
