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
	Certain []string // there are no loaders for their image
	Likely  []string // see Chain.Doubt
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
			key := cacheKey{image, v.Root.Digest, v.Kernel.Digest}
			versions[key], booting[key] = v, append(booting[key], name)
		}
	}
	certain, likely := map[string][]string{}, map[string][]string{}
	for key, v := range versions {
		chain, err := c.Chain(ctx, key.image, v)
		if err != nil {
			reason := fmt.Sprintf("cannot boot %s:%d with secure_boot: %v", key.image, v.Number, err)
			certain[reason] = append(certain[reason], booting[key]...)
		} else if doubt := chain.Doubt(); doubt != "" {
			reason := fmt.Sprintf("may not boot %s:%d with secure_boot: %s", key.image, v.Number, doubt)
			likely[reason] = append(likely[reason], booting[key]...)
		}
	}
	return Obstacles{sentences(certain), sentences(likely)}
}

// sentences puts the nodes before each reason.
func sentences(nodesByReason map[string][]string) (all []string) {
	for _, reason := range slices.Sorted(maps.Keys(nodesByReason)) {
		all = append(all, fleet.NodeRange(nodesByReason[reason])+" "+reason)
	}
	return all
}

// Lacks returns why this controller has no loaders for an image version. It returns nil if it has them, and if it
// cannot tell because ctx has ended or the image cannot be read.
func (c *Cache) Lacks(ctx context.Context, state fleet.State, image fleet.ImageRef) error {
	_, v, err := state.ImageVersion(image)
	if err != nil {
		return nil
	}
	if _, err = c.Chain(ctx, image.Name, v); errors.Is(err, errUnreadable) || errors.Is(err, ctx.Err()) {
		return nil
	}
	return err
}
