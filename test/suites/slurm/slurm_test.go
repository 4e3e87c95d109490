//go:build system && long

// Package slurm drains and returns nodes of Debian's Slurm, whose daemons run in namespaces of their own.
package slurm

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/internal/node/scheduler"
	"github.com/samara-hpc/samara/test/lab"
)

const fourNodes = `NodeName=n[1-4] Port=[7001-7004]
PartitionName=all Nodes=n[1-4] Default=YES
`

// A cluster is a real Slurm, and the scheduler that talks to it. Tests cannot run in parallel, since they set PATH.
type cluster struct {
	scheduler.Slurm
	t   *testing.T
	lab *lab.Slurm
}

// start starts slurmctld, and slurmd for some nodes.
func start(t *testing.T, conf string, nodes ...string) *cluster {
	t.Helper()
	s, err := lab.StartSlurm(t.Context(), t.TempDir(), conf, t.Logf)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	t.Setenv("PATH", s.Bin+":"+os.Getenv("PATH"))
	c := &cluster{t: t, lab: s}
	for _, name := range nodes {
		c.run("slurmd -N " + name)
	}
	for _, name := range nodes {
		c.awaitState(name, "IDLE")
	}
	return c
}

func (c *cluster) run(script string) string {
	c.t.Helper()
	out, err := c.lab.Run(c.t.Context(), script)
	if err != nil {
		c.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}

// await waits until a script prints want.
func (c *cluster) await(script, want string) {
	c.t.Helper()
	err := lab.Poll(c.t.Context(), func(ctx context.Context) (bool, string) {
		got, _ := c.lab.Run(ctx, script)
		return got == want, got
	})
	if err != nil {
		c.t.Fatalf("%s: want %q: %v\n%s", script, want, err, c.run("tail -n 20 /var/log/slurm/*"))
	}
}

func (c *cluster) awaitState(node, want string) {
	c.t.Helper()
	c.await(`scontrol --future show node `+node+` | sed -n 's/^ *State=\([^ ]*\).*/\1/p'`, want)
}

func (c *cluster) awaitJob(id, want string) {
	c.t.Helper()
	c.await("squeue --all --noheader --states=all --format=%T --jobs="+id, want)
}

// submit returns the id of a job that runs until the file /tmp/end exists.
func (c *cluster) submit(flags string) string {
	c.t.Helper()
	return c.run("sbatch --parsable --chdir=/tmp " + flags + " --wrap 'until [ -e end ]; do sleep 0.2; done'")
}

// kill ends the daemon whose process id is in a file.
func (c *cluster) kill(file string) {
	c.t.Helper()
	c.run("pid=$(<" + file + "); kill -9 $pid; while kill -0 $pid 2>/dev/null; do sleep 0.1; done")
}

func (c *cluster) nodes() map[string]scheduler.Node {
	c.t.Helper()
	nodes, err := c.Nodes(c.t.Context())
	if err != nil {
		c.t.Fatal(err)
	}
	return nodes
}

// check compares all but the field Daemon.
func (c *cluster) check(name string, want scheduler.Node) {
	c.t.Helper()
	got, known := c.nodes()[name]
	got.Daemon = ""
	if !known || got != want {
		c.t.Fatalf("%s: got %+v, want %+v\n%s", name, got, want, c.run("scontrol --future show node "+name))
	}
}

// checkJobs compares the jobs of a node.
func (c *cluster) checkJobs(name, want string) {
	c.t.Helper()
	c.nodes()
	if got := scheduler.DescribeJobs(c.Jobs(name)); got != want {
		c.t.Fatalf("%s: got %q, want %q", name, got, want)
	}
}

func (c *cluster) drain(reason string, nodes ...string) {
	c.t.Helper()
	if err := c.Drain(c.t.Context(), nodes, reason); err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) undrain(nodes ...string) {
	c.t.Helper()
	if err := c.Return(c.t.Context(), nodes); err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) fails(err error, want string) {
	c.t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		c.t.Fatalf("got the error %v, want %q", err, want)
	}
}

func own(reason string) scheduler.Node {
	return scheduler.Node{Drained: true, Own: true, Reason: reason}
}
func foreign(reason string) scheduler.Node { return scheduler.Node{Drained: true, Reason: reason} }

