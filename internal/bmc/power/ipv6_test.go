package power

import (
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/test/fakes/bmctest"
	"github.com/samara-hpc/samara/test/fakes/ipmi"
	"github.com/samara-hpc/samara/test/fakes/personality"
	"github.com/samara-hpc/samara/test/fakes/redfish"
)

func listen6(t *testing.T) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp6", "[::1]:0")
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// newRedfish6 starts a BMC at ::1, of a machine that boots over IPv6.
func newRedfish6(t *testing.T, p personality.Name) (*redfish.Server, bmc.Machine) {
	t.Helper()
	r := redfish.StartAs(listen6(t), p, nil)
	t.Cleanup(r.Close)
	m := bmctest.MachineOf(t, r)
	m.BMC.Address, m.Subnet, m.BootMode = netip.IPv6Loopback(), netip.MustParsePrefix("fd77::/64"), fleet.BootUEFI
	return r, m
}

func TestRedfishOverIPv6(t *testing.T) {
	r, m := newRedfish6(t, personality.ILO)
	r.Resources[r.System]["Boot"].(redfish.Object)["HttpBootUri"] = ""
	m.BootURL = "http://[fd77::1]:9873/loader/snponly.efi"
	if got := do(t, m, On); got != (Result{Node: "n1", State: StateOn}) || r.Booted.URL != m.BootURL {
		t.Errorf("on: %+v, booted from %+v", got, r.Booted)
	}
	s, err := r.StartSSH(listen6(t))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	r.Protocol("IPMI")["ProtocolEnabled"] = false
	bmctest.ExpectLogin(t, mustOpenConsole(t, m, bmc.ConsoleOptions{HostKeys: t.TempDir()}))
	m.BMC.Certificate = ""
	if got := do(t, m, Certificate); got.Certificate != r.Fingerprint() {
		t.Errorf("certificate: %+v, want %s", got, r.Fingerprint())
	}
}

func TestOverrideChoosesPXEOverIPv6(t *testing.T) {
	const card = "PciRoot(0x0)/Pci(0x2,0x0)/MAC(525400000001,0x1)"
	for name, c := range map[string]struct {
		target, property string // that the BMC has beside Pxe
		subnet           string
		want             redfish.Boot
	}{
		"by its path": {"UefiTarget", "UefiTargetBootSourceOverride", "fd77::/64",
			redfish.Boot{Target: "UefiTarget", Path: card + "/IPv6(::)"}},
		"by its reference": {"UefiBootNext", "BootNext", "fd77::/64", redfish.Boot{Target: "UefiBootNext", Option: "Boot4"}},
		"no such target":   {"Cd", "BootNext", "fd77::/64", redfish.Boot{Target: "Pxe"}},
		"an IPv4 network":  {"UefiBootNext", "BootNext", "10.77.0.0/24", redfish.Boot{Target: "Pxe"}},
	} {
		r, m := newRedfish6(t, personality.ILO)
		m.Subnet = netip.MustParsePrefix(c.subnet)
		boot := r.Resources[r.System]["Boot"].(redfish.Object)
		boot["BootSourceOverrideTarget@Redfish.AllowableValues"], boot[c.property] = []string{"Pxe", c.target}, nil
		for i, path := range []string{
			card + "/IPv4(0.0.0.0)", card + "/IPv6(::)/Uri()", "MAC(525400000099,0x1)/IPv6(::)", card + "/IPv6(::)",
		} {
			id := "Boot" + string(rune('1'+i))
			r.Add(r.System+"/BootOptions", id, redfish.Object{"UefiDevicePath": path, "BootOptionReference": id})
		}
		c.want.Enabled = "Once"
		if got := do(t, m, On); got != (Result{Node: "n1", State: StateOn}) || r.Booted != c.want {
			t.Errorf("%s: got %+v, booted from %+v; want %+v", name, got, r.Booted, c.want)
		}
	}
}

func TestIPMIOverIPv6(t *testing.T) {
	conn, err := net.ListenUDP("udp6", &net.UDPAddr{IP: net.IPv6loopback})
	if err != nil {
		t.Fatal(err)
	}
	b, err := ipmi.Start(conn)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(b.Close)
	login := fleet.BMC{Address: b.Address.Addr(), Port: int(b.Address.Port()), User: "admin", Password: []byte("secret")}
	m := bmc.Machine{Node: "n1", BMC: login}
	if got := do(t, m, On); got != (Result{Node: "n1", State: StateOn}) {
		t.Errorf("on: %+v", got)
	}
	c := mustOpenConsole(t, m, bmc.ConsoleOptions{})
	b.Print("login: ")
	bmctest.Expect(t, c, "login: ")
	if _, err := openConsole(t, m, bmc.ConsoleOptions{}); err == nil ||
		!strings.Contains(err.Error(), "by another program") {
		t.Errorf("a second console: %v; want an error that names no part of an address", err)
	}
}

func TestOnlyASiteProgramGetsALinkLocalAddress(t *testing.T) {
	dir := t.TempDir()
	script := "#!/bin/sh\n[ \"$SAMARA_BMC_ADDRESS\" = fe80::7 ] && echo on\n"
	if err := os.WriteFile(filepath.Join(dir, "pdu"), []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	m := bmc.Machine{Node: "n1", BMC: fleet.BMC{Address: netip.MustParseAddr("fe80::7"), Template: "pdu"}}
	if got := NewSwitch(dir).Do(t.Context(), []bmc.Machine{m}, Status, nil)[0]; got.State != StateOn {
		t.Errorf("with a program: %+v", got)
	}
	m.BMC.Template = ""
	if got := do(t, m, Status); !strings.Contains(got.Error, "link-local") {
		t.Errorf("without one: %+v", got)
	}
}
