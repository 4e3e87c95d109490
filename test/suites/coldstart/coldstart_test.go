//go:build system

package coldstart_test

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/coldstart"
	"github.com/samara-hpc/samara/test/suites/settings"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// small returns a layout of 30 nodes, in which each of the limits holds machines back.
func small() coldstart.Layout {
	const brief = time.Second
	return coldstart.Layout{MaxStarting: 11, Boot: 2 * time.Second, Kinds: []coldstart.Kind{
		{Profile: "storage", Level: 0, Nodes: 2, Racks: 1, Firmware: brief, Shutdown: brief},
		{Profile: "service", Level: 1, Nodes: 2, Racks: 1, Firmware: brief, Shutdown: brief},
		{Profile: "gpu", Level: 2, Nodes: 5, FirstRack: 1, Racks: 1, RackMaxStarting: 2, Firmware: brief, Shutdown: brief},
		{Profile: "cpu", Level: 2, Nodes: 21, FirstRack: 2, Racks: 2, RackMaxStarting: 5, Firmware: brief, Shutdown: brief},
	}}
}

// newSite returns three controllers with the machines of a layout, which are all ready.
func newSite(t *testing.T, layout coldstart.Layout) *coldstart.Site {
	return newSiteOf(t, lab.Binary(t), layout)
}

// newSiteOf is newSite with another samara.
func newSiteOf(t *testing.T, binary string, layout coldstart.Layout) *coldstart.Site {
	network, dir := lab.NetworkFor(t, "samara-cold")
	cluster, err := network.AddCluster(3, binary, dir)
	check(t, err)
	check(t, cluster.Form(t.Context(), "lab", ""))
	s, err := coldstart.Open(t.Context(), cluster, dir, layout)
	check(t, err)
	t.Cleanup(s.Close)
	return s
}

// first returns the first machine with a profile.
func first(s *coldstart.Site, profile string) *coldstart.Machine {
	return s.Machines[slices.IndexFunc(s.Machines, func(m *coldstart.Machine) bool { return m.Kind.Profile == profile })]
}

// waitStatus waits until samara operation status shows all of some texts.
func waitStatus(ctx context.Context, c *lab.Controller, texts ...string) error {
	return lab.PollLasting(ctx, func(ctx context.Context) (bool, string) {
		out, err := c.Run(ctx, "operation", "status")
		missing := slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(out, text) })
		return !missing, fmt.Sprintf("want %q in the status: %v\n%s", texts, err, out)
	})
}

// judge returns what the machines did in an operation, and reports its violations.
func judge(t *testing.T, s *coldstart.Site, o *coldstart.Operation, off ...*coldstart.Machine) coldstart.Schedule {
	t.Helper()
	schedule, violations := s.Judge(o, off...)
	if len(violations) > 0 {
		t.Fatalf("cluster %s:\n%s", o.Verb, strings.Join(violations, "\n"))
	}
	t.Logf("cluster %s took %s", o.Verb, o.Ended.Sub(o.Began))
	return schedule
}

func TestClusterStopsAndStartsInOrder(t *testing.T) {
	s := newSite(t, small())
	storage, service, gpu, cpu := first(s, "storage"), first(s, "service"), first(s, "gpu"), first(s, "cpu")
	off := s.Machines[len(s.Machines)-1]
	_, err := s.Controllers[0].Run(t.Context(), "power", "off", off.Name, "--yes")
	check(t, err)
	for _, c := range s.Controllers {
		check(t, c.WaitStatus(t.Context(), func(s api.Status) bool { return len(s.Silent) == 1 }))
	}

	// A machine that is held keeps each operation from ending before its leader is killed.
	cpu.Held.Store(true)
	o, err := s.Operate(t.Context(), coldstart.Stop, func(ctx context.Context, o *coldstart.Operation) error {
		defer cpu.Held.Store(false)
		if err := s.KillLeader(ctx, o); err != nil {
			return err
		}
		return waitStatus(ctx, s.Controllers[0], cpu.Name+": shutting down", ": "+cpu.Name+" must be off first")
	})
	check(t, err)
	stop := judge(t, s, o, off)

	storage.Held.Store(true)
	cpu.Held.Store(true)
	o, err = s.Operate(t.Context(), coldstart.Start, func(ctx context.Context, o *coldstart.Operation) error {
		defer cpu.Held.Store(false)
		err := waitStatus(ctx, s.Controllers[0], "profile storage must be ready first, and lacks "+storage.Name+"\n")
		if err != nil {
			return err
		}
		storage.Held.Store(false)
		return s.KillLeader(ctx, o)
	})
	check(t, err)
	start := judge(t, s, o, off)

	if peak := start.Peak(coldstart.Limit{Of: "the cluster", Max: small().MaxStarting}); peak != small().MaxStarting {
		t.Errorf("at most %d machines were starting at a time, want all that max_starting allows", peak)
	}
	peak := start.Peak(coldstart.Limit{Of: "rack " + gpu.Rack, Max: gpu.Kind.RackMaxStarting})
	settings.Observe(t, resolved(t, s, gpu), "rack_max_starting", strconv.Itoa(peak))
	settings.Observe(t, resolved(t, s, service), "after", strings.Join(outlasting(s, service, stop, start), ","))
}

// resolved returns the node of a machine, with the settings of its profile.
func resolved(t *testing.T, s *coldstart.Site, m *coldstart.Machine) fleet.Node {
	client := s.Controllers[0].Client()
	defer client.Close()
	view, err := client.Node(t.Context(), m.Name)
	check(t, err)
	return view.Node
}

// outlasting returns the profiles whose nodes were all asked to shut down after a machine was off, and were all ready
// again before it was switched on.
func outlasting(s *coldstart.Site, m *coldstart.Machine, stop, start coldstart.Schedule) (profiles []string) {
	spanOf := func(in coldstart.Schedule, m *coldstart.Machine) (span coldstart.Span) {
		if i := slices.IndexFunc(in, func(span coldstart.Span) bool { return span.Node == m.Name }); i >= 0 {
			span = in[i]
		}
		return span
	}
	for _, k := range small().Kinds {
		overlaps := slices.ContainsFunc(s.Machines, func(other *coldstart.Machine) bool {
			early, late := spanOf(stop, other).Began < spanOf(stop, m).Ended, spanOf(start, other).Ended > spanOf(start, m).Began
			return other.Kind == k && (early || late)
		})
		if !overlaps {
			profiles = append(profiles, k.Profile)
		}
	}
	return profiles
}