func TestDrainedNodeIsBusyUntilItsJobHasEnded(t *testing.T) {
	// Where memory is not allocated, only squeue knows of a suspended job.
	hidden := strings.Replace(fourNodes, "YES", "YES Hidden=YES", 1)
	c := start(t, "SelectTypeParameters=CR_CPU\nEpilog=/tmp/epilog\n"+hidden)
	c.run(`printf '#!/bin/sh\nuntil [ -e /tmp/cleaned ]; do /bin/sleep 0.2; done' >/tmp/epilog; chmod +x /tmp/epilog
		slurmd -N n1`)
	for name, value := range map[string]string{
		"SQUEUE_USERS": "nobody", "SQUEUE_STATES": "PD", "SLURM_TIME_FORMAT": "relative", "SLURM_CLUSTERS": "other",
	} {
		t.Setenv(name, value)
	}
	c.awaitState("n1", "IDLE")
	first := c.submit("-w n1")
	c.awaitJob(first, "RUNNING")
	c.drain("fan", "n1")
	busy := scheduler.Node{Drained: true, Own: true, Reason: "fan", Busy: true}
	c.check("n1", busy)
	c.checkJobs("n1", "job "+first+" of root (no time limit)")
	second := c.submit("-w n1")

	c.run("scontrol suspend " + first)
	c.awaitState("n1", "IDLE+DRAIN")
	c.check("n1", busy)
	c.checkJobs("n1", "job "+first+" of root (suspended)")
	c.run("scontrol resume " + first + "; touch /tmp/end")
	c.awaitJob(first, "COMPLETING")
	c.check("n1", busy)
	c.checkJobs("n1", "job "+first+" of root (completing)")
	c.run("touch /tmp/cleaned")
	c.awaitJob(first, "COMPLETED")
	c.check("n1", own("fan"))

	c.awaitJob(second, "PENDING")
	c.undrain("n1")
	c.awaitJob(second, "COMPLETED")
	c.check("n1", scheduler.Node{})
}

func TestJobsOfAllKindsAreNamedWithTheirEnds(t *testing.T) {
	c := start(t, "SchedulerParameters=batch_sched_delay=0,bf_interval=1\nSelectTypeParameters=CR_CPU\n"+
		"NodeName=n[1-4] Port=[7001-7004] CPUs=2\nPartitionName=all Nodes=ALL Default=YES", "n1", "n2", "n3", "n4")
	job := func(id string) string {
		// With --jobs, squeue would show all components of a heterogeneous job.
		field := func(format string) string {
			return "TZ=UTC SLURM_TIME_FORMAT='%F %R' squeue -h -o '%i " + format + "' | sed -n 's/^" + id + " //p'"
		}
		c.await(field("%T"), "RUNNING")
		end := c.run(field("%e"))
		return "job " + id + " of root (until " + end + " UTC)"
	}
	wide := job(c.submit(`-w n[1-2] --time=2-0 --job-name=$'x\nn4|9|RUNNING|NONE|eve\e[2J'`))
	task := job(c.submit("-w n1 --time=10 --array=3-3") + "_3")
	mixed := c.submit("-w n3 --time=20 : -w n4 --time=20")
	c.checkJobs("n1", wide+", "+task)
	c.checkJobs("n2", wide)
	c.checkJobs("n3", job(mixed+"+0"))
	c.checkJobs("n4", job(mixed+"+1"))
}

func TestReasonIsReadBackAsItWasGiven(t *testing.T) {
	c := start(t, fourNodes, "n1")
	for _, reason := range []string{
		"fan", `the "fan"`, `"fan"`, "fan : Not responding", "fan :", "fan [root@17]", "Lüfter 风扇 $(id) %s \\", "",
		" fan ", "a\nNodeName=n9\n   State=IDLE", "\x00\xff", "state=resume", strings.Repeat("é", 256),
	} {
		c.drain(reason, "n1")
		c.check("n1", own(reason))
	}
}

func TestOtherPeoplesReasonsStay(t *testing.T) {
	all := []string{"n1", "n2", "n3", "n4"}
	c := start(t, "ReturnToService=2\n"+fourNodes, all...)
	c.kill("/run/slurmd-n2.pid") // or else its next answer ends the state DOWN
	c.run(`scontrol update nodename=n1 state=drain reason='samara rollout'
		scontrol update nodename=n2 state=down reason=$'"dimm : A1\nsee "ticket""'
		scontrol update nodename=n3 state=fail reason=disk`)
	c.drain("rack", all...)
	c.run("scontrol update nodename=n4 state=drain reason=cable; slurmd -b -N n2")
	c.awaitState("n2", "IDLE+DRAIN")
	c.undrain(all...)
	c.check("n1", foreign("samara rollout"))
	c.check("n2", foreign("dimm : A1\nsee \"ticket\""))
	c.check("n3", foreign("disk"))
	c.check("n4", foreign("cable"))
}

