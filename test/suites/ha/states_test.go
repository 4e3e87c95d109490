//go:build system && long

package ha

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/monitor/events"
	"github.com/samara-hpc/samara/internal/monitor/notify"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/test/fakes/ipmi"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/crowd"
	"github.com/samara-hpc/samara/test/suites/swarmlab"
)

// A hall is three controllers with simulated nodes: 40 in the rack r0, and 8 in r1.
type hall struct {
	*site
	all   []*head
	nodes *crowd.Crowd
	chat  *receiver       // the webhook
	died  map[string]bool // the nodes that have ever lost their power without an order
}

// The indexes of the nodes that the scenes need. Each is used once, so that none reboots often enough to be flapping.
const (
	diesAlone      = 3
	hasBMC         = 5
	diesInTheSplit = 7
	firstOfRack1   = 40
)

// TestControllersShowWhatNodesDo checks docs/explanation/node-states.md. make bench-truth measures the times.
func TestControllersShowWhatNodesDo(t *testing.T) {
	t.Parallel()
	h := newHall(t)
	for _, scene := range []stage{
		{"a node dies", h.nodeDies},
		{"a rack dies", h.rackDies},
		{"a node is switched off", h.nodeIsSwitchedOff},
		{"a controller is cut off", h.controllerIsCutOff},
		{"a link breaks", h.linkBreaks},
		{"a cold start", h.coldStart},
	} {
		t.Log(scene.name)
		scene.run(t) // no subtest, with which the nodes that it switches on would end
	}
}

func newHall(t *testing.T) *hall {
	h := &hall{site: newSite(t, "samara-ha-states"), died: map[string]bool{}}
	h.all = h.form(t, 3)
	first, tar := h.all[0], filepath.Join(h.dir, "rootfs.tar")
	must(t, swarmlab.WriteRootfs(tar, 1<<10, 0))
	first.samara(t, "image", "import", tar, "lab")
	h.chat = h.receiver(t, http.StatusOK)
	first.samara(t, "webhook", "add", "chat", h.chat.url)
	config := crowd.Config{Nodes: 48, Image: "lab", Firmware: 12 * time.Second}
	var err error
	h.nodes, err = crowd.Open(t.Context(), &lab.Cluster{Controllers: h.controllers()}, config)
	must(t, err)

	var conn *net.UDPConn
	must(t, h.network.Do(func() (err error) {
		conn, err = net.ListenUDP("udp4", &net.UDPAddr{IP: lab.OwnAddress.AsSlice(), Port: 623})
		return err
	}))
	bmc, err := ipmi.Start(conn)
	must(t, err)
	t.Cleanup(bmc.Close)
	name := h.nodes.Nodes[hasBMC].Name
	first.samara(t, "node", "set", name, "--ipmiaddr", lab.OwnAddress.String(), "--ipmiuser", "admin",
		"--ipmipass", "secret")
	first.samara(t, "power", "on", name)

	var running sync.WaitGroup
	running.Go(func() { h.nodes.Run(t.Context()) })
	t.Cleanup(running.Wait)
	h.awaitAgreement(t)
	return h
}

func (h *hall) nodeDies(t *testing.T) {
	n := h.nodes.Nodes[diesAlone]
	h.cutPower(n)
	h.awaitLabel(t, "dead", n)
	h.awaitProblems(t, "node-silent/warning")
	if _, notice := h.chat.await(t, http.StatusOK, "node-silent", notify.Began); string(notice.Nodes) != n.Name {
		t.Errorf("the webhook got %+v, want it to name %s", notice, n.Name)
	}
	h.switchOn(t, n)
	h.chat.await(t, http.StatusOK, "node-silent", notify.Ended)
}

func (h *hall) rackDies(t *testing.T) {
	rack := h.nodes.Nodes[firstOfRack1:]
	h.cutPower(rack...)
	h.awaitLabel(t, "dead", rack...)
	h.awaitProblems(t, "nodes-down/critical")
	for _, at := range h.all {
		all := at.problems(t)
		if len(all) != 1 || len(all[0].Nodes) != len(rack) || !strings.Contains(all[0].What, "all are in rack r1") {
			t.Errorf("%s has the problems %+v, want one of %d nodes that names r1", at.Host.ID, all, len(rack))
		}
		if check := at.run(t, "status", "--check"); check.status != 2 {
			t.Errorf("samara status --check on %s: %v, want exit status 2", at.Host.ID, check)
		}
	}
	_, notice := h.chat.await(t, http.StatusOK, "nodes-down", notify.Began)
	if notice.Severity != problem.Critical || !strings.Contains(notice.Reason, "all are in rack r1") {
		t.Errorf("the webhook got %+v, want a critical problem that names r1", notice)
	}
	h.switchOn(t, rack...)
	h.chat.await(t, http.StatusOK, "nodes-down", notify.Ended)
	inRack := func(name string) bool {
		return slices.ContainsFunc(rack, func(n *crowd.Node) bool { return n.Name == name })
	}
	h.chat.mu.Lock()
	defer h.chat.mu.Unlock()
	for _, request := range h.chat.requests {
		for _, n := range request.Problems {
			if n.Code == "node-silent" && slices.ContainsFunc(n.Nodes.Names(), inRack) {
				t.Errorf("the webhook also got a warning about nodes of the rack: %s", request.Text)
			}
		}
	}
}

