package main

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/samara-hpc/samara/internal/api"
)

var testNow = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

// heads returns n healthy controllers. The first is the leader, and the one that answers.
func heads(n int) []api.ControllerView {
	all := make([]api.ControllerView, n)
	for i := range all {
		all[i] = api.ControllerView{
			ID: fmt.Sprintf("head%d", i+1), Address: netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 1, 0, byte(i + 1)}), 7600),
			Role: api.RoleVoter, Alive: true, Seen: testNow, Revision: 120, Version: "1.0", Format: 2,
			Blobs: 12, Disk: api.DiskUsage{Free: 70e9, Size: 100e9},
		}
	}
	all[0].Role, all[0].Self = api.RoleLeader, true
	return all
}

// with returns heads(n) with edits.
func with(n int, edits ...func([]api.ControllerView)) []api.ControllerView {
	all := heads(n)
	for _, edit := range edits {
		edit(all)
	}
	return all
}

// dead marks the i-th controller as down for three minutes.
func dead(i int) func([]api.ControllerView) {
	return func(all []api.ControllerView) {
		v := &all[i-1]
		v.Alive, v.Seen, v.Lag, v.Role = false, testNow.Add(-3*time.Minute), 7, api.RoleVoter
	}
}

// silent returns the problem of the i-th controller being down.
func silent(i int) api.Problem {
	return api.Problem{What: fmt.Sprintf("controller head%d does not answer", i), Fix: fmt.Sprintf("start samara on head%d", i)}
}

// noQuorum returns the problem of a lost quorum.
func noQuorum() api.Problem {
	return api.Problem{What: "no controller leads", Fix: "start samara on head2"}
}

func role(i int, r string) func([]api.ControllerView) {
	return func(all []api.ControllerView) { all[i-1].Role = r }
}

func TestReleasesAreNamedByTheirNumbers(t *testing.T) {
	all := heads(2)
	all[0].Version, all[1].Version = "0.4.0", "0.0.0+1936.gb164a549"
	if got := controllerTable(all, time.Now()); !strings.Contains(got.String(), " 0.3.0 ") {
		t.Errorf("got the list\n%s\nwant head2 with 0.3.0", got.String())
	}
	if got, want := mixedVersions(all), "0.3.0 on head2, 0.4.0 on head1;"; !strings.HasPrefix(got, want) {
		t.Errorf("got the versions %q, want %q", got, want)
	}
}

