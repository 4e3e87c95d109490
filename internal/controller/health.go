package controller

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"math/bits"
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
	"github.com/samara-hpc/samara/internal/blob"
	"github.com/samara-hpc/samara/internal/identity"
	"github.com/samara-hpc/samara/internal/netboot"
	"github.com/samara-hpc/samara/internal/replication"
	"github.com/samara-hpc/samara/mesh"
	"github.com/samara-hpc/samara/raftstore"
)

// minFree is the free disk space, in bytes, below which a controller always warns: room for the log, its snapshots and a small image.
const minFree = 2 << 30

// health reports the status of this controller.
type health struct {
	self    self
	version string
	store   *raftstore.Store
	blobs   *blob.Store
	manager *replication.Manager
	gossip  func() []mesh.Member

	authority   func(fleet.Cluster) (*identity.Authority, error)
	certificate func() (*tls.Certificate, error) // of this controller
	boot        func() netboot.Counters          // counts requests of nodes that boot
	started     time.Time
	now         func() time.Time

	controllers func() []api.ControllerView // all of them, as this one sees them
	live        func() []fleet.Controller
	reach       *addressTable
}

// Status returns the status of this controller.
func (h *health) Status() api.Status {
	raft := h.store.Status()
	s := api.Status{
		ID: h.self.ID, Version: h.version, Role: raft.Role, Leader: raft.Leader, Quorum: raft.Leader != "",
		Uptime: time.Since(h.started), Members: countAlive(h.gossip()), Boot: bootServices(h.boot()),
		Seeding:  h.manager.Seeding(),
		Problems: h.manager.Problems(),
	}
	largest := int64(0)
	if list, err := h.blobs.List(); err == nil {
		for _, b := range list {
			s.Blobs.Count++
			s.Blobs.Bytes += b.Size
			largest = max(largest, b.Size)
		}
	}
	s.Disk = h.disk()
	if err := h.blobs.CheckSpace(); raft.Failure == "" && err != nil {
		s.Problems = append(s.Problems, api.Problem{What: "images cannot be imported: " + err.Error()})
	} else if raft.Failure == "" && lowDisk(s.Disk, largest) {
		s.Problems = append(s.Problems, api.Problem{
			What: fmt.Sprintf("only %d MiB are free on the disk of %s: new images may not fit (the largest takes %d MiB)", s.Disk.Free>>20, h.blobs.Dir(), largest>>20),
			Fix:  "delete image versions that no node uses (samara image list): samara image delete IMAGE:VERSION; or give it a larger disk",
		})
	}
	if cluster, ok := h.store.State().Cluster(); ok {
		if _, err := h.authority(cluster); err != nil {
			s.Problems = append(s.Problems, api.Problem{What: fmt.Sprintf("%s issues no certificates, so that no node can boot from it: %v", h.self.ID, err)})
		}
	}
	if p, is := arpProblem(h.store.State()); is {
		s.Problems = append(s.Problems, p)
	}
	if raft.Failure != "" {
		s.Problems = append(s.Problems, api.Problem{
			What: fmt.Sprintf("%v: %s", raftstore.ErrSuspended, raft.Failure), Fix: "follow the advice above; no restart is needed",
		})
	}
	h.addControllers(&s)
	s.Problems = append(s.Problems, h.reach.problems(h.live())...)
	return s
}

// addControllers adds what is wrong with the other controllers and with the quorum.
func (h *health) addControllers(s *api.Status) {
	voters, healthy := 0, 0
	var silent []string
	for _, c := range h.controllers() {
		if c.Role == api.RoleLeader || c.Role == api.RoleVoter {
			voters++
			if c.Voting() {
				healthy++
			}
		}
		if s.Role == raftstore.RoleSuspended && c.Role == api.RoleLeader && c.Alive { // to which this one forwards changes
			s.Leader, s.Quorum = c.ID, true
		}
		if !c.Alive {
			silent = append(silent, c.ID)
		}
		if c.Problem != "" && !c.Self {
			s.Problems = append(s.Problems, api.Problem{What: fmt.Sprintf("controller %s %s", c.ID, c.Problem), Fix: fixOf(c)})
		}
	}
	if s.Quorum || s.Role == raftstore.RoleSuspended && len(silent) == 0 {
		return // the problem of this controller is listed already
	}
	p := api.Problem{What: "no controller leads: nothing can be changed; known nodes still boot", Fix: "wait a few seconds for an election, and see the logs of the controllers"}
	if healthy <= voters/2 {
		p.What = fmt.Sprintf("no controller leads, because only %d of %d voters answer and can write: nothing can be changed; known nodes still boot", healthy, voters)
		p.Fix = fmt.Sprintf("start samara on %s; only if a majority is lost for good: systemctl stop samara, then samara controller recover, on the one controller that is to go on", strings.Join(silent, ", "))
	}
	if healthy <= voters/2 && len(silent) == 0 {
		p.Fix = "free space on the disks of the others, as named above"
	}
	s.Problems = append(s.Problems, p)
}

