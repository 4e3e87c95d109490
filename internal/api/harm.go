package api

import (
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/harm"
)

var acceptParam = listParameter("accept",
	"a harm that the request may cause: its id, or its kind for all objects of the request")

// refuseHarms returns an error that wraps fleet.ErrHarm, unless r accepts all of the harms. A dry run is never refused
// for a harm: its answer lists them.
func (r *Request) refuseHarms(harms ...fleet.Harm) error {
	refused, _ := harm.Split(r.Accepts.Check(harms...))
	if r.DryRun || len(refused) == 0 {
		return nil
	}
	var query []string
	for _, kind := range harm.KindsOf(refused) {
		query = append(query, acceptParam.Name+"="+string(kind))
	}
	return fmt.Errorf("%w; nothing was changed; to accept that, repeat the request with %s",
		fleet.Harms(refused), strings.Join(query, "&"))
}

// withAccepted returns a query to an endpoint with the harms that c accepts, if the endpoint can cause any.
func (c *Client) withAccepted(e endpoint, query url.Values) url.Values {
	if len(c.Accepts) > 0 && (e.changes || slices.Contains(e.query, acceptParam)) {
		query[acceptParam.Name] = c.Accepts
	}
	return query
}
