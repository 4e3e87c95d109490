package api

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api/access"
	"github.com/samara-hpc/samara/internal/monitor"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/swarm/replication"
	"github.com/samara-hpc/samara/internal/swarm/tracker"
)

var (
	getStatus = Endpoint[None, Status]{route: "GET /v1/status", allow: viewers, scoped: true,
		doc: "Status of the controller that answers, and of the cluster as it sees it."}
	GetActivity = Endpoint[None, Activity]{route: "GET /v1/activity", allow: viewers, scoped: true,
		doc: "The status, the rollouts that have not ended, and the largest downloads, all of one revision. " +
			"It needs no quorum."}
)

// A StatusHandler serves the status and the activity of the cluster.
type StatusHandler struct {
	View        *monitor.View
	Swarms      Swarms
	Controllers func() []ControllerView
	// Own returns what the controller knows of itself. The handler sets the other fields.
	Own func() Status
}

// Routes implements Handler.
func (h StatusHandler) Routes() []Route {
	return []Route{getStatus.Bind(h.status), GetActivity.Bind(h.activity)}
}

// A Status is how a controller and its cluster are.
type Status struct {
	Cluster  string              `json:"cluster"`
	ID       string              `json:"id"` // of the controller that answers
	Version  string              `json:"version"`
	Role     string              `json:"role"`   // in the Raft group: leader, follower, candidate; suspended while the disk cannot be written
	Leader   string              `json:"leader"` // the leading controller's id; "" if none is known
	Quorum   bool                `json:"quorum"` // whether changes can be committed
	Revision fleet.Revision      `json:"revision"`
	Uptime   time.Duration       `json:"uptime_ns"`
	Nodes    map[string]int      `json:"nodes"`    // how many nodes are in each state; see NodeView.State
	Silent   []string            `json:"silent"`   // nodes that were up and stopped reporting, for any cause
	Outdated []string            `json:"outdated"` // nodes that must boot to get their new image version, or new files of system overlays
	Images   int                 `json:"images"`   // image versions
	Members  int                 `json:"members"`  // controllers that gossip sees alive, this one included
	Blobs    BlobUsage           `json:"blobs"`
	Disk     DiskUsage           `json:"disk"`
	Boot     BootServices        `json:"boot"`
	Seeding  replication.Seeding `json:"seeding"`
	Problems []Problem           `json:"problems"` // empty if all is well

	Controllers []ControllerView `json:"controllers"`  // by id, as the one that answers sees them
	Voters      int              `json:"voters"`       // controllers that have a vote
	HA          string           `json:"ha,omitempty"` // why the cluster does not outlive a controller; "" if it does
	Format      int              `json:"format"`       // of the log: what every controller is known to understand

	OverlayVersion int `json:"overlay_version,omitempty"` // see fleet.OverlayVersion
	// CheckingFiles means that the files of nodes are still being checked after a change: Problems may lack some.
	CheckingFiles bool `json:"checking_files,omitempty"`

	Degraded []string       `json:"degraded"` // nodes that run, and lack a mount or an interface or have a failed unit
	Silenced []Problem      `json:"silenced"` // problems that a silence keeps out of Problems
	Votes    problem.Quorum `json:"votes"`

	// DisksOff are the nodes with disk settings or a root mode that are not applied, since disks are off.
	DisksOff []string `json:"disks_off,omitempty"`

	// BMCWriteOff are the nodes whose bmc.write is not applied, since the cluster's bmc_write is off.
	BMCWriteOff []string `json:"bmc_write_off,omitempty"`

	RebootPending nodestate.PendingReboots `json:"reboot_pending,omitzero"` // they include the nodes of Outdated

	// Labels counts the nodes by the word that tables show: one of nodestate.Labels, such as off or dead, or a state.
	Labels   map[string]int `json:"labels,omitempty"`
	Flapping []string       `json:"flapping,omitempty"` // nodes that keep rebooting without an order

	// Services counts the nodes of each label that are waiting, draining, drained or off: see NodeView.Service.
	Services map[string]map[string]int `json:"services,omitempty"`

	// ProbesBlocked are the running nodes whose death would be noticed only after five minutes.
	ProbesBlocked []string `json:"probes_blocked,omitempty"`

	// Stop is set from the beginning of samara cluster stop until its abort or samara cluster start.
	Stop *ClusterStop `json:"stop,omitempty"`
}

