package api

import (
	"errors"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/identity"
)

func TestControllersThroughTheClient(t *testing.T) {
	rig := newRig(t)
	c := rig.local(t)
	ctx := t.Context()
	all, err := ListControllers.Get(ctx, c)
	if err != nil || len(all) != 1 || all[0].ID != "head" || all[0].Address != netip.MustParseAddrPort("10.1.0.1:7600") {
		t.Errorf("Controllers: %+v, %v", all, err)
	}
	if token, err := c.AddToken(ctx, 0, ChangeOptions{Message: "rack 2"}); err != nil || token.Token != "samara-join.x" || token.Expires.IsZero() {
		t.Errorf("AddToken: %+v, %v", token, err)
	}
	if _, err := c.AddToken(ctx, MaxTokenLife+time.Second, ChangeOptions{}); !errors.Is(err, fleet.ErrInvalid) {
		t.Errorf("AddToken for more than a week: %v, want ErrInvalid", err)
	}
	if err := c.TransferLeadership(ctx, ""); err != nil {
		t.Errorf("TransferLeadership: %v", err)
	}
	if err := c.TransferLeadership(ctx, "nobody"); !errors.Is(err, fleet.ErrNotFound) {
		t.Errorf("TransferLeadership to nobody: %v, want ErrNotFound", err)
	}
	token := fleet.JoinToken{ID: "t1", Hash: fleet.Digest{7}, Expires: time.Now().Add(time.Hour)}
	propose(t, rig.memory, fleet.AddJoinToken{Token: token}, fleet.JoinController{Token: "t1", Proof: token.Hash,
		Controller: fleet.Controller{ID: "head2", Address: netip.MustParseAddr("10.1.0.2"), Ports: fleet.DefaultPorts, Key: fleet.Digest{8}}})
	rev := rig.State().Revision()
	want := []Difference{{Kind: "controller", Name: "head2", Action: "delete"}}
	dry, err := c.RemoveController(ctx, "head2", false, ChangeOptions{DryRun: true})
	if diff := cmp.Diff(Change{Revision: rev, DryRun: true, Changed: want}, dry); err != nil || diff != "" {
		t.Errorf("dry run of RemoveController: %v (-want +got):\n%s", err, diff)
	}
	done, err := c.RemoveController(ctx, "head2", true, ChangeOptions{Message: "burnt"})
	if diff := cmp.Diff(Change{Revision: rev + 1, Changed: want}, done); err != nil || diff != "" {
		t.Errorf("RemoveController: %v (-want +got):\n%s", err, diff)
	}
	if _, err := c.RemoveController(ctx, "head", false, ChangeOptions{DryRun: true}); !fleet.IsRefusal(err) {
		t.Errorf("dry run of removing the last controller: %v, want a refusal", err)
	}
	if got, want := strings.Join(rig.told, ", "), "token 3600 s rack 2 root@local, transfer , transfer nobody"; got != want {
		t.Errorf("the controller was told %q, want %q", got, want)
	}
}

func TestDiscoveryIsDiscoverable(t *testing.T) {
	rig := newRig(t)
	propose(t, rig.memory, fleet.Put(fleet.Node{Name: "n2", Settings: fleet.Settings{Interfaces: []fleet.Interface{{Name: "default", IP: netip.MustParseAddr("10.1.0.12")}}}}))
	until := time.Now().Add(time.Hour).UTC()
	ch, err := DiscoverNodes.Send(t.Context(), rig.local(t), fleet.SetDiscoverable{Names: []string{"n2"}, Until: until},
		ChangeOptions{})
	if err != nil || len(ch.Changed) != 1 || ch.Changed[0].Name != "n2" || ch.Changed[0].Fields[0].Name != "discover" {
		t.Errorf("Discover: %+v, %v; want n2 discoverable", ch, err)
	}
	if !rig.State().Discoverable("boot", time.Now()) {
		t.Error("no node is discoverable")
	}
}

func TestJoin(t *testing.T) {
	rig := newRig(t)
	answer, err := Join(t.Context(), rig.address, rig.pin, JoinRequest{Token: "good", ID: "head2"})
	if err != nil || answer.Cluster != "test" || string(answer.SealKey) != canary {
		t.Errorf("Join: %v, %v; want the cluster and its seal key", answer, err)
	}
	if _, err := Join(t.Context(), rig.address, rig.pin, JoinRequest{Token: "bad"}); !errors.Is(err, fleet.ErrJoin) {
		t.Errorf("Join with a bad token: %v, want ErrJoin", err)
	}
	if _, err := Join(t.Context(), rig.address, rig.pin, JoinRequest{Token: "late"}); !errors.Is(err, fleet.ErrClockSkew) {
		t.Errorf("Join with a clock that is off: %v, want fleet.ErrClockSkew", err)
	}
	if _, err := Join(t.Context(), rig.address, newRig(t).pin, JoinRequest{Token: "good"}); !errors.Is(err, fleet.ErrNotTrusted) {
		t.Errorf("Join of another cluster than the token's: %v, want ErrNotTrusted", err)
	}
	if got := strings.Join(rig.told, ", "); got != "join head2 127.0.0.1" {
		t.Errorf("the controller was told %q", got)
	}
}

