package api

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/monitor/events"
)

// otherNode is outside the limit of the technician of limitedRig.
const otherNode = "stor1"

// limitedRig has n1 and n3 in the rack r1, and a client of their technician. otherNode fails to boot, is in
// maintenance, and has events.
func limitedRig(t *testing.T) (*rig, *Client) {
	t.Helper()
	rig := describedRig(t)
	other := fleet.Node{Name: otherNode}
	other.Rack, other.Image = "r2", fleet.ImageRef{Name: "debian"}
	other.Interfaces = []fleet.Interface{{Name: "default", MAC: fleet.MAC{2, 7}, IP: netip.MustParseAddr("10.1.0.77")}}
	propose(t, rig.memory, fleet.Put(other))
	rig.moveToRack(t, "r1", "n1", "n3")
	rig.latest[otherNode] = fleet.Boot{ID: "b7", Node: otherNode, LastSeen: time.Now(), Failure: "no peer"}
	rig.readBMC(t, otherNode, "Enabled")
	rig.maintain(t, otherNode)
	rig.server.Events.Commit(events.Event{Kind: events.KindPower, Nodes: otherNode, Text: "power off"})
	return rig, rig.user(t, "tim", fleet.Grant{Role: fleet.UserTechnician, Nodes: "@r1"})
}

func (r *rig) moveToRack(t *testing.T, rack string, names ...string) {
	t.Helper()
	for _, name := range names {
		n, _ := r.State().Node(name)
		n.Rack = rack
		propose(t, r.memory, fleet.Put(n))
	}
}

