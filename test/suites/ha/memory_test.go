//go:build system

package ha

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/test/lab"
)

// readyReport is the report of a node that is up.
var readyReport = fleet.Report{
	UserProcesses: new(false),

	Phases: []fleet.PhaseReport{{Phase: fleet.PhaseAgent, Age: time.Second}, {Phase: fleet.PhaseReady}},
	Health: fleet.HealthReport{Hardware: fleet.Hardware{CPUs: 64, MemoryGiB: 512}},
}

// TestControllersRememberNodes follows a node that reports once to the first controller, and one that is dead.
func TestControllersRememberNodes(t *testing.T) {
	t.Parallel()
	s := newSite(t, "samara-ha-memory")
	first := s.form(t, 1)[0]
	second, third, fourth := s.head(t, 2), s.head(t, 3), s.head(t, 4)
	machine, dead := s.head(t, 9).Host, fleet.MAC{2, 0, 0, 0, 0, 1}
	first.samara(t, "image", "import", s.smallDebian(t), "debian")
	first.samara(t, "node", "add", "up", "--mac", machine.MAC, "--ip", machine.Address.String(), "--image", "debian")
	first.samara(t, "node", "add", "dead", "--mac", dead.String(), "--ip", "10.77.0.20", "--image", "debian")
	died := time.Now().Add(-time.Hour)
	var booted time.Time // just before the only report of the node that is up
	remember := func(t *testing.T, heads ...*head) {
		t.Helper()
		for _, h := range heads {
			eventually(t, h.Host.ID+" to know both nodes", func() (bool, string) {
				up, dead := h.node(t, "up"), h.node(t, "dead")
				boot, _, _ := h.Boot(t.Context(), "up")
				// On a very slow host the report gets old enough for the node to be silent.
				isRight := up.State == "ready" || up.State == "silent" && time.Since(booted) > fleet.SilentAfter
				return isRight && boot.LastSeen.After(booted) && up.Found == readyReport.Health.Hardware &&
						len(boot.Phases) >= len(readyReport.Phases) &&
						dead.State == "silent" && dead.Since.Sub(died).Abs() < time.Minute,
					fmt.Sprintf("%+v, %+v, %+v", up, dead, boot)
			})
		}
	}
	run(t, []stage{
		{"a restart", func(t *testing.T) {
			first.Process().Kill()
			first.saveReport(t, "dead", dead, died, 0)
			first.serve(t)
			booted = time.Now()
			first.bootsAgent(t, machine)
			if err := first.Restart(t.Context()); err != nil {
				t.Fatal(err)
			}
			remember(t, first)
		}},
		{"a failover", func(t *testing.T) {
			second.join(t, first)
			third.join(t, first)
			whole(t, first, second, third)
			remember(t, second, third)
			first.Process().Kill()
			remember(t, second, third)
		}},
		{"a join after the loss", func(t *testing.T) {
			second.samara(t, "controller", "remove", first.Host.ID, "--yes")
			fourth.join(t, second)
			remember(t, fourth)
		}},
		{"all are killed, and a file is damaged", func(t *testing.T) {
			all := []*head{second, third, fourth}
			whole(t, all...)
			for _, h := range all {
				h.Process().Kill()
			}
			if err := os.Truncate(filepath.Join(third.Dir, "observations"), 100); err != nil {
				t.Fatal(err)
			}
			for _, h := range all {
				h.start(t)
			}
			remember(t, all...)
			whole(t, all...)
		}},
		{"a rename and another machine", func(t *testing.T) {
			second.samara(t, "node", "rename", "dead", "broken")
			second.samara(t, "node", "add", "dead", "--mac", "02:00:00:00:00:02")
			eventually(t, "the history to follow the machine", func() (bool, string) {
				states := third.node(t, "broken").State + " " + third.node(t, "dead").State
				return states == "silent unseen", states
			})
		}},
	})
}

// node returns what the controller shows of a node. It is zero if that fails.
func (h *head) node(t *testing.T, name string) api.NodeView {
	c := h.Client()
	defer c.Close()
	view, _ := c.Node(t.Context(), name)
	return view
}

// saveReport gives a stopped controller the file that it would have if a node had last reported at a time. The
// node exists from a revision on.
func (h *head) saveReport(t *testing.T, node string, mac fleet.MAC, at time.Time, rev fleet.Revision) {
	t.Helper()
	journal := observe.New(nil, func() time.Time { return at })
	r := readyReport
	r.BootID = "b1"
	journal.RecordReport(node, mac, r)
	at = time.Now()
	must(t, h.Remember(journal, rev))
}

// bootsAgent has a machine fetch its script, enroll and send readyReport.
func (h *head) bootsAgent(t *testing.T, machine *lab.Host) {
	t.Helper()
	e, err := h.enroll(t.Context(), machine)
	if err != nil {
		t.Fatal(err)
	}
	agent := client.New(e.Config)
	defer agent.Close()
	request := client.Request{Method: http.MethodPost, Path: fleet.AgentReportPath, Body: readyReport}
	if err := agent.Call(t.Context(), request, new(fleet.ReportResponse)); err != nil {
		t.Fatal(err)
	}
}
