// Package runtimeprofile records where this process spends processor time and memory, for go tool pprof.
//
// The profiles hold no secrets. They have call stacks and counts, but neither the contents of memory nor the arguments
// of functions, which only the text form of a goroutine dump shows. Labels, which any library can set, are removed. The
// runtime writes the names of functions into each profile, so it can be read without the program and its symbols.
package runtimeprofile

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime"
	"runtime/pprof"
	"time"

	"github.com/google/pprof/profile"

	"github.com/samara-hpc/samara/internal/lib/retry"
)

// ErrRunning means that another recording has not ended yet.
var ErrRunning = errors.New("a profile is being recorded already; try again in a minute")

// Record profiles the CPU for a time, and then the heap and the goroutines. It returns the profiles by the names cpu,
// heap and goroutine. The runtime has one CPU profiler, so a call fails at once while another one uses it.
func Record(ctx context.Context, d time.Duration) (map[string][]byte, error) {
	var cpu, heap, goroutines bytes.Buffer
	if pprof.StartCPUProfile(&cpu) != nil { // it has no other error
		return nil, ErrRunning
	}
	err := retry.Sleep(ctx, d)
	pprof.StopCPUProfile()
	if err != nil {
		return nil, err
	}
	runtime.GC() // the heap's profile is as of the last collection
	if err := errors.Join(pprof.WriteHeapProfile(&heap), pprof.Lookup("goroutine").WriteTo(&goroutines, 0)); err != nil {
		return nil, fmt.Errorf("write profiles: %w", err)
	}
	profiles := map[string][]byte{"cpu": cpu.Bytes(), "heap": heap.Bytes(), "goroutine": goroutines.Bytes()}
	for name, raw := range profiles {
		if profiles[name], err = withoutLabels(raw); err != nil {
			return nil, fmt.Errorf("remove the labels of the %s profile: %w", name, err)
		}
	}
	return profiles, nil
}

func withoutLabels(raw []byte) ([]byte, error) {
	p, err := profile.ParseData(raw)
	if err != nil {
		return nil, err
	}
	for _, s := range p.Sample {
		s.Label = nil
	}
	var out bytes.Buffer
	err = p.Write(&out) // with a new table of strings
	return out.Bytes(), err
}