func TestJoinWithAWrongClock(t *testing.T) {
	rig := newRig(t)
	head := identity.Subject{Role: identity.RoleController, Name: "head"}
	rig.shown.Store(rig.issueAt(t, rig.authority, head, time.Now().Add(-30*time.Hour)))
	_, err := Join(t.Context(), rig.address, rig.pin, JoinRequest{Token: "good", ID: "head2"})
	for _, part := range []string{time.Now().Add(-29 * time.Hour).UTC().Format("2006-01-02T15"), time.Now().UTC().Format("2006-01-02T"), "chronyc", "timedatectl", "systemctl restart samara"} {
		if !errors.Is(err, fleet.ErrNotTrusted) || !strings.Contains(err.Error(), part) {
			t.Errorf("Join with a certificate that has expired: %v, want both times and what to do", err)
		}
	}
	rig.shown.Store(rig.issueAt(t, rig.authority, head, time.Now().Add(30*time.Hour)))
	if _, err = Join(t.Context(), rig.address, rig.pin, JoinRequest{Token: "good", ID: "head2"}); err != nil {
		t.Errorf("Join with a certificate of tomorrow: %v; the controller is to say that the clock is wrong", err)
	}
}

func TestJoinsAreLimited(t *testing.T) {
	var l joinLimiter
	now := time.Now()
	a, b := netip.MustParseAddr("10.1.0.1"), netip.MustParseAddr("10.1.0.2")
	for i := range joinBurst {
		if !l.allow(a, now) {
			t.Errorf("join %d of one address at once was refused", i+1)
		}
	}
	if l.allow(a, now) {
		t.Errorf("join %d of one address at once was allowed", joinBurst+1)
	}
	if !l.allow(b, now) || !l.allow(a, now.Add(time.Second)) {
		t.Error("another address, or the same a second later, was refused")
	}
	l = joinLimiter{}
	flood := netip.MustParseAddr("10.2.0.0")
	for range maxJoiners {
		flood = flood.Next()
		l.allow(flood, now)
	}
	if l.allow(a, now) || len(l.from) > maxJoiners {
		t.Errorf("%d addresses are remembered, at most %d", len(l.from), maxJoiners)
	}
	if !l.allow(a, now.Add(time.Minute)) {
		t.Error("an address was refused although the flood is over")
	}
}

func TestJoinsAreLimitedOnTheWire(t *testing.T) {
	rig := newRig(t, func(c *parts) { at := time.Now(); c.Now = func() time.Time { return at } })
	c := rig.remote(t, identity.Subject{})
	for range joinBurst {
		if _, err := JoinController.Send(t.Context(), c, JoinRequest{Token: "bad"}, ChangeOptions{}); !errors.Is(err,
			fleet.ErrJoin) {
			t.Fatalf("join with a bad token: %v, want ErrJoin", err)
		}
	}
	if _, err := JoinController.Send(t.Context(), c, JoinRequest{Token: "good"}, ChangeOptions{}); !errors.Is(err,
		fleet.ErrUnavailable) {
		t.Errorf("one join too many: %v, want fleet.ErrUnavailable", err)
	}
}

func TestRemovalCountsASuspendedVoterAsUnhealthy(t *testing.T) {
	err := checkRemoval([]ControllerView{
		{ID: "a", Role: RoleLeader, Alive: true},
		{ID: "b", Role: RoleVoter, Alive: true, Suspended: true},
		{ID: "c", Role: RoleVoter, Alive: true},
	}, "c")
	if want := "only 1 answer and can write"; !errors.Is(err, fleet.ErrInUse) || !strings.Contains(err.Error(), want) {
		t.Errorf("removal of c: got %v, want %v and %q", err, fleet.ErrInUse, want)
	}
}

func TestAvailability(t *testing.T) {
	lead, voter := ControllerView{ID: "a", Role: RoleLeader, Alive: true}, ControllerView{ID: "b", Role: RoleVoter, Alive: true}
	dead, joining := ControllerView{ID: "c", Role: RoleVoter}, ControllerView{ID: "d", Role: RoleJoining, Alive: true}
	deadToo := ControllerView{ID: "e", Role: RoleVoter}
	full := ControllerView{ID: "g", Role: RoleVoter, Alive: true, Suspended: true}
	deadAndFull := ControllerView{ID: "h", Role: RoleVoter, Suspended: true}
	for what, c := range map[string]struct {
		all    []ControllerView
		voters int
		says   string // "" is that all is well
	}{
		"nobody known":         {nil, 0, ""},
		"one":                  {[]ControllerView{lead}, 1, "one controller alone"},
		"one, and one to be":   {[]ControllerView{lead, joining}, 1, "1 more will have a vote"},
		"two":                  {[]ControllerView{lead, voter}, 2, "two controllers are not high availability"},
		"two, one down":        {[]ControllerView{lead, dead}, 2, "c is down, 1 of 2 votes left: nothing can be changed"},
		"three":                {[]ControllerView{lead, voter, voter}, 3, ""},
		"three, one down":      {[]ControllerView{lead, voter, dead}, 3, "c is down: if one more of 3 goes down"},
		"three, two down":      {[]ControllerView{lead, dead, deadToo}, 3, "c, e are down, 1 of 3 votes left"},
		"three, one suspended": {[]ControllerView{lead, voter, full}, 3, "g is suspended: if one more of 3"},
		"down and suspended":   {[]ControllerView{lead, dead, full}, 3, "c is down and g is suspended, 1 of 3"},
		"suspended, then down": {[]ControllerView{lead, voter, deadAndFull}, 3, "h is down: if one more of 3"},
		"four, one down":       {[]ControllerView{lead, voter, voter, dead}, 4, "if one more of 4"},
		"five, one down":       {[]ControllerView{lead, voter, voter, voter, dead}, 5, ""},
		"three, and a learner": {[]ControllerView{lead, voter, voter, {ID: "f", Role: RoleLearner}}, 3, ""},
	} {
		voters, why := availability(c.all)
		if voters != c.voters || !strings.Contains(why, c.says) || (c.says == "") != (why == "") {
			t.Errorf("%s: %d voters, %q; want %d and %q", what, voters, why, c.voters, c.says)
		}
	}
}
