package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/orderedset"
)

const (
	dialTimeout = 5 * time.Second
	tlsTimeout  = 5 * time.Second
	idleTimeout = 110 * time.Second // for a connection; controllers close theirs after two minutes
)

// Config has the addresses of the controllers and how to authenticate them.
type Config struct {
	Addresses []string        // HOST:PORT of each controller; the first is asked first
	Socket    string          // path of the local controller's Unix socket, in place of Addresses
	Pins      func() []string // of the CAs that are accepted now; see identity.Pin

	Dial        func(ctx context.Context, network, address string) (net.Conn, error) // nil is net.Dialer
	From        net.Addr                                                             // its LocalAddr, if Dial is nil
	Certificate func() (*tls.Certificate, error)                                     // to show to controllers; nil shows none
	Verify      func(address string, c *x509.Certificate) error                      // checks a controller's certificate further; may be nil
	Now         func() time.Time                                                     // by which certificates are judged; nil is time.Now

	// Stagger is how long a controller may take to answer before the next is asked as well. Default: 5 s.
	Stagger  time.Duration
	MaxConns int // connections to each controller; 0 is no limit
}

// A Client sends requests to controllers. Its methods may be called from any goroutine.
type Client struct {
	config Config

	mu        sync.Mutex
	addresses []string // the one that answered last comes first
	http      *http.Client
}

// New returns a client. It connects with the first request.
func New(c Config) *Client {
	if c.Now == nil {
		c.Now = time.Now
	}
	c.Stagger = cmp.Or(c.Stagger, 5*time.Second)
	if c.Dial == nil {
		c.Dial = (&net.Dialer{Timeout: dialTimeout, KeepAlive: 30 * time.Second, LocalAddr: c.From}).DialContext
	}
	if c.Socket != "" {
		c.Addresses = []string{c.Socket}
	}
	cl := &Client{config: c, addresses: slices.Clone(c.Addresses)}
	cl.http = cl.newHTTP(c.Certificate)
	return cl
}

// newHTTP returns an HTTP client with connections of its own, on which it shows that certificate.
func (c *Client) newHTTP(certificate func() (*tls.Certificate, error)) *http.Client {
	dialTLS := func(ctx context.Context, _, address string) (net.Conn, error) {
		config := identity.ClientConfig(c.config.Pins, certificate, []string{"http/1.1"}, c.config.Now)
		if c.config.Verify != nil {
			verifyPinned := config.VerifyConnection
			config.VerifyConnection = func(s tls.ConnectionState) error {
				if err := verifyPinned(s); err != nil {
					return err
				}
				return c.config.Verify(address, s.PeerCertificates[0])
			}
		}
		limit, cancel := context.WithTimeout(ctx, dialTimeout+tlsTimeout)
		defer cancel()
		conn, err := c.config.Dial(limit, "tcp", address)
		if err != nil {
			return nil, err
		}
		secured := tls.Client(conn, config)
		if err := secured.HandshakeContext(limit); err != nil {
			_ = conn.Close()
			if limit.Err() != nil && ctx.Err() == nil {
				err = errors.New("the TLS handshake takes too long")
			}
			return nil, err
		}
		return secured, nil
	}
	return &http.Client{
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: &http.Transport{
			DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
				conn, err := c.config.Dial(ctx, "unix", c.config.Socket)
				if socket, ok := conn.(*net.UnixConn); ok {
					_ = socket.SetWriteBuffer(2 << 20) // saves context switches in an import; the default works, too
				}
				return conn, err
			},
			DialTLSContext:         dialTLS,
			MaxConnsPerHost:        c.config.MaxConns,
			MaxIdleConnsPerHost:    c.config.MaxConns,
			IdleConnTimeout:        idleTimeout,
			MaxResponseHeaderBytes: 64 << 10,
			DisableCompression:     true,
		},
	}
}

// SetCertificate replaces the certificate that the client shows. Requests that begin later use new connections.
func (c *Client) SetCertificate(certificate *tls.Certificate) {
	next := c.newHTTP(func() (*tls.Certificate, error) { return certificate, nil })
	c.mu.Lock()
	defer c.mu.Unlock()
	c.http.CloseIdleConnections()
	c.http = next
}

// Addresses returns the controllers' addresses, the one that answered last first.
func (c *Client) Addresses() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.addresses)
}

// SetAddresses replaces the controllers' addresses; those that the client has already stay in their order, before new ones.
// An empty list is ignored.
func (c *Client) SetAddresses(addresses []string) {
	if len(addresses) == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	kept := slices.DeleteFunc(slices.Clone(c.addresses), func(a string) bool { return !slices.Contains(addresses, a) })
	c.addresses = orderedset.Add(kept, addresses...)
}

// Rotate moves the controller that is asked first to the end of the order.
func (c *Client) Rotate() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.addresses) > 1 {
		c.addresses = slices.Concat(c.addresses[1:], c.addresses[:1])
	}
}

// prefer moves a controller to the front of the order.
func (c *Client) prefer(address string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if i := slices.Index(c.addresses, address); i > 0 {
		c.addresses = slices.Insert(slices.Delete(c.addresses, i, i+1), 0, address)
	}
}

// postpone moves a controller to the end of the order.
func (c *Client) postpone(address string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if i := slices.Index(c.addresses, address); i >= 0 {
		c.addresses = append(slices.Delete(c.addresses, i, i+1), address)
	}
}

// Close closes idle connections. Requests under way go on.
func (c *Client) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.http.CloseIdleConnections()
}
