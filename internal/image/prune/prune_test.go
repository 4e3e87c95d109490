package prune

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func ref(version int) fleet.ImageRef { return fleet.ImageRef{Name: "os", Version: version} }

func day(n int) time.Time { return time.Date(2026, 1, n, 0, 0, 0, 0, time.UTC) }

// add returns a command that adds version n on day n. It has a root of 100 bytes, and shares its other blobs.
func add(n int, arch string, stage bool) fleet.Command {
	shared := fleet.Blob{Digest: fleet.Digest{99}, Size: 1}
	return fleet.AddImageVersion{Image: "os", Stage: stage, Holders: []string{"head"}, Version: fleet.ImageVersion{
		Root:    fleet.Blob{Digest: fleet.Digest{byte(n)}, Size: 100},
		Torrent: shared, Kernel: shared, Initramfs: shared, Arch: arch, Imported: day(n),
	}}
}

func pin(version int) fleet.Command {
	return fleet.Put(fleet.Node{Name: "n1", Settings: fleet.Settings{Image: ref(version), Interfaces: []fleet.Interface{
		{Name: "default", MAC: fleet.MAC{2, 0, 0, 0, 0, 1}, IP: netip.MustParseAddr("10.1.0.11")},
	}}})
}

// site returns a cluster with the versions 1 to 6 of os and the node n1, after some commands.
func site(t *testing.T, commands ...fleet.Command) fleet.State {
	t.Helper()
	key := make(fleet.Secret, 32)
	all := []fleet.Command{fleet.InitCluster{
		Cluster: fleet.Cluster{Name: "c", ID: "42", Format: fleet.Format, CA: key, CAKey: key, MeshKey: key, IDKey: key,
			Controllers: []fleet.Controller{
				{ID: "head", Address: netip.MustParseAddr("10.1.0.1"), Ports: fleet.DefaultPorts},
			}},
		Networks: []fleet.Network{{Name: "boot", Subnet: netip.MustParsePrefix("10.1.0.0/24"), DHCP: fleet.DHCPFull}},
	}}
	for n := range 6 {
		all = append(all, add(n+1, "amd64", false))
	}
	var s fleet.State
	for _, c := range append(append(all, pin(0)), commands...) {
		var err error
		if s, err = s.Apply(fleet.Entry{Command: c, At: day(9)}, s.Revision()+1); err != nil {
			t.Fatalf("%+v: %v", c, err)
		}
	}
	return s
}

