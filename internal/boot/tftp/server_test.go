package tftp

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	wire "github.com/pin/tftp/v3"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// serve runs a server on loopback and returns its address and where outcomes arrive.
func serve(t *testing.T, files Files) (string, <-chan Transfer) {
	t.Helper()
	conn, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan Transfer, 100)
	s := New(resolver(files), anyNode, func(tr Transfer) { done <- tr })
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- s.Run(ctx, conn) }()
	t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("Run: %v", err)
		}
	})
	return conn.LocalAddr().String(), done
}

func resolver(files Files) Resolver {
	return func(_ context.Context, _ netip.Addr, name string) (File, error) {
		known, data, err := files.Resolve(name)
		return File{Name: known, Content: bytes.NewReader(data)}, err
	}
}

func fetch(t *testing.T, addr, name string, block int) ([]byte, error) {
	t.Helper()
	c, err := wire.NewClient(addr)
	if err != nil {
		t.Fatal(err)
	}
	if block > 0 {
		c.SetBlockSize(block)
	}
	c.RequestTSize(true)
	r, err := c.Receive(name, "octet")
	if err != nil {
		return nil, err
	}
	if size, ok := r.(wire.IncomingTransfer).Size(); !ok || size == 0 {
		t.Errorf("%s: the server did not say its size", name)
	}
	var b bytes.Buffer
	_, err = r.WriteTo(&b)
	return b.Bytes(), err
}

func TestFilesArriveWhole(t *testing.T) {
	data := make([]byte, 70_000)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data) // it never fails
	files := Files{"snponly.efi": data, "block.bin": data[:1024]}
	addr, done := serve(t, files)
	for name, c := range map[string]struct {
		file  string
		want  string
		block int
	}{
		"default block":        {"snponly.efi", "snponly.efi", 0},
		"large block":          {"snponly.efi", "snponly.efi", 1468},
		"leading slashes":      {"//snponly.efi", "snponly.efi", 1468},
		"whole last block":     {"block.bin", "block.bin", 512},
		"block beyond the MTU": {"snponly.efi", "snponly.efi", 65464},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := fetch(t, addr, c.file, c.block)
			if err != nil || !bytes.Equal(got, files[c.want]) {
				t.Fatalf("got %d bytes, error %v; want the %d of %s", len(got), err, len(files[c.want]), c.want)
			}
			if tr := <-done; tr.Err != nil || tr.File != c.want || tr.Bytes != int64(len(got)) || !tr.Client.Addr().IsLoopback() {
				t.Errorf("got outcome %+v", tr)
			}
		})
	}
}