// fixOf returns the fix for a controller's problem.
func fixOf(c api.ControllerView) string {
	switch {
	case !c.Alive && c.Role == api.RoleJoining:
		return fmt.Sprintf("start samara on %s (%s)", c.ID, c.Address.Addr())
	case !c.Alive:
		return fmt.Sprintf("start samara on %s (%s), or look at its network; if it is gone for good: samara controller remove %s, then join another", c.ID, c.Address.Addr(), c.ID)
	case c.Suspended:
		return "follow the advice above; no restart is needed"
	case c.BlobsMissing > 0:
		return "nothing to do: it fetches them from the others; samara controller list shows how far it is"
	}
	return fmt.Sprintf("samara status on %s says more", c.ID)
}

// disk returns the usage of the file system with the controller's directory.
func (h *health) disk() api.DiskUsage {
	var fs unix.Statfs_t
	if err := unix.Statfs(h.blobs.Dir(), &fs); err != nil {
		return api.DiskUsage{}
	}
	return api.DiskUsage{Free: int64(fs.Bavail) * fs.Bsize, Size: int64(fs.Blocks) * fs.Bsize}
}

// lowDisk reports whether a disk has no room for two more blobs as large as the largest one. It does not use a percentage: a tenth of a large
// shared disk may be plenty, and a tenth of a small one less than the next image. A size of 0 means unknown.
func lowDisk(d api.DiskUsage, largest int64) bool {
	return d.Size > 0 && d.Free < max(minFree, 2*largest)
}

// heartbeat returns the answer to a heartbeat.
func (h *health) heartbeat() api.Heartbeat {
	state := h.store.State()
	cluster, _ := state.Cluster()
	blobs := h.manager.Counts()
	raft, _ := json.Marshal(h.store.Status()) // plain numbers and strings always encode
	ca := ""
	if own, err := h.certificate(); err == nil { // if not, no other controller can connect
		ca = identity.IssuerID(own.Leaf)
	}
	return api.Heartbeat{
		ID: h.self.ID, Cluster: cluster.ID, Version: h.version, Format: fleet.Format, Raft: raft,
		Revision: state.Revision(), Disk: h.disk(),
		Blobs: blobs.Have, BlobsMissing: blobs.Missing, BlobsCorrupt: blobs.Corrupt, Time: h.now().UTC(),
		Seeds: h.manager.Seeds(), Addresses: h.reach.addresses(h.self.ID), CA: ca,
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

// arpLimit is the largest number of IPv4 neighbours that the kernel keeps for all interfaces together, by default 1,024 (arp(7)). Only the
// main network namespace has this file.
const arpLimit = "/proc/sys/net/ipv4/neigh/default/gc_thresh3"

// arpProblem reports whether the kernel's neighbour table may be too small for all nodes on this controller's networks. Nodes that do not fit
// cannot be reached, and only the kernel's log says why.
func arpProblem(state fleet.State) (api.Problem, bool) {
	text, err := os.ReadFile(arpLimit)
	if err != nil {
		return api.Problem{}, false
	}
	limit, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil {
		return api.Problem{}, false
	}
	return arpLimitProblem(countNeighbours(state, ownNetworks()), limit)
}

// ownNetworks returns the networks that this machine's interfaces are in.
func ownNetworks() []netip.Prefix {
	addrs, err := net.InterfaceAddrs()
	if err != nil {
		return nil
	}
	var own []netip.Prefix
	for _, a := range addrs {
		if p, err := netip.ParsePrefix(a.String()); err == nil && p.Addr().Is4() && !p.Addr().IsLoopback() {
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
			if i.IP.IsValid() && slices.ContainsFunc(own, func(p netip.Prefix) bool { return p.Contains(i.IP) }) {
				n++
			}
		}
	}
	return n
}

// arpLimitProblem reports whether a table for limit entries is too small for so many neighbours. A quarter is left for others than nodes.
func arpLimitProblem(neighbours, limit int) (api.Problem, bool) {
	if 4*neighbours <= 3*limit {
		return api.Problem{}, false
	}
	enough := 1 << bits.Len(uint(2*neighbours))
	return api.Problem{
		What: fmt.Sprintf("the kernel keeps at most %d neighbours, and the addresses of %d nodes are on this controller's networks: some cannot be reached when all boot at once", limit, neighbours),
		Fix:  fmt.Sprintf("sysctl -w net.ipv4.neigh.default.gc_thresh2=%d net.ipv4.neigh.default.gc_thresh3=%d, and the same in a file of /etc/sysctl.d", enough/2, enough),
	}, true
}
