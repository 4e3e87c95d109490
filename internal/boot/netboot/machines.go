package netboot

import (
	"cmp"
	"net/netip"
	"sync"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/dhcp"
)

// Bounds of the machine table. A machine is forgotten after its timeout.
const (
	maxMachines    = 65536
	machineTimeout = 30 * time.Second // without a request, for a machine that is not booting
	bootTimeout    = 10 * time.Minute // without a new phase, after which a boot has ended
	resetTime      = 2 * time.Second  // from a reset of a machine to its first request, at least
)

// The DHCP rate limit of one machine. A boot takes about eight requests, firmware, iPXE and agent together, and several in
// its first second; a client without an answer retries after one second at the earliest.
const (
	requestBurst    = 16
	requestRate     = 4.0 // per second, in the long run
	duplicateWindow = time.Second
	minRetry        = 200 * time.Millisecond // between two tries of a client: iPXE's first are 250 ms apart
	maxRetry        = time.Minute            // between two exchanges of a client that uses one transaction id twice
	offerTimeout    = 8 * time.Second        // after which a client that has an offer no longer asks for one: firmware waits 4 s for more offers (PXE 2.1, 2.2.4)
)

// Discovery claims. A claim costs the cluster a write, and one controller needs to make it.
const (
	claimInterval = time.Second            // between claims of one machine
	claimDelay    = 500 * time.Millisecond // for each controller that comes before this one
)

// maxBrokenTransfers is how many transfers of one boot may break off: firmware does so once or twice to learn a file's size.
const maxBrokenTransfers = 2

// A machineTable remembers what each machine that boots has asked for lately, by MAC address. Its methods may be called from
// any goroutine.
type machineTable struct {
	observer Observer
	now      func() time.Time

	mu      sync.Mutex
	byMAC   map[fleet.MAC]*machine
	byIP    map[netip.Addr]fleet.MAC // where boot scripts were fetched from
	byLease map[netip.Addr]fleet.MAC // by the address in machine.requested6, if that came from firmware or iPXE
	byDUID  map[string]fleet.MAC     // by its DUID
	evicted time.Time                // when idle machines were last removed
	delayed delayedQueue
	wake    chan struct{} // holds one if the first of delayed has changed
}

// A machine is what one MAC address has asked for lately.
type machine struct {
	seen time.Time // last request

	tokens     float64   // of the rate limit
	refilled   time.Time // when tokens was computed
	answered   requestKey
	answeredAt time.Time
	skipped    requestKey // a request that was left to another controller
	skippedAt  time.Time  // when it came first
	delayed    []*delayedReply

	requested4, requested6 addressRequest // iPXE asks in both families at once
	arch                   string         // that its firmware or iPXE has named; "" if none has

	claimingSince    time.Time // when it began to ask for a node
	lastClaimRequest time.Time // when it last asked for one
	claimed          time.Time // when this controller last claimed a node for it

	boot *boot // nil before its first answer
}

// An addressRequest is the last request of a machine for an address, to this DHCP server or another.
type addressRequest struct {
	address netip.Addr
	at      time.Time
	boots   bool   // it came from firmware or iPXE
	duid    string // of its client
}

// requested returns the machine's last request in one family.
func (m *machine) requested(ipv6 bool) *addressRequest {
	if ipv6 {
		return &m.requested6
	}
	return &m.requested4
}

// A boot is a machine's way from its first DHCP answer to its initramfs.
type boot struct {
	reached         int // order of the last phase; -1 for none
	since           time.Time
	answered        time.Time  // its last DHCP request
	ip              netip.Addr // where the script was fetched from
	brokenTransfers int        // transfers that broke off in this phase

	// iPXE's router solicitations are answered on this interface.
	solicitOn    int
	solicitUntil time.Time
	solicitLeft  int
}

func newMachineTable(o Observer, now func() time.Time) *machineTable {
	return &machineTable{
		observer: o,
		now:      now,
		byMAC:    map[fleet.MAC]*machine{},
		byIP:     map[netip.Addr]fleet.MAC{},
		byLease:  map[netip.Addr]fleet.MAC{},
		byDUID:   map[string]fleet.MAC{},
		wake:     make(chan struct{}, 1),
	}
}

