package client

import (
	"bytes"
	"crypto/tls"
	"encoding/json"
	"errors"
	"net/http/httptrace"
	"sync/atomic"
)

// A SessionBody is a Request.Body that is bound to the TLS session which carries it. It is called for each controller
// that is asked, possibly at the same time, and its result is encoded as JSON.
type SessionBody func(*tls.ConnectionState) any

// A sessionReader makes a SessionBody when net/http begins to send it.
type sessionReader struct {
	body    SessionBody
	conn    atomic.Pointer[tls.Conn]
	encoded *bytes.Reader
}

func (r *sessionReader) connected(info httptrace.GotConnInfo) {
	conn, _ := info.Conn.(*tls.Conn)
	r.conn.Store(conn)
}

// Read implements io.Reader.
func (r *sessionReader) Read(p []byte) (int, error) {
	if r.encoded == nil {
		conn := r.conn.Load()
		if conn == nil {
			return 0, errors.New("the request needs TLS")
		}
		b, err := json.Marshal(r.body(new(conn.ConnectionState())))
		if err != nil {
			return 0, err
		}
		r.encoded = bytes.NewReader(b)
	}
	return r.encoded.Read(p)
}
