//go:build system && long

package ha

import (
	"fmt"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/test/lab"
)

// A slurmScene is a scene whose controllers talk to the real Slurm.
type slurmScene struct {
	*scene
	slurm *lab.Slurm
}

func newSlurmScene(t *testing.T, name, conf string) slurmScene {
	s := slurmScene{scene: newScene(t, name, nil)}
	var err error
	s.slurm, err = lab.StartSlurm(t.Context(), s.dir, conf, t.Logf) // its commands are in the PATH of the heads
	must(t, err)
	t.Cleanup(s.slurm.Close)
	return s
}

func (s slurmScene) sh(t *testing.T, script string) string {
	t.Helper()
	out, err := s.slurm.Run(t.Context(), script)
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}

// awaitSlurm waits until a script prints some words.
func (s slurmScene) awaitSlurm(t *testing.T, script, want string) {
	t.Helper()
	eventually(t, script+" to print "+want, func() (bool, string) {
		out, _ := s.slurm.Run(t.Context(), script)
		return strings.Join(strings.Fields(out), " ") == want, out
	})
}

// awaitProblems waits until each controller has these problems of schedulers, with their nodes.
func (s slurmScene) awaitProblems(t *testing.T, want string) {
	t.Helper()
	for _, h := range s.running() {
		eventually(t, h.Host.ID+" to have the problems "+want, func() (bool, string) {
			var got []string
			for _, p := range slices.DeleteFunc(h.problems(t), func(p api.Problem) bool { return p.Subject != "slurm" }) {
				got = append(got, fmt.Sprint(p.Code, " ", strings.Join(p.Nodes, ",")))
			}
			return strings.Join(got, "; ") == want, fmt.Sprint(got)
		})
	}
}

func TestSlurmUnderOtherNames(t *testing.T) {
	t.Parallel()
	s := newSlurmScene(t, "names", `MessageTimeout=3
		NodeName=w1 NodeHostName=w2 NodeAddr=127.0.0.1 Port=7002
		NodeName=w1.hpc.example.org NodeHostName=w1 NodeAddr=127.0.0.1 Port=7001
		NodeName=GPU_3 NodeHostName=gpu3 NodeAddr=10.200.0.3 Port=7003
		NodeName=w4.other.example.org NodeHostName=w4.other.example.org NodeAddr=127.0.0.1 Port=7004
		PartitionName=all Nodes=ALL Default=YES`)
	for _, node := range []string{"w1", "w2", "w3", "w4"} {
		s.other(node).boot(t, sound, "--scheduler", "slurm")
	}
	s.awaitProblems(t, "scheduler-unknown w3,w4")
	s.samara(t, "network", "add", "fast", "--subnet", "10.200.0.0/24", "--dhcp", "off")
	s.samara(t, "node", "set", "w3", "--interface", "fast", "--ip", "10.200.0.3", "--mac", "02:77:00:00:09:03")
	s.shows(t, "w4: not known to slurm", []string{"maintenance", "start", "w[1,4]", "-m", "fan", "--dry-run"})
	s.shows(t, "w4: not known to slurm", []string{"rollout", "start", "--reboot", "w[1,4]", "--dry-run"})
	s.shows(t, "slurm does not know node w4", []string{"explain", "w4"})

	quarantine := func(r *fleet.Report) { r.Health.Failure = "no GPU" }
	for _, node := range []string{"w1", "w3", "w4"} {
		s.machines[node].set(quarantine)
	}
	const drained = "sinfo --noheader --Node --states=drain --format=%N | LC_ALL=C sort"
	s.awaitSlurm(t, drained, "GPU_3 w1.hpc.example.org")
	s.awaitProblems(t, "scheduler-unknown w4; quarantine-failed w4")

	const stop = "pid=$(</var/spool/slurmctld/pid); kill $pid; while kill -0 $pid 2>/dev/null; do sleep 0.1; done"
	s.sh(t, stop)
	s.machines["w2"].set(quarantine)
	s.awaitProblems(t, "slurm-failing w1,w2,w3,w4; scheduler-unknown w4; quarantine-failed w2; quarantine-failed w4")

	s.sh(t, "sed -i 's/NodeHostName=w4[^ ]*/NodeHostName=w4/' /etc/slurm/slurm.conf; slurmctld")
	s.awaitSlurm(t, drained, "GPU_3 w1 w1.hpc.example.org w4.other.example.org")
	s.awaitProblems(t, "")
}

