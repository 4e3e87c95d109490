//go:build system

package ha

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/fakes/redfish"
	"github.com/samara-hpc/samara/test/suites/settings"
)

// A file server and a login server boot their own disks. Only the file server has a port.
func TestClusterWaitsForServersWithTheirOwnDisks(t *testing.T) {
	t.Parallel()
	s := newScene(t, "own", nil)
	var mu sync.Mutex
	var switched []string
	add := func(node string, last byte, flags ...string) *machine {
		m := s.other(node).add(t)
		bmc, reach := s.startRedfish(t, last, m.MAC)
		bmc.Switch = func(on bool, from redfish.Boot) {
			mu.Lock()
			defer mu.Unlock()
			switched = append(switched, node+map[bool]string{true: " on", false: " off"}[on]+from.Target)
		}
		s.samara(t, slices.Concat([]string{"node", "set", node}, reach, flags)...)
		return m
	}
	expectSwitched := func(want ...string) {
		t.Helper()
		mu.Lock()
		defer mu.Unlock()
		if !slices.Equal(switched, want) {
			t.Fatalf("the BMCs have switched %q, want %q, without a boot override", switched, want)
		}
	}
	expectLabels := func(local, unready, off int) {
		t.Helper()
		for _, h := range s.running() {
			eventually(t, h.Host.ID+" to know the servers", func() (bool, string) {
				status := h.status(t)
				for _, p := range status.Problems {
					if len(p.Nodes) > 0 {
						t.Fatalf("got the problem %+v, want none of a node", p)
					}
				}
				l := status.Labels
				return l["local"] == local && l["unready"] == unready && l["off"] == off, fmt.Sprint(l)
			})
		}
	}
	at := s.fourth
	s.samara(t, "profile", "add", "storage", "--scratch", "all", "--scratch-wipe")
	nfs := add("nfs1", 231, "--profile", "storage")
	add("login1", 232)
	var earlier string
	eventually(t, "a script that boots the image", func() (bool, string) {
		earlier, _ = s.voters[0].script(nfs.Host)
		return strings.Contains(earlier, "samara.image"), earlier
	})
	s.samara(t, "node", "set", "nfs1", "login1", "--local-boot")
	refusal := at.refused(t, 2, []string{"nfs1"}, "node", "set", "login1", "--after", "storage")
	at.samara(t, at.suggested(t, refusal, "samara node set nfs1 --ready-port 22")...)
	at.samara(t, "node", "set", "login1", "--after", "storage")
	at.samara(t, "node", "set", "nfs1", "--ready-port", "2049")
	expectLabels(1, 1, 0)
	if script, err := s.voters[0].script(nfs.Host); err != nil || !strings.HasSuffix(script, "\nexit 1\n") {
		t.Errorf("got the script %q, %v, want one that returns to the firmware", script, err)
	}
	_, err := nfs.RequestLease(t.Context())
	must(t, err)
	if _, err := nfs.Enroll(t.Context(), earlier, nfs.MAC); !errors.Is(err, fleet.ErrStaleBoot) {
		t.Errorf("a boot from before the setting enrolls with %v, want a refusal", err)
	}
	if got := at.samara(t, "node", "disks", "nfs1", "-o", "json"); !strings.Contains(got, `"uses_disks": false`) {
		t.Errorf("the next boot would use the disks:\n%s", got)
	}
	if r := at.runPatiently(t, "reboot", "nfs1", "--yes"); r.status == 0 {
		t.Errorf("a reboot is not refused: %v", r)
	}
	expectSwitched()

	at.refused(t, 2, []string{"no agent reports", "--end-jobs"}, "cluster", "stop", "--yes")
	stop := at.detach(t, "cluster", "stop", "--deadline", "1d")
	at.samara(t, "operation", "resume", stop, "--end-jobs")
	at.samara(t, "operation", "watch", stop)
	expectSwitched("login1 off", "nfs1 off")
	expectLabels(0, 0, 2)
	start := at.detach(t, "cluster", "start")
	eventually(t, "the start to wait for the port", func() (bool, string) {
		waits := fmt.Sprint(at.operation(t, start).Waits)
		mu.Lock()
		defer mu.Unlock()
		return len(switched) > 2 && strings.Contains(waits, "TCP port 2049 does not answer"), waits
	})
	expectSwitched("login1 off", "nfs1 off", "nfs1 on")
	port, err := nfs.Listen(netip.AddrPortFrom(nfs.Address, 2049))
	must(t, err)
	defer port.Close()
	at.samara(t, "operation", "watch", start)
	expectSwitched("login1 off", "nfs1 off", "nfs1 on", "login1 on")
	expectLabels(2, 0, 0)
	if r := at.runPatiently(t, "node", "refresh", "nfs1"); !strings.Contains(r.out, "it boots its own disk") {
		t.Errorf("a refresh does not say that there is no agent: %v", r)
	}
	settings.Observe(t, fleet.Node{Settings: fleet.Settings{ReadyPort: 2049}}, "ready_port",
		fmt.Sprint(netip.MustParseAddrPort(port.Addr().String()).Port()))
}
