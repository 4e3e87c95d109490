package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/samara-hpc/samara/test/lab"
)

// importImage imports the image with an empty cache of layers. It keeps the most memory that was seen.
func (b *bench) importImage(ctx context.Context, controller *lab.Controller, r *result) (cost, error) {
	serve, err := controller.Process().PID()
	if err != nil {
		return cost{}, err
	}
	before := familySeconds(serve.Number)
	cache := b.path("cache")
	defer os.RemoveAll(cache)
	cmd := exec.CommandContext(ctx, b.samara, "image", "import", b.image, "bench", "--plain-http",
		"--socket", controller.Socket)
	cmd.Env = append(os.Environ(), "XDG_CACHE_HOME="+cache)
	var said strings.Builder
	cmd.Stdout, cmd.Stderr = &said, &said
	began := time.Now()
	if err := cmd.Start(); err != nil {
		return cost{}, err
	}
	watched, stop := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for watched.Err() == nil {
			all := lab.AnonymousMiB(cmd.Process.Pid) + lab.AnonymousMiB(serve.Number)
			for _, child := range children(serve.Number) {
				all += lab.AnonymousMiB(child)
			}
			r.Memory = max(r.Memory, all)
			time.Sleep(50 * time.Millisecond)
		}
	}()
	err = cmd.Wait()
	took := time.Since(began).Seconds()
	stop()
	<-done
	if err != nil {
		return cost{}, fmt.Errorf("samara image import: %w: %s", err, said.String())
	}
	fmt.Print(said.String())
	return cost{took, processorSeconds(cmd) + familySeconds(serve.Number) - before}, nil
}

// familySeconds returns the processor time of a process and of its children that have ended (proc_pid_stat(5)).
func familySeconds(pid int) (seconds float64) {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	_, rest, _ := strings.Cut(string(text), ") ")
	const utime, cstime = 11, 14 // after the name
	for i, field := range strings.Fields(rest) {
		if ticks, err := strconv.ParseFloat(field, 64); err == nil && utime <= i && i <= cstime {
			seconds += ticks / 100
		}
	}
	return seconds
}

// children returns the processes that one has started.
func children(pid int) []int {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid))
	var all []int
	for _, file := range threads {
		text, _ := os.ReadFile(file)
		for field := range strings.FieldsSeq(string(text)) {
			if n, err := strconv.Atoi(field); err == nil {
				all = append(all, n)
			}
		}
	}
	return all
}
