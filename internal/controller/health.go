package controller

import (
	"encoding/json"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/boot/netboot"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/memo"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/internal/monitor/serverprobe"
	"github.com/samara-hpc/samara/internal/node/prober"
	"github.com/samara-hpc/samara/internal/node/scheduler"
	"github.com/samara-hpc/samara/mesh"
	"github.com/samara-hpc/samara/raftstore"
	"github.com/samara-hpc/samara/seeder/origin"
)

// health reports the status of this controller.
type health struct {
	*services
	started    time.Time
	servers    func() serverprobe.Report
	probes     *prober.Prober
	slurm      scheduler.SlurmAccess
	neighbours [2]memo.Last[string, int] // for IPv4 and IPv6
}

// Status returns the status of this controller.
func (h *health) Status() api.Status {
	views, _ := h.members.inspect()
	s := api.Status{
		ID:      h.self.ID,
		Version: h.Version,
		Role:    h.store.Status().Role,
		Leader:  h.leader(views),
		Uptime:  time.Since(h.started),
		Members: countAlive(h.gossip.Members()),
		Boot:    bootServices(h.boot.Counters()),
		Seeding: h.blobs.Seeding(),
		Disk:    h.disk(),
	}
	s.Quorum = s.Leader != ""
	if list, err := h.blobStore.List(); err == nil {
		for _, b := range list {
			s.Blobs.Count++
			s.Blobs.Bytes += b.Size
		}
	}
	return s
}

// leader returns the id of the controller to which this one forwards changes; "" if it knows none.
func (h *health) leader(all []api.ControllerView) string {
	raft := h.store.Status()
	for _, c := range all {
		if raft.Role == raftstore.RoleSuspended && c.Role == api.RoleLeader && c.Alive {
			return c.ID
		}
	}
	return raft.Leader
}

// isCutOff reports whether this controller sees neither a leader nor a majority of the controllers.
func (h *health) isCutOff() bool {
	if h.store.Status().Leader != "" {
		return false
	}
	views, all := h.members.inspect()
	return problem.IsCutOff(h.leader(views), all)
}

// Facts returns what the checks of problems need to know about this controller and the others.
func (h *health) Facts() (problem.Self, []problem.Controller) {
	views, all := h.members.inspect()
	state := h.store.State()
	self := problem.Self{
		ID:         h.self.ID,
		Leader:     h.leader(views),
		BlobDir:    h.blobStore.Dir(),
		NoImports:  h.blobStore.CheckSpace(),
		Images:     h.blobs.Faults(),
		DNSPorts:   h.dns.Failures(),
		Neighbours: h.neighbourTables(state),
		Probes:     h.probes.Unsent(),
		Starting:   time.Since(h.started) < fleet.ReportsWithin,
		Servers:    h.servers(),
		Kubernetes: h.kube.Health(),
	}
	if cluster, ok := state.Cluster(); ok {
		self.Authority = h.keys.check(cluster)
	}
	self.Unreachable = h.addresses.Unreachable(h.peers.live())
	self.Addresses, self.Ports = h.addresses.Own()
	return self, all
}

// controllerAddresses returns where nodes reach each controller, by its id. It does no I/O: the leader waits for it.
func (h *health) controllerAddresses() map[string]fleet.Addresses {
	addresses := map[string]fleet.Addresses{}
	cluster, _ := h.state().Cluster()
	for _, c := range cluster.Controllers {
		addresses[c.ID] = h.addresses.Addresses(c.ID)
	}
	return addresses
}

// disk returns the usage of the file system with the controller's directory.
func (h *health) disk() api.DiskUsage {
	var fs unix.Statfs_t
	if err := unix.Statfs(h.blobStore.Dir(), &fs); err != nil {
		return api.DiskUsage{}
	}
	return api.DiskUsage{Free: int64(fs.Bavail) * fs.Bsize, Size: int64(fs.Blocks) * fs.Bsize}
}

