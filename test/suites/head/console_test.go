//go:build system

package head

import (
	"net"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/test/fakes/ipmi"
	"github.com/samara-hpc/samara/test/fakes/personality"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/lab/suggested"
)

// startIPMI starts a BMC at a port of the lab's own address. The caller closes it.
func (h *head) startIPMI(t *testing.T, port int, p personality.Name) *ipmi.Server {
	t.Helper()
	var conn *net.UDPConn
	err := h.Host.Network.Do(func() (err error) {
		conn, err = net.ListenUDP("udp4", &net.UDPAddr{IP: lab.OwnAddress.AsSlice(), Port: port})
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	bmc, err := ipmi.StartAs(conn, p)
	if err != nil {
		t.Fatal(err)
	}
	return bmc
}

// oldIPMI takes the advice for a BMC that has only IPMI 1.5.
func (h *head) oldIPMI(t *testing.T) {
	bmc := h.startIPMI(t, 6230, "")
	defer bmc.Close()
	bmc.SetFaults(ipmi.Faults{Only15: true})
	h.samara(t, "node", "add", "old1", "--ipmiaddr", lab.OwnAddress.String(), "--ipmiport", "6230",
		"--ipmiuser", "admin", "--ipmipass", "secret")
	defer h.samara(t, "node", "delete", "old1", "--yes")
	out, _ := run(h.Command("power", "status", "old1")) // which fails
	h.try(t, out, "samara node set old1 --bmc-driver lan")
	h.prints(t, "off", "power", "status", "old1")
}

// console runs the commands of docs/how-to/console.md, and takes the advice in errors.
func (h *head) console(t *testing.T) {
	h.oldIPMI(t)
	bmc := h.startIPMI(t, 623, personality.OpenBMC) // which frees a console only on request
	defer bmc.Close()
	h.samara(t, "profile", "add", "default")
	h.samara(t, "node", "add", "n1", "--mac", "52:54:00:00:00:01", "--ipmiinterface", "lan")
	defer h.samara(t, "profile", "delete", "default", "--yes")
	defer h.samara(t, "node", "delete", "n1", "--yes")
	h.try(t, h.fails(t, "console", "n1"), "samara node set n1 --bmc-address ADDRESS", "ADDRESS="+lab.OwnAddress.String())
	h.try(t, h.fails(t, "console", "n1"), "samara node set n1 --bmc-driver lanplus")

	if blocks, err := h.RunPage("how-to/console.md", t.Logf); err != nil || blocks != 3 {
		t.Fatalf("docs/how-to/console.md has %d blocks of commands, want 3: %v", blocks, err)
	}
	logged := func(text string) (log string) {
		t.Helper()
		eventually(t, text+" in the log", func() (bool, string) {
			log = h.samara(t, "console", "n1", "--log")
			return strings.Contains(log, text), log
		})
		return log
	}
	eventually(t, "the console to be connected", func() (bool, string) { // what a machine prints before is lost
		last := h.samara(t, "console", "n1", "--log", "--lines", "1")
		return strings.Contains(last, "console connected"), last
	})
	bmc.Print("login: ")
	logged("login: ")

	// Another program takes the console, and gives it back on request.
	h.samara(t, "node", "set", "n1", "--ipmiconsole=false")
	first := h.Command("console", "n1")
	keyboard, err := first.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := first.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = keyboard.Close(); _ = first.Wait() }()
	if _, err := keyboard.Write([]byte("root\r")); err != nil {
		t.Fatal(err)
	}
	eventually(t, "input", func() (bool, string) { got := bmc.Console.TXString(); return got == "root\r", got })
	second := h.Command("console", "n1")
	second.Stdin = strings.NewReader("halt\r")
	out, err := run(second)
	if err != nil || !strings.Contains(out, "root@local writes since") {
		t.Errorf("a second writer: %v, %q", err, out)
	}
	steal, err := suggested.Command(out, "samara console n1 --steal")
	if err != nil {
		t.Fatal(err)
	}
	third := h.Command(steal...)
	third.Stdin = strings.NewReader("uptime\r")
	if out, err := run(third); err != nil || bmc.Console.TXString() != "root\ruptime\r" {
		t.Errorf("samara %v: %v, %q; the machine got %q", steal, err, out, bmc.Console.TXString())
	}
}
