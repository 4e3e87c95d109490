package problem

import (
	"cmp"
	"fmt"
	"maps"
	"math/bits"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/secureboot"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/monitor/serverprobe"
	"github.com/samara-hpc/samara/internal/node/kubernetes"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/node/prober"
)

// Self is what only the controller that checks knows about itself.
type Self struct {
	ID        string
	Leader    string // the id of the leader; "" if none is known
	BlobDir   string
	NoImports error // why its disk has no room for any import
	Authority error // why it cannot issue certificates

	Images      []ImageFault
	Loaders     map[fleet.ImageRef]error // images of nodes with secure_boot for which it has no loaders, and why
	Revoked     []secureboot.Obstacle    // nodes whose machines have revoked their next loaders
	Modules     []secureboot.Obstacle    // nodes with secure_boot whose kernel may refuse modules
	Ports       map[netip.Addr]error     // addresses at which it cannot serve nodes, and why
	DNSPorts    map[netip.Addr]error     // addresses at which it cannot answer DNS, and why
	Addresses   []netip.Addr             // at which it serves nodes
	Unreachable map[string][]string      // nodes that reach no live controller, by the name of their network

	Neighbours []NeighbourTable // of its kernel
	Probes     prober.Unsent
	Starting   bool // it has not run for long enough to know all of Probes

	Servers serverprobe.Report // the name servers and time servers of nodes, as it finds them

	Kubernetes kubernetes.Health
}

// An ImageFault is why a controller cannot serve one blob of an image version.
type ImageFault struct {
	Image fleet.ImageRef
	Err   error

	Pending bool // the blob is missing, and nothing shows that it cannot be fetched
}

// isBeingFetched reports whether a fault ends by itself, since another controller has all blobs.
func (f Facts) isBeingFetched(fault ImageFault) bool {
	return fault.Pending && slices.ContainsFunc(f.Controllers, func(c Controller) bool {
		return c.ID != f.Self.ID && c.Alive && c.BlobsMissing+c.BlobsCorrupt == 0
	})
}

// A Controller is one controller as the one that checks sees it.
type Controller struct {
	ID      string
	Address netip.AddrPort // of its control port
	Voter   bool
	Joining bool // it is in the state, and not yet in the Raft group

	Alive       bool
	Seen        time.Time // its last answer; zero if there was none
	GossipAlive bool
	Stranger    string // why its answer is not that of a member of this cluster

	Suspended    string        // why it cannot write to its disk
	KeyFailure   string        // why it cannot use the cluster's keys
	ClockSkew    time.Duration // against the clock of the one that checks
	BlobsMissing int
	BlobsCorrupt int
	DiskFree     int64 // bytes
	DiskSize     int64 // 0 if it is not known

	SlurmFailure  *string   // see scheduler.SlurmAccess
	SlurmTokenEnd time.Time // likewise
}

// A controllerCheck returns what is wrong with a controller, without its name, and the fix; "" if nothing is. self is
// the id of the one that checks.
type controllerCheck func(c Controller, self string) (what, fix string)

// Fault returns the worst that is wrong with c, without its name, or "".
func (c Controller) Fault(self string) string {
	for _, check := range []controllerCheck{controllerDown, diskUnwritable, keysUnusable, clockSkew, blobsMissing} {
		if what, _ := check(c, self); what != "" {
			return what
		}
	}
	return ""
}

// controllers returns a check of all controllers.
func controllers(check controllerCheck) func(Facts) []finding {
	return func(f Facts) (all []finding) {
		for _, c := range f.Controllers {
			if what, fix := check(c, f.Self.ID); what != "" {
				all = append(all, report(c.ID, "controller "+c.ID+" "+what, fix))
			}
		}
		return all
	}
}

// controllersDown finds nothing while this controller is cut off: the others may be running well. Then noLeader names
// those that it cannot see.
func controllersDown(f Facts) []finding {
	if IsCutOff(f.Self.Leader, f.Controllers) {
		return nil
	}
	return controllers(controllerDown)(f)
}

