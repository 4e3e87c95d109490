package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api/access"
)

// A permission is the role that a route requires. The zero value permits nobody.
type permission uint8

const (
	nobody      permission = iota
	anyone                 // even without a certificate
	nodes                  // a node, about itself
	planners               // users who may only plan; the roles of users are in the order of access.Roles
	viewers                // users who may read everything except secrets
	technicians            // users who may operate nodes
	operators              // users who may change the configuration and images
	admins                 // users with all rights
	controllers            // the cluster's controllers
)

// forUsers reports whether p is a role of users.
func (p permission) forUsers() bool { return p >= planners && p <= admins }

// role returns p, which is a role of users.
func (p permission) role() fleet.UserRole { return access.Roles()[p-planners] }

// permissionOf returns the permission of a role of users, and nobody for an unknown one.
func permissionOf(role fleet.UserRole) permission {
	if at := slices.Index(access.Roles(), role); at >= 0 {
		return planners + permission(at)
	}
	return nobody
}

// String returns the name of the role.
func (p permission) String() string {
	switch p {
	case anyone:
		return "anyone"
	case nodes:
		return "node"
	case planners, viewers, technicians, operators, admins:
		return string(p.role())
	case controllers:
		return "controller"
	}
	return "nobody"
}

// An Endpoint is one row of the table of routes: the types of the request and the answer, None without a body, and the role
// that it requires. Server, client and OpenAPI description derive from it.
type Endpoint[Req, Res any] struct {
	method  string
	pattern string // of http.ServeMux, without the method
	allow   permission
	limit   int64 // bytes of body; 0 is maxBody, unlimited is no limit
	reads   readMode
	changes bool     // takes dryRunParam, whyParam and ifParam
	query   []string // its other parameters; see queryParameter
	doc     string   // for OpenAPI

	fromRoot bool // a request from a user's port is refused before its body, which is large or costs time, is read
	readOnly bool // it changes nothing, although its method is not GET

	scoped bool // its handler keeps to Request.Limit, so users who are limited to some nodes may use it
	edits  bool // it changes the configuration, which a locked dashboard may not
	plans  bool // planners may make its dry runs
}

// A readMode selects the state that an endpoint answers from. The zero value is the one that this controller has applied.
type readMode uint8

const consistentRead readMode = 1 // as consistencyParam says

// None is a request or an answer without a body.
type None struct{}

// unlimited is the limit of a body that is a stream.
const unlimited = -1

// maxBody bounds the body of a request: twice the largest log entry, whose encoding is shorter.
const maxBody = 2 * fleet.MaxEntry

// maxNodeList bounds a request that names nodes one by one: rules.MaxNodes names of 63 characters fit.
const maxNodeList = 4 << 20

// A Stream is an answer of bytes that are not held in memory.
type Stream struct{}

// Bytes are a request that is not JSON.
type Bytes []byte

// A route is an endpoint with its handler.
type route struct {
	method, pattern   string
	allow             permission
	limit             int64
	reads             readMode
	changes           bool
	dry               bool // it takes dryRunParam
	scoped, edits     bool
	plans             bool
	query             []string
	doc               string
	request, response reflect.Type
	serve             func(w http.ResponseWriter, r *Request) error // nil until Handle sets it
}

// key returns the method and the pattern, as http.ServeMux takes them.
func (on route) key() string { return on.method + " " + on.pattern }

// needs returns the required role: viewers may make all dry runs, and planners some.
func (on route) needs(dry bool) permission {
	switch {
	case !dry || !on.dry || !on.allow.forUsers():
		return on.allow
	case on.plans:
		return planners
	}
	return viewers
}