// get returns the record of a machine, under the lock, and makes one if there is none. If the table is full, a node takes the
// place of another machine, and an unknown machine gets nil.
func (t *machineTable) get(mac fleet.MAC, isNode bool, now time.Time) *machine {
	m, ok := t.byMAC[mac]
	if !ok {
		if len(t.byMAC) >= maxMachines && !t.evict(isNode, now) && !isNode {
			return nil
		}
		m = &machine{tokens: requestBurst, refilled: now}
		t.byMAC[mac] = m
	}
	m.seen = now
	return m
}

// evict removes idle machines, at most once a second since that looks at all of them, and any one machine if force is set and
// none is idle. It reports whether there is room.
func (t *machineTable) evict(force bool, now time.Time) bool {
	if now.Sub(t.evicted) >= time.Second {
		t.evicted = now
		for mac, m := range t.byMAC {
			if m.idle(now) {
				t.remove(mac, m)
			}
		}
	}
	for mac, m := range t.byMAC {
		if !force || len(t.byMAC) < maxMachines {
			break
		}
		if len(m.delayed) == 0 {
			t.remove(mac, m)
		}
	}
	return len(t.byMAC) < maxMachines
}

func (m *machine) idle(now time.Time) bool {
	limit := machineTimeout
	if m.boot != nil {
		limit = bootTimeout
	}
	return len(m.delayed) == 0 && now.Sub(m.seen) >= limit
}

func (t *machineTable) remove(mac fleet.MAC, m *machine) {
	t.endBoot(mac, m)
	t.forgetLease(mac, m)
	delete(t.byMAC, mac)
}

func (t *machineTable) forgetLease(mac fleet.MAC, m *machine) {
	if t.byLease[m.requested6.address] == mac {
		delete(t.byLease, m.requested6.address)
	}
	if t.byDUID[m.requested6.duid] == mac {
		delete(t.byDUID, m.requested6.duid)
	}
}

// A requestKey tells a copy of a DHCP request from a retry: each retry of a client counts more seconds, or comes after
// duplicateWindow. Copies from two relay agents differ, and both are answered.
type requestKey struct {
	xid         uint32
	kind        dhcpv4.MessageType
	secs        uint16
	own, relay  netip.Addr
	proxy, ipv6 bool
}

func keyOf(r dhcp.Request, proxy bool) requestKey {
	return requestKey{
		xid: r.ID, kind: r.Type, secs: r.Elapsed, own: r.Own, relay: r.Via, proxy: proxy, ipv6: r.Client.IPv6,
	}
}

// An admission is what is done with a DHCP request.
type admission int

const (
	admitted admission = iota
	duplicate
	rateLimited
)

// admit applies the rate limit to a request, and recognises copies of an answered one. Nodes are admitted also when the table
// is full of unknown machines.
func (t *machineTable) admit(mac fleet.MAC, key requestKey, isNode bool) admission {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.now()
	m := t.get(mac, isNode, now)
	switch {
	case m == nil:
		return rateLimited
	case m.answered == key && now.Sub(m.answeredAt) < duplicateWindow:
		return duplicate
	}
	m.tokens = min(requestBurst, m.tokens+now.Sub(m.refilled).Seconds()*requestRate)
	m.refilled = now
	if m.tokens < 1 {
		return rateLimited
	}
	m.tokens--
	return admitted
}

// recordAnswer records that a request was answered.
func (t *machineTable) recordAnswer(mac fleet.MAC, key requestKey) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if m := t.byMAC[mac]; m != nil {
		m.answered, m.answeredAt = key, t.now()
	}
}

// leaseAge is how long a DHCP request vouches for a machine's address. Agents send one right before they enroll, and again if that fails.
const leaseAge = 2 * time.Minute

// addressRequested records that a client asks a DHCP server for an address.
func (t *machineTable) addressRequested(c dhcp.Client, a netip.Addr) {
	t.mu.Lock()
	defer t.mu.Unlock()
	m := t.byMAC[c.MAC]
	if m == nil {
		return
	}
	last := m.requested(c.IPv6)
	if c.IPv6 {
		// Beside the exchange for its boot, EDK II runs one for its IP stack, with the same DUID and no boot options.
		if !c.Boots() && last.boots && c.DUID == last.duid && t.now().Sub(last.at) < leaseAge {
			return
		}
		t.forgetLease(c.MAC, m)
		if c.Boots() && a.IsValid() {
			t.byLease[a], t.byDUID[c.DUID] = c.MAC, c.MAC
		}
	}
	*last = addressRequest{address: a, at: t.now(), boots: c.Boots(), duid: c.DUID}
	m.arch = cmp.Or(c.ImageArch(), m.arch)
}

