package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/test/bench/harness"
	"github.com/samara-hpc/samara/test/lab"
)

// One node in deathShare dies in each of the two scenes with deaths. They stay off until the cold start.
const deathShare = 20

// deaths lets nodes die while all controllers run.
func (s *site) deaths(ctx context.Context) error { return s.letDie(ctx, 1, s.Controllers) }

// controllerKilled kills the leader, lets nodes die, and starts that controller again. The scene lasts until it has had
// the time to probe every node.
func (s *site) controllerKilled(ctx context.Context) error {
	leader, others, err := s.leader(ctx)
	if err != nil {
		return err
	}
	leader.Kill()
	if err := s.letDie(ctx, 2, others); err != nil {
		return err
	}
	if err := leader.Serve(ctx); err != nil {
		return err
	}
	return retry.Sleep(ctx, fleet.ReportsWithin)
}

// letDie cuts the power of every deathShare-th node from an index on, and records how long some controllers take to
// show that. The deaths are spread over the interval of reports.
func (s *site) letDie(ctx context.Context, first int, controllers []*lab.Controller) error {
	var names []string
	pause := fleet.MaxReportGap * deathShare / time.Duration(len(s.nodes.Nodes))
	for i := first; i < len(s.nodes.Nodes); i += deathShare {
		n := s.nodes.Nodes[i]
		s.watcher.recordDeath(n.Name)
		n.SwitchOff()
		names = append(names, n.Name)
		if err := retry.Sleep(ctx, pause); err != nil {
			return err
		}
	}
	var took []time.Duration
	err := lab.PollProgress(ctx, time.Second, func(context.Context) (bool, int, string) {
		took = s.watcher.noticedAfter(names, controllers)
		return len(took) == len(names), len(took), fmt.Sprintf("%d of %d deaths are noticed", len(took), len(names))
	})
	s.noticedAfter = append(s.noticedAfter, took...)
	return err
}

// rollout moves all nodes to the second version of the image. It kills the leader while the nodes of a wave in the
// middle reboot, and starts it again once the next wave has begun.
func (s *site) rollout(ctx context.Context) error {
	leader, others, err := s.leader(ctx)
	if err != nil {
		return err
	}
	if _, err := leader.Run(ctx, "rollout", "start", image+":2", "@all", "--yes"); err != nil {
		return err
	}
	middle, err := waitRollout(ctx, others[0], func(v api.RolloutView) bool {
		rebooting, _ := s.nodes.Rebooting()
		return v.Wave() > len(v.Waves)/2 && rebooting > 0
	})
	if err != nil {
		return err
	}
	if middle.State != fleet.RolloutRunning {
		return errors.New("the rollout has ended before its leader could be killed")
	}
	if leader, others, err = s.leader(ctx); err != nil {
		return err
	}
	harness.Logf("killing %s in wave %d of %d", leader.Host.ID, middle.Wave(), len(middle.Waves))
	leader.Kill()
	hasGoneOn := func(v api.RolloutView) bool { return v.Wave() > middle.Wave() }
	if _, err := waitRollout(ctx, others[0], hasGoneOn); err != nil {
		return err
	}
	if err := leader.Serve(ctx); err != nil {
		return err
	}
	_, err = waitRollout(ctx, others[0], func(api.RolloutView) bool { return false })
	return err
}

// waitRollout returns the latest rollout once it is as wanted, or done. It fails if the rollout stops in another way.
func waitRollout(ctx context.Context, c *lab.Controller, wanted func(api.RolloutView) bool) (api.RolloutView, error) {
	client := c.Client()
	defer client.Close()
	var v api.RolloutView
	err := lab.PollProgress(ctx, 2*time.Second, func(ctx context.Context) (bool, int, string) {
		all, err := api.ListRollouts.Get(ctx, client)
		if len(all) == 0 {
			return false, 0, fmt.Sprint("no rollout: ", err)
		}
		v = all[0]
		ready := 0
		for _, n := range v.Ready {
			ready += n
		}
		return v.State != fleet.RolloutRunning || wanted(v), ready, fmt.Sprint("ready in each wave: ", v.Ready)
	})
	if err == nil && v.State != fleet.RolloutRunning && v.State != fleet.RolloutDone {
		err = fmt.Errorf("the rollout is %s: %s", v.State, v.Reason)
	}
	return v, err
}

// coldStart cuts the power of all nodes and controllers, and restores it for all at once.
func (s *site) coldStart(ctx context.Context) error {
	for _, c := range s.Controllers {
		c.Kill()
	}
	for _, n := range s.nodes.Nodes {
		n.SwitchOff()
	}
	for _, c := range s.Controllers {
		if err := c.Start(); err != nil {
			return err
		}
	}
	for _, n := range s.nodes.Nodes {
		n.SwitchOn(ctx)
	}
	return s.WaitWhole(ctx)
}
