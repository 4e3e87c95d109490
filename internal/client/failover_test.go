package client

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/test/fakes/memnet"
)

// A head is a controller in memory that a test can make fail. These tests run in virtual time.
type head struct {
	*memnet.Listener
	calls     atomic.Int32 // that reached it
	busy      atomic.Bool
	hung      atomic.Bool
	onRequest func() // called between request and answer; may be nil
}

func (l *lab) head(answer func(path string, body []byte) any) *head {
	h := &head{Listener: memnet.Listen(l.T)}
	l.Serve(h, l.Issue(identity.RoleController, time.Now()), func(w http.ResponseWriter, r *http.Request) {
		h.calls.Add(1)
		body, _ := io.ReadAll(r.Body)
		if h.onRequest != nil {
			h.onRequest()
		}
		switch {
		case h.hung.Load():
			<-r.Context().Done()
		case h.busy.Load():
			refuseWith(http.StatusServiceUnavailable, "busy")(w, r)
		default:
			_ = json.NewEncoder(w).Encode(answer(r.URL.Path, body))
		}
	})
	return h
}

func (h *head) kill() { _ = h.Close() }

func echo(path string, _ []byte) any { return map[string]string{"path": path} }

const stagger = time.Second

// clientOf returns a client of heads, whose addresses are head1:7600 and so on.
func (l *lab) clientOf(heads ...*head) *Client {
	config, at := Config{Pins: identity.Pinned(l.Pin), Stagger: stagger}, map[string]*head{}
	for i, h := range heads {
		address := fmt.Sprintf("head%d:7600", i+1)
		config.Addresses, at[address] = append(config.Addresses, address), h
	}
	config.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		return at[address].Dial(ctx, network, address)
	}
	c := New(config)
	l.T.Cleanup(c.Close)
	return c
}

func TestClientSurvivesTheFailureOfAController(t *testing.T) {
	for name, c := range map[string]struct {
		fail  func(*head)
		delay time.Duration
	}{
		"killed":     {(*head).kill, 0},
		"powerless":  {(*head).Silence, stagger},
		"hung":       {func(h *head) { h.hung.Store(true) }, stagger},
		"overloaded": {func(h *head) { h.busy.Store(true) }, 0},
	} {
		for _, path := range []string{fleet.AgentEnrollPath, fleet.AgentReportPath, fleet.AgentRenewPath} {
			for when, arrange := range map[string]func(*head){
				"before a call": c.fail,
				"within a call": func(h *head) { h.onRequest = func() { c.fail(h) } },
			} {
				t.Run(name+" "+when+" "+path, func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) { testFailover(t, path, arrange, c.delay) })
				})
			}
		}
	}
}

// testFailover lets the first of two controllers fail, and wants the answer of the second after a delay.
func testFailover(t *testing.T, path string, fail func(*head), delay time.Duration) {
	l := newLab(t)
	first, second := l.head(echo), l.head(echo)
	s := l.clientOf(first, second)
	var got struct{ Path string }
	if err := call(t, s, path, struct{}{}, &got); err != nil || first.calls.Load() != 1 || second.calls.Load() != 0 {
		t.Fatalf("before the failure: %v, %d and %d calls", err, first.calls.Load(), second.calls.Load())
	}
	fail(first)
	begin := time.Now()
	got.Path = ""
	if err := call(t, s, path, struct{}{}, &got); err != nil || got.Path != path {
		t.Fatalf("got %q, %v", got.Path, err)
	}
	if took := time.Since(begin); took != delay {
		t.Errorf("took %s, want %s", took, delay)
	}
	if s.Addresses()[0] != "head2:7600" {
		t.Errorf("the controller that failed is still the first: %v", s.Addresses())
	}
}

func TestALargeAnswerIsRequestedAgainOnlyIfItStalls(t *testing.T) {
	const parts = 60
	for name, c := range map[string]struct {
		gap       time.Duration // after each part that the first controller sends
		sent      int           // it hangs after so many parts
		wantOther int32         // requests to the second controller
		within    time.Duration
	}{
		"it takes longer than answerTimeout": {stagger / 2, parts, 0, parts * stagger / 2},
		"it stops halfway":                   {stagger / 2, parts / 2, 1, parts*stagger/4 + 2*stagger},
		"only its header arrives":            {0, 0, 1, stagger},
		"it crawls":                          {5 * stagger, parts, 1, 2 * stagger},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newLab(t)
				first, second, begin := l.slowHead(parts, c.sent, c.gap), l.head(echo), time.Now()
				err := l.clientOf(first, second).Call(t.Context(), Request{Path: "/"}, &struct{}{})
				if took := time.Since(begin); err != nil || took > c.within || second.calls.Load() != c.wantOther {
					t.Errorf("got %v after %s, and %d requests to the second controller; want %d within %s",
						err, took, second.calls.Load(), c.wantOther, c.within)
				}
			})
		})
	}
}

