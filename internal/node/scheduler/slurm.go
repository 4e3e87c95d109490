package scheduler

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
)

const (
	slurmTimeout = time.Minute // for each command; Slurm's own MessageTimeout is 10 s by default
	maxHostlist  = 100_000     // in bytes; Linux refuses an argument of more than 128 KiB
)

var (
	errNodeRefused = errors.New("refused by Slurm; see scontrol show node and the log of slurmctld")
	errNoAnswer    = errors.New("slurmctld does not answer")
	errPast        = errors.New("that time has passed by Slurm's clock; set the clocks of all servers by NTP")
)

// Slurm is the Scheduler for Slurm 20.11 and later. It runs scontrol, squeue and scancel from PATH with the
// environment of this process, so SLURM_CONF and SLURM_JWT apply. The zero value is ready, and its methods are safe
// for concurrent use.
//
// If Drain or Return cannot change some nodes, they still change the others, and the error names what was left.
type Slurm struct {
	// State has the nodes to find in Slurm: see matchNodes. If it is nil, nodes have the names that Slurm gives them.
	State func() fleet.State

	admin atomic.Bool // Slurm has accepted this user as an administrator, and no command has failed since

	jobs  atomic.Pointer[map[string][]Job]  // by node, from the last call of Nodes
	names atomic.Pointer[map[string]string] // the NodeName of each node, likewise
}

// Nodes implements Scheduler.
func (s *Slurm) Nodes(ctx context.Context) (map[string]Node, error) {
	if err := s.checkAdmin(ctx); err != nil {
		return nil, err
	}
	shown, err := s.show(ctx)
	if err != nil {
		return nil, err
	}
	// A node whose jobs are suspended is IDLE. Jobs are read last, so that none is missed that started before a drain.
	out, err := s.run(ctx, "squeue", "--local", "--all", "--noheader", "--format="+jobFormat)
	if err != nil {
		return nil, err
	}
	listed, err := parseJobs(out)
	if err != nil {
		return nil, err
	}
	nodes, jobs := make(map[string]Node, len(shown)), make(map[string][]Job, len(listed))
	names := make(map[string]string, len(shown))
	for name, n := range shown {
		names[name] = n.name
		nodes[name], jobs[name] = n.node(len(listed[n.name]) > 0), listed[n.name]
	}
	s.jobs.Store(&jobs)
	s.names.Store(&names)
	return nodes, nil
}

// Jobs implements JobLister.
func (s *Slurm) Jobs(node string) []Job {
	if jobs := s.jobs.Load(); jobs != nil {
		return (*jobs)[node]
	}
	return nil
}

// Drain implements Scheduler.
func (s *Slurm) Drain(ctx context.Context, nodes []string, reason string) error {
	return s.update(ctx, nodes, func(n slurmNode) (slurmUpdate, error) { return n.planDrain(reason), nil })
}

// Return implements Scheduler.
func (s *Slurm) Return(ctx context.Context, nodes []string) error {
	return s.update(ctx, nodes, slurmNode.planReturn)
}

// checkAdmin fails unless this user may change nodes. With PrivateData=jobs, squeue hides jobs from other users and
// still succeeds. Slurm has no query for a user's rights, so this updates a node that does not exist.
func (s *Slurm) checkAdmin(ctx context.Context) error {
	if s.admin.Load() {
		return nil // slurmctld logs each such update
	}
	_, err := s.run(ctx, "scontrol", "update", "nodename=samara_permission_check", "state=undrain")
	if err != nil && !errors.Is(err, errNodeRefused) {
		return err
	}
	s.admin.Store(true)
	return nil
}

// show returns the nodes by their names in Samara. It does not ask sinfo, whose one word for a state hides flags, and
// which leaves out nodes without a partition.
func (s *Slurm) show(ctx context.Context) (map[string]slurmNode, error) {
	out, err := s.run(ctx, "scontrol", "--local", "--all", "--future", "show", "nodes")
	if err != nil {
		return nil, err
	}
	shown, err := parseNodes(out)
	if err != nil || s.State == nil {
		return shown, err
	}
	return matchNodes(shown, s.State()), nil
}

// update gives each node the update that plan wants for it.
func (s *Slurm) update(ctx context.Context, names []string, plan func(slurmNode) (slurmUpdate, error)) error {
	if len(names) == 0 {
		return nil
	}
	shown, err := s.show(ctx)
	if err != nil {
		return err
	}
	updates, left := groupByUpdate(shown, names, plan)
	refused, err := s.send(ctx, updates, shown)
	if err != nil {
		return err
	}
	if refused {
		// Slurm's error does not name the node. Slurm 24.11 also reports an error after it has successfully returned
		// a node that has never registered.
		if shown, err = s.show(ctx); err != nil {
			return err
		}
		updates, left = groupByUpdate(shown, names, plan)
		for _, nodes := range updates {
			left[errNodeRefused] = append(left[errNodeRefused], nodes...)
		}
	}
	var errs []error
	for err, nodes := range left {
		errs = append(errs, fmt.Errorf("%s: %w", hostlist.Fold(nodes), err))
	}
	slices.SortFunc(errs, func(a, b error) int { return strings.Compare(a.Error(), b.Error()) })
	return errors.Join(errs...)
}

