package scheduler

// This file has what an outage at a set time needs of a scheduler: a reservation before it, and an end of the jobs at
// its deadline. The rules for Slurm follow create_resv and update_resv in src/slurmctld/reservation.c.

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// A Reserver is a Scheduler whose jobs have time limits.
type Reserver interface {
	// Reservations returns the names of the reservations that begin with a prefix, with the nodes of each.
	Reservations(ctx context.Context, prefix string) (map[string][]string, error)
	// Reserve makes a reservation, or gives its nodes to the one that exists.
	Reserve(ctx context.Context, r Reservation, exists bool) error
	// Unreserve removes a reservation.
	Unreserve(ctx context.Context, name string) error
	// Cancel ends all jobs that have any of some nodes.
	Cancel(ctx context.Context, nodes []string) error
}

// A Reservation keeps the jobs from some nodes that may still run at its start.
type Reservation struct {
	Name       string // see ReservationName
	Nodes      []string
	Start, End time.Time
}

// maxReserved bounds the nodes of one reservation, so that their names fit one argument of a command.
const maxReserved = maxHostlist / 64

// ReservationName returns the name of the reservation for an operation. It has a part of the cluster's ID, since
// several clusters may share a scheduler.
func ReservationName(state fleet.State, operation string) string {
	cluster, _ := state.Cluster()
	return fmt.Sprintf("samara_%.8s_%s", cluster.ID, operation)
}

// reserve makes the reservations of a scheduler those that operations want. It leaves all others alone.
func (r *Reconciler) reserve(
	ctx context.Context, s Reserver, state fleet.State, orders Orders, known func(node string) bool,
) error {
	wanted := map[string]Reservation{}
	for _, whole := range orders.Reservations {
		nodes := slices.DeleteFunc(slices.Clone(whole.Nodes), func(node string) bool { return !known(node) })
		for i, some := range slices.Collect(slices.Chunk(slices.Sorted(slices.Values(nodes)), maxReserved)) {
			part := Reservation{whole.Name, some, whole.Start, whole.End}
			if i > 0 {
				part.Name += fmt.Sprint("_", i+1)
			}
			wanted[part.Name] = part
		}
	}
	if len(wanted) == 0 && r.hasNoReservations {
		return nil
	}
	present, err := s.Reservations(ctx, ReservationName(state, ""))
	if r.hasNoReservations = len(wanted)+len(present) == 0 && err == nil; err != nil {
		if len(wanted) == 0 { // a site that plans no outages need not allow that command
			return nil
		}
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(wanted)) {
		nodes, exists := present[name]
		if w := wanted[name]; !slices.Equal(nodes, w.Nodes) && (exists || w.End.After(r.Now())) {
			err = errors.Join(err, s.Reserve(ctx, w, exists))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(present)) {
		if _, stays := wanted[name]; !stays {
			err = errors.Join(err, s.Unreserve(ctx, name))
		}
	}
	return err
}

// cancelJobs ends the jobs on those of some nodes whose deadline has passed. Only a drained node gets no others.
func cancelJobs(ctx context.Context, s Reserver, nodes []string, turns map[string]Turn, view *View) error {
	due := slices.DeleteFunc(slices.Clone(nodes), func(name string) bool {
		return !turns[name].EndsJobs || !view.Nodes[name].Busy || !view.Nodes[name].Drained
	})
	if len(due) == 0 {
		return nil
	}
	return s.Cancel(ctx, due)
}

// Reservations implements Reserver. The nodes are sorted, and have their names in Samara.
func (s *Slurm) Reservations(ctx context.Context, prefix string) (map[string][]string, error) {
	out, err := s.run(ctx, "scontrol", "--local", "--oneliner", "show", "reservations")
	if err != nil {
		return nil, err
	}
	inSamara, all := map[string]string{}, map[string][]string{}
	for node, name := range s.slurmNames() {
		inSamara[name] = node
	}
	for line := range strings.Lines(out) {
		name, isReservation := strings.CutPrefix(firstWord(line), "ReservationName=")
		if !isReservation || !strings.HasPrefix(name, prefix) {
			continue
		}
		_, list, _ := strings.Cut(line, " Nodes=")
		var nodes []string
		for _, item := range hostlistItem.FindAllString(firstWord(list), -1) {
			names, _ := expandNames(item) // a list that cannot be read is replaced
			for _, name := range names {
				nodes = append(nodes, inSamara[name])
			}
		}
		all[name] = slices.Sorted(slices.Values(nodes))
	}
	return all, nil
}

// Reserve implements Reserver. The flag maint lets a reservation overlap others, and ignore_jobs lets it overlap
// running jobs.
func (s *Slurm) Reserve(ctx context.Context, r Reservation, exists bool) (err error) {
	name, nodes := "reservationname="+r.Name, "nodes="+strings.Join(s.hostlists(r.Nodes), ",")
	create := func(start string) error {
		_, err := s.run(ctx, "scontrol", "create", name, nodes, "users=root", "flags=maint,ignore_jobs",
			"starttime="+start, fmt.Sprint("endtime=uts", r.End.Unix()))
		return err
	}
	if exists {
		_, err = s.run(ctx, "scontrol", "update", name, nodes)
	} else if err = create(fmt.Sprint("uts", r.Start.Unix())); errors.Is(err, errPast) {
		err = create("now")
	}
	if err != nil {
		return fmt.Errorf("reservation %s: %w", r.Name, err)
	}
	return nil
}

// Unreserve implements Reserver. Slurm refuses that while root has a job in the reservation.
func (s *Slurm) Unreserve(ctx context.Context, name string) error {
	if _, err := s.run(ctx, "scontrol", "delete", "reservationname="+name); err != nil {
		return fmt.Errorf("removal of reservation %s: %w", name, err)
	}
	return nil
}

// Cancel implements Reserver.
func (s *Slurm) Cancel(ctx context.Context, nodes []string) error {
	for _, list := range s.hostlists(nodes) {
		if _, err := s.run(ctx, "scancel", "--nodelist="+list); err != nil {
			return err
		}
	}
	return nil
}

// slurmNames returns the NodeName of each node, by the last call of Nodes.
func (s *Slurm) slurmNames() map[string]string {
	if names := s.names.Load(); names != nil {
		return *names
	}
	return nil
}

// hostlists returns lists with the NodeName of each of some nodes that the last call of Nodes has found.
func (s *Slurm) hostlists(nodes []string) []string {
	all, names := s.slurmNames(), make([]string, len(nodes))
	for i, node := range nodes {
		names[i] = all[node]
	}
	return slurmHostlists(names)
}
