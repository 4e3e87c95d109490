//go:build system && long

package ha

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

// reservations prints the name, without the ID of the cluster, and the nodes of each reservation.
const reservations = `scontrol --oneliner show reservations |
	sed -n 's/^ReservationName=\(samara_[0-9a-z]*_\)\?\([^ ]*\).* Nodes=\([^ ]*\).*/\2 \3/p' | LC_ALL=C sort`

func (s slurmScene) submit(t *testing.T, flags, script string) string {
	t.Helper()
	return s.sh(t, "sbatch --parsable --chdir=/tmp "+flags+" --wrap '"+script+"'")
}

func (s slurmScene) awaitJob(t *testing.T, id, state string) {
	t.Helper()
	s.awaitSlurm(t, "squeue --noheader --states=all --format=%T --jobs="+id, state)
}

func (s slurmScene) awaitOperation(t *testing.T, name string, state fleet.RolloutState) {
	t.Helper()
	for _, h := range s.running() {
		eventually(t, name+" to be "+string(state), func() (bool, string) {
			got := h.run(t, "operation", "status", name)
			return strings.HasPrefix(got.out, name+": "+string(state)), got.String()
		})
	}
}

// TestAMaintenanceBeginsAtItsTime takes ten minutes, in which it tries deadlines on another node.
func TestAMaintenanceBeginsAtItsTime(t *testing.T) {
	t.Parallel()
	s := newSlurmScene(t, "outage", `MinJobAge=3600
		NodeName=c1 NodeHostName=w1 NodeAddr=127.0.0.1 Port=7001
		NodeName=c2 NodeHostName=w2 NodeAddr=127.0.0.1 Port=7002
		NodeName=c3 NodeHostName=w3 NodeAddr=127.0.0.1 Port=7003
		PartitionName=all Nodes=ALL Default=YES`)
	for i, node := range []string{"w1", "w2", "w3"} {
		s.other(node).boot(t, sound, "--scheduler", "slurm")
		s.sh(t, fmt.Sprint("slurmd -N c", i+1))
	}
	s.awaitSlurm(t, "sinfo --noheader --Node --format=%T", "idle idle idle")
	s.sh(t, "scontrol create reservationname=site nodes=c1 users=root starttime=now+20minutes duration=60")
	const site = "site c1"

	at := time.Now().Add(10 * time.Minute).Truncate(time.Second)
	plan := []string{"maintenance", "start", "w[1-2]", "-m", "new cables", "--at", at.Format(time.RFC3339)}
	s.shows(t, "jobs without a time limit will not start there", append(plan, "--dry-run"))
	name := s.voters[0].detach(t, plan...)
	s.awaitSlurm(t, reservations, name+" c[1-2] "+site)
	long, endless := s.submit(t, "-w c1 --time=15", "true"), s.submit(t, "-w c2", "true")
	s.awaitJob(t, s.submit(t, "-w c1 --time=2", "true"), "COMPLETED")

	s.deadlinesPauseOrEndJobs(t, name+" c[1-2] "+site)
	s.awaitJob(t, endless, "PENDING")

	leader, others := leaderOf(t, s.running()...)
	leader.Kill()
	s.voters = slices.DeleteFunc(others, func(h *head) bool { return h == s.fourth })
	s.awaitOperation(t, name, fleet.RolloutScheduled)

	must(t, retry.Sleep(t.Context(), time.Until(at)))
	s.awaitOperation(t, name, fleet.RolloutDone)
	late := s.voters[0].operation(t, name).Started.Sub(at)
	if t.Logf("the maintenance began %s after its time", late); late < 0 || late > time.Minute {
		t.Errorf("the maintenance began %s after its time", late)
	}
	s.awaitJob(t, long, "PENDING")
	s.sh(t, "scontrol delete $(scontrol show reservations | grep -o '^ReservationName=samara[^ ]*')")
	s.awaitSlurm(t, reservations, name+" c[1-2] "+site) // the new leader makes it again, although its start has passed

	s.samara(t, "maintenance", "end", "w2", "--no-reboot")
	s.awaitSlurm(t, reservations, name+" c1 "+site)
	s.samara(t, "maintenance", "end", "w1", "--no-reboot")
	s.awaitSlurm(t, reservations, site)
}

// deadlinesPauseOrEndJobs plans outages of w3 over a running job. others are the reservations that stay meanwhile.
func (s slurmScene) deadlinesPauseOrEndJobs(t *testing.T, others string) {
	job := s.submit(t, "-w c3", "sleep 3600")
	s.awaitJob(t, job, "RUNNING")
	plan := []string{"maintenance", "start", "w3", "-m", "fan", "--at", "15s", "--deadline", "10s"}
	name := s.voters[0].detach(t, plan...)
	s.awaitSlurm(t, reservations+" | grep c3", name+" c3")
	s.awaitOperation(t, name, fleet.RolloutPaused)
	for _, h := range s.running() {
		for _, args := range [][]string{{"operation", "status", name}, {"maintenance", "list"}, {"node", "list", "w3"}} {
			eventually(t, h.Host.ID+" to name the job", func() (bool, string) {
				got := h.run(t, args...)
				return strings.Contains(got.out, "job "+job+" of root"), got.String()
			})
		}
	}
	s.samara(t, "operation", "abort", name)
	s.awaitSlurm(t, reservations, others)
	s.awaitJob(t, job, "RUNNING")

	s.awaitOperation(t, s.voters[0].detach(t, append(plan, "--end-jobs")...), fleet.RolloutDone)
	s.awaitJob(t, job, "CANCELLED")
	s.samara(t, "maintenance", "end", "w3", "--no-reboot")
	s.awaitSlurm(t, reservations, others)
}
