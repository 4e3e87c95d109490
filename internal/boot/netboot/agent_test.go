package netboot

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/initramfs"
)

var (
	programs  = initramfs.Programs{Init: []byte("first stage"), Agent: bytes.Repeat([]byte("the agent "), 100_000)}
	agentPath = fleet.AgentProgramPath + programs.Digest().String()
)

// The header fields that first stages send: that of this release, and those of earlier ones, such as 29ba863.
const (
	newStage = "Accept-Encoding: gzip\r\nContent-Length: 0\r\n"
	oldStage = "Content-Length: 0\r\n"
)

// agentConfig returns the configuration of a server with one slot, and with an image that boots with programs.
func agentConfig(t *testing.T, w *recorder) Config {
	t.Helper()
	var archive bytes.Buffer
	if _, err := initramfs.Build(&archive, initramfs.Options{
		Programs: programs,
		Release:  "4.18.0",
		Image: &initramfs.Image{FS: fstest.MapFS{
			"lib/modules/4.18.0/modules.dep":     {},
			"lib/modules/4.18.0/modules.builtin": {Data: []byte("squashfs.ko\nloop.ko\noverlay.ko\n")},
		}},
	}); err != nil {
		t.Fatal(err)
	}
	c := testConfig(t, w)
	v := fleet.ImageVersion{Root: blobOf(1, kernel), Torrent: blobOf(2, kernel), Kernel: blobOf(3, kernel)}
	v.Initramfs, v.Agent, v.Arch = blobOf(5, archive.Bytes()), programs.Digest(), "amd64"
	add := fleet.AddImageVersion{Image: "agent", Version: v, Holders: everyController()}
	state, err := c.State().Apply(fleet.Entry{Command: add}, c.State().Revision()+1)
	if err != nil {
		t.Fatal(err)
	}
	c.State, c.MaxBooting = func() fleet.State { return state }, 1
	c.Blob = func(fleet.Digest) (Blob, error) { return &memoryBlob{Reader: bytes.NewReader(archive.Bytes())}, nil }
	return c
}

// A bootPort is the HTTP service of a server in virtual time. Its connections have no buffers.
type bootPort struct {
	*Server
	observed *recorder
	conns    chan net.Conn
	close    func()
}

func (p *bootPort) Addr() net.Addr { return &net.TCPAddr{} }
func (p *bootPort) Close() error   { p.close(); return nil }

func (p *bootPort) Accept() (net.Conn, error) {
	if conn, ok := <-p.conns; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}

// withBootPort runs a test with the server of agentConfig.
func withBootPort(t *testing.T, test func(*testing.T, *bootPort)) {
	synctest.Test(t, func(t *testing.T) {
		p := &bootPort{observed: newRecorder(), conns: make(chan net.Conn)}
		p.Server, p.close = open(t, agentConfig(t, p.observed)), sync.OnceFunc(func() { close(p.conns) })
		ctx, stop := context.WithCancel(t.Context())
		var serving sync.WaitGroup
		serving.Go(func() { _ = p.serveHTTP(ctx, p) })
		defer serving.Wait()
		defer stop()
		test(t, p)
	})
}

type connFrom struct {
	net.Conn
	from netip.AddrPort
}

func (c connFrom) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.from) }

// An impatientConn fails after 10 s without a byte, as first stages do.
type impatientConn struct{ net.Conn }

func (c impatientConn) Read(p []byte) (int, error) {
	_ = c.SetReadDeadline(time.Now().Add(10 * time.Second)) // Read fails if it is closed
	return c.Conn.Read(p)
}

// ask sends a first stage's request for the agent.
func (p *bootPort) ask(t *testing.T, from, fields string) net.Conn {
	t.Helper()
	client, server := net.Pipe()
	t.Cleanup(func() { _ = client.Close() })
	p.conns <- connFrom{server, netip.MustParseAddrPort(from)}
	if _, err := fmt.Fprintf(client, "GET %s HTTP/1.0\r\n%s\r\n", agentPath, fields); err != nil {
		t.Fatal(err)
	}
	synctest.Wait()
	return impatientConn{client}
}

// wantResponse reads the header of a response. want is its status, and for a refusal the place and Retry-After.
func wantResponse(t *testing.T, conn net.Conn, want string) io.Reader {
	t.Helper()
	r, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	got := fmt.Sprintln(r.StatusCode, r.Header.Get(fleet.QueuePlaceHeader), r.Header.Get("Retry-After"))
	if got = strings.TrimSpace(got); got != want {
		t.Fatalf("got the response %s, want %s", got, want)
	}
	return r.Body
}

// readAsOldStage reads a response as the first stage of 29ba863 does.
func readAsOldStage(conn net.Conn) error {
	r := bufio.NewReader(conn)
	for n := range 64 {
		line, err := r.ReadSlice('\n')
		text := strings.TrimSpace(string(line))
		switch _, status, _ := strings.Cut(text, " "); {
		case err != nil:
			return err
		case n == 0 && status != "200 OK":
			return errors.New(status)
		case text == "":
			return fleet.Blob{Digest: programs.Digest(), Size: int64(len(programs.Agent))}.Verify(r)
		}
	}
	return errors.New("too many header lines")
}

