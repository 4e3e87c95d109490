package main

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/swarm/tracker"
)

func TestFormatSwarm(t *testing.T) {
	nobody, one, idle := doneSwarm(), doneSwarm(), doneSwarm()
	nobody.Nodes, nobody.Ratio = tracker.SwarmNodes{}, 0
	one.Nodes = tracker.SwarmNodes{Total: 1, Complete: 1}
	silent := one
	silent.Nodes.Paused, idle.Nodes.Paused = 1, 1
	jobs := doneSwarm()
	jobs.Nodes.Paused = 3
	over, both := one, doneSwarm()
	over.Nodes.Ended, both.Nodes.Paused, both.Nodes.Ended = 1, 1, 300
	late := tracker.SwarmView{Nodes: tracker.SwarmNodes{Total: 2, Silent: 2}}
	late.Incomplete = map[string]int{nodestate.StateReady: 1, nodestate.StateSilent: 1}
	if got, want := nodeProgress(late, ""), "0/2 complete, 1 ready (report overdue), 1 silent"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	for what, c := range map[string]struct {
		v    tracker.SwarmView
		want string
	}{
		"nobody boots it": {nobody, "debian:3: nodes 0/0 complete; controllers sent 0.00 images\n"},
		"one node":        {one, "debian:3: nodes 1/1 complete; controllers sent 1.03 images\n"},
		"one, paused":     {silent, "debian:3: nodes 1/1 complete, 1 paused seeding; controllers sent 1.03 images\n"},
		"all is well":     {doneSwarm(), "debian:3: nodes 312/312 complete; controllers sent 1.03 images\n"},
		"one is paused":   {idle, "debian:3: nodes 312/312 complete, 1 paused seeding; controllers sent 1.03 images\n"},
		"some are paused": {jobs, "debian:3: nodes 312/312 complete, 3 paused seeding; controllers sent 1.03 images\n"},
		"one, its end":    {over, "debian:3: nodes 1/1 complete, 1 stopped seeding; controllers sent 1.03 images\n"},
		"most have ended": {both, "debian:3: nodes 312/312 complete, 1 paused seeding, 300 stopped seeding; controllers sent 1.03 images\n"},
		"under way": {busySwarm(), `
image        debian:3, 1.2 GB in 1200 pieces
nodes        50/210 complete, 140 fetching, 20 silent, 2 paused seeding
rate         1.4 GB/s to nodes, 1m30s left
controllers  sent 1.2 GB to nodes, 1.03 images

RACK          NODES  COMPLETE  PROGRESS
r06           10     0         #-------------------   5%
r07           10     0         ##------------------  10%
r08           10     0         ###-----------------  15%
r09           10     0         ####----------------  20%
r10           10     0         #####---------------  25%
r11           10     0         ######--------------  30%
r12           10     0         #######-------------  35%
r13           10     0         ########------------  40%
r14           10     0         #########-----------  45%
r15           10     0         ##########----------  50%
4 more racks  40     0         ############--------  62%
r[20-21]      20     0         --------------------   0%
r[01-05]      50     50        #################### 100%

CONTROLLER  STATE        PEERS  SENT    IMAGES  REPLICATED  RATE     UNSENT
head1       seeding      64     600 MB  0.50    1.2 GB      24 MB/s  12 pieces
head2       lacks image  0      0 B     0.00    0 B         0 B/s    1200 pieces
head3       down         0      636 MB  0.53    0 B         0 B/s    0 pieces
`},
		"something is wrong": {sickSwarm(), `
image        debian:3, 1.2 GB in 1200 pieces
nodes        311/312 complete, 1 fetching
rate         0 B/s to nodes
controllers  sent 1.2 GB to nodes, 1.03 images

RACK  NODES  COMPLETE  PROGRESS
r1    310    309       ###################-  99%
-     2      2         #################### 100%

CONTROLLER  STATE    PEERS  SENT    IMAGES  REPLICATED  RATE   UNSENT
head1       seeding  0      1.2 GB  1.03    0 B         0 B/s  0 pieces

SLOW NODE  RACK  PROGRESS                   RATE      REASON
n9         r1    ###################-  99%  120 kB/s  its link is slow

BANNED PEER  ADDRESS   BANNED BY  REASON
n7           10.1.0.7  4 nodes    sent corrupt data
`},
	} {
		if diff := cmp.Diff(strings.TrimPrefix(c.want, "\n"), formatSwarm(c.v)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", what, diff)
		}
	}
}

func TestLargeSwarmFitsOnOneScreen(t *testing.T) {
	v := busySwarm()
	for i := range 500 {
		v.Racks = append(v.Racks, tracker.SwarmRack{Name: fmt.Sprintf("q%03d", i), Nodes: 40, Have: 0.5})
		v.Stragglers = append(v.Stragglers, tracker.Straggler{Node: fmt.Sprintf("n%d", i)})
		v.BannedPeers = append(v.BannedPeers, problem.BannedPeer{BannedBy: 1})
	}
	if lines := strings.Count(formatSwarm(v), "\n"); lines > 60 {
		t.Errorf("500 racks, slow nodes and banned peers take %d lines, want at most 60", lines)
	}
}

func TestDisplay(t *testing.T) {
	lost := fmt.Errorf("%w from head1: gone", fleet.ErrNoAnswer)
	looks := []struct {
		v   tracker.SwarmView
		err error
	}{{v: busySwarm()}, {v: busySwarm()}, {err: lost}, {err: lost}, {v: doneSwarm()}, {v: doneSwarm()}, {v: doneSwarm()}, {v: doneSwarm()}}
	const interrupted = "samara: no answer from head1: gone; retrying\n"
	for what, c := range map[string]struct {
		w    display
		want string
	}{
		"in a pipe": {display{}, "debian:3: nodes 50/210 complete, 140 fetching at 1.4 GB/s, 20 silent, 2 paused seeding; controllers sent 1.03 images\n" +
			"debian:3: nodes 312/312 complete; controllers sent 1.03 images\n"},
	} {
		var out, said strings.Builder
		w := c.w
		w.out, w.stderr = &out, &said
		for _, l := range looks {
			if err := w.update(swarmFrame(l.v), l.err); err != nil {
				t.Fatalf("%s: %v", what, err)
			}
		}
		if diff := cmp.Diff(c.want, out.String()); diff != "" {
			t.Errorf("%s (-want +got):\n%s", what, diff)
		}
		if said.String() != interrupted {
			t.Errorf("%s: said %q, want %q", what, said.String(), interrupted)
		}
	}
}

func TestDisplayReturnsFirstError(t *testing.T) {
	for _, err := range []error{fmt.Errorf("image: %w", fleet.ErrNotFound), fmt.Errorf("%w from head1", fleet.ErrNoAnswer)} {
		w := display{}
		if got := w.update(frame{}, err); !errors.Is(got, err) {
			t.Errorf("first look that met %v: %v", err, got)
		}
	}
}
