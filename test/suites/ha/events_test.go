//go:build system

package ha

import (
	"encoding/json"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/internal/monitor/events"
	"github.com/samara-hpc/samara/test/fakes/ipmi"
	"github.com/samara-hpc/samara/test/fakes/personality"
	"github.com/samara-hpc/samara/test/lab"
)

// summaries returns the events in lines of JSON as "USER: TEXT".
func summaries(lines string) (all []string) {
	for d := json.NewDecoder(strings.NewReader(lines)); ; {
		var e events.Event
		if d.Decode(&e) != nil {
			return all
		}
		all = append(all, e.User+": "+e.Text)
	}
}

// TestEventsOutlastTheirController switches a machine through a controller that is then lost for good.
func TestEventsOutlastTheirController(t *testing.T) {
	t.Parallel()
	s := newSite(t, "samara-ha-events")
	heads := s.form(t, 3)
	lost, left := heads[0], heads[1]
	var conn *net.UDPConn
	if err := s.network.Do(func() (err error) {
		conn, err = net.ListenUDP("udp4", &net.UDPAddr{IP: lab.OwnAddress.AsSlice(), Port: 623})
		return err
	}); err != nil {
		t.Fatal(err)
	}
	bmc, err := ipmi.StartAs(conn, personality.OpenBMC)
	if err != nil {
		t.Fatal(err)
	}
	defer bmc.Close()
	mia := filepath.Join(s.dir, "mia")
	lost.samara(t, "user", "add", "mia", "--role", "operator", "--dir", mia)
	asMia := func(at ...*head) (args []string) {
		for _, h := range at {
			args = append(args, "--server", h.Host.Address.String())
		}
		return append(args, "--identity", mia)
	}
	lost.samara(t, "node", "add", "n1", "--mac", "52:54:00:00:00:01",
		"--ipmiaddr", lab.OwnAddress.String(), "--ipmiuser", "admin", "--ipmipass", "secret")

	query := []string{"events", "n1", "--kind", "change,power,console", "--since", "1h", "-o", "json"}
	follower := s.network.Command(s.binary, slices.Concat(query, asMia(lost, left), []string{"--follow"})...)
	var seen screen
	follower.Stdout = &seen
	if err := follower.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = follower.Process.Kill(); _ = follower.Wait() }()
	var want []string
	follows := func(more ...string) {
		t.Helper()
		want = append(want, more...)
		eventually(t, fmt.Sprintf("the follower to see %q", want), func() (bool, string) {
			return slices.Equal(summaries(seen.String()), want), seen.String()
		})
	}
	lists := func(h *head) {
		t.Helper()
		eventually(t, fmt.Sprintf("%s to list %q", h.Host.ID, want), func() (bool, string) {
			out := h.samara(t, query...)
			lines := strings.ReplaceAll(strings.Trim(out, "[]\n"), "},", "}")
			return slices.Equal(summaries(lines), want), out
		})
	}
	follows("root@local: add node n1")

	// One controller holds the console. The others pass the session on, and it is recorded once with its user.
	for _, h := range heads {
		h.samara(t, append(asMia(h), "console", "n1")...)
		follows("operator/mia: console opened for reading", "operator/mia: console opened for writing")
	}
	lost.samara(t, append(asMia(lost), "power", "status", "n1")...)
	lost.samara(t, append(asMia(lost), "power", "off", "n1", "--yes")...)
	follows("operator/mia: power off requested", "operator/mia: power off done")
	lists(left) // an action waits only a second for the copy
	lost.Kill()
	if log, err := os.ReadFile(lost.Log); err != nil || !strings.Contains(string(log), "power off requested") {
		t.Errorf("the log of %s has no line about the action: %v\n%s", lost.Host.ID, err, log)
	}

	leaderOf(t, heads[1:]...)
	left.samara(t, "controller", "remove", lost.Host.ID, "--yes")
	successor := lost.replacement("successor") // with the same id
	successor.join(t, left)
	lists(successor)
	whole(t, successor, left, heads[2])

	// Without a quorum, after a restart, and with the events of its predecessor.
	left.Kill()
	heads[2].Kill()
	successor.samara(t, "power", "on", "n1")
	follows("root@local: power on requested", "root@local: power on done")
	eventually(t, "the event to be on the disk", func() (bool, string) {
		saved, err := os.ReadFile(filepath.Join(successor.Dir, "events/v1.log"))
		return strings.Contains(string(saved), "power on done"), fmt.Sprint(len(saved), err)
	})
	successor.Kill()
	successor.start(t)
	lists(successor)
	successor.samara(t, "power", "off", "n1", "--yes")
	follows("root@local: power off requested", "root@local: power off done")
	left.start(t)
	lists(left)
}
