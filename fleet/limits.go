package fleet

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
)

// This file has the settings that operations respect: order, budgets, pace, the scheduler, and the limits of repair.

// A Scheduler is a workload manager that controllers talk to.
type Scheduler string

// The values of the setting scheduler.
const (
	SchedulerNone       Scheduler = "none" // overrides a profile
	SchedulerSlurm      Scheduler = "slurm"
	SchedulerKubernetes Scheduler = "kubernetes"
)

// SchedulerOf returns the scheduler that controllers ask about a node of s, or "".
func (s State) SchedulerOf(n Node) Scheduler { return s.DrainingOf(n).Scheduler }

// SchedulerOfName is SchedulerOf for the node with a name. It returns "" if there is none.
func (s State) SchedulerOfName(node string) Scheduler {
	n, _ := s.Node(node)
	return s.SchedulerOf(n)
}

// RepairsNode reports whether a node of s has the setting repair.
func (s State) RepairsNode(n Node) bool {
	return isOn(lastValue(s, n, func(s Settings) *bool { return s.Repair })) &&
		!isOn(lastValue(s, n, func(s Settings) *bool { return s.LocalBoot }))
}

// Budget returns how many of the nodes of p may be down at once, if it has that many; false if it has no budget. A
// percentage is rounded down, but allows at least one node.
func (p Profile) Budget(nodes int) (int, bool) { return parseBudget(p.MaxDown, nodes) }

func parseBudget(text string, nodes int) (int, bool) {
	number, isShare := strings.CutSuffix(text, "%")
	n, err := strconv.Atoi(number)
	switch {
	case err != nil || n < 1 || isShare && n > 100:
		return 0, false
	case isShare:
		return max(1, n*nodes/100), true
	}
	return n, true
}

// Awaits returns the profiles that must be ready before a resolved node starts. A node never waits for a profile that
// it has itself, so a profile of all nodes can name storage.
func (s State) Awaits(n Node) []string {
	if len(n.After) == 0 {
		return nil
	}
	own := s.ProfileOrder(n.Profiles)
	others := slices.DeleteFunc(slices.Clone(n.After), func(name string) bool { return slices.Contains(own, name) })
	slices.Sort(others)
	return slices.Compact(others)
}

// Limits bound the operations of the whole cluster, and how long its nodes may lack an update.
//
//nolint:lll // a tag cannot be folded
type Limits struct {
	MaxStarting int          `json:"max_starting,omitempty" since:"13" doc:"machines of the cluster that operations start at a time; default: all"`
	Repair      RepairLimits `json:"repair,omitzero" since:"13"`

	OutdatedAfter string `json:"outdated_after,omitempty" since:"18" redact:"none" doc:"time for which a node may run an older version than its image's current one, such as 14d or 36h; default: no limit"`
}

// MaxOutdated returns OutdatedAfter; 0 if that is not set, or is not valid.
func (l Limits) MaxOutdated() time.Duration {
	if days, err := strconv.ParseUint(strings.TrimSuffix(l.OutdatedAfter, "d"), 10, 12); err == nil &&
		strings.HasSuffix(l.OutdatedAfter, "d") {
		return time.Duration(days) * 24 * time.Hour
	}
	d, _ := time.ParseDuration(l.OutdatedAfter)
	return max(d, 0)
}

// Limits returns the limits of the cluster.
func (s State) Limits() Limits { return s.settings().Limits }

// RepairLimits bound what repairs do. Their methods return the defaults for fields that are not set.
//
//nolint:lll // a tag cannot be folded
type RepairLimits struct {
	AtOnce int    `json:"at_once,omitempty" doc:"nodes of the cluster that repairs restart at the same time; default: 2"`
	PerDay int    `json:"per_day,omitempty" doc:"repairs of one node in 24 hours; default: 2"`
	After  string `json:"after,omitempty" doc:"time for which a node must have been broken before its repair; default: 2m"`
}

// Concurrent returns how many nodes repairs may restart at the same time.
func (l RepairLimits) Concurrent() int { return cmp.Or(l.AtOnce, 2) }

// Daily returns how many repairs a node may get in 24 hours.
func (l RepairLimits) Daily() int { return cmp.Or(l.PerDay, 2) }

// Delay returns how long a node must have been broken before its repair.
func (l RepairLimits) Delay() time.Duration {
	d, _ := time.ParseDuration(l.After) // 0 if it is not set
	return cmp.Or(d, 2*time.Minute)
}

// minRepairDelay is the time in which controllers notice all nodes that have died together.
const minRepairDelay = 30 * time.Second

