package api

import (
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/diskcheck"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// lossesParam asks for NodeDisks.Losses alone.
const lossesParam = "losses"

// BootLosses returns warnings about the data that the next real boots of the selected nodes destroy.
func (c *Client) BootLosses(ctx context.Context, selection string) ([]string, error) {
	d, err := read(ctx, c, listDisks, url.Values{selectParam: {selection}, lossesParam: {"1"}})
	return d.Losses, err
}

// bootLosses returns warnings about the pending wipes of nodes, and about their layouts that destroy data.
func (s *Server) bootLosses(ctx context.Context, state fleet.State, nodes []string) (warnings []string) {
	source := s.diskSource()
	source.Contents = nil // which may take minutes
	all := source.Forecasts(ctx, state, nodes)
	wiped := map[int][]string{} // by the number of disks
	for _, f := range all {
		if len(f.Wiped) > 0 {
			wiped[len(f.Wiped)] = append(wiped[len(f.Wiped)], f.Name)
		}
	}
	for _, count := range slices.Sorted(maps.Keys(wiped)) {
		disks := fmt.Sprint(count, " disks")
		if count == 1 {
			disks = "1 disk"
		}
		warnings = append(warnings, fleet.NodeRange(wiped[count])+": the next boot ERASES "+disks+", by a pending wipe")
	}
	if !state.DisksEnabled() {
		return warnings
	}
	const most = 5
	for _, note := range diskcheck.Shorten(diskcheck.Summarize(all, true), most) {
		if note.Kind == diskcheck.Destroys {
			warnings = append(warnings, note.String())
		}
	}
	return warnings
}

// rolloutLosses returns warnings about the data that the boots of a planned rollout destroy, and about soft reboots
// that become real ones.
func (s *Server) rolloutLosses(ctx context.Context, c rollout.Cluster, plan fleet.Rollout) (warnings []string) {
	if plan.Method == fleet.MethodRefresh {
		return nil
	}
	nodes := slices.Concat(plan.Waves...)
	if plan.Config != 0 { // its nodes get that revision, whatever they are held at
		then, err := c.State.At(plan.Config)
		if err == nil {
			c.State, err = then.Apply(fleet.Entry{Command: fleet.HoldNodes{Names: nodes}}, c.State.Revision()+1)
		}
		if err != nil {
			return nil // the rollout itself is refused
		}
	}
	if plan.Method == fleet.MethodSoftReboot { // which changes no disk
		hard := c.NeedDiskSetup(nodes)
		if len(hard) > 0 {
			warnings = []string{fleet.NodeRange(hard) + ": the disks need a real reboot in place of a soft one"}
		}
		runs := func(node string) bool { return !nodestate.Running(c.Latest[node], c.Now).IsZero() }
		nodes = append(slices.DeleteFunc(nodes, runs), hard...)
	}
	return append(warnings, s.bootLosses(ctx, c.State, nodes)...)
}
