//go:build system

package netboot_test

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	netlab "github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/lab/suggested"
	"github.com/samara-hpc/samara/test/suites/settings"
)

// The flags of udhcpc that make it look like firmware, and that add what a snooping Cisco switch adds: VLAN 100,
// module 1, port 7, and its MAC address.
const (
	asFirmware = "-V PXEClient:Arch:00000:UNDI:002001 -x 0x5d:0000 "
	snooped    = "-x 0x52:0106000400640107" + "02080006021b21aabbcc "
)

// ask has udhcpc ask for an address once a second, and returns what it got; "" if it got nothing.
func (h *host) ask(tries int, flags string) string {
	h.b.t.Helper()
	_ = os.Remove(h.path("env"))
	args := fmt.Sprintf("udhcpc -f -q -n -i eth0 -T 1 -t %d -O bootfile -s %s %s", tries, h.recorder("env"), flags)
	if _, err := h.try("busybox", strings.Fields(args)...); err != nil {
		return ""
	}
	return h.read("env")
}

// output returns what the command line prints on the first controller.
func (c *cluster) output(args ...string) string {
	c.t.Helper()
	out, err := c.Controllers[0].Run(c.t.Context(), args...)
	if err != nil {
		c.t.Fatal(err)
	}
	return out
}

// unknown has a machine ask until it is listed with a switch port, and fails if it gets an address.
func (c *cluster) unknown(h *host, flags string) (m fleet.UnknownMachine) {
	c.t.Helper()
	if err := netlab.Poll(c.t.Context(), func(context.Context) (bool, string) {
		if got := h.ask(1, flags); got != "" {
			c.t.Fatalf("an unknown machine got:\n%s", got)
		}
		m = c.listed(h.mac)
		return m.SwitchPort != "", m.SwitchPort
	}); err != nil {
		c.t.Fatal(err)
	}
	return m
}

// listed returns a machine in the list of unknown ones, or the zero value.
func (c *cluster) listed(mac fleet.MAC) fleet.UnknownMachine {
	c.t.Helper()
	var all []fleet.UnknownMachine
	if err := c.Controllers[0].Ask(c.t.Context(), &all, "node", "unknown"); err != nil {
		c.t.Fatal(err)
	}
	if at := slices.IndexFunc(all, func(m fleet.UnknownMachine) bool { return m.MAC == mac }); at >= 0 {
		return all[at]
	}
	return fleet.UnknownMachine{}
}

// follow runs a suggested command, which each of some commands must print.
func (c *cluster) follow(suggested string, in ...string) {
	c.t.Helper()
	for _, command := range in {
		if out := c.output(strings.Fields(command)...); suggested == "" || !strings.Contains(out, suggested) {
			c.t.Fatalf("samara %s does not suggest %q:\n%s", command, suggested, out)
		}
	}
	c.samara(strings.Fields(suggested)[1:]...)
}