// routes returns the table of routes. Each endpoint is declared in the file of its subject.
func (s *Server) routes() []route {
	return []route{
		on(getStatus, s.status),
		on(listProblems, s.listProblems),
		on(listSilences, s.listSilences),
		on(addSilence, s.addSilence),
		on(endSilence, s.endSilence),
		on(listWebhooks, s.listWebhooks),
		on(addWebhook, s.addWebhook),
		on(deleteWebhook, s.deleteWebhook),
		on(testWebhook, s.testWebhook),
		on(getCluster, s.cluster),
		on(rotateKeys, s.rotateKeys),
		on(listNodes, s.listNodes),
		on(getNode, s.node),
		on(listBoots, s.boots),
		on(nodeProvenance, s.provenance),
		on(listNodeNames, s.listNodeNames),
		on(getInventory, s.inventory),
		on(listProvenance, s.listProvenance),
		on(explainNode, s.explain),
		on(discoverNodes, s.discoverNodes),
		on(holdNodes, s.holdNodes),
		on(prefetchImage, s.prefetchImage),
		on(listWipes, s.listWipes),
		on(orderWipe, s.orderWipe),
		on(cancelWipe, s.cancelWipe),
		on(listAttestations, s.listAttestations),
		on(acceptAttestations, s.acceptAttestations),
		on(listTPMCAs, s.listTPMCAs),
		on(setTPMCAs, s.setTPMCAs),
		on(listUnknown, s.unknown),
		on(listProfiles, s.listProfiles),
		on(getProfile, s.profile),
		on(listImages, s.listImages),
		on(getImage, s.image),
		on(getSwarm, s.swarm),
		handle(getRoot, func(w http.ResponseWriter, r *Request) error { return s.serveStream(w, r, s.sendRoot) }),
		registered(s, ImportImage),
		on(promoteImage, s.promoteImage),
		on(copyImage, s.copyImage),
		on(deleteImage, s.deleteImage),
		on(pruneImages, s.pruneImages),
		registered(s, ListOverlays),
		registered(s, GetOverlayFile),
		registered(s, ChangeOverlay),
		registered(s, ChangeOverlays),
		registered(s, CheckOverlays),
		on(setOverlayVersion, s.setOverlayVersion),
		registered(s, GetNodeFiles),
		registered(s, GetAppliedFiles),
		registered(s, RefreshNodes),
		registered(s, DiffNodes),
		registered(s, PeerInspect),
		registered(s, AgentInspection),
		registered(s, PowerNodes),
		on(planPower, s.planPower),
		registered(s, CheckPower),
		registered(s, ReadSensors),
		registered(s, RecordBMCs),
		registered(s, Redact),
		registered(s, ControllerLogs),
		registered(s, PeerControllerLog),
		on(listRollouts, s.listRollouts),
		on(startRollout, s.startRollout),
		on(setRollout, s.setRollout),
		on(promoteRollout, s.promoteRollout),
		on(reportRollout, s.reportRollout),
		on(listOperations, s.listOperations),
		on(startOperation, s.startOperation),
		on(skipNodes, s.skipNodes),
		on(listMaintenance, s.listMaintenance),
		on(listBurnIns, s.listBurnIns),
		registered(s, ReadConsole),
		registered(s, WriteConsole),
		registered(s, ReadLogs),
		registered(s, PeerLogs),
		registered(s, agentLogs),
		registered(s, GetHostFiles),
		registered(s, ListSecrets),
		registered(s, SetSecret),
		registered(s, DeleteSecret),
		on(listPreviousSecrets, s.listPreviousSecrets),
		on(restoreSecret, s.restoreSecret),
		on(forgetSecret, s.forgetSecret),
		on(listNetworks, s.listNetworks),
		on(getNetwork, s.oneNetwork),
		on(getConfig, s.configuration),
		on(patchConfig, s.patchConfig),
		on(fillHardware, s.fillHardware),
		on(copyBaseline, s.copyBaseline),
		on(listHardware, s.listHardware),
		registered(s, RefreshHardware),
		registered(s, AgentParts),
		registered(s, PeerHardware),
		registered(s, PeerRefreshHardware),
		on(listDisks, s.listDisks),
		on(switchDisks, s.switchDisks),
		handle(editConfig, s.editConfig),
		on(rollbackConfig, s.rollback),
		on(planRollback, s.planRollback),
		on(listHistory, s.history),
		on(compareRevisions, s.compare),
		handle(getWatch, s.watch),
		on(listEvents, s.listEvents),
		on(peerEvents, s.sendEvents),
		on(listOffenders, s.listOffenders),
		on(getMetrics, s.metrics),
		on(getNodeMetrics, viewerRoute(s.nodeMetrics)),
		on(listTargets, viewerRoute(s.targets)),
		registered(s, GetBackup),
		on(listControllers, s.listControllers),
		registered(s, AddToken),
		registered(s, JoinController),
		registered(s, TransferLeadership),
		on(removeController, s.removeController),
		on(listUsers, s.listUsers),
		on(addUser, s.addUser),
		on(setUserNodes, s.setUserNodes),
		on(deleteUser, s.deleteUser),
		on(addLink, s.addLink),
		on(logIn, s.logIn),
		on(getSession, s.session),
		on(logOut, s.logOut),
		handle(getOverview, s.overview),
		on(getActivity, s.activity),
		on(listOutliers, s.listOutliers), // after the boot times, whose schema keeps the name Outlier
		on(getTable, s.nodeTable),
		on(listColumns, s.listColumns),
		on(searchNodes, s.searchNodes),
		on(getForm, s.form),
		on(getUsage, s.usage),
		on(planPatch, s.planPatch),
		on(getSSO, s.sso),
		on(setSSO, s.setSSO),
		on(deleteSSO, s.deleteSSO),
		on(revokeSSO, s.revokeSSO),
		on(mapGroup, s.mapGroup),
		on(unmapGroup, s.unmapGroup),
		on(getLoginOffer, s.loginOffer),
		on(beginBrowserLogin, s.beginBrowserLogin),
		on(finishBrowserLogin, s.finishBrowserLogin),
		on(beginDeviceLogin, s.beginDeviceLogin),
		on(finishDeviceLogin, s.finishDeviceLogin),
		on(getKubernetes, s.kubernetes),
		on(setKubernetes, s.setKubernetes),
		on(deleteKubernetes, s.deleteKubernetes),
		on(announceSSH, s.announceSSH),
		on(getOpenAPI, s.openAPI),
		registered(s, PeerHeartbeat),
		registered(s, PeerPropose),
		registered(s, PeerReadIndex),
		registered(s, PeerTransfer),
		registered(s, PeerObserved),
		registered(s, PeerRemembered),
		registered(s, PeerPull),
		registered(s, PeerBlob),
		handle(peerSums, s.sendSums),
		handle(peerRootSums, s.sendRootSums),
		handle(peerMap, s.sendMap),
		registered(s, AgentEnroll),
		on(agentChallenge, s.challenge),
		registered(s, AgentAttest),
		registered(s, AgentRenew),
		registered(s, AgentReenroll),
		registered(s, AgentNext),
		registered(s, AgentReport),
		registered(s, AgentFiles),
		on(agentKubelet, s.joinKubelet),
		on(agentWorker, s.workerStatus),
		handle(agentBlob, s.sendRange),
		handle(agentSums, s.sendSums),
		handle(agentMap, s.sendMap),
	}
}

