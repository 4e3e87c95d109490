package patch

import (
	"maps"
	"reflect"
	"slices"

	"github.com/samara-hpc/samara/fleet"
)

const zerosFormat = 10 // the first that has fleet.Settings.Zeros

// DropIdleZeros returns an edit without the new zeros that override nothing, and their paths. A zero overrides nothing
// if no profile has another value for its field. Releases before format 10 took every 0 for "not set", and so their
// documents and scripts neither change an object nor raise the format by one. Before format 10, zeros also override
// nothing if they change no node.
func DropIdleZeros(s fleet.State, e fleet.Edit) (_ fleet.Edit, dropped []string) {
	if !slices.ContainsFunc(e.Puts, func(o fleet.Object) bool { return len(o.Settings().Zeros) > 0 }) {
		return e, nil
	}
	inherited, idle := inheritablePaths(s, e), map[string]bool{}
	if s.Format() < zerosFormat && !zerosChangeNodes(s, e) {
		clear(inherited)
	}
	kept := WithoutZeros(e)
	for at, o := range e.Puts {
		stored, _ := s.Object(o.Ref())
		settings := kept.Puts[at].Settings()
		for _, path := range o.Settings().Zeros {
			if inherited[path] || slices.Contains(stored.Settings().Zeros, path) {
				settings.Zeros = append(settings.Zeros, path)
			} else {
				idle[path] = true
			}
		}
	}
	return kept, slices.Sorted(maps.Keys(idle))
}

// WithoutZeros returns a copy of an edit in which the numbers that are 0 are unset.
func WithoutZeros(e fleet.Edit) fleet.Edit {
	e.Puts = slices.Clone(e.Puts)
	for at, o := range e.Puts {
		e.Puts[at] = o.Renamed(o.Ref().Name) // a copy
		e.Puts[at].Settings().Zeros = nil
	}
	return e
}

// zerosChangeNodes reports whether any node gets other values from an edit than it would without the zeros.
func zerosChangeNodes(s fleet.State, e fleet.Edit) bool {
	with, err := s.Apply(fleet.Entry{Command: e}, s.Revision()+1)
	without, errWithout := s.Apply(fleet.Entry{Command: WithoutZeros(e)}, s.Revision()+1)
	if err != nil || errWithout != nil {
		return true
	}
	resolve := without.Resolver()
	for n := range with.ResolveAll() {
		other, _ := resolve(n.Name)
		limited := with.SeedingOf(n).NodeUpload != without.SeedingOf(other).NodeUpload
		n.Zeros = nil
		if limited || !reflect.DeepEqual(n.Settings, other.Settings) {
			return true
		}
	}
	return false
}

// inheritablePaths returns the fields for which a profile or the cluster has a value other than 0, before or after
// an edit.
func inheritablePaths(s fleet.State, e fleet.Edit) map[string]bool {
	objects := slices.Clone(e.Puts)
	for p := range s.Profiles() {
		objects = append(objects, fleet.Object{Profile: &p})
	}
	cluster, _ := s.Object(fleet.Ref{Kind: fleet.ObjectCluster})
	paths := map[string]bool{}
	for _, o := range append(objects, cluster) {
		switch {
		case o.Cluster != nil && o.Cluster.Seeding.NodeUpload != 0:
			paths["upload_limit"] = true
		case o.Profile != nil:
			zeros := slices.Sorted(slices.Values(o.Profile.Zeros))
			for path := range o.Values() {
				_, isZero := slices.BinarySearch(zeros, path)
				paths[path] = paths[path] || !isZero
			}
		}
	}
	return paths
}
