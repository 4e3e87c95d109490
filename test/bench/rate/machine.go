package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/test/lab"
)

// A processor describes the CPUs of this machine.
type processor struct {
	Name      string   `json:"name"`
	Count     int      `json:"count"`
	HashFlags []string `json:"hash_flags"` // the extensions that hashes use
}

// parseProcessor reads the first processor of proc_cpuinfo(5).
func parseProcessor(cpuinfo string) processor {
	p := processor{Name: runtime.GOARCH, Count: runtime.NumCPU()} // arm64 has no model name
	hashFlags := []string{"sha_ni", "avx2", "avx512f", "avx512vl", "avx512bw", "asimd", "sha1", "sha2"}
	first, _, _ := strings.Cut(cpuinfo, "\n\n")
	for line := range strings.Lines(first) {
		key, value, _ := strings.Cut(line, ":")
		switch strings.TrimSpace(key) {
		case "model name":
			p.Name = strings.TrimSpace(value)
		case "flags", "Features":
			flags := strings.Fields(value)
			p.HashFlags = slices.DeleteFunc(flags, func(f string) bool { return !slices.Contains(hashFlags, f) })
		}
	}
	return p
}

// waitIdle waits until a process uses less than a twentieth of a processor.
func waitIdle(ctx context.Context, pid int) error {
	const window = 200 * time.Millisecond
	ctx, cancel := context.WithTimeout(ctx, lab.StallTimeout)
	defer cancel()
	for last := -window; ; {
		used, err := lab.ProcessorTime(pid)
		if err != nil || used-last < window/20 {
			return err
		}
		last = used
		if err := retry.Sleep(ctx, window); err != nil {
			return fmt.Errorf("waiting for process %d to be idle: %w", pid, err)
		}
	}
}

// sampleEvery calls f at once and then at an interval, until stop is called.
func sampleEvery(interval time.Duration, f func()) (stop func()) {
	done := make(chan struct{})
	go func() {
		tick := time.NewTicker(interval)
		defer tick.Stop()
		for {
			f()
			select {
			case <-done:
				return
			case <-tick.C:
			}
		}
	}()
	return func() { done <- struct{}{} }
}

// A warmPool is memory that was touched, and is freed just before downloads need it. In a virtual machine the first
// touch of a page can cost more than the download into it, and a balloon driver returns free pages to the host within
// seconds. The kernel hands out the pages first that were freed last.
type warmPool struct {
	memory []byte
	freed  int64
}

// warmLead is how many bytes a warmPool frees ahead of their use.
const warmLead = 256 << 20

// openWarmPool returns a pool for files of size bytes in all. The caller closes it.
func openWarmPool(size int64) (*warmPool, error) {
	b, err := unix.Mmap(-1, 0, int(size+warmLead), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	if err != nil {
		return nil, fmt.Errorf("map %d MiB to warm them up: %w; choose a smaller image", size>>20, err)
	}
	_ = unix.Madvise(b, unix.MADV_HUGEPAGE) // huge pages are freed at almost no cost; a kernel without them refuses
	for i := 0; i < len(b); i += os.Getpagesize() {
		b[i] = 1
	}
	return &warmPool{memory: b}, nil
}

// freeFor frees what files of used bytes in all have taken, and what they take next.
func (w *warmPool) freeFor(used int64) {
	const step = 2 << 20 // a huge page
	if end := min((used+warmLead)/step*step, int64(len(w.memory))); end > w.freed {
		_ = unix.Madvise(w.memory[w.freed:end], unix.MADV_DONTNEED) // fails only for a bad range
		w.freed = end
	}
}

// Close frees the rest.
func (w *warmPool) Close() error { return unix.Munmap(w.memory) }

// allocated returns the bytes that a file occupies, 0 if it does not exist yet.
func allocated(path string) int64 {
	var s unix.Stat_t
	if err := unix.Stat(path, &s); err != nil {
		return 0
	}
	return s.Blocks * 512
}

// cacheFile reads a file into the page cache.
func cacheFile(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = io.Copy(io.Discard, f)
	return err
}

// compareFiles returns an error unless two files have the same content.
func compareFiles(got, want string) error {
	var files [2]*os.File
	for i, path := range []string{got, want} {
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		defer f.Close()
		files[i] = f
	}
	const block = 256 << 10
	a, b := make([]byte, block), make([]byte, block)
	for off := int64(0); ; off += block {
		n, errGot := files[0].ReadAt(a, off)
		m, errWant := files[1].ReadAt(b, off)
		for _, err := range []error{errGot, errWant} {
			if err != nil && !errors.Is(err, io.EOF) {
				return err
			}
		}
		if !bytes.Equal(a[:n], b[:m]) {
			return fmt.Errorf("the download %s differs from %s in the %d bytes at %d", got, want, block, off)
		}
		if n < block {
			return nil
		}
	}
}
