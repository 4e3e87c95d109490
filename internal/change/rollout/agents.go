package rollout

import (
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/agentreport"
)

// This file has the orders that agents get in the answers to their reports.

// AnswerReport gives a node its drain command, withdrawal or firmware update, and the method of the reboot that it has
// reported.
func AnswerReport(x *agentreport.Exchange) {
	x.Answer.Flash = x.State.FlashOrderOf(x.Boot)
	x.Answer.Drain = x.State.DrainOf(x.Node, x.Boot)
	x.Answer.Withdrawal = x.State.WithdrawalOf(x.Node, x.Boot)
	if x.Report.Rebooting {
		x.Answer.Method = x.State.MethodOf(x.Node, x.Boot)
	}
}

// KeepWithdrawal returns a handler that follows AnswerReport. A controller without a leader may lack any part of the
// log, as after a restart of all controllers, so it lets no node take jobs again that its drain command has withdrawn.
func KeepWithdrawal(hasLeader func() bool) agentreport.Handler {
	return func(x *agentreport.Exchange) {
		reported := x.Report.Health.Withdrawal
		isWithdrawn := reported == fleet.WithdrawalDraining || reported == fleet.WithdrawalDrained
		if isWithdrawn && x.Answer.Withdrawal == nil && !hasLeader() {
			x.Answer.Withdrawal = &fleet.Withdrawal{Drain: x.State.DrainingOf(x.Node).Drain}
		}
	}
}
