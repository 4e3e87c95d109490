package netboot

import (
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"

	"github.com/insomniacslk/dhcp/iana"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/dhcp"
)

func TestMachineGetsTheScriptOfItsArchitecture(t *testing.T) {
	const unseen = iana.Arch(0xffff)
	for name, c := range map[string]struct {
		both     bool
		firmware iana.Arch
		query    string
		want     string
	}{
		"arm64 by DHCP":           {true, iana.EFI_ARM64, "", "samara.image=debian:2 "},
		"amd64 by DHCP":           {true, iana.EFI_X86_64, "", "samara.image=debian:1 "},
		"not seen":                {true, unseen, "", "?arch=arm64"},
		"iPXE corrects the guess": {true, iana.INTEL_X86PC, "?arch=arm64", "samara.image=debian:2 "},
		"no version for it":       {false, iana.EFI_ARM64, "", "image debian is for amd64, and a version for arm64 is not"},
	} {
		config := testConfig(t, newRecorder())
		state := config.State()
		if c.both {
			state = withARM(t, state)
		}
		config.State = func() fleet.State { return state }
		s := open(t, config)
		s.machines.admit(nodeMAC, requestKey{}, true)
		s.machines.addressRequested(dhcp.Client{MAC: nodeMAC, Kind: dhcp.PXE, Arch: c.firmware}, netip.Addr{})
		w := httptest.NewRecorder()
		s.handler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/boot/"+nodeMAC.String()+c.query, nil))
		if !strings.Contains(w.Body.String(), c.want) {
			t.Errorf("%s: the script lacks %q:\n%s", name, c.want, w.Body)
		}
	}
}

// withARM adds a version for arm64 to the image debian.
func withARM(t *testing.T, state fleet.State) fleet.State {
	t.Helper()
	img, _ := state.Image("debian")
	add := fleet.AddImageVersion{Image: img.Name, Version: img.CurrentVersion(), Holders: []string{"c1"}}
	add.Version.Arch = "arm64"
	for _, c := range []fleet.Command{fleet.SetFormat{Format: fleet.Format}, add} {
		var err error
		if state, err = state.Apply(fleet.Entry{Command: c}, state.Revision()+1); err != nil {
			t.Fatal(err)
		}
	}
	return state
}