func (h *hall) nodeIsSwitchedOff(t *testing.T) {
	n, asked := h.nodes.Nodes[hasBMC], h.all[1]
	n.SwitchOff() // the fake BMC is not wired to it
	asked.samara(t, "power", "off", n.Name, "--yes")
	if view := asked.node(t, n.Name); view.Down != "off" || view.State != nodestate.StateSilent {
		t.Errorf("after samara power off, %s is %s and down as %q, want silent and off", n.Name, view.State, view.Down)
	}
	h.awaitLabel(t, "off", n)
	h.awaitProblems(t, "")
	asked.samara(t, "power", "on", n.Name)
	h.switchOn(t, n)
	h.checkEvents(t)
}

// controllerIsCutOff unplugs the leader from the switch.
func (h *hall) controllerIsCutOff(t *testing.T) {
	cut, others := leaderOf(t, h.all...)
	plug := func(args ...string) {
		_, err := h.network.Output(t.Context(), "ip", append([]string{"link", "set", "dev", cut.Host.ID}, args...)...)
		must(t, err)
	}
	unplugged := time.Now()
	plug("nomaster")
	cut.awaitCutOff(t, others...)
	others[0].awaitDown(t, cut)
	eventually(t, cut.Host.ID+" to show all nodes as unknown", func() (bool, string) {
		for _, at := range others {
			h.checkLabels(t, at, "ready")
		}
		labels := h.checkLabels(t, cut, "ready", "unknown")
		return len(labels["unknown"]) == len(h.nodes.Nodes), fmt.Sprint(labels)
	})
	cut.awaitCutOff(t, others...)

	plug("master", lab.Bridge)
	whole(t, h.all...)
	eventually(t, cut.Host.ID+" to show all nodes as ready again", func() (bool, string) {
		labels := h.checkLabels(t, cut, "ready", "unknown")
		return len(labels["unknown"]) == 0, fmt.Sprint(labels)
	})
	h.awaitProblems(t, "")
	var ofCut []events.Event
	eventually(t, "the events of "+cut.Host.ID+" to reach the others", func() (bool, string) {
		ofCut = slices.DeleteFunc(others[0].events(t), func(e events.Event) bool { return e.Controller != cut.Host.ID })
		return slices.ContainsFunc(ofCut, func(e events.Event) bool { return e.Code == "no-leader" }), fmt.Sprint(ofCut)
	})
	for _, e := range ofCut {
		if e.Code == "controller-down" && e.Outcome == events.Began && e.Time.After(unplugged) {
			t.Errorf("%s was cut off, and has recorded: %s", cut.Host.ID, e.Text)
		}
	}
	h.checkEvents(t)
}

// linkBreaks parts the leader from one follower. A node dies meanwhile: once that is noticed, the two have had the time
// to take each other's nodes for dead as well.
func (h *hall) linkBreaks(t *testing.T) {
	leader, others := leaderOf(t, h.all...)
	must(t, lab.Part([]*lab.Host{leader.Host}, []*lab.Host{others[0].Host}))
	broken, n := time.Now(), h.nodes.Nodes[diesInTheSplit]
	for _, at := range h.all {
		h.awaitReports(t, at, broken)
	}
	h.cutPower(n)
	h.awaitLabel(t, "dead", n)
	must(t, leader.Host.Heal())
	must(t, others[0].Host.Heal())
	whole(t, h.all...)
	h.switchOn(t, n)
	h.checkEvents(t)
}

// coldStart cuts the power of all nodes and controllers, and restores it for all at once.
func (h *hall) coldStart(t *testing.T) {
	h.cutPower(h.nodes.Nodes...)
	for _, at := range h.all {
		at.Kill()
	}
	for _, at := range h.all {
		must(t, at.Start())
	}
	h.switchOn(t, h.nodes.Nodes...)
	n := h.nodes.Nodes[0]
	for _, at := range h.all {
		var boots []fleet.Boot
		must(t, at.Ask(t.Context(), &boots, "node", "timeline", n.Name))
		lacksStart := func(b fleet.Boot) bool { return !lab.Reached(b, fleet.PhaseDHCP) }
		if len(boots) != 2 || slices.ContainsFunc(boots, lacksStart) {
			t.Errorf("the timeline of %s on %s is %+v, want two boots from DHCP on", n.Name, at.Host.ID, boots)
		}
	}
}

