//go:build system

package head

import (
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/test/fakes/ipmisim"
	"github.com/samara-hpc/samara/test/fakes/redfish"
	"github.com/samara-hpc/samara/test/lab"
)

// startRedfish starts a BMC at port 8443 of the lab's own address.
func (h *head) startRedfish(t *testing.T) *redfish.Server {
	t.Helper()
	l, err := h.Host.Network.Listen(netip.AddrPortFrom(lab.OwnAddress, 8443))
	if err != nil {
		t.Fatal(err)
	}
	bmc := redfish.Start(l)
	t.Cleanup(bmc.Close)
	return bmc
}

// power makes the usual mistakes with a BMC, takes the advice in each error, and then runs the commands of
// docs/how-to/power.md.
func (h *head) power(t *testing.T) {
	bmc := h.startRedfish(t)
	address := lab.OwnAddress.String()

	h.samara(t, "node", "add", "p1", "--mac", redfish.MAC, "--ipmiport", "8443", "--ipmiinterface", "redfish", "--ipmitemplate", "nothing", "--ipmicert", strings.Repeat("0", 64))
	fixes := func(command string, values ...string) {
		t.Helper()
		cmd := h.Command("power", "status", "p1")
		out, err := cmd.CombinedOutput()
		if err == nil {
			t.Fatalf("samara power status p1: no error, %s", out)
		}
		h.try(t, string(out), command, values...)
	}
	fixes("samara node set p1 --bmc-address ADDRESS", "ADDRESS="+address)
	fixes("samara node unset p1 --bmc-template")
	fixes("samara node set p1 --bmc-user USER --bmc-password PASSWORD", "USER=admin", "PASSWORD=secret")
	fixes("samara node unset p1 --bmc-certificate")
	fixes("samara power trust p1", "--yes")
	if got := h.samara(t, "power", "status", "p1"); got != "p1  off\n" {
		t.Errorf("samara power status p1: %q", got)
	}
	h.samara(t, "node", "set", "p1", "--netboot=false")
	out, err := h.Command("reboot", "p1", "--yes").CombinedOutput()
	if err == nil {
		t.Errorf("samara reboot of a node that another server boots: %s", out)
	}
	h.try(t, string(out), "samara power cycle p1", "--yes")

	h.samara(t, "node", "set", "p1", "--mac", "52:54:00:00:00:77") // a card that the BMC does not know
	out, _ = h.Command("power", "off", "p1", "--yes").CombinedOutput()
	h.try(t, string(out), "samara node set p1 --bmc-system DGX")
	h.samara(t, "node", "set", "p1", "--ipmisystem", "mistyped")
	fixes("samara node set p1 --bmc-system ID", "ID=DGX")
	bmc.Allow("ForceOff")
	out, _ = h.Command("power", "cycle", "p1", "--yes").CombinedOutput()
	bmc.Allow("On", "ForceOff", "GracefulShutdown", "PowerCycle")
	h.try(t, string(out), "samara power on p1")
	h.cyclesOnce(t, bmc)
	h.samara(t, "power", "off", "p1", "--yes")
	h.samara(t, "node", "unset", "p1", "--netboot")
	var off api.NodeView
	if err := h.Ask(t.Context(), &off, "node", "show", "p1"); err != nil || off.State != "silent" || off.Down != "off" {
		t.Errorf("after samara power off, p1 is %s and down as %q (%v), want silent and off", off.State, off.Down, err)
	}
	if out := h.samara(t, "problem", "list", "node-silent"); strings.Contains(out, "p1") {
		t.Errorf("a node that was switched off is a problem:\n%s", out)
	}
	if got := h.samara(t, "node", "identify", "p1"); got != "p1  lamp-on\n" || !bmc.Lamp {
		t.Errorf("samara node identify p1: %q, and the lamp is on: %t", got, bmc.Lamp)
	}
	if got := h.samara(t, "events", "p1", "--kind", "power"); !strings.Contains(got, "switched on the lamp") {
		t.Errorf("the events lack the lamp:\n%s", got)
	}
	bmc.Resets = nil
	h.samara(t, "node", "delete", "p1", "--yes")

	// The page is about n1 and the profile "default".
	h.samara(t, "profile", "add", "default")
	h.samara(t, "node", "add", "n1", "--mac", redfish.MAC)
	blocks, err := h.RunPage("how-to/power.md", t.Logf)
	if err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(bmc.Resets, " "); blocks != 7 || got != "On PowerCycle ForceOff On" ||
		bmc.Booted.Target != "Pxe" || bmc.Lamp {
		t.Errorf("after the %d commands of docs/how-to/power.md, the BMC got the resets %q and booted from %+v",
			blocks, got, bmc.Booted)
	}
	h.samara(t, "node", "delete", "n1", "--yes")
	h.samara(t, "profile", "delete", "default", "--yes")
	log, err := os.ReadFile(h.Log)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(log)) {
		if strings.Contains(strings.ReplaceAll(line, " secret /", ""), "secret") { // but for changes of secret files
			t.Errorf("the controller's log has the BMC's password: %s", line)
		}
	}
}

