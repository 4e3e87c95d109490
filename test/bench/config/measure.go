package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config"
	"github.com/samara-hpc/samara/test/bench/harness"
	"github.com/samara-hpc/samara/test/lab"
)

// limit bounds all of it.
const limit = 15 * time.Minute

// measure takes all figures.
func measure(ctx context.Context, o options, r *result) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for _, n := range []int{few, many} {
		if err := r.inMemory(o, n); err != nil {
			return err
		}
	}
	return harness.WithController(ctx, o.samara, o.out, func(cluster *lab.Cluster, dir string) error {
		b := bench{options: o, dir: dir, controller: cluster.Controllers[0]}
		return b.measure(ctx, r)
	})
}

// inMemory measures what a program does with the configuration of so many nodes by itself.
func (r *result) inMemory(o options, nodes int) error {
	d := site(nodes, "first")
	document, err := text(d)
	if err != nil {
		return err
	}
	key := strconv.Itoa(nodes)
	if r.decode[key], err = median(o.rounds, func(int) error {
		var v map[string]any
		return yaml.Unmarshal(document, &v)
	}); err != nil {
		return err
	}
	state, err := stateOf(d)
	if err != nil {
		return err
	}
	r.Resolve[key], err = median(o.rounds, func(int) error {
		seen := 0
		for n := range state.ResolveAll() {
			if len(n.KernelArgs) == 3 {
				seen++
			}
		}
		if seen != nodes {
			return fmt.Errorf("%d of %d nodes have what their profiles say", seen, nodes)
		}
		return nil
	})
	return err
}

// A bench is a controller that is measured.
type bench struct {
	options
	dir        string
	controller *lab.Controller
}

func (b bench) measure(ctx context.Context, r *result) error {
	for _, n := range []int{few, many} {
		if err := b.write("site.yaml", site(n, "first")); err != nil {
			return err
		}
		if _, err := b.says(ctx, "added node n", "apply", "-f", b.path("site.yaml")); err != nil {
			return err
		}
		var err error
		if r.NodeList[strconv.Itoa(n)], err = b.timeOf(ctx, fmt.Sprintf("n%05d", n-1), "node", "list"); err != nil {
			return err
		}
	}
	if err := b.changes(ctx, r); err != nil {
		return err
	}
	var err error
	if r.Memory, err = b.memory(); err != nil {
		return err
	}
	return b.status(ctx, r)
}

// changes measures what becomes of all nodes at once.
func (b bench) changes(ctx context.Context, r *result) error {
	files := []string{"second.yaml", "site.yaml"} // either changes every node that the other has written
	if err := b.write(files[0], site(many, "second")); err != nil {
		return err
	}
	if err := b.write("profile.yaml", config.Documents{Profiles: []fleet.Profile{profile(everyone, "other")}}); err != nil {
		return err
	}
	var err error
	if r.Apply, err = median(b.rounds, func(round int) error {
		_, err := b.says(ctx, "set node n", "apply", "-f", b.path(files[round%len(files)]))
		return err
	}); err != nil {
		return err
	}
	r.Plan, err = b.timeOf(ctx, "applied at the next boot: n[00000-09999]", "plan", "-f", b.path("profile.yaml"))
	return err
}

// timeOf returns the median of the milliseconds that a command takes, which must print a phrase.
func (b bench) timeOf(ctx context.Context, phrase string, args ...string) (float64, error) {
	return median(b.rounds, func(int) error {
		_, err := b.says(ctx, phrase, args...)
		return err
	})
}

// says runs a command against the controller, over its socket and with the default timeout. The command must print a
// phrase. says returns the processor time that it used.
func (b bench) says(ctx context.Context, phrase string, args ...string) (time.Duration, error) {
	cmd := exec.CommandContext(ctx, b.samara, append(args, "--socket", b.controller.Socket)...)
	var out, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &stderr
	if err := cmd.Run(); err != nil {
		return 0, fmt.Errorf("samara %s: %w: %.500s", strings.Join(args, " "), err, stderr.String())
	}
	if !bytes.Contains(out.Bytes(), []byte(phrase)) {
		return 0, fmt.Errorf("samara %s: %.200q, want %q", strings.Join(args, " "), out.Bytes(), phrase)
	}
	return cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime(), nil
}

func (b bench) path(name string) string { return filepath.Join(b.dir, name) }

func (b bench) write(name string, d config.Documents) error {
	document, err := text(d)
	if err != nil {
		return err
	}
	return os.WriteFile(b.path(name), document, 0o644)
}

// memory returns the most that the controller had of it, in MiB.
func (b bench) memory() (float64, error) {
	pid, err := b.controller.Process().PID()
	if err != nil {
		return 0, err
	}
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid.Number))
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(status)) {
		if kib, ok := strings.CutPrefix(line, "VmHWM:"); ok {
			n, err := strconv.ParseFloat(strings.TrimSuffix(strings.TrimSpace(kib), " kB"), 64)
			return n / 1024, err
		}
	}
	return 0, fmt.Errorf("/proc/%d/status has no VmHWM", pid.Number)
}