func TestSlurmsOwnDrainAfterAReturnIsNotSamaras(t *testing.T) {
	c := start(t, "Epilog=/bin/false\n"+fourNodes, "n1")
	c.awaitJob(c.submit("-w n1"), "RUNNING")
	c.drain("fan", "n1")
	c.undrain("n1")
	c.awaitState("n1", "ALLOCATED")
	c.run("touch /tmp/end")
	c.awaitState("n1", "IDLE+DRAIN")
	if n := c.nodes()["n1"]; n.Own || !n.Drained {
		t.Errorf("after a failed epilog, got %+v, want a drain that is not Samara's", n)
	}
}

func TestDeadNodesAreDrainedAndReturned(t *testing.T) {
	// Nodes without slurmd would make each round of pings longer than SlurmdTimeout, so there are none.
	c := start(t, `SlurmdTimeout=15
		ReturnToService=0
		NodeName=n[1-2] Port=[7001-7002]
		PartitionName=all Nodes=ALL Default=YES`, "n1", "n2")
	before := c.nodes()["n1"].Daemon
	c.drain("first", "n2")
	c.kill("/run/slurmd-n1.pid")
	c.kill("/run/slurmd-n2.pid")
	c.awaitState("n1", "DOWN+NOT_RESPONDING")
	c.awaitState("n2", "DOWN+DRAIN+NOT_RESPONDING")
	c.check("n1", scheduler.Node{Reason: "Not responding", Lost: true})
	c.check("n2", scheduler.Node{Drained: true, Own: true, Reason: "first", Lost: true})
	c.drain("repair", "n1")

	c.run("slurmd -b -N n1; slurmd -b -N n2")
	c.awaitState("n1", "DOWN+DRAIN")
	c.awaitState("n2", "DOWN+DRAIN")
	c.check("n1", own("repair"))
	if after := c.nodes()["n1"].Daemon; before == "" || after == "" || after == before {
		t.Errorf("Daemon was %q before slurmd restarted, and is %q", before, after)
	}
	c.run("sleep 2") // Slurm may take a boot in the same second as the return for a later, unexpected one
	c.undrain("n1", "n2")
	c.run("touch /tmp/end")
	c.awaitJob(c.submit("-w n[1-2]"), "COMPLETED")
}

func TestRequestedRebootsKeepTheirMeaning(t *testing.T) {
	c := start(t, "RebootProgram=/bin/true\nResumeTimeout=3600\n"+fourNodes, "n1", "n2")
	c.awaitJob(c.submit("-w n1"), "RUNNING")
	c.drain("rack", "n1", "n2")
	c.run("scontrol reboot n1; scontrol reboot nextstate=DOWN n2")
	c.undrain("n1", "n2")
	c.awaitState("n1", "ALLOCATED+REBOOT_REQUESTED")

	c.await("scontrol show node n2 | grep -o REBOOT_ISSUED", "REBOOT_ISSUED")
	c.kill("/run/slurmd-n2.pid")
	c.run("sleep 2; slurmd -b -N n2") // Slurm compares the times of a reboot in seconds
	c.awaitState("n2", "DOWN")
	c.drain("rack", "n2")
	c.undrain("n2")
	c.check("n2", foreign("rack"))
}