func (h *hall) controllers() (all []*lab.Controller) {
	for _, at := range h.all {
		all = append(all, at.Controller)
	}
	return all
}

func (h *hall) cutPower(nodes ...*crowd.Node) {
	for _, n := range nodes {
		n.SwitchOff()
		h.died[n.Name] = true
	}
}

// switchOn boots nodes, and waits until all is well again.
func (h *hall) switchOn(t *testing.T, nodes ...*crowd.Node) {
	t.Helper()
	for _, n := range nodes {
		n.SwitchOn(t.Context())
	}
	h.awaitAgreement(t)
	h.awaitProblems(t, "")
}

// awaitAgreement waits until all controllers show the true state and the true timeline of each node.
func (h *hall) awaitAgreement(t *testing.T) {
	t.Helper()
	must(t, h.nodes.WaitUp(t.Context()))
	eventually(t, "the controllers to agree with the nodes", func() (bool, string) {
		found, err := h.nodes.Disagreements(t.Context(), h.controllers()...)
		return err == nil && len(found) == 0, fmt.Sprint(found, err)
	})
}

// awaitProblems waits until the problems of all controllers have these codes; see codesOf.
func (h *hall) awaitProblems(t *testing.T, want string) {
	t.Helper()
	for _, at := range h.all {
		eventually(t, fmt.Sprintf("the problems %q on %s", want, at.Host.ID), func() (bool, string) {
			all := at.problems(t)
			return codesOf(all) == want, fmt.Sprint(all)
		})
	}
}

// awaitLabel waits until all controllers show some nodes with a label, and all others as ready.
func (h *hall) awaitLabel(t *testing.T, label string, nodes ...*crowd.Node) {
	t.Helper()
	eventually(t, fmt.Sprintf("%d nodes to be %s", len(nodes), label), func() (bool, string) {
		done, state := true, ""
		for _, at := range h.all {
			labels := h.checkLabels(t, at, "ready", label)
			done = done && len(labels[label]) == len(nodes)
			state += fmt.Sprintln(at.Host.ID, labels)
		}
		return done, state
	})
}

// awaitReports waits until a controller knows of a report of each node after a time.
func (h *hall) awaitReports(t *testing.T, at *head, after time.Time) {
	t.Helper()
	for _, n := range h.nodes.Nodes {
		eventually(t, fmt.Sprintf("%s to know a new report of %s", at.Host.ID, n.Name), func() (bool, string) {
			h.checkLabels(t, at, "ready")
			b, _, err := at.Boot(t.Context(), n.Name)
			return b.LastSeen.After(after), fmt.Sprint(b.LastSeen, err)
		})
	}
}

// checkLabels returns the names of nodes by the label that a controller shows for them. It fails if one has a label
// that is not allowed, or is shown as down although it is on.
func (h *hall) checkLabels(t *testing.T, at *head, allowed ...string) map[string][]string {
	t.Helper()
	c := at.Client()
	defer c.Close()
	c.Consistency = fleet.Stale // it may know no leader
	views, err := c.Nodes(t.Context())
	must(t, err)
	labels := map[string][]string{}
	for i, v := range views {
		labels[v.Label()] = append(labels[v.Label()], v.Name)
		if isDown := v.Down != "" || v.State == nodestate.StateSilent; isDown && !h.nodes.Nodes[i].Status().Off {
			t.Fatalf("%s shows %s as %s, and it is on", at.Host.ID, v.Name, v.Label())
		}
	}
	for label := range labels {
		if !slices.Contains(allowed, label) {
			t.Fatalf("%s shows %v, want only %q", at.Host.ID, labels, allowed)
		}
	}
	return labels
}

// checkEvents fails if an event on any controller says that a node has stopped which never did.
func (h *hall) checkEvents(t *testing.T) {
	t.Helper()
	for _, at := range h.all {
		var all []events.Event
		must(t, json.Unmarshal([]byte(at.samara(t, "events", "--limit", "0", "-o", "json")), &all))
		for _, e := range all {
			if !slices.Contains([]string{nodestate.StateSilent, "node-silent", "nodes-down"}, e.Code) {
				continue
			}
			for _, name := range e.Nodes.Names() {
				wasSwitchedOff := e.Kind == events.KindNode && name == h.nodes.Nodes[hasBMC].Name
				if !h.died[name] && !wasSwitchedOff {
					t.Errorf("%s has never died, and %s has the event %+v", name, at.Host.ID, e)
				}
			}
		}
	}
}
