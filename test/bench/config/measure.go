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

	"github.com/samara-hpc/samara/internal/config"
	"github.com/samara-hpc/samara/test/bench/harness"
	"github.com/samara-hpc/samara/test/lab"
)

// limit bounds all of it.
const limit = 15 * time.Minute

// measure takes the figures of the commands that only read, and that of the memory.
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
	state, err := stateOf(site(nodes, "first"))
	if err != nil {
		return err
	}
	r.Resolve[strconv.Itoa(nodes)], err = median(o.rounds, func(int) error {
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
		err := b.addDecoding(ctx, r, n)
		if err != nil {
			return err
		}
		if r.NodeList[strconv.Itoa(n)], err = b.timeOf(ctx, fmt.Sprintf("n%05d", n-1), "node", "list"); err != nil {
			return err
		}
	}
	err := b.changeOften(ctx)
	if err != nil {
		return err
	}
	if r.Memory, err = b.memory(); err != nil {
		return err
	}
	return b.status(ctx, r)
}

// addDecoding measures the decoding of site.yaml, which has so many nodes, unless r has that figure.
func (b bench) addDecoding(ctx context.Context, r *result, nodes int) error {
	key := strconv.Itoa(nodes)
	if r.decode[key] > 0 {
		return nil
	}
	var all costs
	for range b.rounds {
		c, err := decodingCost(ctx, "-decode", b.path("site.yaml"))
		if err != nil {
			return err
		}
		all = append(all, c)
	}
	r.decode[key], _ = all.medians()
	return nil
}

// changeOften changes all nodes once in each round, so that the controller's memory includes a history.
func (b bench) changeOften(ctx context.Context) error {
	files := []string{"second.yaml", "site.yaml"} // either changes every node that the other has written
	if err := b.write(files[0], site(many, "second")); err != nil {
		return err
	}
	for round := range b.rounds {
		if _, err := b.says(ctx, "set node n", "apply", "-f", b.path(files[round%len(files)])); err != nil {
			return err
		}
	}
	return nil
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
