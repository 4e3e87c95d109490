package client

import (
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/identity"
)

// A cable forwards TCP connections to a controller, until a test cuts it.
type cable struct {
	listener *net.TCPListener
	to       netip.AddrPort
	parts    sync.WaitGroup

	mu     sync.Mutex
	conns  []*net.TCPConn
	silent bool
	cut    chan struct{}
}

// newCable returns a cable to a controller, and the address to connect to.
func newCable(t *testing.T, to netip.AddrPort) (*cable, netip.AddrPort) {
	t.Helper()
	l, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(netip.MustParseAddrPort("127.0.0.1:0")))
	if err != nil {
		t.Fatal(err)
	}
	c := &cable{listener: l, to: to, cut: make(chan struct{})}
	c.parts.Go(c.accept)
	t.Cleanup(func() {
		c.reset()
		c.parts.Wait()
	})
	return c, l.Addr().(*net.TCPAddr).AddrPort()
}

func (c *cable) accept() {
	for {
		near, err := c.listener.AcceptTCP()
		if err != nil {
			return
		}
		far, err := net.DialTCP("tcp", nil, net.TCPAddrFromAddrPort(c.to))
		if err != nil {
			_ = near.Close()
			continue
		}
		c.mu.Lock()
		c.conns = append(c.conns, near, far)
		c.mu.Unlock()
		c.parts.Go(func() { c.carry(near, far) })
		c.parts.Go(func() { c.carry(far, near) })
	}
}

// carry forwards bytes until one end closes, and drops them once the cable is silent.
func (c *cable) carry(from, to *net.TCPConn) {
	b := make([]byte, 4096)
	for {
		n, err := from.Read(b)
		c.mu.Lock()
		silent := c.silent
		c.mu.Unlock()
		if silent {
			<-c.cut
			return
		}
		if err != nil {
			_ = to.CloseWrite()
			return
		}
		if _, err := to.Write(b[:n]); err != nil {
			return
		}
	}
}

// silence makes the cable drop all bytes, as when a controller loses its power.
func (c *cable) silence() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.silent = true
}

// reset closes all connections and the port, as when a controller's process is killed.
func (c *cable) reset() {
	_ = c.listener.Close()
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, conn := range c.conns {
		_ = conn.SetLinger(0)
		_ = conn.Close()
	}
	select {
	case <-c.cut:
	default:
		close(c.cut)
	}
}

// A head is a controller that a test can make fail.
type head struct {
	*cable
	near      netip.AddrPort
	calls     atomic.Int32 // that reached it
	busy      atomic.Bool
	onRequest func() // called between request and answer; may be nil
}

func (l *lab) head(answer func(path string, body []byte) any) *head {
	h := &head{}
	far := l.Controller(l.Issue(identity.RoleController, time.Now()), func(w http.ResponseWriter, r *http.Request) {
		h.calls.Add(1)
		body, _ := io.ReadAll(r.Body)
		if h.onRequest != nil {
			h.onRequest()
		}
		if h.busy.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		_ = json.NewEncoder(w).Encode(answer(r.URL.Path, body))
	})
	h.cable, h.near = newCable(l.T, far)
	return h
}

func failures() map[string]func(*head) {
	return map[string]func(*head){
		"killed":     func(h *head) { h.reset() },
		"powerless":  func(h *head) { h.silence() },
		"overloaded": func(h *head) { h.busy.Store(true) },
	}
}

func TestClientSurvivesTheFailureOfAController(t *testing.T) {
	paths := []string{fleet.AgentEnrollPath, fleet.AgentReportPath, fleet.AgentRenewPath}
	echo := func(path string, _ []byte) any { return map[string]string{"path": path} }
	for name, fail := range failures() {
		for _, path := range paths {
			for when, before := range map[string]bool{"before a call": true, "within a call": false} {
				t.Run(name+" "+when+" "+path, func(t *testing.T) {
					t.Parallel()
					l := newLab(t)
					first, second := l.head(echo), l.head(echo)
					s := l.client(first.near, second.near)
					var got struct{ Path string }
					if err := call(t, s, path, struct{}{}, &got); err != nil || first.calls.Load() != 1 || second.calls.Load() != 0 {
						t.Fatalf("before the failure: %v, %d and %d calls", err, first.calls.Load(), second.calls.Load())
					}
					if before {
						fail(first)
					} else {
						first.onRequest = func() { fail(first) }
					}
					begin := time.Now()
					got.Path = ""
					if err := call(t, s, path, struct{}{}, &got); err != nil || got.Path != path {
						t.Fatalf("got %q, %v", got.Path, err)
					}
					if took := time.Since(begin); took > stagger+3*time.Second {
						t.Errorf("took %s", took)
					}
					if s.Addresses()[0] != second.near.String() {
						t.Errorf("the controller that failed is still the first: %v", s.Addresses())
					}
				})
			}
		}
	}
}

// A controller may die after it enrolled a node and before it answers: the next one needs the same request.
func TestLostRequestIsRepeatedUnchanged(t *testing.T) {
	l := newLab(t)
	requests := make(chan fleet.EnrollRequest, 2)
	enroll := func(_ string, body []byte) any {
		var r fleet.EnrollRequest
		_ = json.Unmarshal(body, &r)
		requests <- r
		return fleet.EnrollResponse{Certificate: []byte("c")}
	}
	first, second := l.head(enroll), l.head(enroll)
	first.onRequest = first.reset
	var got fleet.EnrollResponse
	want := fleet.EnrollRequest{BootID: "b1", CSR: []byte("csr")}
	if err := call(t, l.client(first.near, second.near), fleet.AgentEnrollPath, want, &got); err != nil || string(got.Certificate) != "c" {
		t.Fatalf("got %+v, %v", got, err)
	}
	for range 2 { // both controllers have read one
		if r := <-requests; r.BootID != want.BootID || string(r.CSR) != string(want.CSR) {
			t.Errorf("asked with %+v, want %+v", r, want)
		}
	}
}