// archOf returns the architecture that a machine's firmware or iPXE has named in DHCP requests, or "".
func (t *machineTable) archOf(mac fleet.MAC) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if m := t.byMAC[mac]; m != nil {
		return m.arch
	}
	return ""
}

// bootsAt reports whether a machine boots from the network with that address: its last DHCP request was for it, by firmware or iPXE.
// Any user can fetch a boot script, and only root can send DHCP requests. Where a router allows it, iPXE may also use
// an IPv6 address that is made of its MAC address.
func (t *machineTable) bootsAt(mac fleet.MAC, a netip.Addr) bool {
	last := t.lastRequest(mac, a)
	return last.boots && (last.address == a || dhcp.MACOf(a) == mac)
}

// lastRequest returns a machine's last request for an address in the family of a, or the zero value.
func (t *machineTable) lastRequest(mac fleet.MAC, a netip.Addr) addressRequest {
	t.mu.Lock()
	defer t.mu.Unlock()
	if m := t.byMAC[mac]; m != nil && a.IsValid() {
		return *m.requested(a.Is6())
	}
	return addressRequest{}
}

// firmwareWith returns the machine whose firmware has just asked a DHCPv6 server for an address with a DUID, or zero.
// Of several it returns the one at an address, or else the last.
func (t *machineTable) firmwareWith(duid string, at netip.Addr) fleet.MAC {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, mac := range [...]fleet.MAC{t.byLease[at], dhcp.MACOf(at), t.byDUID[duid]} {
		if m := t.byMAC[mac]; m != nil {
			if last := m.requested6; last.boots && last.duid == duid && t.now().Sub(last.at) < leaseAge {
				return mac
			}
		}
	}
	return fleet.MAC{}
}

// requestedAddress reports whether a machine asked for an address within leaseAge, and for no other one since.
func (t *machineTable) requestedAddress(mac fleet.MAC, a netip.Addr) bool {
	last := t.lastRequest(mac, a)
	return last.address == a && t.now().Sub(last.at) < leaseAge
}

// retriedFor returns how long ago a machine first sent this request, apart from its seconds. Below minRetry it is a copy.
func (t *machineTable) retriedFor(mac fleet.MAC, key requestKey) time.Duration {
	key.secs = 0
	t.mu.Lock()
	defer t.mu.Unlock()
	m, now := t.byMAC[mac], t.now()
	if m == nil {
		return 0
	}
	if m.skipped != key || now.Sub(m.skippedAt) > maxRetry {
		m.skipped, m.skippedAt = key, now
	}
	return now.Sub(m.skippedAt)
}

// claimDue reports whether to claim a node for a machine that boots now, with that many controllers before this one.
// Those wait for the machine to ask again.
func (t *machineTable) claimDue(mac fleet.MAC, before int) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.now()
	m := t.get(mac, false, now)
	if m == nil {
		return false
	}
	if now.Sub(m.lastClaimRequest) >= machineTimeout {
		m.claimingSince, m.claimed = now, time.Time{}
	}
	m.lastClaimRequest = now
	if now.Sub(m.claimingSince) < time.Duration(before)*claimDelay || !m.claimed.IsZero() && now.Sub(m.claimed) < claimInterval {
		return false
	}
	m.claimed = now
	return true
}

// dhcpAnswered follows a client's boot after an answer on an interface. Firmware that asks again after it got further has
// restarted; so has an iPXE that asks after it got its script. Any client may have that asks again after resetTime. An iPXE that
// was just loaded goes on with the boot of its firmware. Its router solicitations are answered on that interface until another
// program asks.
func (t *machineTable) dhcpAnswered(d dhcp.Decision, ifIndex int) {
	c := d.Client
	t.mu.Lock()
	now := t.now()
	m := t.get(c.MAC, true, now)
	b := m.boot
	if b != nil {
		b.solicitLeft = 0
	}
	if !c.Boots() {
		t.mu.Unlock()
		return
	}
	same := b != nil && now.Sub(b.since) < bootTimeout && now.Sub(b.answered) < resetTime
	if c.Kind == dhcp.IPXE {
		same = same && b.reached < fleet.PhaseScript.Order()
	} else {
		same = same && b.reached == fleet.PhaseDHCP.Order()
	}
	if !same {
		b = &boot{reached: fleet.PhaseDHCP.Order(), since: now}
		t.startBoot(c.MAC, m, b)
	}
	b.answered = now
	if c.Kind == dhcp.IPXE {
		b.solicitOn, b.solicitUntil, b.solicitLeft = ifIndex, now.Add(solicitationWindow), maxAdvertisements
	}
	t.mu.Unlock()
	if !same {
		t.observer.RecordPhase(c.MAC, fleet.PhaseDHCP, d.Detail())
	}
	if c.Kind == dhcp.IPXE { // it is the loader, wherever it came from
		t.phaseReached(c.MAC, fleet.PhaseLoader, "")
	}
}