// IsCutOff reports whether a controller knows no leader, and sees no majority of the voters. It cannot tell whether
// the others are down, or whether they go on without it.
func IsCutOff(leader string, controllers []Controller) bool {
	var q Quorum
	for _, c := range controllers {
		q.Add(c.Voter, c.Alive, false)
	}
	return leader == "" && q.Tolerates() < 0
}

func controllerDown(c Controller, _ string) (what, fix string) {
	fix = fmt.Sprintf("start samara on %s (%s)", c.ID, c.Address.Addr())
	if !c.Joining {
		fix += ", or look at its network; if it is gone for good: samara controller remove " + c.ID + ", then join another"
	}
	switch {
	case c.Alive:
		return c.Stranger, "samara status on " + c.ID + " says more"
	case c.Seen.IsZero() && c.Joining:
		return "has not been started yet", fix
	case c.GossipAlive:
		return fmt.Sprintf("does not answer on control port %d, though gossip reaches it", c.Address.Port()), fix
	case c.Seen.IsZero():
		return "has not answered since this controller started", fix
	}
	return "does not answer", fix
}

func diskUnwritable(c Controller, _ string) (what, fix string) {
	if !c.Alive || c.Suspended == "" {
		return "", ""
	}
	return "is suspended because it cannot write to its disk, but known nodes still boot: " + c.Suspended,
		"follow the advice above; the controller resumes by itself as soon as it can write"
}

func clockSkew(c Controller, self string) (what, fix string) {
	if !c.Alive || c.ClockSkew.Abs() <= fleet.MaxClockSkew {
		return "", ""
	}
	return fmt.Sprintf("has a clock that differs by %s from that of %s", c.ClockSkew.Abs().Round(time.Second), self),
		"set the clocks of all controllers by NTP, for example with chrony"
}

func blobsMissing(c Controller, _ string) (what, fix string) {
	fix = "it fetches them from the others, and samara controller list shows how far it is; " +
		"if that stands still, its log has the reason"
	switch {
	case !c.Alive:
	case c.BlobsCorrupt > 0:
		return "has " + phrase.Count(c.BlobsCorrupt, "corrupt blob"), fix
	case c.BlobsMissing > 0:
		return "lacks " + phrase.Count(c.BlobsMissing, "blob") + ", which it fetches", fix
	}
	return "", ""
}

// anyBlobsMissing includes the controller that checks only while it fetches blobs. Otherwise imageUnavailable names
// what it lacks.
func anyBlobsMissing(f Facts) []finding {
	fetches := slices.ContainsFunc(f.Self.Images, f.isBeingFetched)
	return slices.DeleteFunc(controllers(blobsMissing)(f), func(one finding) bool {
		return one.subject == f.Self.ID && !fetches
	})
}

// A Quorum counts the controllers that elect the leader.
type Quorum struct {
	Voters   int `json:"voters"`
	Healthy  int `json:"healthy"`  // voters that answer and can write
	Learners int `json:"learners"` // controllers that answer and have no vote
}

// Add counts one controller.
func (q *Quorum) Add(voter, alive, suspended bool) {
	switch {
	case voter && alive && !suspended:
		q.Healthy++
		fallthrough
	case voter:
		q.Voters++
	case alive:
		q.Learners++
	}
}

// Tolerates returns how many more voters may fail; below 0, how many are missing.
func (q Quorum) Tolerates() int {
	if q.Voters == 0 { // unknown
		return 0
	}
	return q.Healthy - (q.Voters/2 + 1)
}

