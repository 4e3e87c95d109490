package precheck

import (
	"context"
	"fmt"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rules"
	"github.com/samara-hpc/samara/internal/image/secureboot"
	"github.com/samara-hpc/samara/internal/lib/patience"
)

// secureBootMoves returns the nodes of a change that boot something new under Secure Boot.
func (c Checker) secureBootMoves(change rules.Change) []secureboot.Move {
	if c.Chains == nil {
		return nil
	}
	return secureboot.Change{
		Before: change.Before, After: change.After, Nodes: change.Nodes, Boots: c.Boots, All: c.reboots,
	}.Moves()
}

func sentences(obstacles ...[]secureboot.Obstacle) (all []string) {
	for _, o := range slices.Concat(obstacles...) {
		all = append(all, o.String())
	}
	return all
}

// checkSecureBoot warns of the nodes that cannot boot under Secure Boot after a change. It refuses loaders that revoke
// themselves, unless the change only restores what was stored.
func (c Checker) checkSecureBoot(ctx context.Context, change rules.Change) ([]string, error) {
	o := c.Chains.Obstacles(ctx, c.secureBootMoves(change))
	if len(o.SelfRevoked) > 0 && !c.Restores {
		return nil, fmt.Errorf("%w change: %s", fleet.ErrInvalid, o.SelfRevoked[0])
	}
	lost := c.lostShimWarnings(change.Before, change.After, change.Nodes)
	return append(sentences(o.SelfRevoked, o.Missing, o.Likely, o.Unchecked), lost...), nil
}

// warnOfSecureBoot is checkSecureBoot for a change that is already made. It refuses nothing.
func (c Checker) warnOfSecureBoot(ctx context.Context, change rules.Change) ([]string, error) {
	c.Restores = true
	return run(ctx, change, c.checkSecureBoot, c.warnOfModules)
}

// warnOfModules warns of modules that the kernels of nodes may refuse after a change. It takes as long as it needs.
func (c Checker) warnOfModules(ctx context.Context, change rules.Change) (warnings []string, _ error) {
	moves := c.secureBootMoves(change)
	if len(moves) == 0 {
		return nil, nil
	}
	defer patience.Step(ctx, "check the signatures of modules")()
	untrusted, err := c.Chains.UntrustedModules(ctx, moves)
	warnings = sentences(untrusted)
	if err != nil {
		warnings = append(warnings, err.Error())
	}
	return warnings, nil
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
	o := c.Chains.Obstacles(ctx, c.secureBootMoves(change))
	if certain := sentences(o.SelfRevoked, o.Missing); len(certain) > 0 {
		return nil, fmt.Errorf("%w rollout: %s", fleet.ErrInvalid, certain[0])
	}
	if len(o.Unchecked) > 0 {
		return nil, fmt.Errorf("%w: the loaders for the rollout are not checked, so try again: %s",
			fleet.ErrUnavailable, o.Unchecked[0])
	}
	return sentences(o.Likely), nil
}
