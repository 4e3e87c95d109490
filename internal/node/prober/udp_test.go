//go:build system

package prober_test

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/internal/node/agentreport"
	"github.com/samara-hpc/samara/internal/node/prober"
	"github.com/samara-hpc/samara/test/lab"
)

// A wire is a namespace with a link on which no node answers, and a socket in it.
type wire struct {
	*lab.Network
	conn *agentreport.Socket
}

func newWire(t *testing.T) wire {
	t.Helper()
	network, err := lab.NewNetwork(lab.TestNetworkName("samara-probes"), false)
	must(t, err)
	t.Cleanup(func() { must(t, network.Close()) })
	w := wire{Network: network}
	w.run(t, `ip link add near type veth peer name far; ip link set near up; ip link set far up
		ip address add 10.9.0.1/24 dev near; ip address add fd09::1/64 dev near nodad
		until ip link show near | grep -q 'state UP'; do sleep 0.01; done`)
	must(t, w.Do(func() (err error) {
		w.conn, err = agentreport.OpenSocket(nil)
		return err
	}))
	t.Cleanup(func() { must(t, w.conn.Close()) })
	return w
}

// run runs a shell script in the namespace.
func (w wire) run(t *testing.T, script string) {
	t.Helper()
	_, err := w.Output(t.Context(), "timeout", "180", "sh", "-ec", script)
	must(t, err)
}

func (w wire) send(to string) error {
	return w.Do(func() error { return prober.SendAgain(w.conn, netip.AddrPortFrom(netip.MustParseAddr(to), 7602)) })
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// The limit of the neighbour table is one for all namespaces, so a full queue stands in for it: both give ENOBUFS.
func TestWhichProbesLeaveTheController(t *testing.T) {
	for name, c := range map[string]struct {
		script string // NODE is the node's address, and TABLES the firewall's command for its family
		want   error
	}{
		"the node is dead": {"", nil},
		"its resolution has failed": {`ip ntable change name arp_cache dev near retrans 10
			ip ntable change name ndisc_cache dev near retrans 10
			ip neighbour replace NODE dev near use
			until ip neighbour show NODE | grep -q FAILED; do sleep 0.01; done`, nil},
		"the link is down": {"ip link set near down", unix.ENETUNREACH},
		"no carrier": {`ip link set far down
			until ip route get fibmatch NODE | grep -q linkdown; do sleep 0.01; done`, prober.ErrNoCarrier},
		"an unreachable route": {"ip route add unreachable NODE", unix.EHOSTUNREACH},
		"a firewall":           {"TABLES -A OUTPUT -p udp -j DROP", unix.EPERM},
		"a full queue": {`ip neighbour replace NODE dev near lladdr 02:00:00:00:00:02
			tc qdisc add dev near root pfifo limit 0`, unix.ENOBUFS},
	} {
		for node, tables := range map[string]string{"10.9.0.2": "iptables", "fd09::2": "ip6tables"} {
			t.Run(fmt.Sprint(name, " ", node), func(t *testing.T) {
				w := newWire(t)
				w.run(t, strings.NewReplacer("NODE", node, "TABLES", tables).Replace(c.script))
				if got := w.send(node); !errors.Is(got, c.want) {
					t.Errorf("got %v, want %v", got, c.want)
				}
			})
		}
	}
}

func TestAFullBufferFailsAProbeAtOnce(t *testing.T) {
	w := newWire(t)
	w.run(t, "ip ntable change name arp_cache dev near retrans 600000") // so the probes stay in the buffer
	must(t, w.conn.SetWriteBuffer(1))
	var err error
	for i := 0; i < 100 && err == nil; i++ {
		err = w.send("10.9.0.2")
	}
	if !errors.Is(err, unix.EAGAIN) {
		t.Errorf("got %v, want EAGAIN", err)
	}
}

// The namespace's own addresses have no agent, so the kernel answers with an ICMP error during the send.
func TestAnICMPErrorFailsNoOtherProbe(t *testing.T) {
	w := newWire(t)
	for _, to := range []string{"10.9.0.1", "10.9.0.2", "::1", "fd09::2", "10.9.0.1", "fd09::2"} {
		if err := w.send(to); err != nil {
			t.Errorf("%s: got %v, want no error", to, err)
		}
	}
	raw, err := w.conn.SyscallConn()
	must(t, err)
	must(t, raw.Control(func(fd uintptr) { _, _, _, _, err = unix.Recvmsg(int(fd), nil, nil, unix.MSG_ERRQUEUE) }))
	if !errors.Is(err, unix.EAGAIN) {
		t.Errorf("got %v from the queue of errors, want it to be empty", err)
	}
}
