package main

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/swarm/tracker"
)

// statusOf returns the status that head1 reports.
func statusOf(all []api.ControllerView, leader string, quorum bool, ha string, problems ...api.Problem) api.Status {
	return api.Status{
		Cluster: "hall3", ID: "head1", Version: "1.0", Leader: leader, Quorum: quorum, Revision: 120, Uptime: 90 * time.Minute,
		Nodes: map[string]int{"ready": 10}, Images: 3, Members: 13, Blobs: api.BlobUsage{Count: 12, Bytes: 2e9},
		Disk: api.DiskUsage{Free: 70e9, Size: 100e9}, Controllers: all, HA: ha, Problems: problems,
	}
}

func TestStatus(t *testing.T) {
	const boot = `nodes       10: 10 ready
images      3 versions, 12 blobs, 2.0 GB
disk        70 GB of 100 GB free
`
	const rest = `dhcp        0 requests, 0 answers, 0 malformed, 0 from unknown machines
boot files  0 by TFTP, 0 by HTTP
seeding     0 blobs to 0 peers, 0 B sent
gossip      13 controllers alive
`
	for what, c := range map[string]struct {
		status api.Status
		want   string
	}{
		"one": {statusOf(heads(1), "head1", true, "it is alone"), `
cluster     hall3
controller  head1 (leader), samara 1.0, up 1h30m
revision    120, accepting writes
quorum      1/1 voters healthy, tolerates 0 failures
` + boot + rest + `
note: it is alone
`},
		"two": {statusOf(heads(2), "head1", true, "there are two"), `
cluster     hall3
controller  head1 (leader), samara 1.0, up 1h30m
revision    120, accepting writes
quorum      2/2 voters healthy, tolerates 0 failures
` + boot + `replicated  2/2 controllers hold all blobs
` + rest + `
ID     ADDRESS   ROLE    LAG  STATE  VERSION  BLOBS  DISK FREE
head1  10.1.0.1  leader  -    up     1.0      12/12  70 GB
head2  10.1.0.2  voter   0    up     1.0      12/12  70 GB

note: there are two
`},
		"three": {statusOf(heads(3), "head2", true, ""), `
cluster     hall3
controller  head1 (leader head2), samara 1.0, up 1h30m
revision    120, accepting writes
quorum      3/3 voters healthy, tolerates 1 failure
` + boot + `replicated  3/3 controllers hold all blobs
` + rest + `
ID     ADDRESS   ROLE    LAG  STATE  VERSION  BLOBS  DISK FREE
head1  10.1.0.1  leader  -    up     1.0      12/12  70 GB
head2  10.1.0.2  voter   0    up     1.0      12/12  70 GB
head3  10.1.0.3  voter   0    up     1.0      12/12  70 GB

the cluster is healthy
`},
		"five in the middle of an upgrade, two dead and without a vote": {statusOf(with(5, dead(4), dead(5), role(4, api.RoleLearner), role(5, api.RoleLearner), func(all []api.ControllerView) {
			all[2].Version, all[2].BlobsMissing, all[2].Blobs = "1.1", 2, 10
		}), "head1", true, "", silent(4), silent(5)), `
cluster     hall3
controller  head1 (leader), samara 1.0, up 1h30m
revision    120, accepting writes
quorum      3/3 voters healthy, tolerates 1 failure
versions    1.0 on head[1-2,4-5], 1.1 on head3; upgrade all controllers to the same version
` + boot + `replicated  2/5 controllers hold all blobs; head3 lacks 2
` + rest + `
ID     ADDRESS   ROLE     LAG  STATE       VERSION  BLOBS  DISK FREE
head1  10.1.0.1  leader   -    up          1.0      12/12  70 GB
head2  10.1.0.2  voter    0    up          1.0      12/12  70 GB
head3  10.1.0.3  voter    0    up          1.1      10/12  70 GB
head4  10.1.0.4  learner  7    down 3m00s  1.0      12/12  70 GB
head5  10.1.0.5  learner  7    down 3m00s  1.0      12/12  70 GB

problem: controller head4 does not answer
    fix: start samara on head4
problem: controller head5 does not answer
    fix: start samara on head5
`},
		"no quorum": {statusOf(with(3, role(1, api.RoleVoter), dead(2), dead(3)), "", false, "head2, head3 are down", silent(2), silent(3), noQuorum()), `
cluster     hall3
controller  head1 (no leader), samara 1.0, up 1h30m
revision    120, no quorum: read-only, known nodes still boot
quorum      1/3 voters healthy, quorum lost, needs 1 more
` + boot + `replicated  1/3 controllers hold all blobs
` + rest + `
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
	} {
		if diff := cmp.Diff(strings.TrimPrefix(c.want, "\n"), formatStatus(c.status, testNow)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", what, diff)
		}
	}
}

func TestFormatOverview(t *testing.T) {
	o := api.Activity{
		Status: api.Status{Cluster: "hall3", Revision: 7, Nodes: map[string]int{"ready": 300, "image": 100, "quarantined": 1}, Controllers: []api.ControllerView{{ID: "head1", Role: api.RoleLeader, Alive: true}},
			Problems: []api.Problem{{What: "n7: 7 GPUs instead of 8"}}},
		Rollouts: []api.RolloutView{{Rollout: fleet.Rollout{Name: "debian-5", State: fleet.RolloutRunning, WavesBegun: []time.Time{testNow}, Waves: [][]string{{"n1"}, {"n2", "n3"}}}, Ready: []int{1, 0}, Remaining: 4*time.Minute + time.Second}},
		Swarms:   []tracker.SwarmView{sickSwarm()},
	}
	const want = `hall3  1/1 voters healthy, tolerates 0 failures  revision 7  03:04:05

ready        300  #############################
image        100  #########
quarantined  1    #

rollout debian-5: running, wave 1 of 2, 1 of 3 nodes done, about 5 min left

debian:3: nodes 311/312 complete, 1 fetching at 0 B/s; controllers sent 1.03 images

SLOW NODE  RACK  PROGRESS                   RATE      REASON
n9         r1    ###################-  99%  120 kB/s  its link is slow

problem: n7: 7 GPUs instead of 8
`
	got := joinSections(overviewSections(o, time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)))
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}