// CheckRoutes returns an error that names the routes without a handler, and the handlers without a route. A controller
// calls it before Serve, once it has set all its handlers.
func (s *Server) CheckRoutes() error {
	var errs []error
	unlisted := maps.Clone(s.handlers)
	for _, r := range s.routes() {
		if s.handlers[r.key()] == nil {
			errs = append(errs, fmt.Errorf("route %s has no handler; set one with api.Handle", r.key()))
		}
		delete(unlisted, r.key())
	}
	for _, key := range slices.Sorted(maps.Keys(unlisted)) {
		errs = append(errs, fmt.Errorf("the handler of %s has no route; add it to Server.routes", key))
	}
	return errors.Join(errs...)
}

// mux returns the handler of routes. Unknown paths return the same error as routes for users, so that unauthenticated
// clients cannot probe for routes.
func (s *Server) mux(routes []route) http.Handler {
	m := http.NewServeMux()
	for _, r := range routes {
		m.Handle(r.key(), s.guard(r))
	}
	m.Handle("/", s.guard(route{allow: planners, scoped: true, limit: maxBody}))
	return m
}

// on returns the route of an endpoint that h answers, within requestTimeout.
func on[Req, Res any](e Endpoint[Req, Res], h func(context.Context, *Request, Req) (Res, error)) route {
	return handle(e, func(w http.ResponseWriter, r *Request) error {
		return within(w, r, func(ctx context.Context) (any, error) {
			if e.fromRoot && r.level == anyone && r.Remote().Port() >= fleet.FirstUserPort {
				return nil, fmt.Errorf("%w request: agents send it from a port below %d", fleet.ErrInvalid, fleet.FirstUserPort)
			}
			var body Req
			if err := decode(r, &body); err != nil {
				return nil, err
			}
			return h(ctx, r, body)
		})
	})
}

