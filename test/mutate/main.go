// Command mutate measures how well packages are tested, for "make mutate". It makes small changes to their code, one
// at a time, and lists those that the tests of the changed package do not notice. It passes each change to the go
// command as an overlay, so it never writes to the working tree.
//
// The same seed draws the same sample from the same code. Gremlins, which does a similar job, cannot draw a sample.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

func main() {
	seed := flag.Uint64("seed", rand.Uint64N(1e9), "seed of the sample; by default a new one")
	count := flag.Int("count", 50, "number of mutations to try")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Stdout, flag.Args(), *seed, *count)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "mutate:", err)
		os.Exit(1)
	}
}

// run tries count mutations of the packages that match some patterns. Survivors are no error.
func run(ctx context.Context, out io.Writer, patterns []string, seed uint64, count int) error {
	if len(patterns) == 0 || count < 1 {
		return errors.New("want packages and a count above 0, as in: make mutate PACKAGES=./internal/api/sso COUNT=20")
	}
	all, err := listMutations(ctx, patterns)
	if err != nil {
		return err
	}
	rand.New(rand.NewPCG(seed, 0)).Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	scratch, err := os.MkdirTemp("", "mutate")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(scratch) }() // it is a temporary directory
	t := tester{scratch: scratch, timeouts: map[string]time.Duration{}}

	_, _ = fmt.Fprintf(out, "seed %d: trying up to %d of %d mutations\n", seed, count, len(all))
	tried, killed := 0, 0
	for i := 0; i < len(all) && tried < count; i++ {
		result, err := t.try(ctx, all[i])
		if err != nil {
			return err
		}
		if result == invalid {
			continue
		}
		tried++
		if result != survived {
			killed++
		}
		if result != failed {
			_, _ = fmt.Fprintf(out, "%s: %s\n", all[i], result)
		}
	}
	if tried == 0 {
		return errors.New("the packages have no code to mutate")
	}
	_, err = fmt.Fprintf(out, "seed %d: %d of %d mutations were killed (%.1f%%)\n",
		seed, killed, tried, 100*float64(killed)/float64(tried))
	return err
}

// listMutations returns the mutations of some packages. Their files are named relative to the working directory.
func listMutations(ctx context.Context, patterns []string) (all []mutation, err error) {
	here, err := os.Getwd()
	if err != nil {
		return nil, err
	}
	list := exec.CommandContext(ctx, "go", append([]string{"list", "-json=Dir,GoFiles"}, patterns...)...)
	list.Stderr = os.Stderr
	listed, err := list.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w", err)
	}
	for d := json.NewDecoder(bytes.NewReader(listed)); d.More(); {
		var p struct {
			Dir     string
			GoFiles []string
		}
		if err := d.Decode(&p); err != nil {
			return nil, fmt.Errorf("go list: %w", err)
		}
		dir, err := filepath.Rel(here, p.Dir)
		if err != nil {
			return nil, err
		}
		for _, name := range p.GoFiles {
			file := filepath.Join(dir, name)
			source, err := os.ReadFile(file)
			if err != nil {
				return nil, err
			}
			found, err := mutationsOf(file, source)
			if err != nil {
				return nil, err
			}
			all = append(all, found...)
		}
	}
	return all, nil
}

// A result is what the tests of a package make of a mutation.
type result string

const (
	survived result = "survived"
	failed   result = "killed"
	timedOut result = "killed by the timeout" // it is listed, since a busy machine may be the cause
	invalid  result = "does not compile"
)

// maxMemory limits the tests, since a mutated loop may allocate without end.
const maxMemory = 4 << 30

// A tester builds and runs the tests of one package at a time.
type tester struct {
	scratch  string
	timeouts map[string]time.Duration // by directory, once the tests there have passed without a mutation
}

func (t *tester) try(ctx context.Context, m mutation) (result, error) {
	dir := filepath.Dir(m.file)
	if t.timeouts[dir] == 0 {
		if err := t.measure(ctx, dir); err != nil {
			return "", err
		}
	}
	overlay, err := t.writeOverlay(m)
	if err != nil {
		return "", err
	}
	if output, err := t.build(ctx, dir, "-overlay", overlay); err != nil {
		if !bytes.Contains(output, []byte(".go:")) { // as with a full disk
			return "", fmt.Errorf("build %s: %w\n%s", m, err, output)
		}
		return invalid, nil
	}
	limited, cancel := context.WithTimeout(ctx, t.timeouts[dir])
	defer cancel()
	switch err := t.test(limited, dir, nil); {
	case err == nil:
		return survived, nil
	case ctx.Err() != nil:
		return "", context.Cause(ctx)
	case limited.Err() != nil:
		return timedOut, nil
	case errors.As(err, new(*exec.ExitError)):
		return failed, nil
	default:
		return "", fmt.Errorf("test %s: %w", m, err)
	}
}

// measure checks that the tests of a package pass without a mutation, and derives their timeout from that run.
func (t *tester) measure(ctx context.Context, dir string) error {
	if output, err := t.build(ctx, dir); err != nil {
		return fmt.Errorf("build the tests of %s: %w\n%s", dir, err, output)
	}
	if _, err := os.Stat(t.program()); err != nil {
		return fmt.Errorf("%s has no tests; leave it out of the packages", dir)
	}
	var output bytes.Buffer
	began := time.Now()
	if err := t.test(ctx, dir, &output); err != nil {
		return fmt.Errorf("the tests of %s fail without a mutation: %w\n%s", dir, err, &output)
	}
	t.timeouts[dir] = 5*time.Since(began) + 15*time.Second
	return nil
}

// writeOverlay writes the mutated file, and returns the name of an overlay that puts it in the place of the original.
func (t *tester) writeOverlay(m mutation) (string, error) {
	source, err := os.ReadFile(m.file)
	if err != nil {
		return "", err
	}
	mutant, overlay := filepath.Join(t.scratch, "mutant.go"), filepath.Join(t.scratch, "overlay.json")
	content, _ := json.Marshal(map[string]any{"Replace": map[string]string{m.file: mutant}}) // strings always encode
	return overlay, errors.Join(os.WriteFile(mutant, m.apply(source), 0o600), os.WriteFile(overlay, content, 0o600))
}

func (t *tester) program() string { return filepath.Join(t.scratch, "tests") }

func (t *tester) build(ctx context.Context, dir string, flags ...string) (output []byte, err error) {
	if err := os.RemoveAll(t.program()); err != nil {
		return nil, err
	}
	args := append([]string{"test", "-c", "-vet=off", "-ldflags=-s -w", "-o", t.program()}, flags...)
	return exec.CommandContext(ctx, "go", append(args, "./"+dir)...).CombinedOutput()
}

// test runs the tests that were built last. output may be nil.
func (t *tester) test(ctx context.Context, dir string, output io.Writer) error {
	tests := exec.CommandContext(ctx, t.program(), "-test.failfast", "-test.paniconexit0")
	tests.Dir, tests.Stdout, tests.Stderr = dir, output, output
	// Tests that are killed leave their temporary files, and rapid would save a failure in the package's directory.
	tests.Env = append(os.Environ(), "TMPDIR="+t.scratch, "RAPID_NOFAILFILE=true")
	if err := tests.Start(); err != nil {
		return err
	}
	// It fails only if the tests have ended already, or have a lower limit.
	_ = unix.Prlimit(tests.Process.Pid, unix.RLIMIT_DATA, &unix.Rlimit{Cur: maxMemory, Max: maxMemory}, nil)
	return tests.Wait()
}