func TestTheAgentIsCompressedForThoseWhoAcceptIt(t *testing.T) {
	_, url := web(t, agentConfig(t, newRecorder()))
	response, body, err := do(t, http.MethodGet, url+agentPath, "Accept-Encoding", "gzip")
	if err != nil || response.Header.Get("Content-Encoding") != "gzip" || response.ContentLength != int64(len(body)) {
		t.Fatalf("got %d bytes with %v, %v; want gzip and its length", len(body), response.Header, err)
	}
	z, err := gzip.NewReader(strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(z); err != nil || !bytes.Equal(got, programs.Agent) || len(body) > len(got)/2 {
		t.Errorf("%d bytes unpack to %d, %v; want the agent, compressed", len(body), len(got), err)
	}

	conn, err := net.Dial("tcp", strings.TrimPrefix(url, "http://"))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_, err = fmt.Fprintf(conn, "GET %s HTTP/1.0\r\n%s\r\n", agentPath, oldStage)
	if err := errors.Join(err, readAsOldStage(conn)); err != nil {
		t.Errorf("an old first stage: %v", err)
	}
}

func TestATransferOfTheAgentHasASlotUntilItEnds(t *testing.T) {
	for name, end := range map[string]func(net.Conn){
		"it is complete": func(c net.Conn) { _, _ = io.Copy(io.Discard, c) },
		"it is broken":   func(c net.Conn) { _ = c.Close() },
		"it is stalled":  func(net.Conn) { time.Sleep(slotTimeout) },
	} {
		t.Run(name, func(t *testing.T) {
			withBootPort(t, func(t *testing.T, p *bootPort) {
				first := p.ask(t, "10.1.0.11:700", oldStage)
				wantResponse(t, p.ask(t, "10.1.0.12:700", newStage), "503 1 0")
				if place, _ := p.booting.admit(t.Context(), labMAC, "", noSeeds); place != 2 {
					t.Errorf("a machine without a kernel has place %d, want 2", place)
				}
				p.observed.await(t, fmt.Sprintf(
					"%s initramfs queued for the agent at c1: many machines boot at once\n%[1]s moves", bareMAC))
				if c := p.Counters(); c.Waiting != 2 || c.HTTP != 2 || c.HTTPFailed != 0 {
					t.Errorf("got %+v, want 2 machines that wait, 2 requests and no failure", c)
				}
				end(first)
				wantResponse(t, p.ask(t, "10.1.0.12:700", newStage), "200")
			})
		})
	}
}

func TestASlowTransferOfTheAgentKeepsItsSlot(t *testing.T) {
	withBootPort(t, func(t *testing.T, p *bootPort) {
		body := wantResponse(t, p.ask(t, "10.1.0.11:700", oldStage), "200")
		for range 3 {
			if _, err := io.CopyN(io.Discard, body, writeSize); err != nil {
				t.Fatal(err)
			}
			wantResponse(t, p.ask(t, "10.1.0.12:700", newStage), "503 1 0")
			time.Sleep(progressInterval - admissionWait)
		}
	})
}

func TestAMachineFetchesTheAgentInTheSlotThatItHas(t *testing.T) {
	withBootPort(t, func(t *testing.T, p *bootPort) {
		p.booting.admit(t.Context(), nodeMAC, "", noSeeds)
		wantResponse(t, p.ask(t, "10.1.0.11:700", newStage), "200")
	})
}

func TestUsersAndStrangersTakeNoSlots(t *testing.T) {
	withBootPort(t, func(t *testing.T, p *bootPort) {
		for _, from := range []string{"10.1.0.11:1024", "10.1.0.99:700", "10.1.0.12:700"} {
			wantResponse(t, p.ask(t, from, oldStage), "200") // and its transfer goes on
		}
		if err := readAsOldStage(p.ask(t, "10.1.0.12:1024", oldStage)); err != nil {
			t.Fatal(err)
		}
		wantResponse(t, p.ask(t, "10.1.0.14:700", newStage), "503 1 0") // a user does not free the slot either
	})
}

func TestFirstStagesGetConnectionsThatUsersCannotTake(t *testing.T) {
	l := open(t, testConfig(t, newRecorder())).httpListener
	for from, want := range map[string]bool{"10.1.0.11:1023": true, "10.1.0.11:1024": false, "10.1.0.99:700": false} {
		if got := l.boots(netip.MustParseAddrPort(from)); got != want {
			t.Errorf("%s counts as a machine that boots: %t, want %t", from, got, want)
		}
	}
}

func TestOldFirstStagesAreHeldUntilTheirTurn(t *testing.T) {
	withBootPort(t, func(t *testing.T, p *bootPort) {
		p.booting.admit(t.Context(), localMAC, "", noSeeds)
		done := make(chan error, 3)
		for _, from := range []string{"10.1.0.11:700", "10.1.0.12:700", "10.2.0.13:700"} {
			conn := p.ask(t, from, oldStage)
			go func() { done <- readAsOldStage(conn) }()
		}
		for range 10 * time.Minute / progressInterval {
			p.booting.extend(localMAC)
			time.Sleep(progressInterval)
		}
		if len(done) > 0 {
			t.Fatalf("a request ended while the slot was taken: %v", <-done)
		}
		p.booting.release(localMAC)
		for range cap(done) {
			if err := <-done; err != nil {
				t.Error(err)
			}
		}
		if place, _ := p.booting.admit(t.Context(), localMAC, "", noSeeds); place != 0 {
			t.Errorf("afterwards a machine has place %d, want a slot", place)
		}
	})
}

func TestHeldRequestsLeaveConnectionsToOthers(t *testing.T) {
	withBootPort(t, func(t *testing.T, p *bootPort) {
		p.booting.admit(t.Context(), localMAC, "", noSeeds)
		p.held.Store(maxHeld - 1)
		held := p.ask(t, "10.1.0.11:700", oldStage)
		time.Sleep(admissionWait)
		synctest.Wait()
		wantResponse(t, p.ask(t, "10.1.0.12:700", oldStage), "503 2 1")
		if _, err := held.Read(make([]byte, 1)); err != nil {
			t.Errorf("the first request is not held: %v", err)
		}
	})
}
