package ownership

// A cluster before format 10 cannot store who wrote a field, and the format does not rise for that. This file finds
// the managers of such fields in the history and in the rollouts, for as long as the state keeps those.

import (
	"maps"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/difference"
)

// Message returns the message for the history of a change that a user has a manager make. Before format 10 it begins
// with the manager's name, because nothing else can record it there.
func Message(state fleet.State, by, why string) string {
	switch {
	case state.RecordsManagers():
		return why
	case why == "":
		return by
	}
	return by + ": " + why
}

// inferManaged adds the managed fields that the state has not recorded, among those that the documents would change.
func inferManaged(state fleet.State, pairs []pair) {
	if len(pairs) == 0 || len(imageRollouts(state)) == 0 && !historyHasManagers(state) {
		return
	}
	open := map[fleet.Ref]map[string]string{} // by object: the values whose last change has not been found yet
	managed := map[fleet.Ref]map[string]fleet.ManagedField{}
	for _, p := range pairs {
		paths := map[string]string{}
		for path, value := range p.present.WithoutSecrets().Values() {
			if _, recorded := p.managed[path]; !recorded && value != p.values()[path] {
				paths[path] = value
			}
		}
		if len(paths) > 0 {
			open[p.present.Ref()], managed[p.present.Ref()] = paths, p.managed
		}
	}
	for record := range state.History() {
		for _, r := range difference.NewNames(record.Changed) { // the earlier records have the old name
			from, to := fleet.Ref{Kind: r.Kind, Name: r.From}, fleet.Ref{Kind: r.Kind, Name: r.To}
			open[from], managed[from], open[to] = open[to], managed[to], nil
		}
		for _, c := range record.Changed {
			if len(open[c.Ref()]) == 0 {
				continue
			}
			was := maps.Collect(c.Before.Values())
			for path, value := range c.After.Values() {
				present, isOpen := open[c.Ref()][path]
				if !isOpen || value == was[path] {
					continue
				}
				delete(open[c.Ref()], path)
				if m := managerOf(state, record, path); m.By != "" && value == present {
					managed[c.Ref()][path] = fleet.ManagedField{Manager: m, Value: value, Replaced: []string{was[path]}}
				}
			}
			if len(open[c.Ref()]) == 0 {
				delete(open, c.Ref())
			}
		}
		if len(open) == 0 {
			break
		}
	}
	for _, r := range imageRollouts(state) { // the history may have lost their waves
		for _, name := range r.Reached() {
			ref := fleet.Ref{Kind: fleet.ObjectNode, Name: name}
			if open[ref][imageField] == r.Image.String() {
				m := fleet.Manager{By: fleet.ByRollout, Rollout: r.Name}
				managed[ref][imageField] = fleet.ManagedField{Manager: m, Value: r.Image.String()}
			}
		}
	}
}

// historyHasManagers reports whether managerOf may name somebody for any field of any record.
func historyHasManagers(state fleet.State) bool {
	hasSettings := func(c fleet.Change) bool { return c.Kind == fleet.ObjectNode || c.Kind == fleet.ObjectProfile }
	for record := range state.Records() {
		mayBeManaged := isByController(record) || managerOf(state, record, "").By != ""
		if mayBeManaged && slices.ContainsFunc(record.Changed, hasSettings) {
			return true
		}
	}
	return false
}

func isByController(record fleet.Record) bool { return strings.HasPrefix(record.Author, "controller/") }

// managerOf returns who wrote a field with a change of the history. It is zero for a person.
func managerOf(state fleet.State, record fleet.Record, path string) fleet.Manager {
	field, _ := fleet.FieldByPath(path)
	byController := isByController(record)
	by, _, _ := strings.Cut(record.Message, ": ")
	switch {
	case record.Kind == fleet.StepRollout{}.Kind() && record.Operation == nil: // a wave, and not a promotion
		m := fleet.Manager{By: fleet.ByRollout}
		for r := range state.Rollouts() {
			if slices.ContainsFunc(r.WavesBegun, record.At.Equal) {
				m.Rollout = r.Name
			}
		}
		return m
	case record.Kind == fleet.ClaimNode{}.Kind(), byController && field.Kind == fleet.KindMAC:
		return fleet.Manager{By: fleet.ByDiscovery}
	case byController && path == "kexec":
		return fleet.Manager{By: fleet.ByKexecFallback}
	case by == fleet.ByPowerTrust, by == fleet.ByHardwareFill, by == fleet.ByHardwareSave:
		return fleet.Manager{By: by}
	}
	return fleet.Manager{}
}