func TestPortsIdentifyMachines(t *testing.T) {
	need(t, "busybox", "busybox-static")
	need(t, "dhclient", "isc-dhcp-client")
	c := newCluster(t)
	const tries = 30

	c.run("behind a relay, after a confirmation", func(t *testing.T) {
		c.samara("cluster", "set", "--switch-ports", "off")
		c.samara("network", "add", "far", "--subnet", "10.78.0.0/24", "--gateway", farGateway.String())
		c.samara("node", "add", "f1", "--mac", farMAC(1).String(), "--ip", "10.78.0.11", "--image", "lab",
			"--switch-port", "10.78.0.254:br0")
		board := c.behindRelay(far, "10.78.0.99/24", "-a")
		if m := c.unknown(board, asFirmware); m.Node != "" || m.Note != "" {
			t.Errorf("while switch ports are off: got %+v", m)
		}
		c.samara("cluster", "set", "--switch-ports", "confirm")
		m := c.unknown(board, asFirmware)
		c.follow(m.Command, "node unknown", "status", "node show f1", "explain f1")
		wants(t, board.ask(tries, asFirmware), "ip=10.78.0.11", "boot_file=undionly.kpxe")

		var n fleet.Node
		if err := c.Controllers[0].Ask(t.Context(), &n, "node", "show", "f1"); err != nil {
			t.Fatal(err)
		}
		settings.Observe(t, n, "switch_port", m.SwitchPort)
		if err := c.Controllers[0].WaitStatus(t.Context(), func(s api.Status) bool {
			return s.Nodes[string(fleet.PhaseDHCP)] == 1 && !strings.Contains(fmt.Sprint(s.Problems), "switch port")
		}); err != nil {
			t.Fatal(err)
		}
		if out := c.output("node", "timeline", "f1"); !strings.Contains(out, "switch port 10.78.0.254:br0") {
			t.Errorf("the timeline lacks the port:\n%s", out)
		}
	})

	c.run("at a snooping switch, by itself", func(t *testing.T) {
		c.samara("cluster", "set", "--switch-ports", "auto")
		c.samara("node", "add", "n1", "--mac", blank.String(), "--ip", "10.77.0.11", "--image", "lab",
			"--switch-port", "02-1b-21-aa-bb-cc:1/7")
		board := c.plug(diskless)
		wants(t, board.ask(tries, asFirmware+snooped), "ip=10.77.0.11", "boot_file=undionly.kpxe")
		if out := c.output("history"); !strings.Contains(out, "controller/") {
			t.Errorf("the history lacks the change:\n%s", out)
		}
		if err := c.Controllers[0].WaitStatus(t.Context(), func(s api.Status) bool {
			return s.Nodes[string(fleet.PhaseDHCP)] == 2
		}); err != nil {
			t.Fatal(err)
		}
		guest := c.plug(alien)
		if m := c.unknown(guest, asFirmware+snooped); !strings.Contains(m.Note, "may still be running") {
			t.Errorf("a second machine at the port: got %+v", m)
		}
		if got := guest.ask(2, asFirmware+snooped); got != "" {
			t.Errorf("a second machine at the port got:\n%s", got)
		}
	})

	c.run("BMCs", func(t *testing.T) {
		c.samara("network", "set", "boot", "--bmc-pool", "10.77.0.150-10.77.0.151")
		shared, own, late := c.plug(fleet.MAC{2, 0xb, 1}), c.plug(fleet.MAC{2, 0xb, 2}), c.plug(fleet.MAC{2, 0xb, 3})
		const iDRAC = snooped + "-V iDRAC -x hostname:idrac-AB12CD3"
		got := shared.ask(tries, iDRAC)
		if wants(t, got, "ip=10.77.0.150", "mask=24"); strings.Contains(got, "boot_file=") {
			t.Errorf("a BMC got something to boot:\n%s", got)
		}
		own.until("bound to 10.77.0.151", "dhclient", "-d", "-1", "-v", "-4", "-lf", own.path("leases"),
			"-pf", own.path("pid"), "-cf", own.config("initial-interval 1; backoff-cutoff 2;"), "-sf", "/bin/true", "eth0")
		enlarge, err := suggested.Command(c.unknown(late, snooped).Note, "samara network set boot --bmc-pool FIRST-LAST",
			"FIRST-LAST=10.77.0.149-10.77.0.160")
		if err != nil {
			t.Fatalf("with a full pool: %v", err)
		}
		c.samara("cluster", "set", "--dns-record", "pdu A 10.77.0.149") // which no BMC may get
		c.samara(enlarge...)
		wants(t, late.ask(tries, ""), "ip=10.77.0.152")

		out := c.output("node", "unknown")
		const want = "idrac-AB12CD3 10.77.0.150 02-1b-21-aa-bb-cc:1/7"
		if !strings.Contains(strings.Join(strings.Fields(out), " "), want) {
			t.Errorf("the list lacks %q:\n%s", want, out)
		}
		c.follow(c.listed(shared.mac).Command, "node unknown")
		if m := c.listed(shared.mac); m.MAC == shared.mac {
			t.Errorf("the BMC of n1 is still listed: %+v", m)
		}
		c.samara("network", "set", "boot", "--bmc-pool", "")
		c.Controllers[0].Kill() // the other one has no quorum
		wants(t, shared.ask(tries, iDRAC), "ip=10.77.0.150", "serverid=10.77.0.2")
	})
}

// config returns the path of a file with a text.
func (h *host) config(text string) string {
	h.b.t.Helper()
	if err := os.WriteFile(h.path("config"), []byte(text), 0o600); err != nil {
		h.b.t.Fatal(err)
	}
	return h.path("config")
}
