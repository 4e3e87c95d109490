package overlay

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// BenchmarkRender renders the overlays that come with Samara for 10,000 nodes after a change of one of them.
func BenchmarkRender(b *testing.B) {
	state := manyNodes(b, fleet.Settings{})
	var err error
	r := NewRenderer()
	renderAll := func() {
		r.SetSite(&Site{State: state, HostKeySeed: []byte("seed")})
		for n := range state.Nodes() {
			if _, err := r.Render(n.Name, fleet.ImageRef{}); err != nil {
				b.Fatal(err)
			}
		}
	}
	start := time.Now()
	renderAll()
	b.ReportMetric(time.Since(start).Seconds(), "first_s")
	for b.Loop() {
		n, _ := state.Node("n00000")
		n.Comment += "x"
		if state, err = state.Apply(fleet.Entry{Command: fleet.Put(n)}, state.Revision()+1); err != nil {
			b.Fatal(err)
		}
		renderAll()
	}
}

// manyNodes returns 10,000 nodes with one profile.
func manyNodes(b *testing.B, all fleet.Settings) fleet.State {
	const count = 10_000
	edit := fleet.Put(fleet.Network{Name: "boot", Subnet: netip.MustParsePrefix("10.0.0.0/8"), DHCP: fleet.DHCPFull})
	edit.Puts = append(edit.Puts, fleet.Put(fleet.Profile{Name: "all", Settings: all}).Puts...)
	address := netip.MustParseAddr("10.1.0.0")
	for i := range count {
		address = address.Next()
		name := fmt.Sprintf("n%05d", i)
		edit.Puts = append(edit.Puts, fleet.Put(fleet.Node{Name: name, Profiles: []string{"all"}, Settings: fleet.Settings{
			Interfaces: []fleet.Interface{{Name: "default", MAC: fleet.MAC{2, 0, 0, 0, byte(i >> 8), byte(i)}, IP: address}},
		}}).Puts...)
	}
	state, err := fleet.Draft([]fleet.Controller{{ID: "c1", Address: netip.MustParseAddr("10.0.0.1"), Ports: fleet.DefaultPorts}}, edit)
	if err != nil {
		b.Fatal(err)
	}
	return state
}

// BenchmarkCheck checks 10,000 nodes with users, mounts, munge and Slurm, with nothing cached.
func BenchmarkCheck(b *testing.B) {
	var users []string
	for i := range 200 {
		users = append(users, fmt.Sprintf(`{"name":"user%d","uid":%d}`, i, 2000+i))
	}
	state := manyNodes(b, fleet.Settings{
		RuntimeOverlays: []string{"syncuser", "munge", "slurm"},
		Tags:            map[string]string{"slurm": "CPUs=64"},
		Resources: map[string]fleet.Resource{
			"localusers": fleet.Resource("[" + strings.Join(users, ",") + "]"),
			"fstab":      `[{"file":"/home","spec":"10.0.0.1:/home"}]`,
		},
	})
	state, err := state.Apply(fleet.Entry{Command: fleet.SetOverlayVersion{Version: fleet.OverlayVersion}}, 2)
	if err != nil {
		b.Fatal(err)
	}
	secrets := map[string][]byte{"/etc/munge/munge.key": make([]byte, 1024), usersFile: []byte("root:x:0:0::/:/bin/sh\n")}
	for b.Loop() {
		r := NewRenderer()
		r.SetSite(&Site{State: state, HostKeySeed: []byte("seed"), Secrets: secrets})
		for n := range state.Nodes() {
			if failures, err := r.Check(n.Name, nil); err != nil || len(failures) > 0 {
				b.Fatal(err, failures)
			}
		}
	}
}