// groupByUpdate returns the nodes that need each update, and those that are left out for each reason.
func groupByUpdate(
	shown map[string]slurmNode, names []string, plan func(slurmNode) (slurmUpdate, error),
) (updates map[slurmUpdate][]string, left map[error][]string) {
	updates, left = map[slurmUpdate][]string{}, map[error][]string{}
	for _, name := range names {
		n, known := shown[name]
		switch u, err := plan(n); {
		case !known: // slurmctld would stop at this name
			left[errUnknownNode] = append(left[errUnknownNode], name)
		case err != nil:
			left[err] = append(left[err], name)
		case u != slurmUpdate{}:
			updates[u] = append(updates[u], name)
		}
	}
	return updates, left
}

// send carries out updates, and reports whether Slurm has refused a node. After an invalid state, slurmctld goes on
// with the rest of a list.
func (s *Slurm) send(
	ctx context.Context, updates map[slurmUpdate][]string, shown map[string]slurmNode,
) (refused bool, err error) {
	for u, nodes := range updates {
		names := make([]string, len(nodes))
		for i, node := range nodes {
			names[i] = shown[node].name
		}
		for _, list := range slurmHostlists(names) {
			// scontrol removes one quotation mark from each end of a reason.
			_, err := s.run(ctx, "scontrol", "update", "nodename="+list, "state="+u.state, `reason="`+u.reason+`"`)
			if errors.Is(err, errNodeRefused) {
				refused = true
			} else if err != nil {
				return false, err
			}
		}
	}
	return refused, nil
}

// slurmHostlists folds names into lists that each fit into one argument. It folds only the number at the end of a
// name, since older versions of Slurm refuse a list such as n[1-2]a.
func slurmHostlists(names []string) []string {
	byPrefix := map[string][]string{}
	for _, name := range names {
		prefix := strings.TrimRight(name, "0123456789")
		byPrefix[prefix] = append(byPrefix[prefix], name)
	}
	var items []string
	for _, prefix := range slices.Sorted(maps.Keys(byPrefix)) {
		items = append(items, hostlist.Fold(byPrefix[prefix]))
	}
	if list := strings.Join(items, ","); len(list) <= maxHostlist {
		return []string{list}
	}
	half := len(names) / 2
	return append(slurmHostlists(names[:half]), slurmHostlists(names[half:])...)
}

// run returns the output of one of Slurm's commands.
func (s *Slurm) run(ctx context.Context, program string, args ...string) (string, error) {
	timeout := fmt.Errorf("%w within %v; check it with scontrol ping", errNoAnswer, slurmTimeout)
	ctx, cancel := context.WithTimeoutCause(ctx, slurmTimeout, timeout)
	defer cancel()
	var stdout, stderr strings.Builder
	c := exec.CommandContext(ctx, program, args...)
	c.Env = append(slices.DeleteFunc(os.Environ(), changesOutput), "SLURM_TIME_FORMAT=%s")
	c.Stdout, c.Stderr = &stdout, &stderr
	c.WaitDelay = time.Second // a site's wrapper script may leave a child that keeps the pipes open
	err := c.Run()
	if err == nil {
		return stdout.String(), nil
	}
	s.admin.Store(false)
	switch {
	case errors.Is(err, exec.ErrNotFound):
		return "", fmt.Errorf("%s is not installed on that controller; install Slurm's commands in its PATH", program)
	case ctx.Err() != nil:
		return "", fmt.Errorf("%s: %w", program, context.Cause(ctx))
	}
	lines := strings.Split(strings.TrimSpace(cmp.Or(stderr.String(), stdout.String(), err.Error())), "\n")
	said := strings.Join(lines[max(0, len(lines)-3):], "; ")
	return "", fmt.Errorf("%s failed with %q: %w", program, said, advice(said))
}

// changesOutput reports whether an environment variable changes what Slurm's commands print, or which cluster they ask.
func changesOutput(variable string) bool {
	prefixes := []string{
		"SCONTROL_", "SQUEUE_", "SCANCEL_", "SLURM_CLUSTERS=", "SLURM_BITSTR_LEN=", "SLURM_TIME_FORMAT=",
	}
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(variable, prefix) })
}

// advice returns the next step for an error message of Slurm. Its commands exit with status 1 after any failure, so
// only the texts of src/common/slurm_errno.c identify the cause.
func advice(message string) error {
	has := func(texts ...string) bool {
		return slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(message, text) })
	}
	switch {
	case has("Invalid node name", "Invalid node state"):
		return errNodeRefused
	case has("Invalid time specified"):
		return errPast
	case has("Requested reservation is in use"):
		return errors.New("end the jobs that root has in that reservation; squeue --reservation=NAME lists them")
	case has("Invalid user id", "Access/permission denied"):
		return errors.New("this user may not change nodes; give the controller a SLURM_JWT of Slurm's own user, " +
			"or give its user AdminLevel=Administrator")
	case has("authentication error", "Munge", "auth/jwt"):
		return errors.New("slurmctld cannot authenticate that controller; check munge, or renew SLURM_JWT")
	case has("Unable to contact slurm controller", "Socket timed out", "Zero Bytes", "standby mode"):
		return fmt.Errorf("%w; check it with scontrol ping", errNoAnswer)
	}
	return errors.New("check that scontrol show nodes works on that controller, as the user that runs Samara")
}