func TestControllerList(t *testing.T) {
	for what, c := range map[string]struct {
		all      []api.ControllerView
		ha       string
		problems []api.Problem
		want     string
	}{
		"one": {heads(1), "it is alone", nil, `
ID     ADDRESS   ROLE    LAG  STATE  VERSION  BLOBS  DISK FREE
head1  10.1.0.1  leader  -    up     1.0      12/12  70 GB

note: it is alone
`},
		"two": {heads(2), "there are two", nil, `
ID     ADDRESS   ROLE    LAG  STATE  VERSION  BLOBS  DISK FREE
head1  10.1.0.1  leader  -    up     1.0      12/12  70 GB
head2  10.1.0.2  voter   0    up     1.0      12/12  70 GB

note: there are two
`},
		"three": {heads(3), "", nil, `
ID     ADDRESS   ROLE    LAG  STATE  VERSION  BLOBS  DISK FREE
head1  10.1.0.1  leader  -    up     1.0      12/12  70 GB
head2  10.1.0.2  voter   0    up     1.0      12/12  70 GB
head3  10.1.0.3  voter   0    up     1.0      12/12  70 GB
`},
		"five": {heads(5), "", nil, `
ID     ADDRESS   ROLE    LAG  STATE  VERSION  BLOBS  DISK FREE
head1  10.1.0.1  leader  -    up     1.0      12/12  70 GB
head2  10.1.0.2  voter   0    up     1.0      12/12  70 GB
head3  10.1.0.3  voter   0    up     1.0      12/12  70 GB
head4  10.1.0.4  voter   0    up     1.0      12/12  70 GB
head5  10.1.0.5  voter   0    up     1.0      12/12  70 GB
`},
		"one of three dead": {with(3, dead(3)), "head3 is down", []api.Problem{silent(3)}, `
ID     ADDRESS   ROLE    LAG  STATE       VERSION  BLOBS  DISK FREE
head1  10.1.0.1  leader  -    up          1.0      12/12  70 GB
head2  10.1.0.2  voter   0    up          1.0      12/12  70 GB
head3  10.1.0.3  voter   7    down 3m00s  1.0      12/12  70 GB

problem: controller head3 does not answer
    fix: start samara on head3
note: head3 is down
`},
		"two cannot write, and one of them has died": {with(3, dead(3), func(all []api.ControllerView) {
			all[1].Suspended, all[2].Suspended = true, true
		}), "", nil, `
ID     ADDRESS   ROLE    LAG  STATE       VERSION  BLOBS  DISK FREE
head1  10.1.0.1  leader  -    up          1.0      12/12  70 GB
head2  10.1.0.2  voter   0    suspended   1.0      12/12  70 GB
head3  10.1.0.3  voter   7    down 3m00s  1.0      12/12  70 GB
`},
		"no quorum": {with(3, role(1, api.RoleVoter), dead(2), dead(3)), "head2, head3 are down", []api.Problem{silent(2), silent(3), noQuorum()}, `
ID     ADDRESS   ROLE   LAG  STATE            VERSION  BLOBS  DISK FREE
head1  10.1.0.1  voter  0    up               1.0      12/12  70 GB
head2  10.1.0.2  voter  7    no answer 3m00s  1.0      12/12  70 GB
head3  10.1.0.3  voter  7    no answer 3m00s  1.0      12/12  70 GB

problem: controller head2 does not answer
    fix: start samara on head2
problem: controller head3 does not answer
    fix: start samara on head3
problem: no controller leads
    fix: start samara on head2
`},
		"one joins": {with(3, func(all []api.ControllerView) {
			all[1].Role, all[1].Lag, all[1].Blobs, all[1].BlobsMissing = api.RoleLearner, 3120, 2, 10
			all[2] = api.ControllerView{ID: "head3", Address: netip.MustParseAddrPort("10.1.0.3:7700"), Role: api.RoleJoining}
		}), "", []api.Problem{{What: "controller head3 has\x1b not been started yet"}}, `
ID     ADDRESS        ROLE     LAG   STATE  VERSION  BLOBS  DISK FREE
head1  10.1.0.1       leader   -     up     1.0      12/12  70 GB
head2  10.1.0.2       learner  3120  up     1.0      2/12   70 GB
head3  10.1.0.3:7700  joining  -     down   -        -      -

problem: controller head3 has` + "\ufffd" + ` not been started yet
`},
	} {
		got := controllerTable(c.all, testNow).String() + formatProblems(api.Status{Controllers: c.all, HA: c.ha, Problems: c.problems})
		if diff := cmp.Diff(strings.TrimPrefix(c.want, "\n"), got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", what, diff)
		}
	}
}

func TestRemainingControllers(t *testing.T) {
	for what, c := range map[string]struct {
		all  []api.ControllerView
		id   string
		want string
	}{
		"one cannot write": {with(5, func(all []api.ControllerView) { all[1].Suspended = true }), "head5",
			"4 controllers remaining, 3 up, 1 suspended"},
		"one that stays is down": {with(3, dead(2)), "head3",
			"2 controllers remaining, 1 up; no quorum: the configuration is read-only until a majority of the voters is up"},
		"two of four that stay are down": {with(5, dead(2), dead(3)), "head5",
			"4 controllers remaining, 2 up; no quorum: the configuration is read-only until a majority of the voters is up"},
		"a learner that stays is down": {with(3, dead(2), role(2, api.RoleLearner)), "head3",
			"2 controllers remaining, 1 up; not highly available: if one fails, the configuration is read-only; add a third"},
		"of five":  {with(5, dead(5)), "head5", "4 controllers remaining, 4 up"},
		"of two":   {heads(2), "head1", "1 controller remaining, 1 up; not highly available: without it no node boots; add two more"},
		"the last": {heads(1), "head1", "0 controllers remaining, 0 up"},
		"nothing":  {heads(3), "head9", "controller head9: not found; samara controller list"},
	} {
		got, err := remainingControllers(c.all, c.id)
		if err != nil {
			got = err.Error()
		}
		if got != c.want {
			t.Errorf("%s: %q, want %q", what, got, c.want)
		}
	}
}
