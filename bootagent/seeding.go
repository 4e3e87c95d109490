package bootagent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/netip"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/samara-hpc/samara/bootagent/internal/host"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/node/reportloop"
	"github.com/samara-hpc/samara/internal/swarm/download"
	"github.com/samara-hpc/samara/seeder"
)

// seeding holds the cluster's settings for seeding and applies them to a booted node: the upload limit, the file and the
// command that pause it, and how long it seeds. Its methods may be called from any goroutine.
type seeding struct {
	log         *slog.Logger
	timeline    *timeline
	program     *program
	swarm       func() (*seeder.Client, *download.Download)
	isRebooting func() bool
	changed     chan struct{} // has a value after the settings changed

	mu       sync.Mutex
	settings seedingSettings
	pause    pauseState
	ended    string // why the node has no image to seed, whatever the settings; "" if it has one
}

type seedingSettings struct {
	fleet.Seeding
	afterBoot fleet.SeedAfterBoot
}

// A pauseState is why a node does not seed. The zero value means that it does.
type pauseState struct {
	reason string
	ended  bool // for good, unless the settings change
}

func (s *seeding) addTo(r *fleet.Report) {
	paused := s.paused()
	r.Swarm.Paused, r.Swarm.Ended = paused.reason, paused.ended
	if s.canSend(minAgentUpload) && !s.isRebooting() {
		r.Swarm.Agent = s.program.digest
	}
}

func (s *seeding) apply(_ context.Context, r response) { s.set(r.Seeding, r.SeedAfterBoot) }

// set replaces the settings.
func (s *seeding) set(limits fleet.Seeding, afterBoot fleet.SeedAfterBoot) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if to := (seedingSettings{limits, afterBoot}); to != s.settings {
		s.settings = to
		retry.Wake(s.changed)
	}
}

// paused returns why the node does not seed.
func (s *seeding) paused() pauseState {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended != "" {
		return pauseState{s.ended, true}
	}
	return s.pause
}

// pausedBySettings returns why the node uploads no image at all, also none that it prefetches.
func (s *seeding) pausedBySettings() pauseState {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.pause
}

// end reports that the node has no image to seed any more.
func (s *seeding) end(reason string) {
	s.mu.Lock()
	s.ended = reason
	s.mu.Unlock()
	s.log.Info("seeding ended: " + reason)
	s.timeline.NotifyNow()
}

// minAgentUpload is the lowest upload limit, in bytes per second, with which the agent arrives long before a first stage gives up.
const minAgentUpload = 4 << 20

// canSend reports whether the node seeds now, and may upload at least at a rate.
func (s *seeding) canSend(least fleet.Rate) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.pause.reason == "" && (s.settings.NodeUpload == 0 || s.settings.NodeUpload >= least)
}

// An admission decides who may take part in the swarm. A refused peer makes it ask for a new allowlist, since the peer
// may be a node that was just added. Its methods may be called from any goroutine.
type admission struct {
	timeline      *timeline
	allowlist     atomic.Pointer[fleet.Allowlist] // is the one that a controller sent last; never nil
	peerConnected chan struct{}                   // has a value after a peer was admitted

	mu        sync.Mutex
	asked     time.Time
	askedWith string // is the ID of the list that the node had then
}

func (ad *admission) addTo(r *fleet.Report) { r.Swarm.Allowlist = ad.allowlist.Load().ID }

func (ad *admission) apply(_ context.Context, r response) {
	if r.Allowlist != nil {
		ad.allowlist.Store(r.Allowlist)
	}
}

// allowPeer reports whether an address may take part in the swarm. If so, a transfer is about to begin.
func (ad *admission) allowPeer(peer netip.Addr) bool {
	allowed := ad.allowlist.Load().Contains(peer)
	if allowed {
		retry.Wake(ad.peerConnected)
	} else if ad.callsForUpdate(ad.allowlist.Load().ID, time.Now()) {
		ad.timeline.NotifyNow() // the answer to a report has the present allowlist
	}
	return allowed
}

