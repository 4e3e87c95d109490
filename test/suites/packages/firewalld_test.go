package packages

import (
	"encoding/xml"
	"fmt"
	"os"
	"reflect"
	"slices"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api/dashboard"
	"github.com/samara-hpc/samara/internal/boot/netboot"
)

func TestFirewalldServiceHasThePortsOfAController(t *testing.T) {
	text, err := os.ReadFile("../../../packaging/firewalld.xml")
	if err != nil {
		t.Fatal(err)
	}
	var service struct {
		Ports []struct {
			Protocol string `xml:"protocol,attr"`
			Port     string `xml:"port,attr"`
		} `xml:"port"`
	}
	if err := xml.Unmarshal(text, &service); err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, p := range service.Ports {
		got = append(got, p.Port+"/"+p.Protocol)
	}
	want := []string{fmt.Sprintf("%d/udp", fleet.DefaultPorts.Gossip), fmt.Sprintf("%d/tcp", dashboard.DefaultPort)}
	want = append(want, "53/tcp", "53/udp", "123/udp") // DNS and NTP
	for protocol, ports := range map[string]any{"tcp": fleet.DefaultPorts, "udp": netboot.DefaultPorts()} {
		for _, port := range reflect.ValueOf(ports).Fields() { // so that a new one is noticed
			want = append(want, fmt.Sprintf("%d/%s", port.Uint(), protocol))
		}
	}
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
