package crowd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/test/lab"
)

// rememberedBoots is how many boots of a node controllers keep.
const rememberedBoots = 4

// Disagreements compares what controllers show with each other and with what the nodes have done. It returns a
// description by the name of each node for which they differ. No node may be booting or unhealthy meanwhile.
//
// A node that is on must be ready with its image, and one that is off must be silent. Its timeline must have one record
// for each boot, and the same phases on all controllers. The times of phases are not compared.
func (c *Crowd) Disagreements(ctx context.Context, controllers ...*lab.Controller) (map[string]string, error) {
	found := map[string]string{}
	var first map[string]record
	for _, one := range controllers {
		records, err := c.recordsOf(ctx, one)
		if err != nil {
			return nil, fmt.Errorf("ask %s: %w", one.Host.ID, err)
		}
		if first == nil {
			first = records
		}
		for _, n := range c.Nodes {
			r, truth := records[n.Name], n.Status()
			if !r.matches(truth) {
				found[n.Name] = fmt.Sprintf("%s shows %s, but the node has done %+v", one.Host.ID, r, truth)
			} else if other := first[n.Name]; r.String() != other.String() {
				found[n.Name] = fmt.Sprintf("%s shows %s, but %s shows %s", one.Host.ID, r, controllers[0].Host.ID, other)
			}
		}
	}
	return found, nil
}

// A record is what one controller shows of a node.
type record struct {
	state, label string
	running      fleet.ImageRef
	ids          []string // of its boots, the newest first; "" for one without a report
	phases       []string // of each of those
}

func (c *Crowd) recordsOf(ctx context.Context, controller *lab.Controller) (map[string]record, error) {
	client := controller.Client()
	defer client.Close()
	views, err := client.Nodes(ctx)
	if err != nil {
		return nil, err
	}
	records := map[string]record{}
	for _, v := range views {
		boots, err := api.ListBoots.Get(ctx, client, v.Name)
		if err != nil {
			return nil, err
		}
		r := record{state: v.State, label: v.Label(), running: v.Running}
		for _, b := range boots {
			var phases []string
			for _, e := range b.Phases {
				phases = append(phases, string(e.Phase))
			}
			r.ids, r.phases = append(r.ids, b.ID), append(r.phases, strings.Join(phases, " "))
		}
		records[v.Name] = r
	}
	return records, nil
}

// String returns all that controllers must agree on.
func (r record) String() string {
	return fmt.Sprintf("%s with %q, and the boots %q with the phases %q", r.label, r.running, r.ids, r.phases)
}

// matches reports whether r is true of a node that has booted.
func (r record) matches(truth Status) bool {
	ids := r.ids
	if truth.Retries > 0 { // each retry of its firmware may be a boot without a report
		ids = slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return id == "" })
	}
	if len(ids) != min(truth.Boots, rememberedBoots) || slices.Index(ids, truth.BootID) != 0 {
		return false
	}
	if truth.Off {
		return r.state == nodestate.StateSilent
	}
	return r.state == nodestate.StateReady && r.running == truth.Image
}
