//go:build system

package bootagent

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/swarm/tracker"
)

// A countingListener counts the bytes that its connections send.
type countingListener struct {
	net.Listener
	sent *atomic.Int64
}

func (l countingListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return countingConn{conn, l.sent}, err
}

type countingConn struct {
	net.Conn
	sent *atomic.Int64
}

func (c countingConn) Write(b []byte) (int, error) {
	c.sent.Add(int64(len(b)))
	return c.Conn.Write(b)
}

// A kexecCluster is three controllers with real trackers, and agents on loopback addresses. These enroll, report and
// open their swarm port, but download no image. In place of the system call, a new agent starts with what the old one
// has loaded.
type kexecCluster struct {
	t        *testing.T
	pair     bootPair
	fake     *fakeController
	first    *tracker.Tracker   // of the controller that all nodes must ask for peers
	trackers []*tracker.Tracker // of each controller
	server   string             // the URL of a boot port

	// The trackers go by this clock, which stands still during a wave, since the machine may be slow.
	now atomic.Pointer[time.Time]

	sent  atomic.Int64 // by the control ports and the boot port
	files atomic.Int64 // requests at the boot port
}

func newKexecCluster(t *testing.T, pair bootPair) *kexecCluster {
	c := &kexecCluster{t: t, pair: pair}
	c.now.Store(new(time.Now()))
	c.fake = &fakeController{l: newLab(t), manifest: manifestFor(t, "an image")}
	m := &c.fake.manifest
	m.SwarmPort, m.Controllers = 17603, nil
	listen := func() net.Listener {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		noError(t, err)
		return countingListener{l, &c.sent}
	}
	firstAddress := ""
	for range 3 {
		l, own := listen(), tracker.New(func(netip.Addr) string { return "" }, func() int { return 3 })
		at := l.Addr().(*net.TCPAddr).AddrPort()
		c.trackers = append(c.trackers, own)
		if c.first == nil || at.String() < firstAddress {
			c.first, firstAddress = own, at.String()
		}
		ports := fleet.Ports{Control: at.Port()}
		m.Controllers = append(m.Controllers, fleet.Controller{Address: at.Addr(), Ports: ports})
		c.fake.l.Serve(l, c.fake.l.Issue(identity.RoleController, time.Now()), c.controller(own))
	}
	boot, files := listen(), pair.handler()
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c.files.Add(1)
		files(w, r)
	})}
	go func() { _ = server.Serve(boot) }()
	t.Cleanup(func() { _ = server.Close() })
	c.server = "http://" + boot.Addr().String()
	return c
}

// controller returns the control port of the controller with a tracker. Controllers share only reports.
func (c *kexecCluster) controller(own *tracker.Tracker) http.HandlerFunc {
	next := c.pair.next()
	return func(w http.ResponseWriter, r *http.Request) {
		from := netip.MustParseAddrPort(r.RemoteAddr).Addr()
		node, rack, at := from.String(), fmt.Sprint(from.As4()[3]%4), netip.AddrPortFrom(from, c.fake.manifest.SwarmPort)
		switch r.URL.Path {
		case fleet.AgentReportPath:
			var report fleet.Report
			_ = json.NewDecoder(r.Body).Decode(&report)
			for _, t := range c.trackers {
				t.Report(node, rack, at, report, *c.now.Load())
			}
			_ = json.NewEncoder(w).Encode(fleet.ReportResponse{})
		case fleet.AgentNextPath:
			var request fleet.NextBootRequest
			_ = json.NewDecoder(r.Body).Decode(&request)
			_, _ = io.Copy(io.Discard, r.Body) // only then does the server notice that the client has gone
			if own != c.first {                // On a loaded machine, an agent asks a second controller after two seconds.
				<-r.Context().Done()
				return
			}
			files := tracker.BootFiles{Kernel: next.Kernel.Digest, Initramfs: next.Initramfs.Digest}
			asks := tracker.KexecRequest{Node: node, Rack: rack, Addr: at, Files: files, Shares: request.Shares}
			answer := next
			answer.Peers, _ = own.KexecPeers(asks, *c.now.Load()) // the nodes of a wave wait for each other instead
			_ = json.NewEncoder(w).Encode(answer)
		default:
			c.fake.serve(w, r)
		}
	}
}

// boot starts the agent of a machine, whose initramfs is unpacked in root. It returns after the first report.
func (c *kexecCluster) boot(address netip.Addr, root string) *agent {
	a := peerAt(address.String(), c.t.TempDir())
	a.session.source.Store(&address)
	a.kexec.peerLimits = fetchLimits{peersTimeout, peersTimeout, peersTimeout}
	a.kexec.adopt(root)
	c.t.Cleanup(a.close)
	c.t.Cleanup(a.kexec.drop)
	controllers := c.fake.manifest.Controllers
	first := controllers[int(address.As4()[3])%len(controllers)]
	err := errors.Join(
		a.actAs(PeerConfig{CommandLine: c.fake.l.commandLine(netip.AddrPortFrom(first.Address, first.Ports.Control))}),
		a.runner.Run(c.t.Context(), a.leaseStep(), a.enrollStep()))
	_, openErr := a.image.open()
	_, reportErr := a.postReport(c.t.Context(), a.report())
	if err := errors.Join(err, openErr, reportErr); err != nil {
		c.t.Errorf("%s: %v", address, err)
	}
	return a
}

// wave has some nodes kexec at once, and returns when they are back.
func (c *kexecCluster) wave(nodes []*agent) {
	c.now.Store(new(c.now.Load().Add(10 * time.Second)))
	next := c.pair.next(c.server)
	var loading, booting sync.WaitGroup
	loading.Add(len(nodes))
	for _, n := range nodes {
		address, root := *n.session.source.Load(), c.t.TempDir()
		loaded := sync.OnceFunc(loading.Done)
		n.kexec.load = func(kernel, initramfs *os.File, line string) error {
			loaded()
			loading.Wait()
			return c.pair.loadInto(root)(kernel, initramfs, line)
		}
		booting.Go(func() {
			defer loaded()
			if err := n.kexec.loadKernel(c.t.Context(), fleet.NextBootRequest{}, next); err != nil {
				c.t.Errorf("%s: %v", address, err)
			}
			n.close()
			c.boot(address, root)
		})
	}
	booting.Wait()
}

// Only root may send from the ports that nodes answer.
func TestControllersSendOneKernelForAKexecOf64Nodes(t *testing.T) {
	const count = 64
	for name, waves := range map[string][]int{"at once": {count}, "in waves": {1, 15, 48}} {
		t.Run(name, func(t *testing.T) {
			pair := bootPair{strings.Repeat("kernel.", 10_001), strings.Repeat("initramfs", 20_001)}
			c := newKexecCluster(t, pair)
			var nodes []*agent
			for i := range byte(count) {
				nodes = append(nodes, c.boot(netip.AddrFrom4([4]byte{127, 0, 76, 1 + i}), t.TempDir()))
			}
			before := c.sent.Load()
			for _, size := range waves {
				c.wave(nodes[:size])
				nodes = nodes[size:]
			}
			extra := (c.sent.Load() - before - int64(len(pair.kernel)+len(pair.initramfs))) / count
			t.Logf("beside one kernel and one initramfs, controllers sent %d bytes for each node", extra)
			if files := c.files.Load(); files != 2 || extra > 1e6 {
				t.Errorf("controllers sent %d boot files, and %d bytes a node; want 2, and at most 1 MB", files, extra)
			}
		})
	}
}
