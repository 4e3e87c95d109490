package redfish_test

import (
	"strings"
	"testing"

	"github.com/samara-hpc/samara/internal/bmc/redfish"
	"github.com/samara-hpc/samara/test/fakes/bmctest"
	"github.com/samara-hpc/samara/test/fakes/personality"
)

func TestANewCertificateIsReadWithoutARequest(t *testing.T) {
	server := bmctest.NewRedfishServer(t, personality.DGX)
	m, shown := bmctest.MachineOf(t, server), server.Fingerprint()
	for trusted, want := range map[string]string{"": shown, strings.Repeat("0", 64): shown, shown: ""} {
		m.BMC.Certificate = trusted
		if got, err := redfish.NewCertificate(t.Context(), m); got != want || err != nil {
			t.Errorf("with the setting %q: got %q, %v; want %q", trusted, got, err, want)
		}
	}
	if len(server.Requests) > 0 {
		t.Errorf("the BMC got the requests %q", server.Requests)
	}
}
