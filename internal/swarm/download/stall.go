package download

import (
	"fmt"
	"os"
	"runtime"
	"time"

	"github.com/samara-hpc/samara/seeder"
)

// Timeouts of a download without progress.
const (
	// reconnectAfter is the time without a verified piece of the swarm after which all peers are reconnected, again and again.
	// The origin advertises a piece to others earlier (seeder/origin, Starvation), and they have to find it there.
	reconnectAfter     = 15 * time.Second
	slowReconnectAfter = 30 * time.Second // while bytes arrive that do not complete a piece

	fallbackAfter      = 20 * time.Second // without a verified piece of the swarm, pieces are fetched over HTTPS
	fallbackAgainAfter = time.Second      // the same, soon after the fallback was needed
	fallbackResetAfter = 20 * time.Second // since the last piece over HTTPS, when fallbackAfter applies again

	stalledAfter     = 15 * time.Second // without any verified piece, the download is reported as stalled
	progressInterval = 3 * time.Second  // between lines on the console
	watchInterval    = 250 * time.Millisecond
)

// A stallPolicy decides what to do for a download that makes no progress. Its times are monotonic: setting the clock does
// not change them.
type stallPolicy struct {
	// Bytes so far, and when they last grew: at the start of the download if they have not, but zero for overHTTPSAt.
	verified, fromSwarm, received, overHTTPS         int64 // received: over BitTorrent, verified or not
	verifiedAt, fromSwarmAt, receivedAt, overHTTPSAt time.Time

	reconnectedAt time.Time

	loggedAt time.Time
	logged   int64 // value of verified

	load loadMeter
}

func newStallPolicy(now time.Time) stallPolicy {
	return stallPolicy{verifiedAt: now, fromSwarmAt: now, receivedAt: now, reconnectedAt: now, loggedAt: now}
}

// next records the progress, and returns whether to reconnect all peers, and whether to fetch over HTTPS until the next call.
func (s *stallPolicy) next(p seeder.Progress, now time.Time) (reconnect, fallback bool) {
	if p.Have > s.verified {
		s.verified, s.verifiedAt = p.Have, now
	}
	if n := p.Have - p.FromHTTPS; n > s.fromSwarm {
		s.fromSwarm, s.fromSwarmAt = n, now
	}
	if n := p.FromOrigin + p.FromPeers; n > s.received {
		s.received, s.receivedAt = n, now
	}
	if p.FromHTTPS > s.overHTTPS {
		s.overHTTPS, s.overHTTPSAt = p.FromHTTPS, now
	}
	idle, limit := now.Sub(s.fromSwarmAt), fallbackAfter
	if !s.overHTTPSAt.IsZero() && now.Sub(s.overHTTPSAt) < fallbackResetAfter {
		limit = fallbackAgainAfter
	}
	fallback = idle >= limit
	limit = reconnectAfter
	if now.Sub(s.receivedAt) < reconnectAfter {
		limit = slowReconnectAfter
	}
	if idle >= limit && now.Sub(s.reconnectedAt) >= limit {
		s.reconnectedAt = now
		reconnect = true
	}
	return reconnect, fallback
}

// logLine returns a line for the console when one is due, and whether it says that the download is stalled.
func (s *stallPolicy) logLine(p seeder.Progress, now time.Time) (line string, stalled bool) {
	since := now.Sub(s.loggedAt)
	if since < progressInterval {
		return "", false
	}
	rate := float64(p.Have-s.logged) / since.Seconds()
	s.logged, s.loggedAt = p.Have, now
	line = fmt.Sprintf("image: %d %% of %s, from controllers %s, from nodes %s", p.Have*100/max(p.Total, 1), formatBytes(p.Total),
		formatBytes(p.FromOrigin), formatBytes(p.FromPeers))
	if p.FromHTTPS > 0 {
		line += ", over HTTPS " + formatBytes(p.FromHTTPS)
	}
	if rate > 0 {
		left := time.Duration(float64(p.Total-p.Have) / rate * float64(time.Second))
		return fmt.Sprintf("%s, %s/s, %s left", line, formatBytes(int64(rate)), left.Round(time.Second)), false
	}
	if idle := now.Sub(s.verifiedAt); idle >= stalledAfter {
		return fmt.Sprintf("%s, no progress for %s", line, idle.Round(time.Second)), true
	}
	return line, false
}

// stallReason returns why a download makes no progress, and what to check. It asks about the port only if nothing has
// shown that the port is open.
func stallReason(p seeder.Progress, fallbackError string, port uint16, starved bool) string {
	text := "cannot connect to any peer"
	if p.Peers > 0 {
		text = fmt.Sprintf("none of %d peers sends the missing pieces", p.Peers)
	}
	if fallbackError != "" {
		text += "; HTTPS fallback: " + fallbackError
	}
	if starved {
		text += "; this node has no processor time to spare: check what else runs on it, or on its hypervisor"
	}
	switch {
	case p.Peers == 0 && p.FromOrigin+p.FromPeers == 0:
		text += fmt.Sprintf("; is TCP %d open between this node, other nodes and controllers?", port)
	case !starved:
		text += "; check its peers and the controllers with: samara status"
	}
	return text
}

// A loadMeter finds out whether a machine lacks processor time. Its zero value is ready for use.
type loadMeter struct{ up, idle float64 } // seconds, at the last call

// starved reports whether the processors were idle for less than a tenth of the time since the last call, or since the
// boot. uptime is the text of proc_uptime(5); time that a hypervisor has taken does not count as idle there.
func (m *loadMeter) starved(uptime string, processors int) bool {
	before := *m
	if _, err := fmt.Sscan(uptime, &m.up, &m.idle); err != nil {
		return false
	}
	return m.idle-before.idle < (m.up-before.up)*float64(processors)/10
}

// reason is stallReason for this machine.
func (s *stallPolicy) reason(p seeder.Progress, fallbackError string, port uint16) string {
	uptime, _ := os.ReadFile("/proc/uptime") // without it, the node counts as idle
	return stallReason(p, fallbackError, port, s.load.starved(string(uptime), runtime.NumCPU()))
}
