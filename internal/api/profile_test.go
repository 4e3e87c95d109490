package api

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// applyPlan sends a patch as its plan asks.
func applyPlan(t *testing.T, c *Client, p Patch, plan ChangePreview) error {
	t.Helper()
	var o ChangeOptions
	for _, text := range plan.Conditions {
		condition, err := fleet.ParseCondition(text)
		if err != nil {
			t.Fatal(err)
		}
		o.If = append(o.If, condition)
	}
	p.Select = plan.Select
	_, err := PatchConfig.Send(t.Context(), c, p, o)
	return err
}

func TestAPlanHoldsUntilWhatItRestsOnChanges(t *testing.T) {
	version := fleet.ImageVersion{Root: blob(5), Torrent: blob(6), Kernel: blob(3), Initramfs: blob(4), Arch: "amd64"}
	for phrase, x := range map[string]struct {
		meanwhile []fleet.Command
		want      error
	}{
		"nothing":       {nil, nil},
		"a new profile": {[]fleet.Command{fleet.Put(fleet.Profile{Name: "other"})}, fleet.ErrConflict},
		"a new version of the image": {
			[]fleet.Command{fleet.AddImageVersion{Image: "debian", Version: version, Holders: []string{"head"}}},
			fleet.ErrConflict,
		},
	} {
		r := newRig(t)
		running := fleet.ImageRef{Name: "debian", Version: 1}
		r.latest["n1"] = fleet.Boot{Node: "n1", Image: running, LastSeen: time.Now()}
		c, entries := r.local(t), len(r.Entries())
		p := Patch{Kind: "node", Select: "@all", Set: fieldValues("image", "debian", "bmc.password", canary+"x")}
		plan, err := planPatch.Send(t.Context(), c, p, ChangeOptions{})
		if err != nil || plan.Select != "n1" || plan.Question != "change node n1" || len(r.Entries()) != entries {
			t.Fatalf("%s: got %+v, %v", phrase, plan, err)
		}
		if strings.Contains(fmt.Sprint(plan), canary) {
			t.Errorf("the plan has a password: %+v", plan)
		}
		propose(t, r.memory, x.meanwhile...)
		if err := applyPlan(t, c, p, plan); !errors.Is(err, x.want) {
			t.Errorf("%s: got %v, want %v", phrase, err, x.want)
		}
	}
}

func TestAPlanKeepsTheOrderOfItsNodes(t *testing.T) {
	r := newRig(t)
	propose(t, r.memory, fleet.Put(fleet.Node{Name: "n2"}, fleet.Node{Name: "n3"}))
	for text, want := range map[string]string{"@all": "n[1-3]", "n3,n[1-2]": "n3,n1,n2"} {
		p := Patch{Kind: "node", Select: text, Set: fieldValues("interfaces.default.ip", "10.1.0.50")}
		plan, err := planPatch.Send(t.Context(), r.local(t), p, ChangeOptions{})
		if err != nil || plan.Select != want || plan.Question != "change 3 nodes" {
			t.Errorf("%s: got %+v, %v; want the selection %s", text, plan, err, want)
		}
	}
}

func TestFormsAndPlansRefuseWhatTheyLack(t *testing.T) {
	c := newRig(t).local(t)
	if _, err := getForm.Query(t.Context(), c, nil, "image"); !errors.Is(err, fleet.ErrInvalid) {
		t.Errorf("the form of an image: got %v", err)
	}
	for _, p := range []Patch{{Kind: "cluster"}, {Kind: "node", Select: "n1", Rename: "n2"}, {Kind: "node"}} {
		if _, err := planPatch.Send(t.Context(), c, p, ChangeOptions{}); !errors.Is(err, fleet.ErrInvalid) {
			t.Errorf("%+v: got %v", p, err)
		}
	}
}
