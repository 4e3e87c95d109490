package power

import (
	"bytes"
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"math/big"
	"net"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/test/fakes/bmctest"
	"github.com/samara-hpc/samara/test/fakes/personality"
	"github.com/samara-hpc/samara/test/fakes/redfish"
)

func newTLSServer(t *testing.T, p personality.Name, config *tls.Config) *redfish.Server {
	t.Helper()
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	r := redfish.StartAs(l, p, config)
	t.Cleanup(r.Close)
	return r
}

// withNegativeSerial returns a certificate that the package x509 would not create. A pin needs no valid signature.
func withNegativeSerial(t *testing.T) tls.Certificate {
	t.Helper()
	public, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(0x71727374)}
	der, err := x509.CreateCertificate(nil, template, template, public, private)
	if err != nil {
		t.Fatal(err)
	}
	der = bytes.Replace(der, []byte("\x71\x72\x73\x74"), []byte("\x81\x72\x73\x74"), 1)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private}
}

func TestOldTLSWorksOnceTheCertificateIsTrusted(t *testing.T) {
	only := func(suite uint16) *tls.Config {
		return &tls.Config{MaxVersion: tls.VersionTLS12, CipherSuites: []uint16{suite}}
	}
	personality.Each(t, func(t *testing.T, p personality.Name) {
		for what, config := range map[string]*tls.Config{
			"RSA key exchange":         only(tls.TLS_RSA_WITH_AES_256_GCM_SHA384),
			"RSA key exchange and CBC": only(tls.TLS_RSA_WITH_AES_128_CBC_SHA256),
			"a negative serial number": {Certificates: []tls.Certificate{withNegativeSerial(t)}},
		} {
			r := newTLSServer(t, p, config)
			m := bmctest.MachineOf(t, r)
			m.BMC.Certificate = ""
			if got := do(t, m, Status); !strings.Contains(got.Error, "samara power trust n1") {
				t.Errorf("%s, not trusted yet: %+v, want what to do", what, got)
			}
			m.BMC.Certificate = do(t, m, Certificate).Certificate
			if got := do(t, m, Status); got.State != StateOff || m.BMC.Certificate != r.Fingerprint() {
				t.Errorf("%s, with the certificate %q: %+v, want off", what, m.BMC.Certificate, got)
			}
		}
	})
}

func TestTooOldTLSIsExplained(t *testing.T) {
	old := &tls.Config{MinVersion: tls.VersionTLS10, MaxVersion: tls.VersionTLS11}
	m := bmctest.MachineOf(t, newTLSServer(t, personality.ILO, old))
	m.BMC.Certificate = ""
	if got := do(t, m, Certificate); !strings.Contains(got.Error, "needs TLS 1.2") {
		t.Errorf("got %+v, want what the BMC lacks", got)
	}
}
