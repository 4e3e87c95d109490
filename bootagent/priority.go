package bootagent

import (
	"context"
	"net/netip"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/samara-hpc/samara/bootagent/internal/host"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

const priorityInterval = 5 * time.Second

// A transfer begins with a peer's connection, or with many bytes in one interval, and it ends with few.
const (
	transferBegins = 32 << 20 // more than a check for drift reads
	transferEnds   = 1 << 20  // less than idle priority allows beside a job
)

// adjustPriority gives a resident agent idle priority while it transfers an image, so that it takes no time from jobs.
// It returns when ctx ends.
//
// At other times the agent has normal priority. A thread with idle priority gets 0.3 % of a processor that one job
// uses, and less with each further one, until the agent answers no probes and its node counts as dead. So it also has
// normal priority on an overloaded node, where it is only one of many threads that wait.
func (a *agent) adjustPriority(ctx context.Context) {
	select {
	case <-a.peerConnected: // during the boot
	default:
	}
	moved, transferring, idle := bytesMoved(sysfs.Text("/proc/self/io")), false, false
	for {
		connected := a.peerConnected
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
				a.log.Warn("cannot change agent priority", "err", err)
			}
		}
	}
}

// allowPeer reports whether an address may take part in the swarm. If so, a transfer is about to begin.
func (a *agent) allowPeer(peer netip.Addr) bool {
	allowed := a.allowlist.Load().Contains(peer)
	if allowed {
		retry.Wake(a.peerConnected)
	} else if a.refusals.callsForUpdate(a.allowlist.Load().ID, time.Now()) {
		a.timeline.notifyNow() // the answer to a report has the present allowlist
	}
	return allowed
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