func noLeader(f Facts) []finding {
	var silent, suspended []string
	var q Quorum
	for _, c := range f.Controllers {
		q.Add(c.Voter, c.Alive, c.Suspended != "")
		if !c.Alive {
			silent = append(silent, c.ID)
		} else if c.Suspended != "" {
			suspended = append(suspended, c.ID)
		}
	}
	isExplained := slices.Contains(suspended, f.Self.ID) && silent == nil // by diskUnwritable
	if f.Self.Leader != "" || isExplained {
		return nil
	}
	const still = ": nothing can be changed; known nodes still boot"
	if q.Tolerates() >= 0 {
		return report("", "no controller leads"+still,
			"wait a few seconds for an election, and see the logs of the controllers").of(nil)
	}
	var steps []string
	if suspended != nil {
		steps = append(steps, "fix the problem disk-unwritable of "+strings.Join(suspended, ", "))
	}
	if silent != nil {
		steps = append(steps, "start samara on "+strings.Join(silent, ", ")+"; only if a majority is lost for good: "+
			"systemctl stop samara, then samara controller recover, on the one controller that is to go on")
	}
	fix := strings.Join(steps, ", and ")
	what := fmt.Sprintf("no controller leads, because only %d of %d voters answer and can write", q.Healthy, q.Voters)
	if IsCutOff(f.Self.Leader, f.Controllers) {
		what = fmt.Sprintf("%s cannot see %s, so either they are down or it is cut off; "+
			"here only %d of %d voters answer and can write", f.Self.ID, strings.Join(silent, ", "), q.Healthy, q.Voters)
		fix = "check the network of " + f.Self.ID + ", or " + fix
	}
	return report("", what+still, fix).of(nil)
}

// minFree is the free disk space, in bytes, below which there is always a problem: room for the log, its snapshots and
// a small image.
const minFree = 2 << 30

// WantedSpace returns the bytes that a controller's disk should have free: room for two more images as large as the
// largest one. It does not use a percentage: a tenth of a large shared disk may be plenty, and a tenth of a small one
// less than the next image.
func WantedSpace(versions []fleet.ImageVersion) int64 { return max(minFree, 2*largestRoot(versions)) }

func largestRoot(versions []fleet.ImageVersion) (size int64) {
	for _, v := range versions {
		size = max(size, v.Root.Size)
	}
	return size
}

func diskLow(f Facts) (all []finding) {
	var versions []fleet.ImageVersion
	for image := range f.State.Images() {
		versions = append(versions, image.Versions...)
	}
	const fix = "delete image versions that no node uses ({command}): samara image delete IMAGE:VERSION; " +
		"their space is free after --keep-blobs, by default 10 min; or give it a larger disk"
	for _, c := range f.Controllers {
		self, disk := c.ID == f.Self.ID, "controller "+c.ID
		if self {
			disk = f.Self.BlobDir
		}
		switch {
		case !c.Alive || c.Suspended != "":
		case self && f.Self.NoImports != nil:
			all = append(all, report(c.ID, "images cannot be imported: "+f.Self.NoImports.Error(), fix, images))
		case c.DiskSize > 0 && c.DiskFree < WantedSpace(versions):
			what := fmt.Sprintf("only %d MiB are free on the disk of %s: new images may not fit (the largest takes %d MiB)",
				c.DiskFree>>20, disk, largestRoot(versions)>>20)
			all = append(all, report(c.ID, what, fix, images))
		}
	}
	return all
}

func loadersMissing(f Facts) (all []finding) {
	const fix = "add or replace the loaders; for machines that run with Secure Boot off: {command}"
	switchOff := set("Boot without Secure Boot", "secure_boot", "false")
	byName := func(a, b fleet.ImageRef) int { return cmp.Compare(a.String(), b.String()) }
	for _, image := range slices.SortedFunc(maps.Keys(f.Self.Loaders), byName) {
		what := fmt.Sprintf("%s cannot boot %s with secure_boot: %v", nodeRange, image, f.Self.Loaders[image])
		all = append(all, report(image.String(), what, fix, switchOff).of(f.Nodes.SecureBoot[image])...)
	}
	return all
}

func loadersRevoked(f Facts) []finding   { return ofObstacles(f.Self.Revoked) }
func modulesUntrusted(f Facts) []finding { return ofObstacles(f.Self.Modules) }

func ofObstacles(obstacles []secureboot.Obstacle) (all []finding) {
	for _, o := range obstacles {
		all = append(all, report(o.Image.String(), nodeRange+" "+o.What, o.Fix).of(o.Nodes)...)
	}
	return all
}

