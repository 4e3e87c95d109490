package rollout

import (
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/power"
)

// This file has the table of kinds. It is the only code outside package fleet that looks at the purpose of an
// operation. Each row is in the file of its subject, with all that only this kind does.

// A Kind is how one sort of operation differs from the others. Its functions may be nil, unless they say otherwise.
type Kind struct {
	Name string         // "rollout", "bios", "firmware", or the purpose
	Role fleet.UserRole // the least that may start, pause, resume or abort it

	// IsRollout means that it changes what nodes run or have. It must prove that with canaries, and leaves the nodes
	// that are off as they are.
	IsRollout bool
	// IsClusterWide means that it takes no selection, and pauses when all controllers were off.
	IsClusterWide bool
	// Advice is what to do about nodes that have failed, if more can be said than that the status shows why.
	Advice string

	takesAnyBoot      bool // it needs only a boot with its target, however that comes about, so a wave may lack stages
	avoidsMaintenance bool // it leaves out nodes in maintenance, even if they are given by name
	ownsMaintenance   bool // it starts or ends the maintenance of its nodes
	stopsCluster      bool // it ignores budgets, and all other operations wait for it
	alwaysDrains      bool // it takes a node out of service even if nothing can wait for its jobs

	// automatic means that no person has asked for it. It stops when many nodes fail together, takes no silent node
	// for a dead one, and never switches a machine on.
	automatic bool
	// escalates means that each of its stages tries one restart, and that the next one is stronger.
	escalates bool
	// appliesSettings means that the firmware has work to do in the reboot, which takes an unknown time.
	appliesSettings bool

	// How a request is planned. Only the kinds that have a command have these.
	program func(q OperationRequest) []fleet.Stage                // nil for a power action that the kind lacks
	options string                                                // the fields of a request that it takes, as words
	command func(q OperationRequest) []string                     // the words of its command, without the flags of options
	nodes   func(c Cluster, q OperationRequest) ([]string, error) // of a cluster-wide kind
	omit    func(c Cluster, n fleet.Node) string                  // why a resolved node is left out of the plan, or ""
	plan    func(c Cluster, q OperationRequest, plan *fleet.Rollout, nodes []string) error
	warn    func(c Cluster, nodes []string) []string // what may surprise about the boots of a plan

	// How it is carried out.
	endsEarly func(t *turn, n subject) (_ outcome, ends bool) // for a node that needs nothing, or cannot have it
	prepare   func(t *turn, n subject) outcome                // before a node leaves StageWaiting or StageDrain
	restart   func(t *turn, n subject) (_ outcome, may bool)  // before each request for a restart
	check     func(n subject) string                          // why a node that is ready again has not passed, or ""

	// gate returns the step that follows a wave, given the one that failures and waves allow. Both may be nil. Each
	// kind has one.
	gate func(t *turn, step *fleet.StepRollout) *fleet.StepRollout

	// Its words.
	verb       func(one fleet.Rollout) string // of the question before its start; each kind has one
	afterSkip  string                         // what becomes of a node that a person skips, if that is not obvious
	whySkipped string                         // "" for the usual reasons
}

// KindOf returns the kind of an operation.
func KindOf(one fleet.Rollout) Kind {
	switch one.Purpose {
	case "":
		if one.Update.IsFirmware() {
			return firmwareKind()
		}
		if one.Update != nil {
			return biosKind()
		}
		return rolloutKind()
	case fleet.PurposeReboot:
		return rebootKind()
	case fleet.PurposePowerOn:
		return powerOnKind()
	case fleet.PurposePowerOff:
		return powerOffKind()
	case fleet.PurposeMaintenanceStart:
		return maintenanceStartKind()
	case fleet.PurposeMaintenanceEnd:
		return maintenanceEndKind()
	case fleet.PurposeClusterStop:
		return clusterStopKind()
	case fleet.PurposeClusterStart:
		return clusterStartKind()
	case fleet.PurposeRepair:
		return repairKind()
	case fleet.PurposeBurnIn:
		return burnInKind()
	}
	// No state has another purpose. A request may, and so may the answer of a later release.
	return Kind{Name: string(one.Purpose), Role: fleet.UserTechnician, verb: says(string(one.Purpose))}
}

// kind returns the kind of the operation that q asks for.
func (q OperationRequest) kind() Kind { return KindOf(fleet.Rollout{Purpose: q.Purpose}) }

// says returns a Kind.verb that is always the same.
func says(verb string) func(fleet.Rollout) string { return func(fleet.Rollout) string { return verb } }

// programOf returns stages if the power action of a request is none or one of some, and else nil.
func programOf(q OperationRequest, stages []fleet.Stage, actions ...power.Action) []fleet.Stage {
	if q.Power != "" && !slices.Contains(actions, q.Power) {
		return nil
	}
	return stages
}