// heartbeat returns the answer to a heartbeat.
func (h *health) heartbeat() api.Heartbeat {
	state := h.store.State()
	cluster, _ := state.Cluster()
	blobs := h.blobs.Counts()
	raft, _ := json.Marshal(h.store.Status()) // plain numbers and strings always encode
	ca := ""
	if own, err := h.dir.certificate(); err == nil { // if not, no other controller can connect
		ca = identity.IssuerID(own.Leaf)
	}
	keyFailure := ""
	if err := h.keys.check(cluster); err != nil {
		keyFailure = err.Error()
	}
	epoch, age := h.peers.epoch.Read()
	scheduled := h.rollouts.Scheduled()
	return api.Heartbeat{
		ID: h.self.ID, Cluster: cluster.ID, Version: h.Version, Format: fleet.Format, Raft: raft,
		Revision: state.Revision(), Disk: h.disk(),
		Blobs: blobs.Have, BlobsMissing: blobs.Missing, BlobsCorrupt: blobs.Corrupt, Time: time.Now().UTC(),
		Seeds: h.blobs.Seeds(), Addresses: h.addresses.Addresses(h.self.ID), CA: ca, Dashboard: h.dashboardURL,
		MaxRequest: origin.MaxLongBlock, Epoch: epoch, EpochAge: age,
		Waits: scheduled.Waits, Jobs: scheduled.Report, Schedulers: scheduled.Statuses, SlurmFailure: h.slurm.Failure(),
		SlurmTokenEnd: h.slurm.TokenEnd(), KeyFailure: keyFailure,
	}
}

// bootServices converts the counters of the boot services for the API.
func bootServices(c netboot.Counters) api.BootServices {
	return api.BootServices{Requests: c.Requests, Answers: c.Answers, Malformed: c.Malformed, Unknown: c.Unknown,
		Dropped: c.Limited + c.Dropped, TFTP: c.TFTP, HTTP: c.HTTP, HTTPFailed: c.HTTPFailed, Waiting: c.Waiting, CachedFiles: c.CachedFiles, CachedBytes: c.CachedBytes}
}

// countAlive returns how many controllers gossip sees alive.
func countAlive(members []mesh.Member) int {
	n := 0
	for _, m := range members {
		if m.Alive {
			n++
		}
	}
	return n
}

// neighbourTables returns the kernel's tables whose limits can be read. Only the main network namespace has those.
func (h *health) neighbourTables(state fleet.State) (tables []problem.NeighbourTable) {
	for i, t := range []problem.NeighbourTable{{IPv6: false}, {IPv6: true}} {
		text, _ := os.ReadFile("/proc/sys/" + strings.ReplaceAll(t.Sysctl(3), ".", "/"))
		if t.Limit, _ = strconv.Atoi(strings.TrimSpace(string(text))); t.Limit > 0 {
			own := ownNetworks(t.IPv6)
			key := fmt.Sprint(state.Revision(), own)
			t.Addresses = h.neighbours[i].Get(key, func() int { return countNeighbours(state, own) })
			tables = append(tables, t)
		}
	}
	return tables
}

// ownNetworks returns the networks of one family that this machine's interfaces are in.
func ownNetworks(ipv6 bool) []netip.Prefix {
	addrs, err := net.InterfaceAddrs()
	if err != nil {
		return nil
	}
	var own []netip.Prefix
	for _, a := range addrs {
		if p, err := netip.ParsePrefix(a.String()); err == nil && p.Addr().Is6() == ipv6 && !p.Addr().IsLoopback() {
			own = append(own, p.Masked())
		}
	}
	return own
}

// countNeighbours returns how many addresses of nodes are in one of the networks.
func countNeighbours(state fleet.State, own []netip.Prefix) int {
	n := 0
	for node := range state.Nodes() {
		for _, i := range node.Interfaces {
			isIn := func(p netip.Prefix) bool { return p.Contains(i.IP) || p.Contains(state.AddressOf(i)) }
			if slices.ContainsFunc(own, isIn) {
				n++
			}
		}
	}
	return n
}