// dhcpRefused records that a machine gets no DHCP answer. Its next answer is reported, even if it had one before.
func (t *machineTable) dhcpRefused(mac fleet.MAC) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if m := t.byMAC[mac]; m != nil && m.boot != nil && m.boot.reached == fleet.PhaseDHCP.Order() {
		t.endBoot(mac, m)
	}
}

// scriptSent records that a machine gets its boot script. That continues what the firmware did before.
func (t *machineTable) scriptSent(mac fleet.MAC, ip netip.Addr) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.now()
	t.startBoot(mac, t.get(mac, true, now), &boot{reached: fleet.PhaseScript.Order() - 1, since: now, ip: ip})
	t.byIP[ip] = mac
}

func (t *machineTable) startBoot(mac fleet.MAC, m *machine, b *boot) {
	t.endBoot(mac, m)
	m.boot = b
}

func (t *machineTable) endBoot(mac fleet.MAC, m *machine) {
	if m.boot != nil && t.byIP[m.boot.ip] == mac {
		delete(t.byIP, m.boot.ip)
	}
	m.boot = nil
}

// phaseReached reports a phase to the observer, once in a boot. Later phases count for it, too: a kernel fetched again after
// the initramfs is no news.
func (t *machineTable) phaseReached(mac fleet.MAC, p fleet.Phase, detail string) {
	t.mu.Lock()
	now := t.now()
	m := t.get(mac, true, now)
	if m.boot == nil {
		m.boot = &boot{reached: -1, answered: now} // by another controller
	}
	b := m.boot
	if b.reached >= p.Order() {
		t.mu.Unlock()
		return
	}
	b.reached, b.since, b.brokenTransfers = p.Order(), now, 0
	t.mu.Unlock()
	t.observer.RecordPhase(mac, p, detail)
}

// beforePhase reports whether a machine has not reached a phase yet.
func (t *machineTable) beforePhase(mac fleet.MAC, p fleet.Phase) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	m := t.byMAC[mac]
	return m == nil || m.boot == nil || m.boot.reached < p.Order()
}

// countBrokenTransfer counts a transfer that broke off, and reports whether there were too many.
func (t *machineTable) countBrokenTransfer(mac fleet.MAC) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	m := t.byMAC[mac]
	if m == nil || m.boot == nil {
		return false
	}
	m.boot.brokenTransfers++
	return m.boot.brokenTransfers > maxBrokenTransfers
}

// allowAdvertisement reports whether a router solicitation is to be answered, and counts it if so: an iPXE on that interface was just
// answered by DHCP and has no script yet.
func (t *machineTable) allowAdvertisement(mac fleet.MAC, ifIndex int) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	m := t.byMAC[mac]
	if m == nil || m.boot == nil {
		return false
	}
	b := m.boot
	if b.reached >= fleet.PhaseScript.Order() || b.solicitOn != ifIndex || b.solicitLeft == 0 || !t.now().Before(b.solicitUntil) {
		return false
	}
	b.solicitLeft--
	return true
}

// machineAt returns the machine at an address: the node that has it, or the machine that last fetched a script from
// there. For IPv6 it is otherwise the machine that boots with that address, as for bootsAt.
func (t *machineTable) machineAt(s fleet.State, ip netip.Addr) (fleet.MAC, bool) {
	if n, ok := s.NodeByIP(ip); ok {
		for _, i := range n.Interfaces {
			if i.HasAddress(ip) && i.MAC != (fleet.MAC{}) {
				return i.MAC, true
			}
		}
	}
	if mac := dhcp.MACOf(ip); t.bootsAt(mac, ip) {
		return mac, true
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	mac := cmp.Or(t.byLease[ip], t.byIP[ip])
	return mac, mac != fleet.MAC{}
}