// maintain starts a maintenance as root, and returns the name of the operation.
func (r *rig) maintain(t *testing.T, selection string) string {
	t.Helper()
	q := OperationRequest{Purpose: fleet.PurposeMaintenanceStart, Select: selection, Reason: "fan"}
	v, err := StartOperation.Send(t.Context(), r.local(t), q, ChangeOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return v.Name
}

// statusCode returns the status of an answer, whose body may have no end.
func statusCode(t *testing.T, c *Client, method, path, body string) int {
	t.Helper()
	resp := plain(t, c, method, path, body)
	_ = resp.Body.Close()
	return resp.StatusCode
}

// ownPath returns a path of a route, with the node n1.
func ownPath(r Route) string { return strings.ReplaceAll(r.pattern, "{node}", "n1") }

func TestLimitedTechnicianHasOnlyTheListedRoutes(t *testing.T) {
	rig, tim := limitedRig(t)
	table := rights(t)
	for _, r := range rig.server.routes {
		for _, query := range []string{"", "?dry_run=1"} {
			got := statusCode(t, tim, r.method, ownPath(r)+query, "no JSON") != http.StatusForbidden
			if want := table[r.route].limited || r.allow == anyone; got != want {
				t.Errorf("%s%s: admitted %t, want %t; see limited in rights_test.go", r.route, query, got, want)
			}
		}
	}
}

func TestPlannerHasOnlyTheRoutesOfAPlan(t *testing.T) {
	rig := newRig(t)
	ci := rig.user(t, "ci", fleet.Grant{Role: fleet.UserPlanner})
	table := rights(t)
	for _, r := range rig.server.routes {
		got := statusCode(t, ci, r.method, ownPath(r)+"?dry_run=1", "no JSON") != http.StatusForbidden
		if want := table[r.route].planned || table[r.route].who == "planners" || r.allow == anyone; got != want {
			t.Errorf("dry run of %s: admitted %t, want %t", r.route, got, want)
		}
	}
}

// TestLimitedTechnicianGetsNothingOfAnotherNode sends each example request as it is, for all nodes, and for another.
func TestLimitedTechnicianGetsNothingOfAnotherNode(t *testing.T) {
	rig, tim := limitedRig(t)
	rig.maintain(t, "n1") // so that he may read its inventory
	root, how, hidden := rig.local(t), rights(t), 0
	for _, key := range slices.Sorted(maps.Keys(how)) {
		method, _, _ := strings.Cut(key, " ")
		path, body := how[key].path, how[key].body
		if path == "" || !how[key].limited {
			continue // sessions and single operations have tests of their own
		}
		all := strings.ReplaceAll(path, "select=n1", "select=@all")
		allBody := strings.ReplaceAll(body, `"select":"n1"`, `"select":"@all"`)
		for _, path := range []string{path, all, strings.TrimSuffix(path, "?select=n1")} {
			if _, text := visitPath(t, tim, method, path, allBody); strings.Contains(text, otherNode) {
				t.Errorf("%s %s shows %s: %s", method, path, otherNode, text)
			}
		}
		if _, text := visitPath(t, root, method, all, allBody); strings.Contains(text, otherNode) {
			hidden++
		}
		if !strings.Contains(path+body, "n1") || strings.HasPrefix(path, pathOf(getOverview)) {
			continue // an overview reports errors of its selection in its lines
		}
		path, body = strings.ReplaceAll(path, "n1", otherNode), strings.ReplaceAll(body, "n1", otherNode)
		if got := statusCode(t, tim, method, path, body); got != http.StatusForbidden {
			t.Errorf("%s %s %s: status %d, want 403", method, path, body, got)
		}
	}
	if hidden < 12 {
		t.Errorf("only %d answers to root name %s, so the test proves little", hidden, otherNode)
	}
}

func TestSelectionOfALimitedTechnician(t *testing.T) {
	_, tim := limitedRig(t)
	for text, want := range map[string]string{
		"@all":              "n1 n3",
		"&rack!=r2":         "invalid", // a rack outside the limit must look like a mistyped one
		"n1,stor1,!stor1":   "n1",
		"@r1,@r2":           "n1 n3",
		"@all,!n3":          "n1",
		"@all,!n3,!@r2":     "invalid",
		"@all,&rack=r1,!n1": "n3",
		"@r2":               "forbidden",
		"n1,stor1":          "forbidden",
		"@r1,stor1":         "forbidden",
		"stor1,&rack!=none": "forbidden",
		"no-such":           "forbidden",
	} {
		plan, err := PlanPower.Call(t.Context(), tim, PowerPlanRequest{Select: text, Action: "off"})
		var got []string
		for _, n := range plan.Nodes {
			got = append(got, n.Node)
		}
		if err != nil {
			got = []string{encodeError(err).Code}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: got %q (%v), want %s", text, got, err, want)
		}
	}
}

// TestSelectionConfirmsNoGuessAboutOtherNodes puts a right and a wrong guess into each form of a selection.
func TestSelectionConfirmsNoGuessAboutOtherNodes(t *testing.T) {
	rig, tim := limitedRig(t)
	other, _ := rig.State().Node(otherNode)
	other.Profiles, other.Group, other.Tags = []string{"vault"}, "chem", map[string]string{"license": "abc"}
	propose(t, rig.memory, fleet.Put(fleet.Profile{Name: "vault"}), fleet.Put(other))
	guesses := map[string]string{
		"@all,&tags.license!=X": "abc", "@all,&tags.license=X": "abc", "&interfaces.default.ip!=10.1.0.X": "77",
		"&rack!=X": "r2", "&group!=X": "chem", "&profile=X": "vault", "&profile!=X": "vault", "&next!=X": "spare",
		"@X": "r2", "@r1,@X": "chem", "@all,!@X": "r2", "@all,!X": otherNode, "@r1,X": otherNode, "n1,X": otherNode,
	}
	for form, right := range guesses {
		for _, path := range []string{"/v1/nodes", "/v1/table", "/v1/events", "/v1/hardware", pathOf(getOverview)} {
			answer := func(guess string) string {
				query := selectParam.Is(strings.Replace(form, "X", guess, 1)).Encode()
				resp := plain(t, tim, http.MethodGet, path+"?"+query, "")
				defer func() { _ = resp.Body.Close() }()
				var got struct {
					Selection OverviewSelection
					Warnings  []string
				}
				line, _ := bufio.NewReader(resp.Body).ReadString('\n')
				if _ = json.Unmarshal([]byte(line), &got); resp.StatusCode == http.StatusOK { // a list has no fields
					line = fmt.Sprint(got)
				}
				return strings.ReplaceAll(fmt.Sprint(resp.Status, resp.Header[client.WarningHeader], line), guess, "X")
			}
			if got, want := answer(right), answer("234"); got != want {
				t.Errorf("%s, %s: a right guess gets\n%s\nand a wrong one\n%s", path, form, got, want)
			}
		}
	}
}

func TestTechnicianChangesOnlyOperationsOnTheirNodes(t *testing.T) {
	rig, tim := limitedRig(t)
	tina := rig.user(t, "tina", fleet.Grant{Role: fleet.UserTechnician, Nodes: "@all"})
	rig.moveToRack(t, "r1", "g1", "g4")
	repairing := rollout.PlanRepair(rig.State(), "g1", "it stopped reporting", "", false)
	propose(t, rig.memory, fleet.StartRollout{Rollout: repairing},
		fleet.StartRollout{Rollout: fleet.Rollout{Name: "update", Waves: [][]string{{"g4"}}, Timeout: time.Hour}})
	own, shared, foreign := rig.maintain(t, "n1"), rig.maintain(t, "n3,g3"), rig.maintain(t, "g2")
	for _, c := range []struct {
		by        *Client
		operation string
		dry       bool
		want      error
	}{
		{tim, own, true, nil}, {tim, own, false, nil},
		{tim, shared, true, fleet.ErrForbidden}, {tim, shared, false, fleet.ErrForbidden}, {tina, shared, false, nil},
		{tim, "update", true, fleet.ErrForbidden}, {tina, "update", false, fleet.ErrForbidden},
		{tina, repairing.Name, false, fleet.ErrForbidden},
	} {
		_, err := SetRollout.Send(t.Context(), c.by, RolloutChange{State: fleet.RolloutPaused}, ChangeOptions{DryRun: c.dry},
			c.operation)
		if !errors.Is(err, c.want) {
			t.Errorf("pause %s, limited %t, dry run %t: got %v, want %v", c.operation, c.by == tim, c.dry, err, c.want)
		}
	}
	for operation, want := range map[string]error{own: nil, shared: nil, foreign: fleet.ErrForbidden} {
		if _, err := ReportRollout.Get(t.Context(), tim, operation); !errors.Is(err, want) {
			t.Errorf("report of %s: got %v, want %v", operation, err, want)
		}
	}
	stop := OperationRequest{Purpose: fleet.PurposeClusterStop}
	for by, o := range map[*Client]ChangeOptions{tim: {DryRun: true}, tina: {}} {
		if _, err := StartOperation.Send(t.Context(), by, stop, o); !errors.Is(err, fleet.ErrForbidden) {
			t.Errorf("stop of the cluster, dry run %t: got %v, want a denial", o.DryRun, err)
		}
	}
}

func TestConsoleEndsWhenItsNodeLeavesTheLimit(t *testing.T) {
	for name, leave := range map[string]func(*rig){
		"the node moves":    func(r *rig) { r.moveToRack(t, "r2", "n1") },
		"the limit changes": func(r *rig) { propose(t, r.memory, fleet.SetUserNodes{Name: "tim", Nodes: "n3"}) },
	} {
		rig, tim := limitedRig(t)
		rig.server.rebind(ReadConsole.Bind(ServeConsole(func(ctx context.Context, _ string, _ ConsoleQuery,
			send func(ConsoleOutput)) error {
			send(ConsoleOutput{Text: []byte("login: ")})
			<-ctx.Done()
			return ctx.Err()
		})))
		err := tim.ReadConsole(t.Context(), "n1", ConsoleQuery{Follow: true}, func(o ConsoleOutput) error {
			if len(o.Text) > 0 {
				leave(rig)
			}
			return nil
		})
		if !errors.Is(err, fleet.ErrForbidden) {
			t.Errorf("%s: the console ends with %v, want a denial", name, err)
		}
	}
}

// A changingStore makes a change after its state was read for the first time.
type changingStore struct {
	Store
	change func()
}

func (s changingStore) State() fleet.State {
	defer s.change()
	return s.Store.State()
}

func TestEventsFollowALimitThatChangesDuringTheWait(t *testing.T) {
	rig, tim := limitedRig(t)
	page, err := tim.Events(t.Context(), EventQuery{})
	if err != nil {
		t.Fatal(err)
	}
	rig.server.Store = changingStore{rig.server.Store, sync.OnceFunc(func() {
		propose(t, rig.memory, fleet.SetUserNodes{Name: "tim", Nodes: "n3"})
		for _, node := range []events.Nodes{"n1", "n3"} {
			rig.server.Events.Commit(events.Event{Kind: events.KindPower, Nodes: node, Text: "power off"})
		}
	})}
	page, err = tim.EventsAfter(t.Context(), EventQuery{}, page.Cursor)
	if err != nil || len(page.Events) != 1 || page.Events[0].Nodes != "n3" {
		t.Errorf("got %+v, %v; want only the event of n3", page.Events, err)
	}
}

func TestSessionOfATechnicianKeepsTheLimit(t *testing.T) {
	rig, tim := limitedRig(t)
	if _, err := AddLink.Send(t.Context(), tim, LinkRequest{Role: fleet.UserViewer}, ChangeOptions{}); !errors.Is(err,
		fleet.ErrForbidden) {
		t.Errorf("a link for a viewer: got %v, want a denial", err)
	}
	b := rig.browser(t)
	b.logIn(tim, LinkRequest{})
	for _, nodes := range []string{"@r1", otherNode} {
		propose(t, rig.memory, fleet.SetUserNodes{Name: "tim", Nodes: nodes})
		var view SessionView
		if b.send(http.MethodGet, "/v1/session", "", &view); view.Rights != (Rights{Operate: true, Nodes: nodes}) {
			t.Errorf("limit %s: got the rights %+v", nodes, view.Rights)
		}
		admitted := b.send(http.MethodGet, "/v1/nodes/"+otherNode, "", nil) == http.StatusOK
		if admitted != (nodes == otherNode) {
			t.Errorf("limit %s: admitted to %s: %t", nodes, otherNode, admitted)
		}
	}
}

func TestLockedDashboardOnlyPlansChangesOfTheConfiguration(t *testing.T) {
	rig := newRig(t)
	root, b := rig.local(t), rig.browser(t)
	lock := fleet.ClusterSettings{Services: fleet.Services{DashboardLock: new(true)}}
	propose(t, rig.memory, fleet.Edit{Puts: []fleet.Object{{Cluster: &lock}}})
	table := rights(t)
	for _, r := range rig.server.routes {
		if !r.allow.forUsers() || r.route == AddLink.route {
			continue
		}
		b.logIn(root, LinkRequest{}) // each time, since one route logs out
		refused := b.send(r.method, ownPath(r), "no JSON", nil) == http.StatusForbidden
		if want := table[r.route].locked; refused != want {
			t.Errorf("%s: refused %t, want %t; see locked in rights_test.go", r.route, refused, want)
		}
		if refused && b.send(r.method, ownPath(r)+"?dry_run=1", "no JSON", nil) == http.StatusForbidden {
			t.Errorf("%s: its dry run is refused", r.route)
		}
	}
}

func TestARepeatedChangeStillWarnsOfATechniciansNodes(t *testing.T) {
	rig, _ := limitedRig(t)
	moved, _ := rig.State().Node(otherNode)
	moved.Rack = "r1"
	renamed, _ := rig.State().Node("n1")
	renamed.Name = "m1"
	edit := fleet.Put(moved, renamed)
	edit.Deletes = []fleet.Ref{{Kind: fleet.ObjectNode, Name: "n1"}}
	want := "user tim, a technician of @r1, gains the rights to node " + otherNode // he had m1 before
	for _, attempt := range []string{"first", "repeated"} {
		done, err := rig.local(t).Edit(t.Context(), edit, ChangeOptions{RequestID: "once"})
		if err != nil || !slices.Contains(done.Warnings, want) {
			t.Errorf("the %s request: got %q, %v; want the warning %q", attempt, done.Warnings, err, want)
		}
	}
}