func (l Limits) check() error {
	if l.OutdatedAfter != "" && l.MaxOutdated() == 0 {
		return inField("outdated_after", fmt.Errorf("%w duration %.40q: want one such as 14d or 36h",
			ErrInvalid, l.OutdatedAfter))
	}
	return cmp.Or(
		inField("max_starting", checkCount(l.MaxStarting)),
		inField("repair.at_once", checkCount(l.Repair.AtOnce)),
		inField("repair.per_day", checkCount(l.Repair.PerDay)),
		inField("repair.after", checkDuration(l.Repair.After, minRepairDelay, 12*time.Hour)),
	)
}

// checkCount validates a limit for which 0 means that it is not set.
func checkCount(n int) error {
	if n < 0 || n > maxHardware {
		return fmt.Errorf("%w number %d: want 0 to %d", ErrInvalid, n, maxHardware)
	}
	return nil
}

// checkDuration validates a setting that may be "".
func checkDuration(text string, least, most time.Duration) error {
	if d, err := time.ParseDuration(text); text != "" && (err != nil || d < least || d > most) {
		return fmt.Errorf("%w duration %.40q: want one from %s to %s, such as 10m", ErrInvalid, text, least, most)
	}
	return nil
}

func checkBudget(text string) error {
	if _, ok := parseBudget(text, 1); !ok {
		return fmt.Errorf("%w budget %.40q: want a number of nodes from 1, or a share such as 10%%", ErrInvalid, text)
	}
	return nil
}

// checkAwaited reports which of the profiles in a setting after do not exist.
func (s State) checkAwaited(after []string) error {
	for _, name := range after {
		if _, ok := s.Profile(strings.TrimPrefix(name, "~")); !ok {
			return inField("after", fmt.Errorf("profile %q: %w; samara profile list shows them", name, ErrNotFound))
		}
	}
	return nil
}

// checkOrder refuses settings after that name a deleted profile, or by which nodes would wait for each other for ever.
// It looks at all nodes, but only after a change that can cause either.
func (e *editor) checkOrder() error {
	if !e.orderChanged {
		return nil
	}
	waits := map[string]map[string]bool{} // by profile: those that some of its nodes wait for
	add := func(object Ref, own Settings, n Node) error {
		for _, awaited := range e.Awaits(n) {
			for _, name := range e.ProfileOrder(n.Profiles) {
				if waits[name] == nil {
					waits[name] = map[string]bool{}
				}
				waits[name][awaited] = true
			}
		}
		return inObject(object, e.checkAwaited(own.After))
	}
	resolve := e.resolver()
	for p := range e.profiles.all() {
		if slices.Contains(p.After, p.Name) {
			return errCircle([]string{p.Name, p.Name})
		}
		if err := add(Ref{ObjectProfile, p.Name}, p.Settings, *resolve(&Node{Profiles: []string{p.Name}})); err != nil {
			return err
		}
	}
	for n := range e.nodes.all() {
		if !lastValue(e.State, *n, func(s Settings) bool { return len(s.After) > 0 }) {
			continue
		}
		if err := add(Ref{ObjectNode, n.Name}, n.Settings, *resolve(n)); err != nil {
			return err
		}
	}
	if circle := findCircle(waits); circle != nil {
		return errCircle(circle)
	}
	return nil
}

// mayAwaitOthers reports whether a node that has changed can be part of a new circle.
func (s State) mayAwaitOthers(n, old *Node) bool {
	changed := !slices.Equal(n.Profiles, old.Profiles) || !slices.Equal(n.After, old.After)
	return changed && lastValue(s, *n, func(s Settings) bool { return len(s.After) > 0 })
}

func errCircle(circle []string) error {
	return inObject(Ref{ObjectProfile, circle[0]}, inField("after", fmt.Errorf(
		"%w order: the nodes of these profiles would wait for each other: %s; remove one from the setting after",
		ErrInvalid, strings.Join(circle, " -> "))))
}

// findCircle returns a path in a graph that ends where it begins, or nil.
func findCircle(edges map[string]map[string]bool) []string {
	done := map[string]bool{}
	var find func(path []string) []string
	find = func(path []string) []string {
		last := path[len(path)-1]
		if first := slices.Index(path, last); first < len(path)-1 {
			return path[first:]
		}
		if done[last] {
			return nil
		}
		done[last] = true
		for _, next := range slices.Sorted(maps.Keys(edges[last])) {
			if circle := find(append(path, next)); circle != nil {
				return circle
			}
		}
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(edges)) {
		if circle := find([]string{name}); circle != nil {
			return circle
		}
	}
	return nil
}
