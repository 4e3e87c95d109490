package netboot

import (
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/dhcp"
)

func TestACopyIsNoRetry(t *testing.T) {
	first := requestKey{xid: 1, kind: dhcpv4.MessageTypeDiscover, secs: 4}
	other := netip.MustParseAddr("10.1.0.9")
	change := func(f func(*requestKey)) requestKey { i := first; f(&i); return i }
	for name, c := range map[string]struct {
		second   requestKey
		after    time.Duration
		answered bool
		want     admission
	}{
		"copy":                      {first, 10 * time.Millisecond, true, duplicate},
		"copy, not yet answered":    {first, 10 * time.Millisecond, false, admitted},
		"same again a second on":    {first, time.Second, true, admitted},
		"next try counts seconds":   {change(func(i *requestKey) { i.secs = 8 }), 10 * time.Millisecond, true, admitted},
		"request after discover":    {change(func(i *requestKey) { i.kind = dhcpv4.MessageTypeRequest }), time.Millisecond, true, admitted},
		"another transaction":       {change(func(i *requestKey) { i.xid++ }), time.Millisecond, true, admitted},
		"by another relay agent":    {change(func(i *requestKey) { i.relay = other }), time.Millisecond, true, admitted},
		"the same on port 4011":     {change(func(i *requestKey) { i.proxy = true }), time.Millisecond, true, admitted},
		"with an address this time": {change(func(i *requestKey) { i.own = other }), time.Millisecond, true, admitted},
	} {
		t.Run(name, func(t *testing.T) {
			table, now := newTestTable()
			if got := table.admit(nodeMAC, first, true); got != admitted {
				t.Fatalf("first request: %d", got)
			}
			if c.answered {
				table.recordAnswer(nodeMAC, first)
			}
			*now = now.Add(c.after)
			if got := table.admit(nodeMAC, c.second, true); got != c.want {
				t.Errorf("got %d, want %d", got, c.want)
			}
		})
	}
}

func TestRequestsOfOneMachineAreRateLimited(t *testing.T) {
	table, now := newTestTable()
	passed := 0
	for range 100 {
		if table.admit(nodeMAC, requestKey{}, true) == admitted {
			passed++
		}
	}
	if passed != requestBurst {
		t.Errorf("of 100 at once %d passed, want %d", passed, requestBurst)
	}
	if got := table.admit(bareMAC, requestKey{}, true); got != admitted {
		t.Errorf("another machine: got %d", got)
	}
	*now = now.Add(time.Second)
	if got := table.admit(nodeMAC, requestKey{}, true); got != admitted {
		t.Errorf("a second later: got %d", got)
	}
}

func TestNodesAreAdmittedWhileStrangersFillTheTable(t *testing.T) {
	table, now := newTestTable()
	for i := range maxMachines {
		table.admit(macOf(i), requestKey{}, false)
	}
	if got := table.admit(unknownMAC, requestKey{}, false); got != rateLimited {
		t.Errorf("unknown machine: got %d", got)
	}
	if got := table.admit(nodeMAC, requestKey{}, true); got != admitted || len(table.byMAC) > maxMachines {
		t.Errorf("node: got %d with %d machines", got, len(table.byMAC))
	}
	*now = now.Add(time.Minute)
	if got := table.admit(unknownMAC, requestKey{}, false); got != admitted || len(table.byMAC) > 1 {
		t.Errorf("after a minute: got %d with %d machines", got, len(table.byMAC))
	}
}

// macOf returns another MAC for each number.
func macOf(i int) fleet.MAC { return fleet.MAC{2, 0, 0, byte(i >> 16), byte(i >> 8), byte(i)} }

// newTestTable returns a table and its clock.
func newTestTable() (*machineTable, *time.Time) {
	now := time.Unix(1000, 0)
	return newMachineTable(newRecorder(), func() time.Time { return now }), &now
}

func TestAMessageIsLoggedOnceAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l logLimiter
		for i, c := range []struct {
			key   string
			after time.Duration
			want  bool
		}{{"a", 0, true}, {"a", time.Second, false}, {"b", time.Second, true}, {"a", time.Minute, true}} {
			time.Sleep(c.after)
			if got := l.allow(c.key); got != c.want {
				t.Errorf("%d: %q after %s: got %v", i, c.key, c.after, got)
			}
		}
	})
}

