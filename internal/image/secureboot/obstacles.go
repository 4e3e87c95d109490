package secureboot

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/samara-hpc/samara/fleet"
)

// Obstacles are the reasons why nodes do not boot under Secure Boot. Each is a sentence that begins with the nodes.
type Obstacles struct {
	Certain   []string // there are no loaders for their image
	Likely    []string // see Chain.Doubt
	Unchecked []string // this controller cannot read their image, or not in time
}

// Obstacles returns those of some nodes that a change gives the setting secure_boot, or another kernel or image
// version.
func (c *Cache) Obstacles(
	ctx context.Context, before, after fleet.State, nodes []string, ran fleet.LastImages,
) Obstacles {
	boots := func(s fleet.State, name string) (image string, v fleet.ImageVersion) {
		if n, _ := s.Node(name); s.UsesSecureBoot(n) {
			n, _ = s.Resolve(name)
			image, v, _ = s.BootVersion(s.WithArchOf(n, ran.Of(name))) // a missing image has a warning of its own
		}
		return image, v
	}
	versions, booting := map[cacheKey]fleet.ImageVersion{}, map[cacheKey][]string{}
	for _, name := range nodes {
		image, v := boots(after, name)
		if _, was := boots(before, name); image != "" && (was.Root != v.Root || was.Kernel != v.Kernel) {
			key := keyOf(image, v)
			versions[key], booting[key] = v, append(booting[key], name)
		}
	}
	certain, likely, unchecked := map[string][]string{}, map[string][]string{}, map[string][]string{}
	for key, v := range versions {
		add := func(to map[string][]string, verb string, why any) {
			reason := fmt.Sprintf("%s boot %s:%d with secure_boot: %v", verb, key.image, v.Number, why)
			to[reason] = append(to[reason], booting[key]...)
		}
		switch chain, err := c.Chain(ctx, key.image, v); {
		case errors.Is(err, errUnreadable), err != nil && ctx.Err() != nil:
			add(unchecked, "may not", err)
		case err != nil:
			add(certain, "cannot", err)
		case chain.Doubt() != "":
			add(likely, "may not", chain.Doubt())
		}
	}
	return Obstacles{sentences(certain), sentences(likely), sentences(unchecked)}
}

// sentences puts the nodes before each reason.
func sentences(nodesByReason map[string][]string) (all []string) {
	for _, reason := range slices.Sorted(maps.Keys(nodesByReason)) {
		all = append(all, fleet.NodeRange(nodesByReason[reason])+" "+reason)
	}
	return all
}