// within answers r with what h returns. The context of h ends after requestTimeout without progress.
func within(w http.ResponseWriter, r *Request, h func(context.Context) (any, error)) error {
	now := time.Now()
	c := http.NewResponseController(w)
	if err := errors.Join(c.SetReadDeadline(now.Add(requestTimeout)), c.SetWriteDeadline(now.Add(2*requestTimeout))); err != nil {
		return fmt.Errorf("set deadlines: %w", err)
	}
	ctx, release := r.withTimeout()
	defer release() // if h panics
	answer, err := h(ctx)
	release()
	if err := cmp.Or(r.lostAccess(), err); err != nil {
		return err
	}
	return writeAnswer(w, answer)
}

// handle returns the route of an endpoint that serve answers, with deadlines of its own.
func handle[Req, Res any](e Endpoint[Req, Res], serve func(http.ResponseWriter, *Request) error) route {
	limit := e.limit
	if limit == 0 {
		limit = maxBody
	}
	return route{
		method: e.method, pattern: e.pattern, allow: e.allow, limit: limit, reads: e.reads, query: e.query, doc: e.doc,
		changes: e.changes, dry: e.changes || slices.Contains(e.query, dryRunParam),
		scoped: e.scoped, edits: e.edits, plans: e.plans,
		request: reflect.TypeFor[Req](), response: reflect.TypeFor[Res](),
		serve: serve,
	}
}

// registered returns the route of an endpoint whose handler the controller sets with Handle.
func registered[Req, Res any](s *Server, e Endpoint[Req, Res]) route {
	return handle(e, s.handlers[e.method+" "+e.pattern])
}

// Handle makes h answer the requests to an endpoint that the controller serves itself. Call it before Serve.
func Handle[Req, Res any](s *Server, e Endpoint[Req, Res], h func(context.Context, *Request, Req) (Res, error)) {
	s.handlers[e.method+" "+e.pattern] = on(e, h).serve
}

// HandleStream makes h write the answers of an endpoint whose answer is a stream. Call it before Serve.
func HandleStream(s *Server, e Endpoint[None, Stream], h func(context.Context, *Request, *StreamWriter) error) {
	s.handlers[e.method+" "+e.pattern] = func(w http.ResponseWriter, r *Request) error { return s.serveStream(w, r, h) }
}

// HandleProgress makes h answer the requests to an endpoint whose answer is lines of progress. h calls progress from one
// goroutine at a time, until it returns; progress never blocks for long. Call it before Serve.
func HandleProgress[Req, Res any](s *Server, e Endpoint[Req, ProgressLine[Res]], h func(ctx context.Context, body Req, progress func(Progress)) (Res, error)) {
	slots := make(chan struct{}, maxLongRequests)
	s.handlers[e.method+" "+e.pattern] = func(w http.ResponseWriter, r *Request) error {
		select {
		case slots <- struct{}{}:
			defer func() { <-slots }()
		default:
			return fmt.Errorf("%w: %d such requests are being served; wait for one to end", fleet.ErrUnavailable, maxLongRequests)
		}
		return serveProgress(s, w, r, h)
	}
}