func TestPhasesOfABoot(t *testing.T) {
	ip := netip.MustParseAddr("10.1.0.11")
	type follower struct {
		*machineTable
		clock *time.Time
	}
	firmware := func(f follower) { f.dhcpAnswered(dhcp.Decision{Client: dhcp.Client{MAC: nodeMAC, Kind: dhcp.PXE}}, 0) }
	loaded := func(f follower) {
		f.dhcpAnswered(dhcp.Decision{Client: dhcp.Client{MAC: nodeMAC, Kind: dhcp.IPXE, HTTP: true}}, 0)
	}
	refused := func(f follower) { f.dhcpRefused(nodeMAC) }
	system := func(f follower) { f.dhcpAnswered(dhcp.Decision{Client: dhcp.Client{MAC: nodeMAC}}, 0) }
	loader := func(f follower) { f.phaseReached(nodeMAC, fleet.PhaseLoader, "file") }
	script := func(f follower) { f.scriptSent(nodeMAC, ip); f.phaseReached(nodeMAC, fleet.PhaseScript, "image") }
	kernelSent := func(f follower) { f.phaseReached(nodeMAC, fleet.PhaseKernel, "k") }
	initramfsSent := func(f follower) { f.phaseReached(nodeMAC, fleet.PhaseInitramfs, "i") }
	later := func(d time.Duration) func(follower) { return func(f follower) { *f.clock = f.clock.Add(d) } }

	for name, c := range map[string]struct {
		steps []func(follower)
		want  string
	}{
		"BIOS, discover and request": {
			[]func(follower){firmware, firmware, loader, loaded, loaded, script, kernelSent, initramfsSent, system, system},
			"dhcp loader script kernel initramfs",
		},
		"iPXE in the ROM":           {[]func(follower){loaded, loaded, script, kernelSent}, "dhcp loader script kernel"},
		"firmware tries again":      {[]func(follower){firmware, later(resetTime - 1), firmware, loader}, "dhcp loader"},
		"reset before the script":   {[]func(follower){loaded, later(resetTime), loaded}, "dhcp loader dhcp loader"},
		"refused, then answered":    {[]func(follower){firmware, refused, firmware, firmware, loader}, "dhcp dhcp loader"},
		"restart after the loader":  {[]func(follower){firmware, loader, later(time.Second), firmware}, "dhcp loader dhcp"},
		"restart with iPXE ROM":     {[]func(follower){loaded, script, kernelSent, loaded, script}, "dhcp loader script kernel dhcp loader script"},
		"script asked for again":    {[]func(follower){loaded, script, script, kernelSent}, "dhcp loader script script kernel"},
		"kernel fetched twice":      {[]func(follower){script, kernelSent, kernelSent, initramfsSent, kernelSent}, "script kernel initramfs"},
		"hung loader, much later":   {[]func(follower){firmware, loader, later(time.Hour), loaded}, "dhcp loader dhcp loader"},
		"controller started midway": {[]func(follower){loader, kernelSent}, "loader kernel"},
		"operating system alone":    {[]func(follower){system}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			w, clock := newRecorder(), time.Unix(1000, 0)
			f := follower{newMachineTable(w, func() time.Time { return clock }), &clock}
			for _, step := range c.steps {
				step(f)
			}
			var got []string
			for _, line := range w.lines {
				got = append(got, strings.Fields(line)[1])
			}
			if strings.Join(got, " ") != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

func TestBootsAreBounded(t *testing.T) {
	table, now := newTestTable()
	for i := range maxMachines + 10 {
		table.scriptSent(macOf(i), netip.AddrFrom4([4]byte{10, byte(i >> 16), byte(i >> 8), byte(i)}))
	}
	if len(table.byMAC) > maxMachines || len(table.byIP) > maxMachines {
		t.Errorf("%d machines at %d addresses, want at most %d", len(table.byMAC), len(table.byIP), maxMachines)
	}
	*now = now.Add(time.Hour)
	table.scriptSent(unknownMAC, netip.MustParseAddr("10.9.9.9"))
	if len(table.byMAC) != 1 || len(table.byIP) != 1 {
		t.Errorf("after an hour: %d machines at %d addresses, want 1", len(table.byMAC), len(table.byIP))
	}
}

func TestMachineIsFoundByItsAddress(t *testing.T) {
	table, _ := newTestTable()
	state := testState(t, 1)
	table.scriptSent(labMAC, netip.MustParseAddr("192.168.7.7"))
	for ip, want := range map[string]fleet.MAC{"10.1.0.11": nodeMAC, "192.168.7.7": labMAC, "192.168.7.8": {}} {
		if got, _ := table.machineAt(state, netip.MustParseAddr(ip)); got != want {
			t.Errorf("%s: got %s, want %s", ip, got, want)
		}
	}
}
