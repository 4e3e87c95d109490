package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"time"

	"github.com/samara-hpc/samara/test/bench/harness"
	"github.com/samara-hpc/samara/test/fakes/simulate"
	"github.com/samara-hpc/samara/test/fakes/virtualswarm"
)

// A runner runs scenarios, and keeps the result of each in a directory, since all together take most of an hour.
type runner struct {
	seederTest, dir string
	only            *regexp.Regexp // the names of the runs whose kept result is not used
}

// A kept is the file of one run.
type kept[Result any] struct {
	Scenario virtualswarm.Scenario `json:"scenario"`
	Result   Result                `json:"result"`
}

// keep returns the kept result of a run if it may be used, or else calls run and keeps what that returns.
func keep[Result any](r runner, name string, s virtualswarm.Scenario, run func() (Result, error)) (Result, error) {
	path := filepath.Join(r.dir, name+".json")
	var old kept[Result]
	if !r.only.MatchString(name) && readJSON(path, &old) == nil && old.Scenario == s {
		return old.Result, nil
	}
	began := time.Now()
	result, err := run()
	if err != nil {
		return result, fmt.Errorf("run %s: %w", name, err)
	}
	harness.Logf("%s took %s: %+v", name, time.Since(began).Round(time.Second), result)
	_, err = harness.WriteJSON(path, kept[Result]{s, result})
	return result, err
}

// real runs a scenario with the real code, in a process of its own, and keeps its trace beside the result.
func (r runner) real(ctx context.Context, name string, s virtualswarm.Scenario) (virtualswarm.Result, error) {
	return keep(r, name, s, func() (result virtualswarm.Result, err error) {
		scenario, err := json.Marshal(s)
		if err != nil {
			return result, err
		}
		if err := os.MkdirAll(r.dir, 0o755); err != nil {
			return result, err
		}
		trace, err := os.Create(filepath.Join(r.dir, name+".log"))
		if err != nil {
			return result, err
		}
		defer trace.Close()
		out := filepath.Join(r.dir, name+".result")
		defer os.Remove(out)
		cmd := exec.CommandContext(ctx, r.seederTest, "-test.run=^TestSwarmInVirtualTime$", "-test.v", "-test.timeout=0",
			"-scenario="+string(scenario), "-result="+out)
		// Most of the heap is buffers that are never written, so the usual GOGC would allow much real garbage.
		cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), "GOGC=50"), trace, trace
		if err := cmd.Run(); err != nil {
			return result, fmt.Errorf("%w; see %s", err, trace.Name())
		}
		return result, readJSON(out, &result)
	})
}

// model runs a scenario with the model.
func (r runner) model(ctx context.Context, s virtualswarm.Scenario) (simulate.Result, error) {
	name := fmt.Sprintf("model-%d-nodes-%d-MB-%d-KiB-%.0f-Mbit-%d-lost",
		s.Nodes, s.Size/1e6, s.Piece()>>10, s.Link*8/1e6, s.Fault.Count)
	return keep(r, name, s, func() (simulate.Result, error) { return simulate.Run(ctx, s, 1) })
}

func readJSON(path string, into any) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, into); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}
