package problem

import (
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/change/rules"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/overlay"
)

// A Survey is what it takes long to find: every node is resolved, and its files are rendered.
type Survey struct {
	Stored
	Files []overlay.Finding

	// Current means that the survey is of the present state. Otherwise problems may be missing, or gone.
	Current bool
}

// Stored is what is wrong with the values in a state.
type Stored struct {
	violations  []rules.Violation
	slurmMemory []string  // nodes without it
	bmcs        []finding // of what nodes do not write into their BMCs

	DisksOff    []string // see AwaitingDisks
	BMCWriteOff []string // nodes with bmc.write while the cluster's switch is off
}

// FindStored looks at some nodes of a state, with the fields of their profiles.
func FindStored(s fleet.State, nodes iter.Seq[fleet.Node]) Stored {
	found := Stored{
		violations:  rules.ViolationsOf(s, nodes),
		slurmMemory: rules.WithoutSlurmMemory(s, nodes),
		DisksOff:    AwaitingDisks(s, nodes),
	}
	if !s.WritesBMCs() {
		found.BMCWriteOff = rules.NodesWithBMCWrite(nodes)
	}
	for o, names := range rules.BMCOmissions(s, nodes) {
		one := report("", nodestate.Names+": "+o.What, o.Fix(nodestate.Names), leaveBMC)
		found.bmcs = append(found.bmcs, one.of(names)...)
	}
	return found
}

func bmcWithheld(f Facts) []finding { return slices.Clone(f.Survey.bmcs) }

// AwaitingDisks returns those of some resolved nodes whose disk layout is not applied, since disks are off.
func AwaitingDisks(s fleet.State, nodes iter.Seq[fleet.Node]) (names []string) {
	if s.DisksEnabled() {
		return nil
	}
	for n := range nodes {
		if !n.DiskLayout().IsZero() {
			names = append(names, n.Name)
		}
	}
	return names
}

// maxKeyAge is the age from which on keys are a problem: a quarter of the life of the CA's certificate.
const maxKeyAge = 5 * 365 * 24 * time.Hour

func keysRotating(f Facts) (all []finding) {
	c, _ := f.State.Cluster()
	if c.Rotating() {
		all = append(all, report("", "the rotation of the cluster's keys is not finished: the old ones are still accepted",
			"samara cluster rotate-keys shows who still uses them; to reject them: samara cluster rotate-keys --finish"))
	}
	if c.HostKeyRotation.Step != "" {
		all = append(all, report("host-keys",
			"the rotation of the nodes' SSH host keys is not finished: the old ones are still accepted",
			"samara cluster rotate-host-keys shows the next step"))
	}
	return all
}

func keysOld(f Facts) []finding {
	c, _ := f.State.Cluster()
	created, err := identity.CreatedAt(c.CA)
	if err == nil && created.Sub(f.Now) > 24*time.Hour {
		return report("", "the cluster's CA is from the future, "+created.Format(time.DateOnly)+
			", so curl, Prometheus and browsers reject it",
			"set the clock; if it is right: samara cluster rotate-keys").of(nil)
	}
	if err != nil || f.Now.Sub(created) <= maxKeyAge { // noCertificates has the error
		return nil
	}
	old := report("", "the cluster's CA and gossip key are from "+created.Format(time.DateOnly),
		"samara cluster rotate-keys")
	old.since = created.Add(maxKeyAge)
	return old.of(nil)
}

// rolledBackFor is how long a rollout that was rolled back is a problem.
const rolledBackFor = 24 * time.Hour

func rolloutRolledBack(f Facts) (all []finding) {
	for r := range f.State.Rollouts() {
		if r.State == fleet.RolloutAborted && r.Reason != "" && f.Now.Sub(r.Ended).Abs() < rolledBackFor {
			one := report(r.Name, fmt.Sprintf("rollout %s was rolled back: %s", r.Name, r.Reason),
				"{command} shows why; once you know: {command}", always(reportOf(r)), dismiss("rollout-rolled-back", r.Name))
			one.since = r.Ended
			all = append(all, one.of(slices.Collect(maps.Keys(r.Failed)))...)
		}
	}
	return all
}

