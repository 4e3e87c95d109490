package precheck

import (
	"context"
	"fmt"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rules"
	"github.com/samara-hpc/samara/internal/image/secureboot"
)

func (c Checker) secureBootObstacles(ctx context.Context, change rules.Change) secureboot.Obstacles {
	if c.Chains == nil {
		return secureboot.Obstacles{}
	}
	return c.Chains.Obstacles(ctx, change.Before, change.After, change.Nodes, c.Disks.Ran)
}

// checkSecureBoot warns of the nodes that cannot boot under Secure Boot after a change.
func (c Checker) checkSecureBoot(ctx context.Context, change rules.Change) ([]string, error) {
	o := c.secureBootObstacles(ctx, change)
	lost := c.lostShimWarnings(change.Before, change.After, change.Nodes)
	return slices.Concat(o.Certain, o.Likely, o.Unchecked, lost), nil
}

// RefusesIPXE is what happens to a machine that enforces Secure Boot, if its node lacks the setting.
const RefusesIPXE = "last ran with Secure Boot on, which refuses an unsigned iPXE; " +
	"without secure_boot, switch Secure Boot off in the firmware's setup before the next boot"

// lostShimWarnings names those of some nodes that lose the setting secure_boot, although their machines need it.
func (c Checker) lostShimWarnings(before, after fleet.State, nodes []string) []string {
	stranded := slices.DeleteFunc(slices.Clone(nodes), func(name string) bool {
		was, _ := before.Node(name)
		is, exists := after.Node(name)
		return !exists || !before.UsesSecureBoot(was) || after.UsesSecureBoot(is) ||
			c.Present(name).SecureBoot != fleet.SecureBootOn
	})
	if len(stranded) == 0 {
		return nil
	}
	return []string{fleet.NodeRange(stranded) + " " + RefusesIPXE}
}

// proveLoaders refuses a rollout to an image without loaders. Its canaries would not find that: kexec and soft reboots
// need no loaders, so the nodes would fail together at the next power cut.
func (c Checker) proveLoaders(ctx context.Context, change rules.Change) (warnings []string, err error) {
	o := c.secureBootObstacles(ctx, change)
	if len(o.Certain) > 0 {
		return nil, fmt.Errorf("%w rollout: %s", fleet.ErrInvalid, o.Certain[0])
	}
	if len(o.Unchecked) > 0 {
		return nil, fmt.Errorf("%w: the loaders for the rollout are not checked, so try again: %s",
			fleet.ErrUnavailable, o.Unchecked[0])
	}
	return o.Likely, nil
}
