//go:build system

package shipped

import (
	"syscall"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

// slurmdMachine returns n1 with a tag slurm and hardware. slurmctld runs there too. Neither uses control groups, since
// those are the ones of the machine that runs the tests.
func slurmdMachine(t *testing.T, tag string, h fleet.Hardware) machine {
	t.Helper()
	c := slurmCluster(object{
		"SlurmctldHost":   "n1",
		"ProctrackType":   "proctrack/linuxproc",
		"TaskPlugin":      "task/none",
		"ReturnToService": 1,
	}, nil)
	c.nodes[0].Tags, c.nodes[0].Hardware = map[string]string{"slurm": tag}, h
	return c.machine(t, "n1").with("/etc/slurm/cgroup.conf", "CgroupPlugin=disabled\n")
}

// startSlurmd starts both daemons on a machine with 16 CPUs and made-up GPUs, and waits until slurmd has registered.
const startSlurmd = `ip address add 10.1.0.11/16 dev lo
	mkdir /dev/dri; for gpu in /dev/nvidia{0..3} /dev/dri/renderD{128,136}; do cp -a /dev/null $gpu; done
	export HWLOC_SYNTHETIC='package:2 core:4 pu:2'
	` + startMunged + `hostname n1
	echo 'hosts: files' >/etc/nsswitch.conf
	install -d -o slurm /var/spool/slurmctld
	slurmctld -D >/tmp/log 2>&1 &
	until grep -qs 'Running as primary' /tmp/log; do kill -0 $! || { cat /tmp/log; exit 1; }; sleep 0.1; done
	slurmd -D >/tmp/slurmd.log 2>&1 &
	until [[ $(scontrol show node n1) = *SlurmdStartTime=2* ]]; do
		kill -0 $! || { cat /tmp/slurmd.log; exit 1; }; sleep 0.1
	done
	`

func TestSlurmdRegistersWithTheHardware(t *testing.T) {
	t.Parallel()
	var info syscall.Sysinfo_t
	if err := syscall.Sysinfo(&info); err != nil {
		t.Fatal(err)
	}
	gib := int((info.Totalram*uint64(info.Unit) + 1<<30 - 1) >> 30) // as this machine would report it
	nvidia := fleet.Hardware{CPUs: 16, Sockets: 2, Cores: 8, MemoryGiB: gib, GPUs: 4}
	amd := fleet.Hardware{CPUs: 16, MemoryGiB: gib, GPUs: 2, GPUFiles: "/dev/dri/renderD[128,136]"}
	const show = startSlurmd + `sinfo -h -o '%T %c %z %G'`
	for name, c := range map[string]struct {
		tag      string
		hardware fleet.Hardware
		job      string
		want     string
	}{
		"NVIDIA": {"gres=Shard:16", nvidia, "--gres=shard:2", "idle 16 2:4:2 gpu:4,shard:16"},
		"AMD":    {"auto", amd, "--gpus=2", "idle 16 16:1:1 gpu:2"},
		"types": {"ThreadsPerCore=1 Gres=GPU:a100:3,gpu:t4:1,mps:a100:300,mps:t4:100,scratch:no_consume:4K", nvidia,
			"--gpus=t4:1", "idle 8 2:4:1 gpu:a100:3,gpu:t4:1,mps:a100:300,mps:t4:100,scratch:no_consume:4K"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			job := "; srun --immediate=600 --mem=200M " + c.job + " echo ran 2>/tmp/job || cat /tmp/job"
			slurmdMachine(t, c.tag, c.hardware).prints(show+job, c.want+"\nran")
		})
	}
}

func TestNodeOfUnknownHardwareBootsAndGetsNoJob(t *testing.T) {
	t.Parallel()
	slurmdMachine(t, "Gres=shard:8", fleet.Hardware{}).prints(startSlurmd+`/usr/local/sbin/samara-slurm undrain
		scontrol show node n1 | grep -oE 'State=\w+|Partitions=\w+'`, "State=IDLE")
}

func TestUndrainFailsOnAnInvalidNode(t *testing.T) {
	t.Parallel()
	slurmdMachine(t, "auto", fleet.Hardware{CPUs: 16, MemoryGiB: 1 << 20}).
		rejects(startSlurmd+"/usr/local/sbin/samara-slurm undrain", "Slurm finds n1 invalid: Low RealMemory")
}

// With ReturnToService=1, a node that is resumed before slurmd has registered goes down as unexpectedly rebooted.
// slurmd -b reports a reboot. The script starts it only after undrain has looked at the node.
func TestUndrainWaitsForALateSlurmd(t *testing.T) {
	t.Parallel()
	slurmdMachine(t, "auto", fleet.Hardware{CPUs: 16, MemoryGiB: 1}).prints(startSlurmd+`slurmd=$!
		PATH=$PATH:/usr/local/sbin
		samara-slurm drain; samara-slurm undrain # as for a rollout that is paused
		until [ "$(sinfo -h -o %T)" != 'idle*' ]; do sleep 0.1; done; sinfo -h -o %T
		samara-slurm drain; kill $slurmd; wait $slurmd
		TZ=Asia/Tokyo SLURM_TIME_FORMAT=relative samara-slurm undrain 2>/tmp/undrain & undrain=$!
		until grep -qs waiting /tmp/undrain; do kill -0 $undrain; sleep 0.1; done
		sinfo -h -o '%E'
		TZ=America/Lima slurmd -D -b >/tmp/slurmd.log 2>&1 &
		wait $undrain
		until [ "$(sinfo -h -o %T)" != 'idle*' ]; do sleep 0.1; done; sinfo -h -o %T`,
		"idle\nsamara rollout\nidle")
}

