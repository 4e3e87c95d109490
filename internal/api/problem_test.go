package api

import (
	"bytes"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api/access"
	"github.com/samara-hpc/samara/internal/api/session"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// manyProblems returns the problems of a cluster in which some nodes have every condition, are held, and wait in a
// blocked operation. The maintenance of otherNode is paused.
func manyProblems(t *testing.T, nodes ...string) (fleet.State, []Problem) {
	t.Helper()
	rig, _ := limitedRig(t)
	var maintenance fleet.Rollout
	for maintenance = range rig.State().Operations() {
	}
	propose(t, rig.memory, fleet.SetRollout{Name: maintenance.Name, State: fleet.RolloutPaused},
		fleet.HoldNodes{Names: nodes, Hold: true})
	f := problem.Facts{Now: time.Now(), State: rig.State(), Self: problem.Self{ID: "head", Leader: "head"}}
	blocked := fleet.Rollout{Name: "reboot-9", Purpose: fleet.PurposeReboot, Waves: [][]string{nodes}}
	f.Rollouts = []rollout.RolloutView{{Rollout: blocked, Stalled: "a budget", StalledNodes: nodes}}
	f.Nodes.Conditions = map[nodestate.Cause][]nodestate.Condition{}
	f.Nodes.Offers = map[string]nodestate.Offer{"n1": {Unaccepted: nodestate.OtherTPM, Interface: "default"}}
	for cause := nodestate.Failing; cause <= nodestate.BIOSPending; cause++ {
		for _, name := range nodes {
			c := nodestate.Condition{Node: name, Reason: nodestate.OwnReason(name, "why")}
			f.Nodes.Conditions[cause] = append(f.Nodes.Conditions[cause], c)
		}
	}
	return f.State, problem.Check(f).Problems(problem.Query{})
}

func TestRemediesFitTheirRoutesAndFixes(t *testing.T) {
	_, one := manyProblems(t, "n1")
	_, several := manyProblems(t, "n1", "n3")
	routes := allRoutes()
	for _, p := range slices.Concat(one, several) {
		if strings.ContainsAny(p.Fix, "{}") {
			t.Errorf("%s: the fix %q has a placeholder", p.Code, p.Fix)
		}
		for _, r := range p.Remedies {
			if r.Page != "" {
				continue
			}
			name := strings.Replace(r.Route, "rollouts/"+p.Subject, "rollouts/{rollout}", 1)
			at := slices.IndexFunc(routes, func(on Route) bool { return on.route == name })
			if at < 0 {
				t.Fatalf("%s: there is no route %s", p.Code, r.Route)
			}
			on := routes[at]
			if !access.Includes(r.Role, on.allow.role()) || r.Edits != on.edits || r.Role == fleet.UserTechnician && !on.scoped {
				t.Errorf("%s: %+v promises other rights than %s takes", p.Code, r, name)
			}
			body, err := json.Marshal(r.Body)
			if err != nil {
				t.Fatal(err)
			}
			strict := json.NewDecoder(bytes.NewReader(body))
			strict.DisallowUnknownFields()
			if err := strict.Decode(reflect.New(on.request).Interface()); err != nil {
				t.Errorf("%s: %s does not take %s: %v", p.Code, name, body, err)
			}
		}
	}
}

func TestWhoMayUseARemedy(t *testing.T) {
	state, all := manyProblems(t, "n1")
	lock := fleet.ClusterSettings{Services: fleet.Services{DashboardLock: new(true)}}
	locked, err := state.Apply(fleet.Entry{Command: fleet.Put(lock)}, state.Revision()+1)
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		grant fleet.Grant
		state fleet.State
		want  string
	}{
		"a viewer": {fleet.Grant{Role: fleet.UserViewer}, state, "Status, Console, Unknown machines"},
		"a limited technician": {fleet.Grant{Role: fleet.UserTechnician, Nodes: "@r1"}, state,
			"Status, Power cycle, Console"},
		"an operator": {fleet.Grant{Role: fleet.UserOperator}, state,
			"Resume, Abort, Status, Power cycle, Console, Unknown machines, Accept the machine"},
		"a locked dashboard": {fleet.Grant{Role: fleet.UserAdmin}, locked,
			"Resume, Abort, Status, Power cycle, Console, Unknown machines"},
	} {
		user := caller{grants: []fleet.Grant{c.grant}, session: new(session.Session)}
		var got []string
		for _, p := range all {
			for _, r := range user.markAllowed(c.state, p.Remedies) {
				if r.Allowed && slices.Contains([]problem.Code{"operation-paused", "node-stuck", "new-machine"}, p.Code) {
					got = append(got, r.Label)
				}
			}
		}
		if strings.Join(got, ", ") != c.want {
			t.Errorf("%s: got %q, want %s", name, got, c.want)
		}
	}
}
