package api

import (
	"errors"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/prune"
)

// newPrunable serves the versions 1 to 4 of debian, and returns a confirmed request that deletes 1 and 2.
func newPrunable(t *testing.T) (*rig, PruneRequest) {
	t.Helper()
	rig := newRig(t)
	v := fleet.ImageVersion{Root: blob(11), Torrent: blob(12), Kernel: blob(13), Initramfs: blob(14), Arch: "amd64"}
	for range 3 {
		propose(t, rig.memory, fleet.AddImageVersion{Image: "debian", Version: v, Holders: []string{"head"}})
	}
	r := PruneRequest{Policy: prune.Policy{Keep: new(1)}}
	plan, err := PruneImages.Send(t.Context(), rig.local(t), r, ChangeOptions{DryRun: true})
	if r.Planned, r.Confirmed = plan.Revision, plan.Deleted(); err != nil || len(r.Confirmed) != 2 {
		t.Fatalf("got %+v, %v; want a plan that deletes two versions", plan, err)
	}
	return rig, r
}

func TestPruneIsRefusedAfterAChange(t *testing.T) {
	for name, meanwhile := range map[string]func(*rig){
		"an edit": func(rig *rig) { propose(t, rig.memory, putNodes(fleet.Node{Name: "n2"})) },
		"a boot":  func(rig *rig) { rig.latest["n1"] = fleet.Boot{Image: fleet.ImageRef{Name: "debian", Version: 1}} },
	} {
		rig, r := newPrunable(t)
		meanwhile(rig)
		_, err := PruneImages.Send(t.Context(), rig.local(t), r, ChangeOptions{})
		if img, _ := rig.State().Image("debian"); !errors.Is(err, fleet.ErrConflict) || len(img.Versions) != 4 {
			t.Errorf("%s: got %v and %d versions, want a conflict and 4", name, err, len(img.Versions))
		}
	}
}

func TestRepeatedPruneGetsTheSameAnswer(t *testing.T) {
	rig, r := newPrunable(t)
	for range 2 {
		got, err := PruneImages.Send(t.Context(), rig.local(t), r, ChangeOptions{RequestID: "once"})
		if err != nil || len(got.Deleted()) != 2 || got.Revision != r.Planned+1 {
			t.Errorf("got %+v, %v; want two versions deleted by one entry", got, err)
		}
	}
}

func TestControllerThatHasJustStartedDoesNotPrune(t *testing.T) {
	s := PruneHandler{Started: time.Now().Add(-10 * time.Second)}
	if _, err := s.pruneImages(t.Context(), &Request{}, PruneRequest{}); !errors.Is(err, fleet.ErrUnavailable) {
		t.Errorf("got %v, want %v", err, fleet.ErrUnavailable)
	}
}
