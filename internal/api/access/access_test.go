package access

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/selection"
)

// newSite has the racks r1 and r2, the group chem, and the profile gpu, which a100 includes.
func newSite(t *testing.T, services fleet.Services) (s fleet.State) {
	t.Helper()
	key := fleet.Secret(strings.Repeat("k", 32))
	cluster := fleet.Cluster{Name: "c", ID: "1", CA: key, CAKey: key, MeshKey: key, IDKey: key, Format: fleet.Format}
	head := fleet.Controller{ID: "head", Address: netip.MustParseAddr("10.1.0.1"), Ports: fleet.DefaultPorts}
	cluster.Controllers, cluster.Services = []fleet.Controller{head}, services
	node := func(name, rack, group string, profiles ...string) fleet.Node {
		return fleet.Node{Name: name, Profiles: profiles, Settings: fleet.Settings{Rack: rack, Group: group}}
	}
	for i, c := range []fleet.Command{
		fleet.InitCluster{Cluster: cluster},
		fleet.Put(fleet.Profile{Name: "gpu"}, fleet.Profile{Name: "a100", Profiles: []string{"gpu"}},
			fleet.Profile{Name: "storage", Settings: fleet.Settings{Rack: "r2"}}),
		fleet.Put(node("g1", "r1", "", "a100"), node("g2", "r2", "", "a100", "~gpu"), node("n1", "r1", "chem"),
			node("n2", "", ""), node("stor1", "", "", "storage")),
	} {
		var err error
		if s, err = s.Apply(fleet.Entry{Command: c, At: time.Unix(1e9, 0)}, fleet.Revision(i+1)); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

func technician(nodes string) fleet.Grant {
	return fleet.Grant{Role: fleet.UserTechnician, Nodes: nodes}
}

func TestLimitHasWhatItsSelectionSelects(t *testing.T) {
	s := newSite(t, fleet.Services{})
	cluster := selection.Cluster{Nodes: slices.Collect(s.ResolveAll()), Profiles: slices.Collect(s.Profiles())}
	for text, want := range map[string]string{
		"n[1-2]":                "n1 n2",
		"@r1,n2":                "g1 n1 n2",
		"@r2":                   "g2 stor1",
		"@chem":                 "n1",
		"&group=chem":           "n1",
		"&profile=gpu":          "g1",
		"@r2,&profile=a100":     "g2",
		"&rack!=r1":             "g2 n2 stor1",
		"@all,!@r2,!n1":         "g1 n2",
		"&profile!=storage,!g1": "g2 n1 n2",
	} {
		own := slices.Sorted(maps.Keys(limitOf([]fleet.Grant{technician(text)}).Set(s)))
		parsed, _ := selection.Parse(text)
		selected, err := parsed.Of(cluster)
		slices.Sort(selected)
		if got := strings.Join(own, " "); got != want || !slices.Equal(own, selected) {
			t.Errorf("%s: the limit has %q and the selection %q (%v), want %q", text, got, selected, err, want)
		}
	}
}

func TestLimitThatCannotBeReadHasNoNodes(t *testing.T) {
	s := newSite(t, fleet.Services{})
	for _, text := range []string{
		"", "@gone", "&profile!=gone", "&state=dead", "&tags.owner!=x", "&serial!=1", "n[2-1]", "@r1,,",
	} {
		if l := limitOf([]fleet.Grant{technician(text)}); l.IsAll() || len(l.Set(s)) > 0 {
			t.Errorf("%q: got the nodes %v, want none", text, l.Set(s))
		}
	}
}

func TestGrantNamesOnlyWhatOperatorsChoose(t *testing.T) {
	for g, want := range map[fleet.Grant]error{
		technician("@r1,&profile=gpu"):          nil,
		{Role: fleet.UserPlanner}:               nil,
		technician(""):                          fleet.ErrInvalid,
		technician("&state=dead"):               fleet.ErrInvalid,
		technician("@r1,&model=R750"):           fleet.ErrInvalid,
		technician("&hardware.gpus=8"):          fleet.ErrInvalid,
		{Role: fleet.UserOperator, Nodes: "n1"}: fleet.ErrInvalid,
		{Role: "king"}:                          fleet.ErrInvalid,
	} {
		if err := CheckGrant("user mia", g); !errors.Is(err, want) {
			t.Errorf("%+v: got %v, want %v", g, err, want)
		}
	}
}

func TestDecide(t *testing.T) {
	s := newSite(t, fleet.Services{DashboardLock: new(true)})
	viewer, operator := fleet.Grant{Role: fleet.UserViewer}, fleet.Grant{Role: fleet.UserOperator}
	user := func(grants ...fleet.Grant) User { return User{Name: "mia", Grants: grants} }
	operate := func(nodes ...string) Action { return Action{Role: fleet.UserTechnician, Scoped: true, Nodes: nodes} }
	export, edit := Action{Role: fleet.UserViewer}, Action{Role: fleet.UserOperator, Edits: true}
	browser := User{Name: "mia", Grants: []fleet.Grant{operator}, Browser: true}
	for name, c := range map[string]struct {
		user   User
		action Action
		denial string
	}{
		"own nodes":                {user(technician("@r1")), operate("g1", "n1"), ""},
		"one other node":           {user(technician("@r1")), operate("g1", "stor1"), "does not include node stor1"},
		"a node that is not there": {user(technician("n[1-9]")), operate("n9"), "does not include node n9"},
		"two limits add up":        {user(technician("@r1"), technician("n2")), operate("g1", "n2"), ""},
		"the whole cluster":        {user(technician("@r1")), export, "the user is limited to @r1"},
		"no limit":                 {user(technician(AllNodes)), export, ""},
		"a viewer too, reading":    {user(technician("@r1"), viewer), export, ""},
		"a viewer too, operating":  {user(technician("@r1"), viewer), operate("stor1"), "does not include"},
		"a technician edits":       {user(technician(AllNodes)), edit, "takes the role operator"},
		"a planner reads":          {user(fleet.Grant{Role: fleet.UserPlanner}), export, "takes the role viewer"},
		"an unknown role":          {user(fleet.Grant{Role: "king"}), export, "takes the role viewer"},
		"an action without a role": {user(operator), Action{}, "takes the role"},
		"no grant":                 {user(), export, "takes the role viewer"},
		"locked, in a shell":       {user(operator), edit, ""},
		"locked, in a browser":     {browser, edit, "switched off"},
		"locked, operating":        {browser, operate("n1"), ""},
	} {
		_, err := Decide(s, c.user, c.action)
		if denied := errors.Is(err, fleet.ErrForbidden); denied != (c.denial != "") ||
			denied && !strings.Contains(err.Error(), c.denial) {
			t.Errorf("%s: got %v, want the denial %q", name, err, c.denial)
		}
	}
}

func TestDenialOffersADryRunOnlyToWhoMayMakeOne(t *testing.T) {
	edit := Action{Role: fleet.UserOperator, DryRole: fleet.UserViewer}
	for grant, want := range map[fleet.Grant]string{
		{Role: fleet.UserViewer}:  "a dry run does not",
		{Role: fleet.UserPlanner}: "ask an admin",
		technician("@r1"):         "ask an admin",
		{Role: fleet.UserAdmin}:   "<nil>",
	} {
		_, err := Decide(fleet.State{}, User{Grants: []fleet.Grant{grant}}, edit)
		if !strings.HasSuffix(fmt.Sprint(err), want) {
			t.Errorf("%+v: got %v, want %q", grant, err, want)
		}
	}
}

func TestBrowserEditsUnlessTheDashboardIsLocked(t *testing.T) {
	browser := User{Grants: []fleet.Grant{{Role: fleet.UserOperator}}, Browser: true}
	limit, err := Decide(newSite(t, fleet.Services{}), browser, Action{Role: fleet.UserOperator, Edits: true})
	if err != nil || !limit.IsAll() {
		t.Errorf("got the limit %q, %v, want all nodes", limit, err)
	}
}

func TestAllViewsOfALimitAgree(t *testing.T) {
	s := newSite(t, fleet.Services{})
	for name, c := range map[string]struct {
		limit       Limit
		nodes, kept string // of the site, and of n2, gone and n1
	}{
		"no limit":            {Unlimited(), "g1 g2 n1 n2 stor1", "n2 gone n1"},
		"a rack":              {limitOf([]fleet.Grant{technician("@r1")}), "g1 n1", "n1"},
		"all outside of rack": {limitOf([]fleet.Grant{technician("&rack!=r1")}), "g2 n2 stor1", "n2"},
		"the zero value":      {Limit{}, "", ""},
	} {
		var nodes []string
		for n := range c.limit.Nodes(s) {
			nodes = append(nodes, n.Name)
		}
		for range c.limit.Nodes(s) {
			break // an iterator that goes on panics
		}
		kept := c.limit.Keep(s, []string{"n2", "gone", "n1"})
		if strings.Join(nodes, " ") != c.nodes || strings.Join(kept, " ") != c.kept {
			t.Errorf("%s: has %q and keeps %q, want %q and %q", name, nodes, kept, c.nodes, c.kept)
		}
		if all := c.limit.IsAll(); c.limit.Has(s, "gone") != all || (c.limit.Set(s) == nil) != all {
			t.Errorf("%s: only a limit with all nodes has an unknown one, and no set", name)
		}
	}
}