// A ClusterStop is the stop of a cluster.
type ClusterStop struct {
	Operation string    `json:"operation"`
	Done      bool      `json:"done"` // otherwise the cluster is still stopping
	Author    string    `json:"author"`
	Since     time.Time `json:"since"`
	Reason    string    `json:"reason"`
}

// NodesByLabel returns Labels, or Nodes if a controller of an earlier release has answered.
func (s Status) NodesByLabel() map[string]int {
	if s.Labels == nil {
		return s.Nodes
	}
	return s.Labels
}

// BlobUsage is what the controller's blob store holds.
type BlobUsage struct {
	Count int   `json:"count"`
	Bytes int64 `json:"bytes"`
}

// DiskUsage is the file system of the controller's blob store, in bytes.
type DiskUsage struct {
	Free int64 `json:"free"` // to an unprivileged process
	Size int64 `json:"size"`
}

// BootServices counts what machines that boot asked of this controller since it started.
type BootServices struct {
	Requests  uint64 `json:"requests"`  // DHCP datagrams
	Answers   uint64 `json:"answers"`   // DHCP replies
	Malformed uint64 `json:"malformed"` // DHCP datagrams that were no requests, and were dropped
	Unknown   uint64 `json:"unknown"`   // DHCP requests of machines that no node claims
	Dropped   uint64 `json:"dropped"`   // DHCP requests over the limits, of one machine or of all
	TFTP      uint64 `json:"tftp"`      // files sent
	HTTP      uint64 `json:"http"`      // requests

	HTTPFailed  uint64 `json:"http_failed"`  // of those, answered with an error or cut off by one
	Waiting     uint64 `json:"waiting"`      // machines in the queue for boot files now
	CachedFiles uint64 `json:"cached_files"` // kernels and initramfs in memory now
	CachedBytes uint64 `json:"cached_bytes"` // of those
}

func (h StatusHandler) status(ctx context.Context, r *Request, _ None) (Status, error) {
	st := h.statusOf(ctx, r.State, r.Limit, r.may(operators))
	st.Problems, st.Silenced = r.withRights(st.Problems), r.withRights(st.Silenced)
	return st, nil
}

// statusOf returns the status of the nodes of a limit. With secrets, the reasons of problems may reveal some.
func (h StatusHandler) statusOf(ctx context.Context, state fleet.State, limit access.Limit, secrets bool) Status {
	found := h.View.Problems(ctx, state)
	nodes, survey := found.Facts.Nodes, found.Facts.Survey
	if !limit.IsAll() {
		nodes = found.Nodes.Sum(limit.Nodes(state))
	}
	st := h.Own()
	if c, ok := state.Cluster(); ok {
		st.Cluster = c.Name
	}
	st.Revision, st.Format, st.OverlayVersion = state.Revision(), state.Format(), state.OverlayVersion()
	st.Nodes, st.Silent, st.Degraded, st.Outdated = nodes.States, nodes.Silent, nodes.Degraded, nodes.Outdated
	st.RebootPending, st.Labels, st.ProbesBlocked = nodes.RebootPending, nodes.Labels, nodes.ProbesBlocked
	st.Services = nodes.Services
	for _, c := range nodes.Conditions[nodestate.Flapping] {
		st.Flapping = append(st.Flapping, c.Node)
	}
	if stop, stopped := state.Stopped(); stopped {
		st.Stop = &ClusterStop{stop.Name, stop.State == fleet.RolloutDone, stop.Author, stop.Started, stop.Why}
	}
	stored := survey.Stored
	st.DisksOff, st.BMCWriteOff = limit.Keep(state, stored.DisksOff), limit.Keep(state, stored.BMCWriteOff)
	st.Images = 0
	for i := range state.Images() {
		st.Images += len(i.Versions)
	}
	q := problem.Query{Secrets: secrets, Among: limit.Set(state)}
	st.Problems, st.CheckingFiles = found.Problems(q), !survey.Current
	q.Silenced = true
	st.Silenced = found.Problems(q)
	st.Controllers = h.Controllers()
	st.Votes = QuorumOf(st.Controllers)
	st.Voters, st.HA = availability(st.Controllers)
	return st
}