// callsForUpdate reports whether the node should ask now, after an allowlist has refused a peer. While the list stays
// the same it asks only once in half a minute, so that strangers cannot flood the controllers through the nodes.
func (ad *admission) callsForUpdate(allowlist string, now time.Time) bool {
	ad.mu.Lock()
	defer ad.mu.Unlock()
	if allowlist == ad.askedWith && now.Sub(ad.asked) < reportloop.MaxInterval {
		return false
	}
	ad.asked, ad.askedWith = now, allowlist
	return true
}

// How often the conditions for a pause are checked.
const (
	pauseFileInterval    = 5 * time.Second
	pauseCommandInterval = 30 * time.Second
)

// A swarmClient is a seeder.Client.
type swarmClient interface {
	SetUploadLimit(bytesPerSecond int64)
	SetPaused(paused bool)
}

// A pauseChecker checks the conditions for a pause: nodeChecks, or a test's.
type pauseChecker interface {
	fileExists(ctx context.Context, file string) (bool, error)
	commandSucceeds(ctx context.Context, command string) (bool, error)
}

func (s *seeding) run(ctx context.Context) {
	client, _ := s.swarm()
	s.follow(ctx, client, &nodeChecks{})
}

// follow applies the settings to a client until ctx ends. It begins when the node has booted, and wakes up only for
// what the settings require.
func (s *seeding) follow(ctx context.Context, client swarmClient, checks pauseChecker) {
	booted := time.Now()
	for ctx.Err() == nil {
		s.mu.Lock()
		settings := s.settings
		s.mu.Unlock()
		client.SetUploadLimit(int64(settings.NodeUpload))
		reason, left := seedingEnd(settings.afterBoot, time.Since(booted))
		if reason == "" {
			s.checkPause(ctx, client, checks, settings.Seeding, left)
			continue
		}
		s.setPause(client, pauseState{reason, true}, nil)
		select {
		case <-ctx.Done():
		case <-s.changed:
		}
	}
}

// seedingEnd returns why a node no longer seeds after that uptime, or else how long it still does; 0 means forever.
func seedingEnd(r fleet.SeedAfterBoot, uptime time.Duration) (reason string, left time.Duration) {
	if r == fleet.SeedNever {
		return "seed_after_boot is never", 0
	}
	limit, limited := r.Duration()
	switch {
	case !limited:
		return "", 0
	case uptime < limit:
		return "", limit - uptime
	}
	return fmt.Sprintf("seed_after_boot is %s, and the node has been up for longer", r), 0
}

// checkPause pauses and resumes seeding until the settings change, timeout has passed (0: never), or ctx ends.
func (s *seeding) checkPause(ctx context.Context, client swarmClient, checks pauseChecker, c fleet.Seeding, timeout time.Duration) {
	if timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	file, stopFile := tick(c.PauseFile != "", pauseFileInterval)
	defer stopFile()
	command, stopCommand := tick(c.PauseCommand != "", pauseCommandInterval)
	defer stopCommand()
	byFile, fileErr := checkPauseFile(ctx, checks, c.PauseFile)
	byCommand, commandErr := checkPauseCommand(ctx, checks, c.PauseCommand)
	for ctx.Err() == nil {
		s.setPause(client, pauseState{reason: cmp.Or(byFile, byCommand)}, cmp.Or(fileErr, commandErr))
		select {
		case <-ctx.Done():
		case <-s.changed:
			return
		case <-file:
			byFile, fileErr = checkPauseFile(ctx, checks, c.PauseFile)
		case <-command:
			byCommand, commandErr = checkPauseCommand(ctx, checks, c.PauseCommand)
		}
	}
}

// tick returns a ticker's channel and Stop, or nil and nothing to stop.
func tick(wanted bool, interval time.Duration) (<-chan time.Time, func()) {
	if !wanted {
		return nil, func() {}
	}
	t := time.NewTicker(interval)
	return t.C, t.Stop
}

