//go:build system

package main

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv6"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/test/lab"
)

// oldDnsmasq has the kinds of lines that Warewulf 4.6.5 writes for IPv6.
const oldDnsmasq = `port=0
log-dhcp
enable-ra
dhcp-range=fd77::100,fd77::1ff,6h
dhcp-option=option6:bootfile-url,"tftp://[fd77::9]/warewulf/snponly.efi"
`

// solicitAsFirmware asks for an address with a DUID that has no MAC address in it. It ends with the number of the host.
func solicitAsFirmware(h *lab.Host, number byte) error {
	return h.Do(func() error {
		port, err := net.InterfaceByName(lab.Port)
		if err != nil {
			return err
		}
		duid := &dhcpv6.DUIDUUID{UUID: [16]byte{15: number}}
		solicit, err := dhcpv6.NewSolicit(port.HardwareAddr, dhcpv6.WithClientID(duid))
		if err != nil {
			return err
		}
		conn, err := net.ListenUDP("udp6", &net.UDPAddr{Port: dhcpv6.DefaultClientPort})
		if err != nil {
			return err
		}
		defer func() { _ = conn.Close() }()
		to := &net.UDPAddr{IP: dhcpv6.AllDHCPRelayAgentsAndServers, Port: 547, Zone: strconv.Itoa(port.Index)}
		_, err = conn.WriteTo(solicit.ToBytes(), to)
		return err
	})
}

func TestDnsmasqIgnoresMovedMachinesInDHCPv6(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	network, dir := lab.IPv6.NetworkFor(t, "samara-excl")
	var hosts [4]*lab.Host // the old server, a machine that has moved, and one that has not
	for number := 1; number < len(hosts); number++ {
		h, err := network.AddHost(number)
		must(err)
		hosts[number] = h
	}
	mac, err := fleet.ParseMAC(hosts[2].MAC)
	must(err)
	rules := exclusion{Network: "boot", Nodes: map[string][]fleet.MAC{"n2": {mac}}}.dnsmasq()
	conf, log := filepath.Join(dir, "dnsmasq.conf"), filepath.Join(dir, "dnsmasq.log")
	must(os.WriteFile(conf, []byte(rules+oldDnsmasq), 0o600))
	dnsmasq := hosts[1].Command("dnsmasq", "--no-daemon", "--leasefile-ro", "-C", conf)
	server, err := lab.StartProcess("dnsmasq", log, dnsmasq)
	must(err)
	defer server.Kill()

	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	for {
		must(solicitAsFirmware(hosts[2], 2))
		must(solicitAsFirmware(hosts[3], 3))
		err := retry.Sleep(ctx, 100*time.Millisecond)
		text, _ := os.ReadFile(log) // it may not exist yet
		offers := func(duid string) bool {
			for line := range strings.Lines(string(text)) {
				if strings.Contains(line, "DHCPADVERTISE") && strings.Contains(line, duid) {
					return true
				}
			}
			return false
		}
		if err != nil || offers(":00:02 ") {
			t.Fatalf("want an offer only for the DUID that ends in 03; %v\n%s", err, text)
		}
		if offers(":00:03 ") && strings.Contains(string(text), ":00:02 ignored") {
			return
		}
	}
}
