//go:build system && long

package lab

import (
	"context"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"
	"github.com/insomniacslk/dhcp/iana"

	"github.com/samara-hpc/samara/fleet"
)

// TestMachinesAskAsTheirFirmwareDoes holds the lab to what it claims: each kind of machine sends the DHCP requests of
// real machines of that kind.
func TestMachinesAskAsTheirFirmwareDoes(t *testing.T) {
	n := newTestNetwork(t)
	conn := listenDHCP(t, n)
	for name, want := range map[string]struct {
		machine     Machine
		arch        iana.Arch
		userClass   string
		vendorClass string
	}{
		"BIOS with iPXE in the card": {Machine{Name: "bios", MAC: fleet.MAC{2, 0x77, 0, 0, 1, 1}, Firmware: BIOS}, iana.INTEL_X86PC, "iPXE", "PXEClient:Arch:00000"},
		"UEFI with its PXE client":   {Machine{Name: "pxe", MAC: fleet.MAC{2, 0x77, 0, 0, 1, 2}, Firmware: UEFIPXE}, iana.EFI_X86_64, "", "PXEClient:Arch:00007"},
		"UEFI with its HTTP client":  {Machine{Name: "http", MAC: fleet.MAC{2, 0x77, 0, 0, 1, 3}, Firmware: UEFIHTTP}, iana.EFI_X86_64_HTTP, "", "HTTPClient:Arch:00016"},
	} {
		t.Run(name, func(t *testing.T) {
			vm, err := n.Boot(want.machine, TCG(), t.TempDir())
			if err != nil {
				t.Fatal(err)
			}
			defer func() {
				if err := vm.Off(); err != nil {
					t.Error(err)
				}
			}()
			got := firstDiscover(t, conn, vm)
			t.Logf("after %v: %s", time.Since(vm.On).Round(time.Millisecond), got.Summary())
			if archs := got.ClientArch(); !slices.Contains(archs, want.arch) {
				t.Errorf("option 93: got %v, want %v", archs, want.arch)
			}
			if class := strings.Join(got.UserClass(), ""); class != want.userClass {
				t.Errorf("option 77: got %q, want %q", class, want.userClass)
			}
			if class := got.ClassIdentifier(); !strings.HasPrefix(class, want.vendorClass) {
				t.Errorf("option 60: got %q, want prefix %q", class, want.vendorClass)
			}
		})
	}
}

// TestMachineBootsWhereKVMFails forces KVM on a machine, which has to reach its network boot client on every host:
// where KVM works, where there is none, and where it stops inside firmware.
func TestMachineBootsWhereKVMFails(t *testing.T) {
	n := newTestNetwork(t)
	conn := listenDHCP(t, n)
	a := &Accelerator{log: t.Logf}
	a.kvm.Store(true)
	vm, err := n.Boot(Machine{Name: "kvm", MAC: fleet.MAC{2, 0x77, 0, 0, 1, 5}, Firmware: BIOS}, a, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer vm.Kill()
	firstDiscover(t, conn, vm)
	t.Logf("after %v, under %s", time.Since(vm.On).Round(time.Second), a)
}

func listenDHCP(t *testing.T, n *Network) net.PacketConn {
	t.Helper()
	conn, err := n.ListenDHCP()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// firstDiscover returns the first DHCPDISCOVER of a machine.
func firstDiscover(t *testing.T, conn net.PacketConn, vm *VM) *dhcpv4.DHCPv4 {
	t.Helper()
	ctx, cancel := whileOnConsole(t, vm)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { _ = conn.SetReadDeadline(time.Now()) })
	defer stop()
	buf := make([]byte, 2048)
	for {
		size, _, err := conn.ReadFrom(buf)
		if err != nil {
			t.Fatalf("no DHCPDISCOVER of %s: %v; its console:\n%s\n%v", vm.Name, err, vm.Console.Tail(30), vm.Ended())
		}
		m, err := dhcpv4.FromBytes(buf[:size])
		if err == nil && m.MessageType() == dhcpv4.MessageTypeDiscover && slices.Equal(m.ClientHWAddr, vm.MAC[:]) {
			return m
		}
	}
}