func TestNodesThatSleepAreReturnedAndWoken(t *testing.T) {
	c := start(t, `SuspendProgram=/bin/true
		ResumeProgram=/bin/true
		SuspendTime=3600
		SuspendRate=0
		ResumeRate=0
		SuspendTimeout=10
		ResumeTimeout=3600
		SlurmctldParameters=power_save_interval=1,power_save_min_interval=1
		NodeName=cloud1 State=CLOUD Port=7005
		`+fourNodes, "n1", "n2", "n3")
	asleep := scheduler.Node{Drained: true, Own: true, Reason: "rack", Asleep: true}
	c.drain("rack", "cloud1")
	c.check("cloud1", asleep)

	c.run("kill -9 $(cat /run/slurmd-n[1-3].pid); scontrol update nodename=n[1-3] state=power_down")
	c.await("scontrol show node n[1-3] | grep -cE 'POWER(ING|ED)_DOWN'", "3")
	c.run("scontrol update nodename=n3 state=down reason='ResumeTimeout reached'")
	c.drain("rack", "n1", "n2", "n3")
	c.check("n1", asleep)
	c.undrain("n1")
	c.awaitState("n2", "IDLE+DRAIN+POWERED_DOWN")
	c.undrain("n2", "n3")
	for _, name := range []string{"n1", "n2", "n3"} {
		c.check(name, scheduler.Node{Asleep: true})
	}

	job, other := c.submit("--no-requeue -w n[1-2]"), c.submit("-w n3")
	c.await("scontrol show node n[1-3] | grep -c POWERING_UP", "3")
	c.check("n1", scheduler.Node{Busy: true, Waking: true})
	c.drain("rack", "n3")
	c.awaitJob(other, "PENDING")
	c.check("n3", scheduler.Node{Drained: true, Own: true, Reason: "rack"})
	c.run("touch /tmp/end; sleep 2; for n in n1 n2; do slurmd -b -N $n; done")
	c.awaitJob(job, "COMPLETED")
}

func TestOneRefusedNodeDoesNotStopTheOthers(t *testing.T) {
	c := start(t, fourNodes+"NodeName=later State=FUTURE Port=7005\nNodeName=alone Port=7006", "n1")
	c.fails(c.Drain(t.Context(), []string{"all", "alone", "later", "n1"}, "rack"), "all: not known to Slurm")
	for _, name := range []string{"alone", "later", "n1"} {
		if n := c.nodes()[name]; !n.Own || !n.Drained {
			t.Errorf("%s: got %+v, want it drained", name, n)
		}
	}
	c.undrain("alone", "later", "n1")
	c.awaitState("later", "FUTURE")
	c.awaitState("n1", "IDLE")
	if n := c.nodes()["alone"]; n.Own || n.Drained {
		t.Errorf("a node that has never registered: got %+v, want it returned", n)
	}
}

func TestTenThousandNodes(t *testing.T) {
	const prefix = "a-name-that-is-long-enough-to-split-the-list-"
	var names []string
	conf := "SlurmdTimeout=0\n"
	for i := range 10_000 {
		names = append(names, fmt.Sprintf("%sr%dn%d", prefix, i/2, i%2))
		conf += fmt.Sprintf("NodeName=%s Port=%d\n", names[i], 10_000+i)
	}
	c := start(t, conf)
	c.drain("power cut", names...)
	nodes := c.nodes()
	for _, name := range names {
		if n := nodes[name]; !n.Drained || n.Reason != "power cut" {
			t.Fatalf("%s: got %+v, want it drained", name, n)
		}
	}
}

func TestOrdinaryUserNeedsAToken(t *testing.T) {
	c := start(t, "SelectTypeParameters=CR_CPU\nPrivateData=jobs\n"+fourNodes, "n1")
	job := c.submit("-w n1")
	c.awaitJob(job, "RUNNING")
	c.run("useradd --system samara; scontrol suspend " + job)
	t.Setenv("LAB_SLURM_USER", "samara")
	_, err := c.Nodes(t.Context()) // squeue shows this user no job, and the node is IDLE
	c.fails(err, "this user may not change nodes")
	c.fails(c.Drain(t.Context(), []string{"n1"}, "fan"), "this user may not change nodes")

	token := func(lifespan string) string {
		return strings.TrimPrefix(c.run("scontrol token username=slurm lifespan="+lifespan), "SLURM_JWT=")
	}
	t.Setenv("SLURM_JWT", token("31536000"))
	c.drain("fan", "n1")
	c.check("n1", scheduler.Node{Drained: true, Own: true, Reason: "fan", Busy: true})

	t.Setenv("SLURM_JWT", token("1"))
	c.run("sleep 2")
	_, err = c.Nodes(t.Context())
	c.fails(err, "renew SLURM_JWT")
}

func TestSlurmctldThatIsDownIsAnError(t *testing.T) {
	c := start(t, "MessageTimeout=5\n"+fourNodes)
	c.nodes()
	c.kill("/var/spool/slurmctld/pid")
	_, err := c.Nodes(t.Context())
	c.fails(err, "slurmctld does not answer")
	c.fails(c.Drain(t.Context(), []string{"n1"}, "fan"), "slurmctld does not answer")
}