func TestWhatStays(t *testing.T) {
	type commands = []fleet.Command
	none, ready := Policy{Keep: new(0)}, []fleet.PhaseEvent{{Phase: fleet.PhaseReady}}
	rollout := func(to, back fleet.Target) fleet.Command {
		return fleet.StartRollout{Rollout: fleet.Rollout{
			Name: "r", Target: to, Rollback: back, Waves: [][]string{{"n1"}}, Timeout: time.Hour,
		}}
	}
	version := func(n int) fleet.Target { return fleet.Target{Image: ref(n)} }
	pinned := fleet.Target{Config: site(t, pin(2)).Revision()}
	for name, c := range map[string]struct {
		policy  Policy
		given   commands
		boots   []fleet.Boot
		deleted string
		freed   int64
	}{
		"the last two":   {none, nil, nil, "4 3 2 1", 400},
		"a number":       {Policy{Keep: new(4)}, nil, nil, "2 1", 200},
		"an age":         {Policy{OlderThan: 7 * 24 * time.Hour}, nil, nil, "2 1", 200},
		"both":           {Policy{Keep: new(5), OlderThan: time.Hour}, nil, nil, "1", 100},
		"staged":         {none, commands{add(7, "amd64", true), add(8, "arm64", true)}, nil, "4 3 2 1", 400},
		"arm64":          {none, commands{add(7, "arm64", false), add(8, "amd64", false)}, nil, "5 4 3 2 1", 500},
		"a promotion":    {none, commands{fleet.PromoteImage{Image: "os", Version: 3}}, nil, "1", 100},
		"a skipped one":  {none, commands{add(7, "amd64", true), add(8, "amd64", false)}, nil, "5 4 3 2 1", 500},
		"a copy":         {none, commands{fleet.CopyImage{From: ref(2), To: "b"}}, nil, "4 3 2 1", 300},
		"a node's":       {none, commands{pin(2)}, nil, "4 3 1", 300},
		"set before":     {none, commands{pin(1), pin(2), pin(0)}, nil, "4 3 1", 300},
		"a rollout's":    {none, commands{rollout(version(3), version(1))}, nil, "4 2", 200},
		"a silent node":  {none, nil, []fleet.Boot{{}, {Image: ref(2), Phases: ready}, {Image: ref(1)}}, "4 3 1", 300},
		"a failing boot": {none, nil, []fleet.Boot{{Image: ref(3)}, {Image: ref(1), Phases: ready}}, "4 2", 200},
		"a revision's": {none, commands{
			pin(2), pin(6), pin(0), rollout(pinned, fleet.Target{}),
		}, nil, "4 3 1", 300},
		"a profile's": {none, commands{
			fleet.Put(fleet.Profile{Name: "p", Settings: fleet.Settings{Image: ref(1)}}),
		}, nil, "4 3 2", 300},
		"a profile's before": {none, commands{
			fleet.Put(fleet.Profile{Name: "p", Settings: fleet.Settings{Image: ref(1)}}),
			fleet.Put(fleet.Profile{Name: "p", Settings: fleet.Settings{Image: ref(6)}}),
		}, nil, "4 3 2", 300},
		"a held node's": {none, commands{
			pin(2), fleet.HoldNodes{Names: []string{"n1"}, Hold: true}, pin(6), pin(0),
		}, nil, "4 3 1", 300},
		"a prefetch": {none, commands{
			fleet.StartPrefetch{Image: "os", Versions: map[string]int{"n1": 4}},
		}, nil, "3 2 1", 300},
		"what a rollout replaced": {none, commands{
			pin(2), rollout(version(6), fleet.Target{}), fleet.StepRollout{Name: "r", Begin: 1},
			fleet.StepRollout{Name: "r", State: fleet.RolloutDone},
		}, nil, "4 3 1", 300},
	} {
		plan, err := New(site(t, c.given...), c.policy, func(string) []fleet.Boot { return c.boots }, day(10))
		got := strings.ReplaceAll(strings.Trim(fmt.Sprint(plan.Deleted()), "[]"), "os:", "")
		if err != nil || got != c.deleted || plan.Freed != c.freed {
			t.Errorf("%s: deletes %s and frees %d, %v; want %s and %d", name, got, plan.Freed, err, c.deleted, c.freed)
		}
	}
}

func TestSharedBlocksAreNotFreed(t *testing.T) {
	plan, err := New(site(t), Policy{Keep: new(4)}, func(string) []fleet.Boot { return nil }, day(10))
	plan.CountShared(func(blobs []fleet.Blob) int64 { return 10 * int64(len(blobs)-1) }) // all have the same 10 bytes
	if want := 10 * int64(len(plan.freed)); err != nil || want == 0 || plan.Shared != want || plan.Freed != 200 {
		t.Errorf("got %d of %d bytes shared and %v, want %d of 200", plan.Shared, plan.Freed, err, want)
	}
}

func TestBadPolicies(t *testing.T) {
	for name, c := range map[string]struct {
		policy Policy
		want   error
	}{
		"none":              {Policy{}, fleet.ErrInvalid},
		"a negative number": {Policy{Keep: new(-1)}, fleet.ErrInvalid},
		"a negative age":    {Policy{OlderThan: -time.Hour}, fleet.ErrInvalid},
		"an empty name":     {Policy{Keep: new(1), Images: []string{""}}, fleet.ErrInvalid},
		"an unknown image":  {Policy{Keep: new(1), Images: []string{"os", "other"}}, fleet.ErrNotFound},
	} {
		if _, err := New(site(t), c.policy, nil, day(10)); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}

func TestAWrongClockMakesNoVersionLookOld(t *testing.T) {
	var img fleet.Image
	for i, imported := range []time.Time{day(1), day(900), day(8), day(-900)} {
		img.Versions = append(img.Versions, fleet.ImageVersion{Number: i + 1, Imported: imported})
	}
	for i, days := range []int{9, -890, 2, 2} {
		if got, want := ageOf(img, img.Versions[i], day(10)), time.Duration(days)*24*time.Hour; got != want {
			t.Errorf("version %d: got the age %s, want %s", i+1, got, want)
		}
	}
}
