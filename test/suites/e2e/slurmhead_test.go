//go:build system && long

package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/test/lab"
)

// A slurmHead is a root directory on the controller's host with slurmctld and with Samara's files, as a head node has
// them. The commands of the manual run there.
type slurmHead struct {
	*scene
	root      string
	slurmctld *lab.Process // nil until it is first started
}

// headSetup takes a directory for scripts, a root directory, its tar file and samara. The script "samara" starts a
// controller as samara.service does. Its Slurm commands run as a user who has no rights in Slurm.
const headSetup = `mkdir "$0" "$1"
	tar --numeric-owner -xf "$2" -C "$1"
	install "$3" "$1/usr/bin/samara"
	install -d "$1/run/samara"
	install -D -m 644 /dev/null "$1/etc/samara/serve.env"
	cd "$0"
	for name in scontrol squeue; do
		printf '#!/bin/sh\nexec chroot --userspec=nobody:nogroup %s /usr/bin/%s "$@"\n' "$1" $name >$name
	done
	printf '#!/bin/sh\nset -a\n. %s/etc/samara/serve.env\nPATH=%s:$PATH\nexec %s "$@"\n' "$1" "$0" "$3" >samara
	chmod +x *`

// newSlurmHead unpacks a root filesystem, and restarts the controller with its socket there.
func (s *scene) newSlurmHead(t *testing.T, tar string) *slurmHead {
	t.Helper()
	h, scripts := &slurmHead{scene: s, root: filepath.Join(s.dir, "root")}, filepath.Join(s.dir, "bin")
	t.Cleanup(func() {
		if h.slurmctld != nil {
			h.slurmctld.Kill()
		}
		_ = os.RemoveAll(h.root) // It is too large to keep with the logs.
	})
	binary, err := filepath.Abs(s.controller.Binary)
	if err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("sh", "-ec", headSetup, scripts, h.root, tar, binary).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	s.controller.Binary, s.controller.Socket = filepath.Join(scripts, "samara"), h.root+"/run/samara/samara.sock"
	h.restart(t, "samara")
	return h
}

// try runs a script as root, and returns its output without blanks around it.
func (h *slurmHead) try(ctx context.Context, script string) (string, error) {
	out, err := h.controller.Host.Output(ctx, "chroot", h.root, "env", "-i", "PATH=/usr/bin", "sh", "-ec", script)
	return strings.TrimSpace(out), err
}

// sh is try for a script that must succeed. The root has no systemd, so the test restarts its services.
func (h *slurmHead) sh(t *testing.T, script string) (output string) {
	t.Helper()
	for script != "" {
		commands, rest, restarts := strings.Cut(script, "systemctl restart ")
		out, err := h.try(t.Context(), commands)
		if err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		output += out
		var service string
		if service, script, _ = strings.Cut(rest, "\n"); restarts {
			h.restart(t, service)
		}
	}
	return output
}

func (h *slurmHead) restart(t *testing.T, service string) {
	t.Helper()
	switch service {
	case "samara":
		if err := h.controller.Restart(t.Context()); err != nil {
			t.Fatal(err)
		}
	case "slurmctld":
		if h.slurmctld != nil {
			h.sh(t, "scontrol shutdown slurmctld")
			eventually(t, "slurmctld ends", func(context.Context) (bool, string) {
				return h.slurmctld.Ended() != nil, ""
			})
		}
		h.slurmctld = h.runSlurmctld(t, h.root)
		h.await(t, "scontrol ping", ".* is UP")
	default:
		t.Fatalf("the head node has no service %q", service)
	}
}

// follow runs the commands of a section of docs/how-to/slurm.md.
func (h *slurmHead) follow(t *testing.T, section string) {
	t.Helper()
	blocks, err := lab.PageCommands("how-to/slurm.md#" + section)
	if err != nil {
		t.Fatal(err)
	}
	asTyped := strings.NewReplacer("\n    ", "\n", "10.1.0.1", lab.ControllerAddress.String())
	for _, commands := range blocks {
		t.Logf("%s%s", commands, h.sh(t, asTyped.Replace(commands)))
	}
}

// installSlurmConf is a script that gives slurmctld the present configuration.
const installSlurmConf = `samara overlay render n1 /etc/hosts >/etc/hosts
	samara overlay render n1 /etc/slurm/slurm.conf >/etc/slurm/slurm.conf
	systemctl restart slurmctld`

// configure sets parameters of slurm.conf, which are a JSON object.
func (h *slurmHead) configure(t *testing.T, parameters string) {
	t.Helper()
	h.mustRun(t, "profile", "set", "slurm", "--add-resource-item", "slurm="+parameters)
	h.sh(t, installSlurmConf)
}

// await waits until the whole output of a script matches a pattern. The machine's console shows progress too.
func (h *slurmHead) await(t *testing.T, script, pattern string) {
	t.Helper()
	want := regexp.MustCompile("^(?s:" + pattern + ")$")
	err := lab.PollEvery(t.Context(), 3*time.Second, func(ctx context.Context) (bool, string) {
		got, err := h.try(ctx, script)
		console := lab.Console{Path: filepath.Join(h.dir, "n1.console")}
		return err == nil && want.MatchString(got), fmt.Sprintf("%s (%v)\n%s", got, err, console.Tail(10))
	})
	if err != nil {
		state, _ := h.try(t.Context(), "set +e; scontrol show node; samara status; samara operation status")
		t.Fatalf("%s: want %q: %v\n%s", script, pattern, err, state)
	}
}

// submit queues a job, and returns a script that prints its state.
func (h *slurmHead) submit(t *testing.T, job string) (state string) {
	t.Helper()
	id := h.sh(t, "sbatch --parsable --no-requeue --chdir=/tmp --wrap '"+job+"'")
	return "squeue --noheader --states=all --format=%T --jobs=" + id
}
