// Package harness has what the benchmarks in the folders beside it share: their main function, their log, their file of
// figures, and a controller to measure.
package harness

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/samara-hpc/samara/test/lab"
)

// Main calls run with a context that SIGINT and SIGTERM end. If run fails, it prints the error and exits.
func Main(name string, run func(context.Context) error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx)
	stop()
	if err != nil {
		fmt.Fprintf(os.Stderr, "%s: %v\n", name, err)
		os.Exit(1)
	}
}

// Logf prints the time and a line of progress to standard error.
func Logf(format string, args ...any) {
	fmt.Fprintf(os.Stderr, time.Now().Format("15:04:05 ")+format+"\n", args...)
}

// WriteJSON writes figures to a file, whole or not at all, and returns the text. It makes the directory if necessary.
func WriteJSON(path string, figures any) ([]byte, error) {
	text, err := json.MarshalIndent(figures, "", "  ")
	if err != nil {
		return nil, err
	}
	text = append(text, '\n')
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return nil, err
	}
	if err := os.WriteFile(path+".new", text, 0o644); err != nil {
		return nil, err
	}
	return text, os.Rename(path+".new", path)
}

// WithController calls measure with a cluster of one controller, which runs the program samara in a network namespace,
// and with a new directory in parent for its files. An empty parent means the directory for temporary files.
// Afterwards it removes the controller, the namespace and the directory.
func WithController(ctx context.Context, samara, parent string, measure func(*lab.Cluster, string) error) error {
	return WithCluster(ctx, 1, samara, parent, measure)
}

// WithCluster is WithController for a number of controllers.
func WithCluster(
	ctx context.Context, controllers int, samara, parent string, measure func(*lab.Cluster, string) error,
) (err error) {
	if os.Geteuid() != 0 {
		return errors.New("the controller serves in a network namespace: run it as root, such as with sudo")
	}
	if parent, err = filepath.Abs(cmp.Or(parent, os.TempDir())); err != nil {
		return err
	}
	if err := os.MkdirAll(parent, 0o755); err != nil {
		return err
	}
	dir, err := os.MkdirTemp(parent, "bench-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	network, err := lab.NewNetwork(lab.TestNetworkName(filepath.Base(dir)), false)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, network.Close()) }()
	cluster, err := network.AddCluster(controllers, samara, dir)
	if err != nil {
		return err
	}
	defer func() {
		for _, c := range cluster.Controllers {
			if c.Process() != nil {
				c.Kill()
			}
		}
	}()
	if err := cluster.Form(ctx, "bench", ""); err != nil {
		return err
	}
	return measure(cluster, dir)
}

// SmallRoot returns the directory of a root filesystem that is imported in a moment.
func SmallRoot(ctx context.Context) (string, error) {
	tar, err := lab.Rootfs(ctx, lab.CacheDir(), Logf)
	if err != nil {
		return "", err
	}
	small, err := lab.SmallRootfs(ctx, tar)
	return small.Dir, err
}

// ProcessorTime returns the processor time of a controller and of the processes that it started, also of those that
// have ended.
func ProcessorTime(c *lab.Controller) (time.Duration, error) {
	process, err := c.Process().PID()
	if err != nil {
		return 0, err
	}
	pids := []string{strconv.Itoa(process.Number)}
	for at := 0; at < len(pids); at++ {
		children, _ := filepath.Glob("/proc/" + pids[at] + "/task/*/children")
		for _, c := range children {
			text, _ := os.ReadFile(c) // the thread may have ended
			pids = append(pids, strings.Fields(string(text))...)
		}
	}
	var ticks int64
	for _, pid := range pids {
		text, err := os.ReadFile("/proc/" + pid + "/stat")
		if err != nil {
			return 0, err
		}
		_, rest, _ := strings.Cut(string(text), ") ") // the name may have blanks
		fields := strings.Fields(rest)
		for _, f := range fields[11:15] { // utime, stime, cutime and cstime (proc_pid_stat(5)), in units of 10 ms
			n, err := strconv.ParseInt(f, 10, 64)
			if err != nil {
				return 0, err
			}
			ticks += n
		}
	}
	return time.Duration(ticks) * 10 * time.Millisecond, nil
}
