package dashboard

import (
	"crypto/tls"
	"fmt"
	"log/slog"
	"net/url"
	"sync"
	"time"
)

// reloadAfter is how long a Certificate is used before its files are read again.
const reloadAfter = 10 * time.Second

// A Certificate is a site's TLS certificate, whose files may be renewed while the controller runs. Its method is safe
// for concurrent use.
type Certificate struct {
	file, keyFile string
	logger        *slog.Logger

	mu      sync.Mutex
	current *tls.Certificate
	read    time.Time
	failing bool
}

// LoadCertificate reads a PEM certificate chain and its key. It logs a warning if browsers that open the URL at would
// refuse it.
func LoadCertificate(file, keyFile, at string, logger *slog.Logger) (*Certificate, error) {
	c := &Certificate{file: file, keyFile: keyFile, logger: logger}
	if err := c.load(); err != nil {
		return nil, err
	}
	u, err := url.Parse(at)
	if err != nil {
		return nil, fmt.Errorf("dashboard: %w", err)
	}
	leaf := c.current.Leaf
	if err := leaf.VerifyHostname(u.Hostname()); err != nil {
		logger.Warn("the dashboard's certificate is not for its URL; set --dashboard-url", "url", at, "err", err)
	}
	if time.Now().After(leaf.NotAfter) {
		logger.Warn("the dashboard's certificate has expired; renew it", "file", file, "expired", leaf.NotAfter)
	}
	return c, nil
}

func (c *Certificate) load() error {
	c.read = time.Now()
	pair, err := tls.LoadX509KeyPair(c.file, c.keyFile)
	if err != nil {
		return fmt.Errorf("dashboard certificate %s with key %s: %w; want PEM files that the controller can read, "+
			"with the server's certificate first and a key without a passphrase", c.file, c.keyFile, err)
	}
	c.current = &pair
	return nil
}

// Current returns the certificate. While its files cannot be read, as in the middle of a renewal, that is the last one.
func (c *Certificate) Current() (*tls.Certificate, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.read) >= reloadAfter {
		err := c.load()
		if err != nil && !c.failing {
			c.logger.Warn("keeping the dashboard's previous certificate", "err", err)
		}
		c.failing = err != nil
	}
	return c.current, nil
}
