package api

import (
	"context"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/pkgdb"
	"github.com/samara-hpc/samara/internal/monitor"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/node/packages"
	"github.com/samara-hpc/samara/internal/swarm/replication"
)

var (
	surveyPackages = Endpoint[None, packages.Survey]{route: "GET /v1/packages", allow: viewers, scoped: true,
		reads: consistentRead, query: []Parameter{packageParam, minimumParam, selectParam},
		doc: "The versions of packages that nodes run now, and would run after a reboot, by the lists of their images."}

	packageParam = textParameter("package", "names of packages, separated by commas; NAME=VERSION has its own minimum")
	minimumParam = textParameter("min", "the lowest good version of the packages")
)

// A PackageHandler serves which versions of packages nodes have.
type PackageHandler struct {
	View     *monitor.View
	OpenRoot func(fleet.Digest) (replication.BlobReader, error) // see ImageHandler

	lists pkgdb.Cache
}

// Routes implements Handler.
func (h *PackageHandler) Routes() []Route { return []Route{surveyPackages.Bind(h.survey)} }

func (h *PackageHandler) survey(_ context.Context, r *Request, _ None) (packages.Survey, error) {
	names, err := r.selectedOrOwn()
	if err != nil {
		return packages.Survey{}, err
	}
	if _, err := r.nodesNamed(names); err != nil {
		return packages.Survey{}, err
	}
	list := func(root fleet.Digest) ([]pkgdb.Package, error) {
		return h.lists.List(root, func() (pkgdb.Blob, error) { return h.OpenRoot(root) })
	}
	c := packages.Cluster{State: r.State, Now: r.now(), Present: h.View.Present, Ran: h.View.LastImage, List: list}
	return c.Survey(r.Param(packageParam), r.Param(minimumParam), nodestate.Resolve(r.State, names))
}

// Packages returns the versions of some packages on the nodes of a selection, or on all nodes if that is "".
func (c *Client) Packages(ctx context.Context, names, minimum, selection string) (packages.Survey, error) {
	return surveyPackages.Query(ctx, c, params{packageParam: names, minimumParam: minimum, selectParam: selection}.query())
}
