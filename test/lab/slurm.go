package lab

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
)

// A Slurm is Debian's munged and slurmctld in namespaces of their own, where lo is the only interface. Any number of
// slurmd can run beside them, without control groups and without a machine.
type Slurm struct {
	// Bin is a directory with scontrol and squeue for this cluster. Put it first in the PATH of a controller, which may
	// be in any network namespace. They pass their environment on, and run as root, or as $LAB_SLURM_USER.
	Bin string

	init  *Process
	pid   int      // of init
	enter []string // the arguments of nsenter
}

// slurmConf is the start of slurm.conf. All nodes are on this machine, so each needs its own Port.
const slurmConf = `ClusterName=lab
SlurmctldHost=localhost
SlurmUser=slurm
AuthAltTypes=auth/jwt
StateSaveLocation=/var/spool/slurmctld
SlurmctldLogFile=/var/log/slurm/slurmctld.log
SlurmctldPidFile=/var/spool/slurmctld/pid
SlurmdSpoolDir=/var/spool/slurmd-%n
SlurmdPidFile=/run/slurmd-%n.pid
SlurmdLogFile=/var/log/slurm/%n.log
SlurmdParameters=config_overrides
ProctrackType=proctrack/linuxproc
TaskPlugin=task/none
MpiDefault=none
MailProg=/bin/true
SchedulerParameters=batch_sched_delay=0,sched_interval=1
`

// slurmInit takes the Debian root and an empty directory, and reads slurm.conf. It stays as the namespace's init.
const slurmInit = `set -eu
mount -t tmpfs tmpfs "$2"
cd "$2"
mkdir upper work root
mount -t overlay -o "lowerdir=$1,upperdir=upper,workdir=work" overlay root
mount -t proc -o ro proc root/proc
mount -t sysfs -o ro sysfs root/sys
mount -t tmpfs -o mode=755 tmpfs root/dev
cp -a /dev/null /dev/zero /dev/random /dev/urandom root/dev
ip link set lo up
ip address add 10.1.0.1/32 dev lo # getaddrinfo finds nothing on a host that has only 127.0.0.1
sed '/NodeHostName=/!s/^\s*NodeName=.*/& NodeHostname=localhost/' >root/etc/slurm/slurm.conf
exec chroot root bash -euc '
	hostname localhost
	echo "127.0.0.1 localhost" >/etc/hosts
	echo "hosts: files" >/etc/nsswitch.conf
	echo CgroupPlugin=disabled >/etc/slurm/cgroup.conf
	install -d -o munge /run/munge
	install -d -o slurm /var/spool/slurmctld
	head -c 32 /dev/urandom >/run/key
	install -o slurm -m 600 /run/key /var/spool/slurmctld/jwt_hs256.key
	setpriv --reuid munge --regid munge --clear-groups munged --origin 127.0.0.1
	slurmctld
	echo started
	sleep infinity & wait'`

// StartSlurm starts a cluster and waits until slurmctld answers. conf has the further lines of slurm.conf, such as
// "NodeName=n[1-2] Port=[7001-7002]" and a partition. Run starts a node's daemon, with "slurmd -N n1".
func StartSlurm(ctx context.Context, dir, conf string, log Logf) (*Slurm, error) {
	packages := []string{"munge", "slurm-client", "slurm-wlm-jwt-plugin", "slurmctld", "slurmd"}
	root, err := ProgramRoot(ctx, CacheDir(), packages, log)
	if err != nil {
		return nil, err
	}
	s, mounts := &Slurm{Bin: filepath.Join(dir, "bin")}, filepath.Join(dir, "mounts")
	if err := errors.Join(os.MkdirAll(s.Bin, 0o755), os.MkdirAll(mounts, 0o755)); err != nil {
		return nil, err
	}
	c := exec.Command("sh", "-c", slurmInit, "slurm", root, mounts)
	c.Env, c.Stdin = slurmEnv(), strings.NewReader(slurmConf+conf+"\n")
	c.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:   syscall.CLONE_NEWPID | syscall.CLONE_NEWNET | syscall.CLONE_NEWUTS | syscall.CLONE_NEWIPC,
		Unshareflags: syscall.CLONE_NEWNS, // unlike the flag of clone, this also makes all mounts private
		Pdeathsig:    syscall.SIGKILL,
	}
	s.init, err = StartProcess("slurm", filepath.Join(dir, "slurm.log"), c)
	if err != nil {
		return nil, err
	}
	s.pid = c.Process.Pid
	s.enter = []string{fmt.Sprint("--target=", s.pid), "--mount", "--net", "--uts", "--ipc", "--root", "--wd"}
	if err := errors.Join(s.writeCommands(), s.awaitStart(ctx)); err != nil {
		s.Close()
		return nil, fmt.Errorf("start Slurm: %w", err)
	}
	return s, nil
}

func slurmEnv() []string { return []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL=C.UTF-8"} }

func (s *Slurm) writeCommands() error {
	const script = `#!/bin/sh
user=${LAB_SLURM_USER:-root}
exec nsenter %s /usr/bin/setpriv --no-new-privs --reuid "$user" --regid "$user" --clear-groups /usr/bin/%s "$@"
`
	// A process that another goroutine forks would hold the new file open, and running it would fail with ETXTBSY.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	for _, name := range []string{"scontrol", "squeue", "scancel"} {
		content := fmt.Appendf(nil, script, strings.Join(s.enter, " "), name)
		if err := os.WriteFile(filepath.Join(s.Bin, name), content, 0o755); err != nil {
			return err
		}
	}
	return nil
}

func (s *Slurm) awaitStart(ctx context.Context) error {
	err := Poll(ctx, func(ctx context.Context) (bool, string) {
		said, _ := os.ReadFile(s.init.Log)
		if !strings.HasSuffix(string(said), "started\n") { // until then, the root is that of this machine
			return s.init.Ended() != nil, string(said)
		}
		out, err := s.Run(ctx, "scontrol ping || { tail /var/log/slurm/slurmctld.log; exit 1; }")
		return err == nil, out
	})
	return errors.Join(err, s.init.Ended())
}

// Run runs a bash script as root beside the daemons, and returns its output and errors. The script ends at the first
// command that fails. The process ids of the daemons are in /var/spool/slurmctld/pid and /run/slurmd-NODE.pid.
func (s *Slurm) Run(ctx context.Context, script string) (string, error) {
	c := exec.CommandContext(ctx, "nsenter", s.enter...)
	c.Args = append(c.Args, "--pid", "bash", "-euo", "pipefail", "-c", script)
	c.Env = slurmEnv()
	out, err := c.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

// Path returns where this machine sees a file of the cluster.
func (s *Slurm) Path(name string) string { return fmt.Sprintf("/proc/%d/root%s", s.pid, name) }

// Attach gives the cluster a port in a network, with an address, so that its scripts reach controllers.
func (s *Slurm) Attach(ctx context.Context, n *Network, address netip.Prefix) error {
	const script = `ip link add slurm up master "$1" type veth peer name port netns "$2"
		nsenter --target "$2" --net sh -ec "ip address add $3 dev port; ip link set port up"`
	_, err := n.Output(ctx, "sh", "-ec", script, "sh", Bridge, fmt.Sprint(s.pid), address.String())
	return err
}

// Close ends all daemons and jobs.
func (s *Slurm) Close() { s.init.Kill() }