// imageUnavailable has one problem for each image version, which names all its faulty blobs.
func imageUnavailable(f Facts) (all []finding) {
	var images []fleet.ImageRef
	reasons := map[fleet.ImageRef][]string{}
	for _, fault := range slices.DeleteFunc(slices.Clone(f.Self.Images), f.isBeingFetched) {
		if reasons[fault.Image] == nil {
			images = append(images, fault.Image)
		}
		reasons[fault.Image] = append(reasons[fault.Image], fault.Err.Error())
	}
	for _, image := range images {
		img, v, _ := f.State.ImageVersion(image)
		source := v.Source
		if source == "" || strings.Contains(source, " ") { // such as "standard input", which cannot be read again
			source = "SOURCE"
		}
		fix := fmt.Sprintf("samara image import --stage %s %s", phrase.ShellPath(source), image.Name)
		if !img.IsCurrent(v.Number) { // as after the restore of a backup that has only the versions in use
			fix += "; if no node needs it: samara image delete " + image.String()
		}
		if len(f.Controllers) > 1 {
			fix = "nothing to do at first: it is fetched from other controllers; if none of them has it: " + fix
		}
		what := fmt.Sprintf("image %s cannot be served: %s", image, strings.Join(slices.Compact(reasons[image]), "; "))
		all = append(all, report(image.String(), what, fix).of(f.State.NodesBooting(image))...)
	}
	return all
}

const codeNoCertificates Code = "no-certificates"

func keysUnusable(c Controller, _ string) (what, fix string) {
	if !c.Alive || c.KeyFailure == "" {
		return "", ""
	}
	return "cannot use the cluster's keys, which it needs to boot nodes: " + c.KeyFailure,
		"copy keys/seal.key in its directory from another controller, or restore a backup"
}

// noCertificates also finds the problem of other controllers. Only the one that has it records its events.
func noCertificates(f Facts) []finding {
	f.Controllers = slices.DeleteFunc(slices.Clone(f.Controllers), func(c Controller) bool { return c.ID == f.Self.ID })
	if err := f.Self.Authority; err != nil {
		f.Controllers = append(f.Controllers, Controller{ID: f.Self.ID, Alive: true, KeyFailure: err.Error()})
	}
	return controllers(keysUnusable)(f)
}

func portInUse(f Facts) (all []finding) {
	for _, a := range slices.SortedFunc(maps.Keys(f.Self.Ports), netip.Addr.Compare) {
		what := fmt.Sprintf("nodes are not served at %s: %s", a, f.Self.Ports[a])
		all = append(all, report(a.String(), what, "free the port; it is tried again every second"))
	}
	return all
}

func dnsPort(f Facts) (all []finding) {
	for _, a := range slices.SortedFunc(maps.Keys(f.Self.DNSPorts), netip.Addr.Compare) {
		what := fmt.Sprintf("controller %s does not answer DNS at %s: %s", f.Self.ID, a, f.Self.DNSPorts[a])
		fix := "free port 53 (ss -lnptu names the program); it is tried again every second; or samara cluster set --dns off"
		all = append(all, report(a.String(), what, fix))
	}
	return all
}

func addressConflict(f Facts) (all []finding) {
	for _, a := range f.Self.Addresses {
		n, _ := f.State.NodeByIP(a)
		for _, i := range n.Interfaces {
			if i.HasAddress(a) {
				what := fmt.Sprintf("node %s has the address %s of controller %s", nodestate.Names, a, f.Self.ID)
				fix := "give the node another: " + n.SetCommand(i, fleet.AddressFlag(a)+" ADDRESS")
				all = append(all, report(f.Self.ID, what, fix).of([]string{n.Name})...)
			}
		}
	}
	return all
}