// nodeHeld leaves out the nodes that a rollout holds back until their wave.
func nodeHeld(f Facts) []finding {
	waiting := map[string]bool{}
	for r := range f.State.Rollouts() {
		if r.Config != 0 && !r.State.Ended() {
			for _, node := range slices.Concat(r.Waves...) {
				waiting[node] = true
			}
		}
	}
	return held(f.State, slices.DeleteFunc(f.State.HeldBack(), func(node string) bool { return waiting[node] }))
}

func held(state fleet.State, nodes []string) []finding {
	if len(nodes) == 0 {
		return nil
	}
	fix, remedies := nextCommand, []remedy{rollOut("Roll out", rollout.RolloutRequest{Revision: "latest"})}
	if !slices.ContainsFunc(nodes, func(node string) bool { return state.Moves(node, state) }) {
		fix, remedies = fix+", or without waves: {command}", append(remedies, unhold)
	}
	return report("", nodestate.Names+": held at an earlier configuration", fix, remedies...).of(nodes)
}

// HeldWarning returns the warning of a change that some nodes do not get, because they are held.
func HeldWarning(state fleet.State, nodes []string) string {
	p := describe(held(state, nodes))[0]
	return p.What + "; " + p.Fix
}

func settingInvalid(f Facts) (all []finding) {
	for _, v := range f.Survey.violations {
		name := v.Object.Name
		if v.Object.Kind == fleet.ObjectProfile {
			edit := clusterPage("Open the profile", "profiles/"+name, "profile", "edit", name)
			all = append(all, report(name, v.String(), nextCommand, edit))
			continue
		}
		fix := "samara node edit {nodes}"
		if v.Field == "name" {
			fix = "samara node rename {node} NAME"
		}
		v.Object.Name = nodestate.Names
		all = append(all, report("", v.String(), fix).of([]string{name})...)
	}
	return all
}

func slurmMemory(f Facts) []finding {
	if len(f.Survey.slurmMemory) == 0 {
		return nil
	}
	what, fix := rules.SlurmMemoryProblem(nodeRange, nodestate.Names)
	return report("", what, fix, fillHardware).of(f.Survey.slurmMemory)
}

func filesBroken(f Facts) (all []finding) {
	for _, one := range f.Survey.Files {
		if one.Node != "" && one.Level == overlay.Fatal {
			all = append(all, ofFiles(nodeRange+" cannot boot or get new files: ", one)...)
		}
	}
	return all
}

func filesWrong(f Facts) (all []finding) {
	for _, one := range f.Survey.Files {
		if one.Node == "" {
			one.Nodes = nil
			all = append(all, ofFiles("", one)...)
		} else if one.Level != overlay.Fatal && one.Level != overlay.Warning {
			all = append(all, ofFiles(nodeRange+": ", one)...)
		}
	}
	return all
}

func secretReadable(f Facts) (all []finding) {
	for _, one := range f.Survey.Files {
		if one.Exposes {
			const fix = "run one of the two commands; if users must not have seen the secret, replace it too"
			all = append(all, report(one.Overlay, nodeRange+": "+one.What(), fix).of(one.Nodes)...)
		}
	}
	return all
}

// ofFiles returns the findings of one failure of an overlay.
func ofFiles(prefix string, f overlay.Finding) []finding {
	fix := "correct the overlay or the setting that is named"
	if f.Unavailable {
		fix = "import again what this controller cannot read, unless it can fetch that from another one"
	} else if f.Level == overlay.Waiting {
		fix = "set the secret that is named"
	}
	one := report(f.Overlay, prefix+f.Public().What(), fix+"; samara overlay check lists every such failure")
	one.secret = prefix + f.What()
	return one.of(f.Nodes)
}

// A FailingWebhook is a webhook whose messages are not delivered.
type FailingWebhook struct {
	Name, Reason string
}

func webhookFailing(f Facts) (all []finding) {
	for _, w := range f.Webhooks {
		fix := fmt.Sprintf("repair the receiver, then check it: samara webhook test %s; "+
			"or correct the webhook: samara webhook add %[1]s URL --replace", w.Name)
		all = append(all, report(w.Name, "notifications do not reach webhook "+w.Name+": "+w.Reason, fix))
	}
	return all
}
