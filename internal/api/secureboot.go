package api

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rules"
	"github.com/samara-hpc/samara/internal/image/secureboot"
)

func (s *Server) secureBootObstacles(
	ctx context.Context, before, after fleet.State, nodes []string,
) secureboot.Obstacles {
	if s.Chains == nil {
		return secureboot.Obstacles{}
	}
	return s.Chains.Obstacles(ctx, before, after, nodes, s.Journal.LastImage)
}

// secureBootWarnings returns why some nodes cannot boot under Secure Boot after a change.
func (s *Server) secureBootWarnings(ctx context.Context, before, after fleet.State, nodes []string) []string {
	o := s.secureBootObstacles(ctx, before, after, nodes)
	return slices.Concat(o.Certain, o.Likely, o.Unchecked, s.lostShimWarnings(before, after, nodes))
}

// refusesIPXE is what happens to a machine that enforces Secure Boot, if its node lacks the setting.
const refusesIPXE = "last ran with Secure Boot on, which refuses an unsigned iPXE; " +
	"without secure_boot, switch Secure Boot off in the firmware's setup before the next boot"

// lostShimWarnings names those of some nodes that lose the setting secure_boot, although their machines need it.
func (s *Server) lostShimWarnings(before, after fleet.State, nodes []string) []string {
	stranded := slices.DeleteFunc(slices.Clone(nodes), func(name string) bool {
		was, _ := before.Node(name)
		is, exists := after.Node(name)
		return !exists || !before.UsesSecureBoot(was) || after.UsesSecureBoot(is) ||
			s.Journal.Present(name).SecureBoot != fleet.SecureBootOn
	})
	if len(stranded) == 0 {
		return nil
	}
	return []string{fleet.NodeRange(stranded) + " " + refusesIPXE}
}

// proveLoaders refuses a rollout to an image without loaders. Its canaries would not find that: kexec and soft reboots
// need no loaders, so the nodes would fail together at the next power cut.
func (s *Server) proveLoaders(ctx context.Context, c rules.Change) (warnings []string, err error) {
	o := s.secureBootObstacles(ctx, c.Before, c.After, c.Nodes)
	if len(o.Certain) > 0 {
		return nil, fmt.Errorf("%w rollout: %s", fleet.ErrInvalid, o.Certain[0])
	}
	if len(o.Unchecked) > 0 {
		return nil, fmt.Errorf("%w: the loaders for the rollout are not checked, so try again: %s",
			fleet.ErrUnavailable, o.Unchecked[0])
	}
	return o.Likely, nil
}

// loadersWait bounds how long a check of the cluster waits for the disk to find loaders.
const loadersWait = 2 * time.Second

// missingLoaders returns why this controller has no loaders for some of the images that nodes boot with secure_boot.
func (s *Server) missingLoaders(state fleet.State, images map[fleet.ImageRef][]string) map[fleet.ImageRef]error {
	if s.Chains == nil || len(images) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), loadersWait)
	defer cancel()
	missing := map[fleet.ImageRef]error{}
	for image := range images {
		_, v, err := state.ImageVersion(image)
		if err != nil {
			continue // that is a problem of its own
		}
		if err := s.Chains.Lacks(ctx, image.Name, v); err != nil {
			missing[image] = err
		}
	}
	return missing
}
