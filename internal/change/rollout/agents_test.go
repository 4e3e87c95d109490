package rollout

import (
	"testing"

	"github.com/samara-hpc/samara/internal/node/agentreport"
)

func TestAReportIsAnsweredWithTheOrdersOfItsNode(t *testing.T) {
	play(t, func(s *scenario) []string {
		x := &agentreport.Exchange{State: s.State, Boot: s.Latest["c1"]}
		x.Node, _ = s.State.Node("c1")
		x.Report.Rebooting, x.Report.Health = x.Boot.Rebooting, x.Boot.Health
		AnswerReport(x)
		KeepWithdrawal(func() bool { return false })(x)
		lines := printed(x.Answer.Drain, x.Answer.Method, reasonIf(x.Answer.Flash != nil, "flash"))
		if w := x.Answer.Withdrawal; w != nil {
			lines = append(lines, "withdraw", w.Drain)
		}
		return lines
	}, `
		rollout method=kexec => -
		rollout method=kexec, reports rebooting => kexec
		firmware, in flash => flash | withdraw
		set drain=wait:
			rollout => wait
			health withdrawal=draining => withdraw | wait
			health withdrawal=draining, slurm, maintenance => withdraw
	`)
}
