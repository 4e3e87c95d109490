package scheduler_test

import (
	"testing"

	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/node/scheduler"
)

func TestMain(m *testing.M) {
	scheduler.OrdersOf = rollout.SchedulerOrders
	m.Run()
}