// QuorumOf counts controllers.
func QuorumOf(all []ControllerView) (q problem.Quorum) {
	for _, c := range all {
		q.Add(c.IsVoter(), c.Alive, c.Suspended)
	}
	return q
}

// availability returns the number of voters, and why the cluster does not tolerate the loss of another one; "" if it does.
func availability(all []ControllerView) (voters int, why string) {
	q := QuorumOf(all)
	voters, unhealthy := q.Voters, q.Voters-q.Healthy
	spare, waiting := (voters-1)/2, len(all)-voters
	const still = "known nodes still boot from any controller that is left"
	switch {
	case voters == 0:
		return 0, ""
	case unhealthy > spare:
		return voters, fmt.Sprintf("%s, %d of %d votes left: nothing can be changed; %s",
			unhealthyVoters(all), q.Healthy, voters, still)
	case voters == 1:
		why = "one controller alone: while it is down nothing can be changed and no machine boots"
	case voters == 2:
		why = "two controllers are not high availability: if either is down nothing can be changed; " + still
	case unhealthy == spare:
		return voters, fmt.Sprintf("%s: if one more of %d goes down nothing can be changed; %s",
			unhealthyVoters(all), voters, still)
	default:
		return voters, ""
	}
	if waiting > 0 {
		return voters, why + fmt.Sprintf("; %d more will have a vote once caught up", waiting)
	}
	return voters, why + "; samara controller token lets another join, and three outlive the loss of any one"
}

// unhealthyVoters says which voters cannot vote now, as in "a is down and b is suspended".
func unhealthyVoters(all []ControllerView) string {
	var down, suspended, parts []string
	for _, c := range all {
		switch {
		case !c.IsVoter():
		case !c.Alive:
			down = append(down, c.ID)
		case c.Suspended:
			suspended = append(suspended, c.ID)
		}
	}
	if down != nil {
		parts = append(parts, isAre(down)+" down")
	}
	if suspended != nil {
		parts = append(parts, isAre(suspended)+" suspended")
	}
	return strings.Join(parts, " and ")
}

// isAre joins names with the verb that fits them.
func isAre(names []string) string {
	verb := " is"
	if len(names) > 1 {
		verb = " are"
	}
	return strings.Join(names, ", ") + verb
}

// An Activity is what the cluster does now. It has the rollouts and downloads of the overview, in full.
type Activity struct {
	Status   Status              `json:"status"`
	Rollouts []RolloutView       `json:"rollouts"` // that have not ended, the latest first
	Swarms   []tracker.SwarmView `json:"swarms"`   // of the image versions that most nodes download

	Operations []RolloutView `json:"operations,omitempty"` // the others that have not ended, the latest first
}

func (h StatusHandler) activity(ctx context.Context, r *Request, _ None) (Activity, error) {
	a := Activity{Status: h.statusOf(ctx, r.State, r.Limit, r.may(operators)), Rollouts: []RolloutView{}}
	cluster, own := h.View.Operations(r.State), r.Limit.Set(r.State)
	for _, v := range viewsAmong(cluster.UnfinishedViews(), own) {
		a.Rollouts = append(a.Rollouts, described(v))
	}
	for _, v := range viewsAmong(cluster.OtherViews(), own) {
		a.Operations = append(a.Operations, described(v))
	}
	if !r.Limit.IsAll() { // a swarm names its slowest nodes
		return a, nil
	}
	for _, v := range activeSwarms(h.Swarms, cluster) {
		a.Swarms = append(a.Swarms, filledSwarm(v))
	}
	return a, nil
}

// Status returns how the controller that answers and its cluster are.
func (c *Client) Status(ctx context.Context) (Status, error) { return getStatus.Get(ctx, c) }