// probesUnsent quotes the kernel's error, which names the cause on the controller:
//
//   - ENETUNREACH, EHOSTUNREACH: there is no route to the node, or the interface is down.
//   - EPERM: the firewall drops outgoing UDP. EACCES: the route has the type prohibit.
//   - ENOBUFS: the ARP table or the queue of the interface is full.
//   - EINVAL: the neighbour table is full, or the route has the type blackhole.
//   - EAGAIN: probes for dead nodes fill the socket's buffer, whose size is net.core.wmem_default.
func probesUnsent(f Facts) []finding {
	unsent := f.Self.Probes
	if unsent.Nodes == nil {
		return nil
	}
	what := fmt.Sprintf("controller %s cannot send probes to %s, so it cannot tell whether they run; "+
		"one of its errors is: send to %s: %v", f.Self.ID, nodestate.Names, unsent.To, unsent.Err)
	fix := fmt.Sprintf("on %s, check the route and its link (ip route get %s), the firewall's rules for outgoing UDP, "+
		"and dmesg for a full neighbour table", f.Self.ID, unsent.To)
	return report(f.Self.ID, what, fix).of(unsent.Nodes)
}

func neighbourTable(f Facts) []finding {
	var faults, commands []string
	for _, table := range f.Self.Neighbours {
		if what, command := table.Fault(); what != "" {
			faults, commands = append(faults, what), append(commands, command)
		}
	}
	if faults == nil {
		return nil
	}
	fix := strings.Join(commands, " && ") + ", and the same in a file of /etc/sysctl.d"
	return report(f.Self.ID, strings.Join(faults, "; "), fix).of(nil)
}

// A NeighbourTable is the kernel's table of one address family, for all interfaces together.
type NeighbourTable struct {
	IPv6      bool
	Limit     int // of its entries; 0 if that is not known
	Addresses int // of nodes on the machine's own networks
}

// Sysctl returns the name of one of the table's limits: gc_thresh2 or gc_thresh3 (arp(7)).
func (t NeighbourTable) Sysctl(threshold int) string {
	family := "ipv4"
	if t.IPv6 {
		family = "ipv6"
	}
	return fmt.Sprintf("net.%s.neigh.default.gc_thresh%d", family, threshold)
}

// entriesPerAddress returns 2 for IPv6, where an interface also uses its link-local address.
func (t NeighbourTable) entriesPerAddress() int {
	if t.IPv6 {
		return 2
	}
	return 1
}

// Room returns how many addresses of nodes fit. It leaves a quarter for other machines.
func (t NeighbourTable) Room() int { return 3 * t.Limit / 4 / t.entriesPerAddress() }

// Fault returns why the table is too small, and the command that enlarges it. Both are "" if the addresses fit, or if
// the limit is not known. Nodes that do not fit cannot be reached, and only the kernel's log shows why.
func (t NeighbourTable) Fault() (what, command string) {
	if t.Limit == 0 || t.Addresses <= t.Room() {
		return "", ""
	}
	neighbours := "neighbours"
	if t.IPv6 {
		neighbours = "IPv6 neighbours, two for each node"
	}
	enough := 1 << bits.Len(uint(2*t.Addresses*t.entriesPerAddress()))
	what = fmt.Sprintf("the kernel keeps at most %d %s, and the addresses of %d nodes are on this "+
		"controller's networks: some cannot be reached when all boot at once", t.Limit, neighbours, t.Addresses)
	return what, fmt.Sprintf("sysctl -w %s=%d %s=%d", t.Sysctl(2), enough/2, t.Sysctl(3), enough)
}

func networkUnreachable(f Facts) (all []finding) {
	for n := range f.State.Networks() {
		if nodes := f.Self.Unreachable[n.Name]; nodes != nil {
			what := fmt.Sprintf("nodes on network %s (%s) reach no controller", n.Name, n.Subnet)
			all = append(all, report(n.Name, what, ReachFix(n)).of(nodes)...)
		}
	}
	return all
}

// ReachFix returns what to do about a network from which no controller is reachable.
func ReachFix(n fleet.Network) string {
	if n.IsIPv6() { // a gateway makes no difference
		return fmt.Sprintf("give a controller an address in %s, or, behind a router and without no_router, in another "+
			"IPv6 network of the cluster; if a controller has an address there, start it with --interface", n.Subnet)
	}
	return fmt.Sprintf("give a controller an address in %s, or name the network's router: "+
		"samara network set %s --gateway ADDRESS; "+
		"if a controller has an address there, start it with --interface", n.Subnet, n.Name)
}
