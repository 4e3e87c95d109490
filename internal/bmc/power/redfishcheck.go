package power

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/samara-hpc/samara/internal/bmc/console"
	"github.com/samara-hpc/samara/internal/bmc/redfish"
)

// check implements checker. It chooses as the actions and the console do.
func (r *redfishBMC) check(ctx context.Context, c *Check) error {
	manager, _ := r.Manager(ctx) // only to name it
	model := withPrefix(cmp.Or(r.Service().Vendor, r.System.Manufacturer), manager.Model)
	c.BMC = model + " " + strings.TrimPrefix(manager.FirmwareVersion, manager.Model)
	c.System, c.Reason = r.System.ID(), r.Reason
	if r.SessionsTaken {
		c.Warnings = append(c.Warnings, "all sessions of its BMC are taken, so each request has the password; "+
			"end the sessions of other programs in the BMC")
	}
	r.checkActions(ctx, c)
	if !r.Machine.BootsLocally {
		r.checkBoot(ctx, c)
	}
	if route, err := console.FindRoute(ctx, r.Session); err != nil {
		c.Problems = append(c.Problems, err.Error())
	} else {
		c.Console = route.String()
	}
	if err := r.CheckNamedSystem(ctx); err != nil {
		return err
	}
	if r.WithMAC(ctx, []*redfish.System{r.System}) != nil {
		return nil
	}
	if err := r.CheckInterfaces(ctx); err != nil {
		return err
	}
	c.Warnings = append(c.Warnings, cmp.Or(warningOf(r.Machine, r.IdentityErr),
		"its BMC shows no MAC address of the node, so a wrong --bmc-address is not noticed"))
	return ctx.Err()
}

// withPrefix returns a model after the name of its maker, which it may have already.
func withPrefix(maker, model string) string { return maker + " " + strings.TrimPrefix(model, maker) }

func (r *redfishBMC) checkActions(ctx context.Context, c *Check) {
	if r.System.Actions.Reset.Target == "" {
		c.Problems = append(c.Problems, r.errNoReset().Error())
		return
	}
	allowed := r.resetTypes(ctx)
	if len(allowed) == 0 {
		c.Warnings = append(c.Warnings, "its BMC does not list its reset types; the usual ones are sent")
	}
	c.Actions = map[Action]string{}
	on, _ := allowed.choose(On)
	for _, a := range []Action{On, Off, Soft, Cycle, Reset} {
		resetType, ok := allowed.choose(a)
		if !ok {
			c.Problems = append(c.Problems, fmt.Sprintf("its BMC does not allow %s, which %q needs; update its firmware, "+
				"or use IPMI: samara node set %s --bmc-driver lanplus", resetType, a, r.Machine.Node))
			continue
		}
		c.Actions[a] = strings.Replace(resetType, offThenOn, "ForceOff, then "+on, 1)
	}
	if c.Actions[Cycle] == "ForceRestart" {
		c.Warnings = append(c.Warnings, `"cycle" does not cut the power: its BMC allows neither PowerCycle nor ForceOff`)
	}
}

func (r *redfishBMC) checkBoot(ctx context.Context, c *Check) {
	overrides := r.overrides(ctx)
	if len(overrides) == 0 || r.System.Boot.Target == nil && overrides[0].at == r.System.Link {
		c.Warnings = append(c.Warnings, "its BMC offers no boot from the network; put the network first in the boot order")
		return
	}
	o := overrides[0]
	c.Boot = o.Target + " once"
	if o.Mode != "" {
		c.Boot += ", " + o.Mode
	}
	if o.Path+o.Next != "" {
		c.Boot += ", PXE over IPv6"
	}
	if o.URL != "" {
		c.Boot += ", from " + o.URL
	} else if r.Machine.BootURL != "" {
		c.Warnings = append(c.Warnings, "its BMC cannot set the URL of UEFI HTTP boot; "+
			"the DHCP server of its network must name the loader for PXE")
	}
	if o.at != r.System.Link {
		c.Boot += ", in the settings object"
	}
}