func TestAControllerThatSendsTooSlowlyForADeadlineIsAskedLast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		c := l.clientOf(l.slowHead(60, 60, stagger/2), l.slowHead(60, 60, stagger/10))
		for _, want := range []error{context.DeadlineExceeded, nil} {
			ctx, cancel := context.WithTimeout(t.Context(), 10*stagger+stagger/4)
			if err := c.Call(ctx, Request{Path: "/"}, &struct{}{}); !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
			cancel()
		}
	})
}

// slowHead answers with an empty object and some parts of progressBytes. It hangs if sent is less than parts.
func (l *lab) slowHead(parts, sent int, gap time.Duration) *head {
	h := &head{Listener: memnet.Listen(l.T)}
	l.Serve(h, l.Issue(identity.RoleController, time.Now()), func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, "{}")
		for range sent {
			_, _ = w.Write(bytes.Repeat([]byte(" "), progressBytes))
			_ = http.NewResponseController(w).Flush()
			_ = retry.Sleep(r.Context(), gap)
		}
		if sent < parts {
			_ = http.NewResponseController(w).Flush()
			<-r.Context().Done()
		}
	})
	return h
}

func TestChangeWithADeadline(t *testing.T) {
	const deadline = stagger / 2
	hung, busy := func(h *head) { h.hung.Store(true) }, func(h *head) { h.busy.Store(true) }
	silent, healthy := (*head).Silence, func(*head) {}
	for name, c := range map[string]struct {
		heads []func(*head)
		want  error
		after time.Duration
	}{
		"it leaves a hung controller in time": {[]func(*head){hung, healthy}, nil, deadline / 2},
		"the controller stays busy":           {[]func(*head){busy}, fleet.ErrBusy, deadline},
		"one may have made it, and the others only accept connections": {
			[]func(*head){hung, silent, silent, silent, silent, silent, silent, silent, silent},
			fleet.ErrUncertain, deadline,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newLab(t)
				heads := make([]*head, len(c.heads))
				for i, arrange := range c.heads {
					heads[i] = l.head(echo)
					arrange(heads[i])
				}
				ctx, cancel := context.WithTimeout(t.Context(), deadline)
				defer cancel()
				begin, change := time.Now(), Request{Method: http.MethodPost, Path: "/", Body: struct{}{}, ID: "change"}
				err := l.clientOf(heads...).Call(ctx, change, &struct{}{})
				if took := time.Since(begin); !errors.Is(err, c.want) || took != c.after {
					t.Errorf("got %v after %s, want %v after %s", err, took, c.want, c.after)
				}
			})
		})
	}
}

// A controller may die after it enrolled a node and before it answers: the next one needs the same request.
func TestLostRequestIsRepeatedUnchanged(t *testing.T) { synctest.Test(t, testLostRequest) }

func testLostRequest(t *testing.T) {
	l := newLab(t)
	requests := make(chan fleet.EnrollRequest, 2)
	enroll := func(_ string, body []byte) any {
		var r fleet.EnrollRequest
		_ = json.Unmarshal(body, &r)
		requests <- r
		return fleet.EnrollResponse{Certificate: []byte("c")}
	}
	first, second := l.head(enroll), l.head(enroll)
	first.onRequest = first.kill
	var got fleet.EnrollResponse
	want := fleet.EnrollRequest{BootID: "b1", CSR: []byte("csr")}
	err := call(t, l.clientOf(first, second), fleet.AgentEnrollPath, want, &got)
	if err != nil || string(got.Certificate) != "c" {
		t.Fatalf("got %+v, %v", got, err)
	}
	for range 2 { // both controllers have read one
		if r := <-requests; r.BootID != want.BootID || string(r.CSR) != string(want.CSR) {
			t.Errorf("asked with %+v, want %+v", r, want)
		}
	}
}

func TestASortedRequestGoesToTheFirstAddressThatAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		heads := []*head{l.head(echo), l.head(echo), l.head(echo)}
		c := l.clientOf(heads...)
		for i, want := range heads[:2] {
			c.prefer("head3:7600")
			err := c.Call(t.Context(), Request{Path: "/", Sorted: true}, new(any))
			if err != nil || want.calls.Load() != 1 {
				t.Errorf("got %v, and head%d was asked %d times; want once", err, i+1, want.calls.Load())
			}
			if first := c.Addresses()[0]; first != "head3:7600" {
				t.Errorf("other requests now go to %s first", first)
			}
			want.kill()
			c.Close()
		}
	})
}
