package bootagent

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/bootagent/step"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/seeder"
	"github.com/samara-hpc/samara/test/fakes/clustertest"
)

// manifestFor returns a manifest whose image holds content.
func manifestFor(t *testing.T, content string) fleet.Manifest {
	t.Helper()
	info, err := seeder.MakeInfo(strings.NewReader(content), int64(len(content)))
	if err != nil {
		t.Fatal(err)
	}
	parsed, err := seeder.ParseInfo(info)
	if err != nil {
		t.Fatal(err)
	}
	m := testManifest()
	m.BootID, m.ClusterID, m.Image, m.Version, m.Torrent, m.SwarmPort = "b1", "c", "debian", 1, info, fleet.DefaultPorts.Swarm
	m.Root = fleet.Blob{Digest: parsed.Digest, Size: parsed.Size}
	m.Time = time.Now()
	m.Allowlist = fleet.Allowlist{ID: "all", Ranges: []fleet.AddressRange{{First: netip.MustParseAddr("0.0.0.0"), Last: netip.MustParseAddr("255.255.255.255")}}}
	return m
}

func TestCheckManifest(t *testing.T) {
	good := manifestFor(t, "an image")
	for name, tc := range map[string]struct {
		change func(*fleet.Manifest)
		want   string
	}{
		"good":                  {func(*fleet.Manifest) {}, ""},
		"another blob":          {func(m *fleet.Manifest) { m.Root.Digest[0] ^= 1 }, "another blob"},
		"another size":          {func(m *fleet.Manifest) { m.Root.Size++ }, "another blob"},
		"no torrent":            {func(m *fleet.Manifest) { m.Torrent = nil }, "info dictionary"},
		"no boot id":            {func(m *fleet.Manifest) { m.BootID = "" }, "no boot id"},
		"no address":            {func(m *fleet.Manifest) { m.Address = netip.Prefix{} }, "no address"},
		"no swarm port":         {func(m *fleet.Manifest) { m.SwarmPort = 0 }, "no port"},
		"a name with a newline": {func(m *fleet.Manifest) { m.Node = "n1\nx" }, "name"},
	} {
		t.Run(name, func(t *testing.T) {
			m := good
			tc.change(&m)
			err := checkManifest(m)
			if (err == nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.want) {
				t.Errorf("got %v, want an error with %q", err, tc.want)
			}
		})
	}
}

func TestEnrollmentIsApplied(t *testing.T) {
	l := newLab(t)
	key, _, err := identity.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	chain, err := l.Authority.Issue(identity.Subject{Role: identity.RoleNode, Name: "n001"}, key.Public(), nil, time.Now(), identity.NodeLife)
	if err != nil {
		t.Fatal(err)
	}
	a := l.agent()
	if err := a.applyEnrollment(key, fleet.EnrollResponse{Certificate: chain, Manifest: manifestFor(t, "x")}); err != nil {
		t.Fatal(err)
	}
	if left := time.Until(a.session.renewAt); left < 15*time.Hour || left > 16*time.Hour {
		t.Errorf("the certificate is renewed in %s, want two thirds of a day", left)
	}
	if controllers := a.session.client.Addresses(); len(controllers) != 1 {
		t.Errorf("controllers %v", controllers)
	}
	other, _, err := identity.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	if err := a.applyEnrollment(other, fleet.EnrollResponse{Certificate: chain, Manifest: manifestFor(t, "x")}); err == nil || !strings.Contains(err.Error(), "another key") {
		t.Errorf("a certificate for another key: %v", err)
	}
}

func TestRejectedEnrollmentBecomesPermanentError(t *testing.T) {
	a := &agent{}
	var never step.PermanentError
	for n := 1; n <= maxRejections; n++ {
		if err := a.countRejection(fmt.Errorf("%w: another cluster", fleet.ErrNotTrusted)); errors.As(err, &never) {
			t.Fatal("a controller that the agent does not trust made the error permanent")
		}
		if err := a.countRejection(&fleet.Error{Code: "stale_boot", Text: "no such image"}); errors.As(err, &never) != (n == maxRejections) {
			t.Errorf("rejection %d: %v", n, err)
		}
	}
}

// TestEnrollmentIsSavedForTheNextAgent has an agent that dies before the root is switched.
func TestEnrollmentIsSavedForTheNextAgent(t *testing.T) {
	a := testAgent(quietLog(), t.TempDir())
	a.machine.owned = true
	first, err := a.loadEnrollment()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := identity.ParseKey(first.Key); err != nil || !identity.IsID(first.BootID) {
		t.Fatalf("boot %q, %v", first.BootID, err)
	}
	first.Response.Certificate = []byte("cert")
	if err := a.saveEnrollment(first); err != nil {
		t.Fatal(err)
	}
	if again, err := a.loadEnrollment(); err != nil || again.BootID != first.BootID || string(again.Key) != string(first.Key) || string(again.Response.Certificate) != "cert" {
		t.Errorf("the second agent got %+v, %v", again, err)
	}
	if info, err := os.Stat(a.enrollmentFile()); err != nil || info.Mode() != 0o600 {
		t.Errorf("%v, %v: want mode 0600", info.Mode(), err)
	}
}

func TestAgentWithAWipeSettingPrefersAControllerThatKnowsReleases(t *testing.T) {
	l := newLab(t)
	key, _, err := identity.NewKey()
	noError(t, err)
	wipes := fleet.Settings{Scratch: "nvme", ScratchWipe: new(true)}.DiskLayout()
	old := fleet.EnrollResponse{Manifest: fleet.Manifest{Disks: wipes}}
	present := fleet.EnrollResponse{Manifest: fleet.Manifest{Disks: wipes, Released: []string{}}}
	answering := func(r fleet.EnrollResponse) netip.AddrPort {
		return l.Controller(l.Issue(identity.RoleController, time.Now()), clustertest.Answer(r))
	}
	for name, c := range map[string]struct {
		first fleet.EnrollResponse
		other netip.AddrPort
		want  bool
	}{
		"another one knows them": {old, answering(present), true},
		"that one is down":       {old, clustertest.ClosedPort(t), false},
		"no wipe setting":        {fleet.EnrollResponse{}, answering(present), false},
	} {
		a := l.agent(answering(c.first), c.other)
		got := a.askForReleases(t.Context(), enrollment{Response: c.first}, key)
		if (got.Manifest.Released != nil) != c.want || len(a.session.client.Addresses()) != 2 {
			t.Errorf("%s: got %+v, and the controllers %v", name, got.Manifest, a.session.client.Addresses())
		}
	}
}
