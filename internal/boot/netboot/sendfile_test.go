package netboot

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"testing"
	"time"
)

func randomMemoryFile(t *testing.T, size int) (*memoryFile, []byte) {
	t.Helper()
	data := make([]byte, size)
	_, _ = rand.Read(data)
	file, err := newMemoryFile(data)
	if err != nil {
		t.Fatal(err)
	}
	return file, data
}

// A smallBufferListener makes sendfile wait for the client many times.
type smallBufferListener struct{ net.Listener }

func (l smallBufferListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return c, c.(*net.TCPConn).SetWriteBuffer(64 << 10)
}

func TestPartsOfAMemoryFileArriveInOrder(t *testing.T) {
	file, data := randomMemoryFile(t, 3*writeSize)
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		content := newMemoryReader(file.data[:3], file.data[writeSize+1:], nil, file.data[100:5000])
		content.file = file
		(&responseWriter{ResponseWriter: w, control: http.NewResponseController(w)}).serveContent(r, content)
	}))
	server.Listener = limitConnections(smallBufferListener{server.Listener}, 4, 4)
	server.Start()
	defer server.Close()
	whole := slices.Concat(data[:3], data[writeSize+1:], data[100:5000])
	for ranges, want := range map[string][]byte{
		"":              whole,
		"bytes=2-":      whole[2:],
		"bytes=-1":      whole[len(whole)-1:],
		"bytes=10-521":  whole[10:522], // as much as net/http sends with the header
		"bytes=10-9999": whole[10:10000],
	} {
		_, got, err := do(t, http.MethodGet, server.URL, "Range", ranges)
		if err != nil || !bytes.Equal([]byte(got), want) {
			t.Errorf("Range %q: got %d other bytes and error %v, want %d bytes", ranges, len(got), err, len(want))
		}
	}
}

func TestSendfileEndsWhenItCannotGoOn(t *testing.T) {
	file, _ := randomMemoryFile(t, 4<<20)
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for name, c := range map[string]struct {
		offset  int64
		prepare func(client, server net.Conn) error
		want    func(error) bool
	}{
		"the client stalls": {0,
			func(_, server net.Conn) error { return server.SetWriteDeadline(time.Now().Add(10 * time.Millisecond)) },
			func(err error) bool { return errors.Is(err, os.ErrDeadlineExceeded) }},
		"the client is gone": {0,
			func(client, _ net.Conn) error { return client.Close() },
			func(err error) bool { return errors.As(err, new(*os.SyscallError)) }},
		"the file is too short": {4<<20 - 1,
			func(_, _ net.Conn) error { return nil },
			func(err error) bool { return errors.Is(err, io.ErrUnexpectedEOF) }},
	} {
		client, err := net.Dial("tcp4", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		server, err := smallBufferListener{l}.Accept()
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(client.(*net.TCPConn).SetReadBuffer(64<<10), c.prepare(client, server)); err != nil {
			t.Fatal(err)
		}
		n, err := (&limitedConn{Conn: server}).ReadFrom(io.NewSectionReader(file.file, c.offset, 4<<20))
		if !c.want(err) {
			t.Errorf("%s: sent %d bytes, with the error %v", name, n, err)
		}
		_, _ = client.Close(), server.Close()
	}
}
