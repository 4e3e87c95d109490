package scheduler_test

import (
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/node/scheduler"
)

func TestMain(m *testing.M) {
	scheduler.OrdersOf = func(s fleet.State) scheduler.Orders { return rollout.Cluster{State: s}.SchedulerOrders() }
	m.Run()
}