// TestOldFirmwareGetsItsLoader sends read requests as old boot ROMs do.
func TestOldFirmwareGetsItsLoader(t *testing.T) {
	const loader = "undionly.kpxe"
	data := bytes.Repeat([]byte("\r\n\x00loader"), 100)
	addr, done := serve(t, Files{loader: data, "snponly.efi": []byte("x")})
	for name, request := range map[string]string{
		"plain":                          loader + "\x00octet\x00",
		"the end option after the name":  loader + "\xff\x00octet\x00",
		"the next option after the name": loader + "a\x11\x00octet\x00", // 97, of 17 bytes, the first of which is 0
		"an option with a slash in it":   loader + "M\x04iP/E\x00octet\x00",
		"a blank after the name":         loader + " \x00octet\x00",
		"a slash before the name":        "/" + loader + "\x00octet\x00",
		"a backslash before the name":    `\` + loader + "\x00octet\x00",
		"a directory":                    "/tftpboot/" + loader + "\x00octet\x00",
		"a directory as DOS writes it":   `boot\x86\` + loader + "\x00octet\x00",
		"upper case":                     "UNDIONLY.KPXE\x00OCTET\x00",
		"no NUL after the mode":          loader + "\x00octet",
		"no mode":                        loader + "\x00",
		"padding":                        loader + "\x00octet\x00" + strings.Repeat("\x00", 100),
		"a block size below the least":   loader + "\x00octet\x00blksize\x000\x00",
		"an option that nobody knows":    loader + "\x00octet\x00frobnicate\x001\x00",
	} {
		t.Run(name, func(t *testing.T) {
			if got := fetchRaw(t, addr, request); !bytes.Equal(got, data) {
				t.Errorf("got %d bytes, want the %d of the loader", len(got), len(data))
			}
			if tr := <-done; tr.Err != nil || tr.File != loader {
				t.Errorf("got outcome %+v", tr)
			}
		})
	}
}

// TestBlocksFitOneFrame asks by way of an interface with a larger MTU than nodes have.
func TestBlocksFitOneFrame(t *testing.T) {
	addr, done := serve(t, Files{"snponly.efi": []byte("x")})
	if _, err := fetch(t, addr, "snponly.efi", 0); err != nil { // the server looks at interfaces once it runs
		t.Fatal(err)
	}
	<-done
	conn, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetReadDeadline(time.Now().Add(time.Minute))
	if _, err := conn.WriteTo([]byte("\x00\x01snponly.efi\x00octet\x00blksize\x008192\x00"), net.UDPAddrFromAddrPort(netip.MustParseAddrPort(addr))); err != nil {
		t.Fatal(err)
	}
	b := make([]byte, 1024)
	n, from, err := conn.ReadFrom(b)
	if want := "\x00\x06blksize\x001468\x00"; string(b[:n]) != want {
		t.Errorf("got %q, %v; want %q", b[:n], err, want)
	}
	_, _ = conn.WriteTo([]byte("\x00\x05\x00\x00enough\x00"), from)
	<-done
}

func TestNamesOfOptionsMayHaveCapitals(t *testing.T) {
	r, err := parseRequest([]byte("\x00\x01snponly.efi\x00OCTET\x00TSIZE\x000\x00BlkSize\x001024\x00"))
	const want = "tsize\x007\x00blksize\x001024\x00"
	if got, block := r.accept(7, 1468); err != nil || string(got) != want || block != 1024 {
		t.Errorf("got %q and blocks of %d, %v; want %q", got, block, err, want)
	}
}

// fetchRaw sends a read request, which is all after its operation code, and returns what comes in blocks of 512 bytes.
func fetchRaw(t *testing.T, addr, request string) (data []byte) {
	t.Helper()
	conn, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetReadDeadline(time.Now().Add(time.Minute))
	server := net.UDPAddrFromAddrPort(netip.MustParseAddrPort(addr))
	if _, err := conn.WriteTo([]byte("\x00\x01"+request), server); err != nil {
		t.Fatal(err)
	}
	for b := make([]byte, 1024); ; {
		n, from, err := conn.ReadFrom(b)
		if err != nil || n < 4 || b[1] != 3 {
			t.Fatalf("got %q, %v; want data", b[:n], err)
		}
		data = append(data, b[4:n]...)
		if _, err := conn.WriteTo([]byte{0, 4, b[2], b[3]}, from); err != nil {
			t.Fatal(err)
		}
		if n < 4+512 {
			return data
		}
	}
}

func TestOnlyTheNamesAreServed(t *testing.T) {
	addr, done := serve(t, Files{"a": []byte("x")})
	for _, name := range []string{"b", "", "a/", "ab", "a.b", "ba", "etc/passwd", "../b", `\b`} {
		if _, err := fetch(t, addr, name, 0); err == nil {
			t.Errorf("%q was served", name)
		}
		if tr := <-done; !errors.Is(tr.Err, fs.ErrNotExist) {
			t.Errorf("%q: got outcome %+v, want not found", name, tr)
		}
	}
}

func TestNothingCanBeWritten(t *testing.T) {
	addr, _ := serve(t, Files{"a": []byte("x")})
	c, err := wire.NewClient(addr)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Send("a", "octet"); err == nil {
		t.Error("a write request was accepted")
	}
}

func anyNode(netip.Addr) bool { return true }

// TestPlacesGoToClientsThatAnswer has more requests than slots, of nodes (10.0.0.0/8) and others.
func TestPlacesGoToClientsThatAnswer(t *testing.T) {
	s := New(resolver(Files{}), func(a netip.Addr) bool { return a.As4()[0] == 10 }, nil)
	dropped := map[*slot]bool{}
	admit := func(client netip.Addr) *slot {
		var p *slot
		p = s.admit(client, func(err error) {
			if !errors.Is(err, ErrBusy) {
				t.Errorf("dropped with %v, want ErrBusy", err)
			}
			dropped[p] = true
		})
		return p
	}
	node, stranger := netip.MustParseAddr("10.1.0.1"), netip.MustParseAddr("192.168.0.1")
	served := admit(stranger)
	s.acknowledged(served)
	var slots []*slot
	for client := stranger.Next(); len(slots) < 2*maxTransfers; client = client.Next() { // made up
		slots = append(slots, admit(client))
	}
	for i, p := range slots {
		if want := i <= maxTransfers; p == nil || dropped[p] != want {
			t.Fatalf("request %d of %d without an acknowledgement: dropped %t, want %t", i, len(slots), !want, want)
		}
	}
	if dropped[served] || s.nodes.taken != 0 || s.others.taken != maxTransfers {
		t.Errorf("%d slots of nodes and %d others are taken, one that was acknowledged is dropped: %t", s.nodes.taken, s.others.taken, dropped[served])
	}
	var own []*slot
	for range maxPerClient {
		own = append(own, admit(node))
	}
	s.acknowledged(own[0])
	if p := admit(node); p == nil || dropped[own[0]] || !dropped[own[1]] {
		t.Error("one more request of a client does not take the slot of its oldest one without an acknowledgement")
	} else {
		own = append(own, p)
	}
	for _, p := range own {
		s.acknowledged(p)
	}
	if p := admit(node); p != nil {
		t.Errorf("a client has more than %d transfers", maxPerClient)
	}
	for _, p := range slices.Concat(slots, own, []*slot{served}) {
		s.release(p)
	}
	if s.nodes.taken != 0 || s.others.taken != 0 || s.nodes.waiting.Len() != 0 || s.others.waiting.Len() != 0 || len(s.clients) != 0 {
		t.Errorf("after all were released: %d and %d slots are taken, by %d clients", s.nodes.taken, s.others.taken, len(s.clients))
	}
}

// TestRequestsBeyondTheLimitGetNoAnswer has a client with as many transfers under way as it may have.
func TestRequestsBeyondTheLimitGetNoAnswer(t *testing.T) {
	addr, done := serve(t, Files{"a": make([]byte, 2*defaultBlock)})
	server := net.UDPAddrFromAddrPort(netip.MustParseAddrPort(addr))
	ask := func() *net.UDPConn {
		conn, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		if _, err := conn.WriteTo([]byte("\x00\x01a\x00octet\x00"), server); err != nil {
			t.Fatal(err)
		}
		return conn
	}
	b := make([]byte, 1024)
	for range maxPerClient {
		conn := ask()
		for b[3] = 0; b[3] != 2; { // the second block shows that the first one is acknowledged
			_, from, err := conn.ReadFrom(b)
			if err != nil {
				t.Fatal(err)
			}
			if b[3] == 1 {
				_, _ = conn.WriteTo([]byte{0, opAck, 0, 1}, from)
			}
		}
	}
	conn := ask()
	if got := <-done; !errors.Is(got.Err, ErrBusy) {
		t.Errorf("got outcome %+v, want ErrBusy", got)
	}
	_ = conn.SetReadDeadline(time.Now().Add(100 * time.Millisecond))
	if n, _, err := conn.ReadFrom(b); err == nil {
		t.Errorf("got the answer %q", b[:n])
	}
}

func FuzzResolve(f *testing.F) {
	for _, name := range []string{"a", "/a", "../a", "", "\x00", "a\xff", "A\x11", strings.Repeat("/", 500) + "a", strings.Repeat("x", 500)} {
		f.Add(name)
	}
	files := Files{"a": []byte("x"), "b.efi": []byte("y")}
	f.Fuzz(func(t *testing.T, name string) {
		known, data, err := files.Resolve(name)
		if err != nil {
			if known != "" || data != nil || !errors.Is(err, fs.ErrNotExist) {
				t.Fatalf("%q: got %q, %q, %v", name, known, data, err)
			}
			return
		}
		if want, ok := files[known]; !ok || !bytes.Equal(want, data) || !strings.Contains(strings.ToLower(name), known) {
			t.Fatalf("%q: got %q", name, known)
		}
	})
}

func TestUnknownAddressesOfIPv6CountAsOneClient(t *testing.T) {
	node := netip.MustParseAddr("fd00:1::11")
	s := New(nil, func(a netip.Addr) bool { return a == node }, nil)
	granted, from := 0, netip.MustParseAddr("fd00:1::1:0")
	for range 3 * maxPerClient {
		from = from.Next()
		if p := s.admit(from, func(error) {}); p != nil {
			s.acknowledged(p)
			granted++
		}
	}
	if ok := s.admit(node, func(error) {}) != nil; granted != maxPerClient || !ok {
		t.Errorf("unknown addresses got %d slots, want %d; a node got one: %t", granted, maxPerClient, ok)
	}
}