func TestRolloutKeepsWhatAnAdministratorHasSet(t *testing.T) {
	t.Parallel()
	const (
		set    = "scontrol update nodename=n1 "
		issued = "; until [[ $(scontrol show node n1) = *REBOOT_ISSUED* ]]; do sleep 0.1; done\n"
		drain  = "samara-slurm drain\n"
		job    = "srun --mem=1M sleep 600 2>/dev/null & until [ \"$(squeue -h -o %T)\" = RUNNING ]; do sleep 0.1; done\n"
		// The job ends once the script has drained the node.
		drainJob = `samara-slurm drain & drain=$!
			until [[ $(scontrol show node n1) = *+DRAIN* ]]; do kill -0 $drain; sleep 0.1; done; kill $drain; scancel -u root`
	)
	for name, c := range map[string]struct{ before, want string }{
		"drained, and then rebooted": {
			set + "state=drain reason='bad dimm [x@y] $(1)'; scontrol reboot n1" + issued + drain,
			"drained bad dimm [x@y] $(1)",
		},
		"down after a reboot": {
			"scontrol reboot ASAP nextstate=DOWN reason='bad dimm' n1" + issued + drain, "drained bad dimm",
		},
		"down after a reboot that waits for a job": {
			job + "scontrol reboot nextstate=DOWN reason='bad dimm' n1; " + drainJob + issued, "drained bad dimm",
		},
		"down": {set + "state=down reason='bad dimm'; " + drain, "drained bad dimm"},
		"down after our own drain": {
			drain + "scontrol reboot nextstate=DOWN n1" + issued, "drained reboot with nextstate=DOWN",
		},
		"rebooted after our drain": {drain + "scontrol reboot n1" + issued, "idle"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			slurmdMachine(t, "auto", fleet.Hardware{CPUs: 16, MemoryGiB: 1}).prints(`
				printf 'RebootProgram=/bin/true\nReturnToService=2\n' >>/etc/slurm/slurm.conf
				sed -i /^ReturnToService=1/d /etc/slurm/slurm.conf
				`+startSlurmd+"slurmd=$! PATH=$PATH:/usr/local/sbin\n"+c.before+`
				kill $slurmd; wait $slurmd; sleep 1 # Slurm compares the times of a reboot in seconds
				samara-slurm undrain 2>/tmp/undrain & undrain=$!
				until grep -qs waiting /tmp/undrain || ! kill -0 $undrain 2>/dev/null; do sleep 0.1; done
				slurmd -D -b >/tmp/slurmd.log 2>&1 &
				until grep -qs 'node n1 returned to service' /tmp/log; do kill -0 $!; sleep 0.1; done
				wait $undrain
				while [[ $(sinfo -h -o %T) = *[*^]* ]]; do sleep 0.1; done
				sinfo -h -o '%T %E' | sed 's/ : .*//; s/^idle .*/idle/' # an idle node may show its last reason`, c.want)
		})
	}
}

func TestDrainFindsItsNodeUnderAnotherName(t *testing.T) {
	t.Parallel()
	const start = `ip address add 10.1.0.11/16 dev lo
		` + startMunged + `hostname n1
		echo 'hosts: files' >/etc/nsswitch.conf
		echo '10.1.0.11 n1.example.org n1' >/etc/hosts
		install -d -o slurm /var/spool/slurmctld
		slurmctld -D >/tmp/log 2>&1 &
		until grep -qs 'Running as primary' /tmp/log; do kill -0 $! || { cat /tmp/log; exit 1; }; sleep 0.1; done
		/usr/local/sbin/samara-slurm drain 2>&1 || true
		sinfo -h -N -t drain -o %N`
	for name, c := range map[string]struct{ nodes, want string }{
		"a host name": {"NodeName=n1.hpc.example.org NodeHostName=n1", "n1.hpc.example.org"},
		"a domain":    {"NodeName=c1 NodeHostName=n1.example.org", "c1"},
		"an address":  {"NodeName=c1 NodeAddr=10.1.0.11\nNodeName=c2 NodeAddr=10.1.0.1", "c1"},
		"its name on another machine": {
			"NodeName=n1 NodeHostName=n2 NodeAddr=10.1.0.12\nNodeName=n0 NodeHostName=n1", "n0",
		},
		"two nodes on its machine": {
			"NodeName=a NodeHostName=n1 Port=7001\nNodeName=b NodeHostName=n1 Port=7002",
			"Slurm has several nodes on n1: a b; keep one of them in slurm.conf",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			slurmdMachine(t, "auto", fleet.Hardware{}).prints(`sed -i '/^NodeName\|^PartitionName/d' /etc/slurm/slurm.conf
				printf '%s\n' '`+c.nodes+`' 'PartitionName=all Nodes=ALL' >>/etc/slurm/slurm.conf
				`+start, c.want)
		})
	}
}

func TestSlurmdNeedsItsUser(t *testing.T) {
	t.Parallel()
	m := slurmdMachine(t, "auto", fleet.Hardware{CPUs: 16, MemoryGiB: 1})
	m.rejects("userdel slurm; slurmd -D", "Invalid user for SlurmUser slurm")
	m.prints("userdel slurm; useradd --system --uid 901 slurm; chown -R slurm /var/log/slurm\n"+
		startSlurmd+"sinfo -h -o %T", "idle")
}
