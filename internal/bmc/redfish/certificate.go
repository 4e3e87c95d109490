package redfish

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"syscall"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
)

// tlsConfig accepts the certificate that the settings name, or one that a CA of this system has signed.
func tlsConfig(m bmc.Machine) *tls.Config {
	c := &tls.Config{MinVersion: tls.VersionTLS12}
	if m.BMC.Certificate == "" {
		return c
	}
	c.CipherSuites = pinnedSuites()
	c.InsecureSkipVerify = true // VerifyConnection checks it
	c.VerifyConnection = func(s tls.ConnectionState) error {
		if got := fingerprint(s.PeerCertificates[0]); got != strings.ToLower(strings.ReplaceAll(m.BMC.Certificate, ":", "")) {
			return certificateError{got}
		}
		return nil
	}
	return c
}

// pinnedSuites returns the cipher suites of TLS 1.2 for a BMC whose certificate is pinned. Some BMCs have only RSA key
// exchange, which Go does not offer by itself. Go prefers the other suites, whatever the order here.
func pinnedSuites() []uint16 {
	var ids []uint16
	for _, s := range slices.Concat(tls.CipherSuites(), tls.InsecureCipherSuites()) {
		if !s.Insecure || strings.Contains(s.Name, "_WITH_AES_") {
			ids = append(ids, s.ID)
		}
	}
	return ids
}

func fingerprint(c *x509.Certificate) string {
	sum := sha256.Sum256(c.Raw)
	return hex.EncodeToString(sum[:])
}

// UntrustedCertificate returns the fingerprint of the certificate that a machine's BMC has, "" if it is trusted.
// The error is about another one than the settings name, too.
func UntrustedCertificate(ctx context.Context, m bmc.Machine) (string, error) {
	if err := m.CheckAddress(); err != nil {
		return "", err
	}
	if m.BMC.Driver != fleet.BMCRedfish {
		return "", errors.New("its BMC is not asked by Redfish, the only protocol with certificates")
	}
	conn, err := (&tls.Dialer{Config: tlsConfig(m)}).DialContext(ctx, "tcp", redfishAddress(m).String())
	if err == nil {
		return "", conn.Close()
	}
	if unknown, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return fingerprint(unknown.UnverifiedCertificates[0]), nil
	}
	if m.BMC.Certificate != "" || !isHandshakeFailure(err) {
		return "", Explain(m, err)
	}
	// It may need pinnedSuites, and then a pin, whoever has signed its certificate. No certificate matches this pin.
	m.BMC.Certificate = "none"
	return NewCertificate(ctx, m)
}

// NewCertificate is like UntrustedCertificate, but also returns a certificate that is not the one which the settings
// name. Both only make a TLS handshake, and send no password.
func NewCertificate(ctx context.Context, m bmc.Machine) (string, error) {
	if m.BMC.Certificate == "" || m.CheckAddress() != nil {
		return UntrustedCertificate(ctx, m)
	}
	conn, err := (&tls.Dialer{Config: tlsConfig(m)}).DialContext(ctx, "tcp", redfishAddress(m).String())
	if err == nil {
		return "", conn.Close()
	}
	if shown, ok := errors.AsType[certificateError](err); ok {
		return shown.fingerprint, nil
	}
	return "", Explain(m, err)
}

// isHandshakeFailure reports whether a server has ended a connection as one does that lacks the client's cipher suites
// or versions of TLS: with an alert, or without a word.
func isHandshakeFailure(err error) bool {
	return isAlert(err) || errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET)
}

// isAlert reports whether a server has sent a TLS alert. The package tls has no type for that.
func isAlert(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "remote error"
}

// A certificateError is a certificate of a BMC that is not the one which the settings name.
type certificateError struct{ fingerprint string }

func (e certificateError) Error() string {
	return "its certificate has the fingerprint " + e.fingerprint
}