func checkPauseFile(ctx context.Context, checks pauseChecker, file string) (reason string, err error) {
	if file == "" {
		return "", nil
	}
	exists, err := checks.fileExists(ctx, file)
	switch {
	case err != nil:
		return "", fmt.Errorf("pause file %s: %w; seeding continues as if it did not exist", file, err)
	case exists:
		return "file " + file + " exists", nil
	}
	return "", nil
}

func checkPauseCommand(ctx context.Context, checks pauseChecker, command string) (reason string, err error) {
	if command == "" {
		return "", nil
	}
	success, err := checks.commandSucceeds(ctx, command)
	switch {
	case err != nil:
		return "", fmt.Errorf("pause command %q: %w; seeding continues as if it had failed", command, err)
	case success:
		return fmt.Sprintf("command %q succeeded", command), nil
	}
	return "", nil
}

// setPause pauses or resumes seeding. It logs and reports changes only, also of err, a failed check.
func (s *seeding) setPause(client swarmClient, to pauseState, err error) {
	s.mu.Lock()
	changed := s.pause != to
	s.pause = to
	s.mu.Unlock()
	if changed {
		client.SetPaused(to.reason != "")
		switch {
		case to.ended:
			s.log.Info("seeding ended: " + to.reason)
		case to.reason != "":
			s.log.Info("seeding paused: " + to.reason)
		default:
			s.log.Info("seeding resumed")
		}
		s.timeline.Notify()
	}
	failure := ""
	if err != nil {
		failure = err.Error()
	}
	if s.timeline.setFailure(failure) && err != nil {
		s.log.Warn(failure)
	}
}

// Limits on the checks for a pause.
const (
	pauseFileTimeout    = 10 * time.Second // a network file system may hang
	pauseCommandTimeout = 10 * time.Second
)

// nodeChecks checks a node's files and commands. It is for one goroutine.
type nodeChecks struct {
	pending chan fileCheck // result of a check that timed out; nil for none
}

type fileCheck struct {
	exists bool
	err    error
}

// fileExists checks a file from another goroutine, of which at most one can hang.
func (c *nodeChecks) fileExists(ctx context.Context, file string) (bool, error) {
	if c.pending == nil {
		result := make(chan fileCheck, 1)
		c.pending = result
		go func() {
			_, err := os.Lstat(file)
			if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
				result <- fileCheck{}
				return
			}
			result <- fileCheck{err == nil, err}
		}()
	}
	ctx, cancel := context.WithTimeoutCause(ctx, pauseFileTimeout, fmt.Errorf("its file system does not respond for %s", pauseFileTimeout))
	defer cancel()
	select {
	case r := <-c.pending:
		c.pending = nil
		return r.exists, r.err
	case <-ctx.Done():
		return false, context.Cause(ctx)
	}
}

// commandSucceeds runs a command of the image's shell, and reports whether its exit status is 0. It returns an error if the
// command did not finish, or was not found (status 126 or 127 in POSIX).
func (c *nodeChecks) commandSucceeds(ctx context.Context, command string) (bool, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, pauseCommandTimeout, fmt.Errorf("still running after %s", pauseCommandTimeout))
	defer cancel()
	cmd := host.GroupCommand(ctx, command)
	cmd.Dir = "/"
	err := cmd.Run()
	var exit *exec.ExitError
	switch {
	case err == nil:
		return true, nil
	case ctx.Err() != nil:
		return false, context.Cause(ctx)
	case !errors.As(err, &exit):
		return false, err
	case exit.ExitCode() == 126 || exit.ExitCode() == 127:
		return false, fmt.Errorf("exit status %d: command not found", exit.ExitCode())
	case exit.ExitCode() < 0:
		return false, errors.New(exit.String())
	}
	return false, nil
}
