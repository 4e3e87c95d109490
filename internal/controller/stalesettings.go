package controller

import (
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
)

// A StaleSetting is a field that has the address or the name of a controller which a restore removes. A head node is
// often also the gateway, a file server or the host of slurmctld.
type StaleSetting struct {
	Has   string   `json:"has"`  // that address or name
	Kind  string   `json:"kind"` // cluster, network, profile or node
	Names []string `json:"names,omitempty"`
	Field string   `json:"field"`
}

// staleSettings returns the settings that refer to the controllers of a state by another name or address than these.
func staleSettings(s fleet.State, id string, address netip.Addr) []StaleSetting {
	return settingsWith(s, without(controllerWords(s), id, address.String()))
}

// takenSettings returns the settings that have a name or an address which no controller of the state has had.
func takenSettings(s fleet.State, id string, address netip.Addr) []StaleSetting {
	return settingsWith(s, without([]string{address.String(), id}, controllerWords(s)...))
}

// controllerWords returns the addresses and the names of all controllers.
func controllerWords(s fleet.State) (words []string) {
	cluster, _ := s.Cluster()
	for _, c := range cluster.Controllers {
		words = append(words, c.Address.String(), c.ID)
	}
	return words
}

func without(words []string, others ...string) []string {
	return slices.DeleteFunc(words, func(word string) bool { return slices.Contains(others, word) })
}

// settingsWith returns the settings that have some addresses or host names.
func settingsWith(s fleet.State, words []string) (stale []StaleSetting) {
	refs := []fleet.Ref{{Kind: fleet.ObjectCluster}}
	for n := range s.Networks() {
		refs = append(refs, fleet.Ref{Kind: fleet.ObjectNetwork, Name: n.Name})
	}
	for p := range s.Profiles() {
		refs = append(refs, fleet.Ref{Kind: fleet.ObjectProfile, Name: p.Name})
	}
	for n := range s.Nodes() {
		refs = append(refs, fleet.Ref{Kind: fleet.ObjectNode, Name: n.Name})
	}
	for _, word := range words {
		pattern := regexp.MustCompile(`(?i)(^|[^\w.-])` + regexp.QuoteMeta(word) + `($|[^\w-])`) // a domain may follow
		if strings.Contains(word, ":") {
			// An IPv6 address may be a part of a longer one.
			pattern = regexp.MustCompile(`(?i)(^|[^\w:])` + word + `($|[^\w:])`)
		}
		for _, ref := range refs {
			object, _ := s.Object(ref)
			for field, value := range object.WithoutSecrets().Values() {
				if pattern.MatchString(value) && field != "authorized_keys" { // root@head1 there is a comment
					stale = addStale(stale, word, ref, field)
				}
			}
		}
	}
	return stale
}

// addStale adds a field of an object. Objects of one kind with the same field share an entry.
func addStale(all []StaleSetting, word string, ref fleet.Ref, field string) []StaleSetting {
	isSame := func(s StaleSetting) bool { return s.Has == word && s.Kind == ref.Kind && s.Field == field }
	at := slices.IndexFunc(all, isSame)
	if at < 0 {
		at, all = len(all), append(all, StaleSetting{Has: word, Kind: ref.Kind, Field: field})
	}
	if ref.Name != "" {
		all[at].Names = append(all[at].Names, ref.Name)
	}
	return all
}

// The steps of a restore that concern settings. Each takes an address or a name, and the settings that have it.
const (
	staleStep = "keep %s, which is no longer a controller, in these settings: %s; " +
		"change them unless that machine returns, and look for it in your overlays and images too"
	takenStep = "give %s to the controller, although these settings have it: %s; " +
		"if they mean another machine, choose another --address or --id"
)

// settingSteps returns a step of a restore for each address or name that settings have.
func settingSteps(step string, stale []StaleSetting) (steps []string) {
	var fields []string
	for i, s := range stale {
		owner := "the cluster"
		if s.Names != nil {
			owner = s.Kind + " " + fleet.FoldNames(s.Names)
		}
		fields = append(fields, s.Field+" of "+owner)
		if i+1 == len(stale) || stale[i+1].Has != s.Has {
			steps = append(steps, fmt.Sprintf(step, s.Has, strings.Join(fields, ", ")))
			fields = nil
		}
	}
	return steps
}