func TestEveryControllerNamesTheJobThatHoldsAMaintenance(t *testing.T) {
	t.Parallel()
	s := newSlurmScene(t, "jobs", `NodeName=c1 NodeHostName=w1 NodeAddr=127.0.0.1 Port=7001
		NodeName=c2 NodeHostName=w2 NodeAddr=127.0.0.1 Port=7002
		PartitionName=all Nodes=ALL Default=YES`)
	for _, node := range []string{"w1", "w2"} {
		s.other(node).boot(t, sound, "--scheduler", "slurm")
	}
	s.sh(t, "slurmd -N c1; slurmd -N c2")
	job := s.sh(t, "sbatch --parsable --chdir=/tmp -w c1 --time=5:00:00 --wrap 'sleep infinity'")
	s.awaitSlurm(t, "squeue --noheader --format=%T", "RUNNING")
	s.samara(t, "maintenance", "start", "w[1-2]", "-m", "fan", "--detach")
	named := "job " + job + ` of root \(until `
	for _, h := range s.running() {
		for command, want := range map[string]string{
			"operation status": `(?s)1 of 2 nodes done, about 5 h left.*\nw1: ` + named,
			"node list":        `w1 .* maintenance, draining: ` + named + `.*\nw2 .* maintenance, drained\n`,
			"maintenance list": `w1 +draining: ` + named,
			"node show w1":     "it is draining, and has " + named,
			"explain w1":       "it is draining, and has " + named,
		} {
			eventually(t, h.Host.ID+" to show "+want, func() (bool, string) {
				out := h.samara(t, strings.Fields(command)...) + "\n"
				return regexp.MustCompile(want).MatchString(out), out
			})
		}
	}
	s.sh(t, "scancel "+job)
	s.awaitOutput(t, "w[1-2]", []string{"node", "list", "&state=drained"})
}

// TestPowerSavingRebootsNodesForAJob runs the script of the manual for a job on a node that runs and one that sleeps.
func TestPowerSavingRebootsNodesForAJob(t *testing.T) {
	t.Parallel()
	s := newSlurmScene(t, "saving", `SuspendProgram=/bin/true
		ResumeProgram=/bin/true
		SuspendTime=3600
		SuspendTimeout=5
		ResumeTimeout=3600
		SlurmctldParameters=power_save_interval=1,power_save_min_interval=1
		NodeName=w1 NodeHostName=w2 NodeAddr=127.0.0.1 Port=7002
		NodeName=c1.example.org NodeHostName=w1 NodeAddr=127.0.0.1 Port=7001
		PartitionName=all Nodes=ALL Default=YES`)
	s.samara(t, "profile", "add", "slurm")
	s.other("w1").boot(t, sound, "--profile", "slurm")
	s.other("w2").bootWithRedfish(t, 230, "--profile", "slurm")
	s.followPowerSaving(t)
	s.sh(t, `sed -i 's,^\s*SuspendProgram=.*,SuspendProgram=/etc/slurm/suspend,' /etc/slurm/slurm.conf
		sed -i 's,^\s*ResumeProgram=.*,ResumeProgram=/etc/slurm/resume,' /etc/slurm/slurm.conf
		scontrol reconfigure; slurmd -N c1.example.org; slurmd -N w1`)
	const states = "sinfo --noheader --Node --format=%T"
	s.awaitSlurm(t, states, "idle idle")
	awaitPower := func(want string) {
		t.Helper()
		s.awaitOutput(t, "w2  "+want, []string{"power", "status", "w2"})
	}

	s.sh(t, "scontrol update nodename=w1 state=power_down")
	awaitPower("off")
	s.machines["w2"].off()
	s.sh(t, "kill -9 $(</run/slurmd-w1.pid)")
	s.awaitSlurm(t, states, "idle idle~")
	s.awaitOutput(t, "w2", []string{"node", "list", "&down=off"})

	before, _, err := s.voters[0].Boot(t.Context(), "w1")
	must(t, err)
	job := s.sh(t, "sbatch --parsable --chdir=/tmp --reboot --nodes=2 --wrap true")
	awaitPower("on")
	eventually(t, "w1 to reboot", func() (bool, string) {
		b, _, err := s.voters[0].Boot(t.Context(), "w1")
		return err == nil && b.ID != before.ID, fmt.Sprint(b.ID, err)
	})
	s.sh(t, "kill -9 $(</run/slurmd-c1.example.org.pid); sleep 2; slurmd -b -N c1.example.org; slurmd -b -N w1")
	s.awaitSlurm(t, "squeue --noheader --states=all --format=%T --jobs="+job, "COMPLETED")
}

// followPowerSaving installs samara beside slurmctld, with the certificate and the script of docs/how-to/slurm.md.
func (s slurmScene) followPowerSaving(t *testing.T) {
	t.Helper()
	must(t, s.slurm.Attach(t.Context(), s.network, netip.PrefixFrom(lab.IPv4.Address(229), lab.Subnet.Bits())))
	program, err := os.ReadFile(s.binary)
	must(t, err)
	must(t, os.WriteFile(s.slurm.Path("/usr/local/bin/samara"), program, 0o755))
	s.samara(t, "user", "add", "slurm", "--role", "technician", "--nodes", "&profile=slurm",
		"--dir", s.slurm.Path("/etc/slurm/samara"))
	blocks, err := lab.PageCommands("how-to/slurm.md#Save power")
	must(t, err)
	script := strings.NewReplacer("\n    ", "\n", "10.1.0.1", lab.ControllerAddress.String()).Replace(blocks[0])
	_, script, _ = strings.Cut(script, "\n")
	script, _, _ = strings.Cut(script, "samara profile set")
	s.sh(t, script)
}
