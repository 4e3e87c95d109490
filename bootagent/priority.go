package bootagent

import (
	"context"
	"log/slog"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/samara-hpc/samara/bootagent/internal/host"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

const priorityInterval = 5 * time.Second

// A transfer begins with a peer's connection, or with many bytes in one interval, and it ends with few.
const (
	transferBegins = 32 << 20 // more than a check for drift reads
	transferEnds   = 1 << 20  // less than idle priority allows beside a job
)

// A priority sets the scheduling priority of the agent's process.
type priority struct {
	log           *slog.Logger
	peerConnected <-chan struct{}
}

// adjust gives a resident agent idle priority while it transfers an image, so that it takes no time from jobs.
// It returns when ctx ends.
//
// At other times the agent has normal priority. A thread with idle priority gets 0.3 % of a processor that one job
// uses, and less with each further one, until the agent answers no probes and its node counts as dead. So it also has
// normal priority on an overloaded node, where it is only one of many threads that wait.
func (p *priority) adjust(ctx context.Context) {
	select {
	case <-p.peerConnected: // during the boot
	default:
	}
	moved, transferring, idle := bytesMoved(sysfs.Text("/proc/self/io")), false, false
	for {
		connected := p.peerConnected
		if transferring {
			connected = nil
		}
		select {
		case <-ctx.Done():
			return
		case <-connected:
			transferring = true
		case <-time.After(priorityInterval):
			before := moved
			moved = bytesMoved(sysfs.Text("/proc/self/io"))
			transferring = moved-before > transferBegins || transferring && moved-before > transferEnds
		}
		if want := transferring && !isOverloaded(sysfs.Text("/proc/loadavg"), runtime.NumCPU()); want != idle {
			idle = want
			if err := host.SetPriority(idle); err != nil {
				p.log.Warn("cannot change agent priority", "err", err)
			}
		}
	}
}

// bytesMoved returns how much a process has read and written, also on sockets, given its proc_pid_io(5).
func bytesMoved(io string) (sum int64) {
	for line := range strings.Lines(io) {
		if name, value, _ := strings.Cut(line, ":"); name == "rchar" || name == "wchar" {
			n, _ := strconv.ParseInt(strings.TrimSpace(value), 10, 64) // the kernel writes a number
			sum += n
		}
	}
	return sum
}

// isOverloaded reports whether more than two threads for each processor are runnable, beside the agent's own. The
// fourth field of loadavg has their present number before a slash (proc_loadavg(5)).
func isOverloaded(loadavg string, processors int) bool {
	fields := strings.Fields(loadavg)
	if len(fields) < 4 {
		return false
	}
	text, _, _ := strings.Cut(fields[3], "/")
	runnable, _ := strconv.Atoi(text) // the kernel writes a number
	return runnable-threadLimit > 2*processors
}