// cyclesOnce sends the request of one plan twice.
func (h *head) cyclesOnce(t *testing.T, bmc *redfish.Server) {
	c := h.Client()
	defer c.Close()
	plan, err := api.PlanPower.Call(t.Context(), c, api.PowerPlanRequest{Select: "p1", Action: "cycle"})
	if err != nil {
		t.Fatal(err)
	}
	bmc.Resets = nil
	request := api.PowerRequest{Nodes: []string{"p1"}, Action: plan.Action, Boots: plan.Boots}
	for _, want := range []string{"on", "restarted"} {
		got, err := c.Power(t.Context(), request, func(api.Progress) {})
		if err != nil || string(got[0].State) != want || len(bmc.Resets) != 1 {
			t.Errorf("got %+v, %v, and the resets %q; want %s, and one reset", got, err, bmc.Resets, want)
		}
	}
}

// powerBoots has a machine in QEMU behind a BMC that speaks Redfish, and then behind one that speaks IPMI. It boots from the network only if its BMC
// was told so. Its serial console is behind the second one.
func (h *head) powerBoots(t *testing.T) {
	mac, err := fleet.ParseMAC(redfish.MAC)
	if err != nil {
		t.Fatal(err)
	}
	var vm *lab.VM
	power := func(on, network bool) {
		if vm != nil {
			if err := vm.Off(); err != nil {
				t.Error(err)
			}
			vm = nil
		}
		m := lab.Machine{Name: "b1", MAC: mac, Firmware: lab.BIOS}
		if !network {
			m.NIC = "virtio-net-pci,romfile=" // a card that cannot boot
		}
		if on {
			var err error
			if vm, err = h.Host.Network.Boot(m, lab.TCG(), h.dir); err != nil {
				t.Error(err)
			}
		}
	}
	h.startRedfish(t).Switch = func(on bool, from redfish.Boot) { power(on, from.Target == "Pxe") }
	dir, err := os.MkdirTemp("", "bmc") // short enough for a socket
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	serial := netip.AddrPortFrom(lab.OwnAddress, 9000)
	port, err := h.Host.Network.ServeSerial(serial, filepath.Join(h.dir, "b1.serial"))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = port.Close() }()
	ipmi, err := ipmisim.Start(dir, netip.AddrPortFrom(lab.OwnAddress, 623), serial, h.Host.Network.Command)
	if err != nil {
		t.Fatal(err)
	}
	defer ipmi.Close()
	ipmi.Switch = func(on bool, from string) { power(on, from == "pxe") }

	h.samara(t, "node", "add", "b1", "--mac", redfish.MAC, "--ip", "10.77.0.60", "--ipmiaddr", lab.OwnAddress.String(), "--ipmiuser", "admin", "--ipmipass", "secret")
	for _, settings := range [][]string{{"--ipmiinterface", "redfish", "--ipmiport", "8443"}, {"--ipmiinterface", "lanplus", "--ipmiport", "623", "--ipmiconsole"}} {
		h.samara(t, append([]string{"node", "set", "b1"}, settings...)...)
		if settings[1] == "redfish" {
			h.samara(t, "power", "trust", "b1", "--yes")
			if got := h.samara(t, "node", "list", "b1", "-o", "json"); !strings.Contains(got, `"by": "power trust"`) {
				t.Errorf("an apply would not keep the fingerprint:\n%s", got)
			}
		}
		before, _, err := h.Boot(t.Context(), "b1")
		if err != nil {
			t.Fatal(err)
		}
		h.samara(t, "power", "on", "b1")
		eventually(t, "b1 boots by "+settings[1], func() (bool, string) {
			b, seen, err := h.Boot(t.Context(), "b1")
			booted := seen && b.Phases[0].Phase == fleet.PhasePower && b.Reached(fleet.PhaseLoader)
			return booted && (len(before.Phases) == 0 || b.Phases[0].At.After(before.Phases[0].At)), fmt.Sprint(b.Phases, err)
		})
		if settings[1] == "lanplus" {
			eventually(t, "what its screen shows in the log of its console", func() (bool, string) {
				log := h.samara(t, "console", "b1", "--log")
				return strings.Contains(log, "Samara: node b1"), log
			})
		}
		if got := h.samara(t, "power", "off", "b1", "--yes"); got != "b1  off\n" || vm != nil {
			t.Errorf("samara power off b1: %q, and its machine is %v", got, vm)
		}
	}
	h.samara(t, "node", "delete", "b1", "--yes")
}

func run(cmd *exec.Cmd) (string, error) {
	out, err := cmd.CombinedOutput()
	return string(out), err
}
