package controller

import (
	"slices"

	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/controller/agents"
	"github.com/samara-hpc/samara/internal/controller/machines"
	"github.com/samara-hpc/samara/internal/node/agentreport"
	"github.com/samara-hpc/samara/internal/node/faultrecord"
	"github.com/samara-hpc/samara/internal/node/quarantine"
)

// reportPipeline lists the features that read an agent's report or add to its answer, in the order in which they run.
func (s *services) reportPipeline(a *agents.Service) agentreport.Pipeline {
	quarantines := quarantine.Reports{Journal: s.journal, Chooser: &s.view.Quarantines, IsUpgraded: s.peers.areUpgraded}
	return agentreport.Pipeline{
		Journal: s.journal,
		Before: []agentreport.Handler{
			agents.LimitBans,
			s.overlays.CompareFiles,
			machines.AcceptWipe,
			quarantines.MarkFaults,
			quarantines.Impose,
		},
		After: []agentreport.Handler{
			a.AnswerPeers,
			agentreport.Health,
			faultrecord.AnswerReport,
			s.inventory.AnswerReport,
			rollout.AnswerReport,
			rollout.KeepWithdrawal(func() bool { return s.store.Status().Leader != "" }),
			quarantines.Answer,
			s.overlays.AnswerInspections,
			agentreport.Inventory(s.journal),
			s.peers.answerStale,
			a.AnswerOrigin,
			a.AnswerPrefetch,
			a.AnswerAllowlist,
			s.keys.answerRenew,
		},
	}
}

// answerStale tells an agent that another controller has a newer state.
func (p *peers) answerStale(x *agentreport.Exchange) {
	x.Answer.Stale = len(p.ahead(x.State.Revision())) > 0
}

// quarantineFormat is the format of the first release that quarantines nodes by default.
const quarantineFormat = 19

// areUpgraded reports whether no other controller is known to run a release that does not quarantine by default.
func (p *peers) areUpgraded() bool {
	return !slices.ContainsFunc(p.all(), func(c peerStatus) bool {
		return !c.LastSeen.IsZero() && c.Heartbeat.Format < quarantineFormat
	})
}

// answerRenew tells an agent to renew a certificate of an earlier CA.
func (k *keyring) answerRenew(x *agentreport.Exchange) {
	cluster, _ := x.State.Cluster()
	if authority, err := k.authority(cluster); err == nil { // status reports the error
		x.Answer.Renew = !authority.IsCurrent(x.Certificates)
	}
}
