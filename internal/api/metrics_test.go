package api

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus/testutil/promlint"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/internal/swarm/replication"
	"github.com/samara-hpc/samara/internal/swarm/tracker"
)

// busy is a rig about which there is something to measure in every family.
func busy(t *testing.T, edit ...func(*parts)) *rig {
	rig := newRig(t, edit...)
	rig.swarm = tracker.SwarmView{Size: 1000, Pieces: 4, Nodes: tracker.SwarmNodes{Total: 3, Complete: 1, Fetching: 2},
		Sent: 1030, Ratio: 1.03, Rate: 7,
		Controllers: []replication.SwarmController{{ID: "head", Alive: true, Seeds: true, Sent: 1030, Copied: 2000,
			Ratio: 1.03, Peers: 2}},
		Racks: []tracker.SwarmRack{{Name: "r\"1\\\n", Nodes: 3, Complete: 1,
			Have: 0.5}}, Stragglers: []tracker.Straggler{{Node: "n1"}}}
	rig.banned = []problem.BannedPeer{bannedPeer("n1"), bannedPeer("")}
	return rig
}

// scrape asks for metrics.
func scrape(t *testing.T, resp *http.Response) string {
	t.Helper()
	defer func() { _ = resp.Body.Close() }()
	b, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK || resp.Header.Get("Content-Type") != metricsType {
		t.Fatalf("GET %s: %s %s %v %s", MetricsPath, resp.Status, resp.Header.Get("Content-Type"), err, b)
	}
	return string(b)
}

// allMetrics returns what a viewer scrapes, with a series in every family.
func allMetrics(t *testing.T) string {
	t.Helper()
	rig := busy(t)
	for i, took := range []time.Duration{2, 3, 4, 60, 600} {
		name, now := fmt.Sprint("b", i), time.Now()
		rig.latest[name] = fleet.Boot{Node: name, LastSeen: now, Phases: []fleet.PhaseEvent{
			{Phase: fleet.PhaseAgent, At: now.Add(-took * time.Second)}, {Phase: fleet.PhaseReady, At: now},
		}}
		if name != "b4" { // which was deleted
			propose(t, rig.memory, fleet.Put(fleet.Node{Name: name}))
		}
	}
	outdated := rig.latest["b0"]
	outdated.Image = fleet.ImageRef{Name: "rocky", Version: 1}
	rig.latest["b0"] = outdated
	crashed := rig.latest["b1"]
	crashed.Panicked, crashed.UnorderedReboots = time.Now(), 4
	rig.latest["b1"] = crashed
	debian := fleet.Settings{Image: fleet.ImageRef{Name: "debian"}}
	propose(t, rig.memory, fleet.Put(fleet.Node{Name: "b0", Settings: debian}))
	r1 := fleet.Rollout{Name: "r1", Waves: [][]string{{"n1"}}, Timeout: time.Hour}
	r1.Image = fleet.ImageRef{Name: "debian", Version: 1}
	propose(t, rig.memory, fleet.StartRollout{Rollout: r1})
	c := rig.remote(t, identity.Subject{Role: identity.RoleViewer, Name: "prometheus"})
	return scrape(t, plain(t, c, http.MethodGet, MetricsPath, "")) +
		scrape(t, plain(t, c, http.MethodGet, pathOf(getNodeMetrics), ""))
}

func TestMetricsAreAsDocumented(t *testing.T) {
	text := allMetrics(t)
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(strings.NewReader(text))
	if err != nil {
		t.Fatalf("not Prometheus' text format: %v\n%s", err, text)
	}
	var got []string
	for name, f := range families {
		switch {
		case strings.HasPrefix(name, "go_"), strings.HasPrefix(name, "process_"):
			continue
		case f.GetHelp() == "":
			t.Errorf("%s has no help", name)
		}
		var labels []string
		for _, l := range f.GetMetric()[0].GetLabel() {
			labels = append(labels, l.GetName())
		}
		got = append(got, fmt.Sprintf("%s %s {%s}", name, strings.ToLower(f.GetType().String()), strings.Join(labels, ", ")))
	}
	slices.Sort(got)
	if diff := cmp.Diff(documented(t), got); diff != "" {
		t.Errorf("docs/reference/metrics.md and /metrics (-documented +told):\n%s", diff)
	}
	if families["go_goroutines"] == nil || families["process_resident_memory_bytes"] == nil {
		t.Error("nothing of the process itself")
	}
	problems, err := promlint.New(strings.NewReader(text)).Lint()
	if err != nil || len(problems) > 0 {
		t.Errorf("promlint: %v, %v", problems, err)
	}
	for _, line := range []string{
		`samara_swarm_origin_ratio{image="debian:1"} 1.03`, `samara_swarm_nodes{image="debian:1",state="fetching"} 2`,
		`samara_swarm_controller_sent_bytes_total{controller="head",image="debian:1"} 1030`,
		`samara_swarm_controller_replicated_bytes_total{controller="head",image="debian:1"} 2000`,
		`samara_swarm_peer_bans{address="10.1.0.11",node="n1"} 2`, `samara_swarm_rack_nodes{image="debian:1",rack="r\"1\\\n"} 3`,
		`samara_rollouts{state="running"} 1`, `samara_rollout_state{rollout="r1",state="paused"} 0`,
		`samara_rollout_nodes{outcome="unseen",rollout="r1"} 1`, `samara_rollout_waves{rollout="r1"} 1`,
		`samara_raft_leader 1`, `samara_nodes{state="unseen"} 1`, `samara_nodes{state="kernel"} 0`,
		`samara_nodes_down{cause="panic"} 1`, `samara_nodes_down{cause="off"} 0`, `samara_nodes_flapping 1`,
		`samara_node_down{cause="panic",node="b1"} 1`, `samara_node_unordered_reboots{node="b1"} 4`,
		`samara_rollout_blocked{rollout="r1"} 0`, `samara_boot_phase_nodes{phase="ready"} 4`,
		`samara_boot_phase_seconds{percentile="50",phase="total"} 3`,
		`samara_boot_phase_seconds{percentile="100",phase="ready"} 60`,
		`samara_boot_phase_outlier_seconds{node="b3",phase="ready"} 60`,
	} {
		if !strings.Contains(text, line+"\n") {
			t.Errorf("want the line %s", line)
		}
	}
	if strings.Contains(text, canary) {
		t.Error("metrics tell a secret")
	}
}

// documented returns the families in the table of docs/reference/metrics.md.
func documented(t *testing.T) []string {
	t.Helper()
	text, err := os.ReadFile("../../docs/reference/metrics.md")
	if err != nil {
		t.Fatal(err)
	}
	var all []string
	for _, row := range regexp.MustCompile("(?m)^\\| `(samara_[a-z_]+)` \\| (gauge|counter) \\| ([a-z, `]*) \\|").FindAllStringSubmatch(string(text), -1) {
		labels := strings.Split(strings.ReplaceAll(row[3], "`", ""), ", ")
		slices.Sort(labels)
		all = append(all, fmt.Sprintf("%s %s {%s}", row[1], row[2], strings.TrimSpace(strings.Join(labels, ", "))))
	}
	slices.Sort(all)
	return all
}

func TestRolloutIsBlockedOnceItsCanaryIsMissed(t *testing.T) {
	rig := newRig(t)
	propose(t, rig.memory, fleet.Put(fleet.Node{Name: "n2"}))
	r1 := fleet.Rollout{Name: "r1", Waves: [][]string{{"n1"}, {"n2"}}, Timeout: time.Hour}
	r1.Image = fleet.ImageRef{Name: "debian", Version: 1}
	for want, c := range []fleet.Command{fleet.StartRollout{Rollout: r1}, fleet.StepRollout{Name: "r1", Begin: 1}} {
		propose(t, rig.memory, c)
		text, err := rig.server.metrics.expose(t.Context())
		if line := fmt.Sprintln(`samara_rollout_blocked{rollout="r1"}`, want); !bytes.Contains(text, []byte(line)) {
			t.Errorf("after %s: %v; want the line %s", c.Kind(), err, line)
		}
	}
}

func TestSeriesAreBounded(t *testing.T) {
	rig := busy(t)
	for i := range 2 * maxSwarmSeries {
		propose(t, rig.memory, fleet.AddImageVersion{Image: fmt.Sprintf("image%d", i%4), Holders: []string{"head"},
			Version: fleet.ImageVersion{Root: blob(1), Torrent: blob(2), Kernel: blob(3), Initramfs: blob(4), Arch: "amd64"}})
	}
	for i := range 2 * maxRackSeries {
		rig.swarm.Racks = append(rig.swarm.Racks, tracker.SwarmRack{Name: fmt.Sprintf("r%d", i), Nodes: 1})
		p := bannedPeer("")
		p.Address = netip.AddrFrom4([4]byte{10, 2, byte(i >> 8), byte(i)})
		rig.banned = append(rig.banned, p)
	}
	text, err := rig.server.metrics.expose(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for line, most := range map[string]int{"\nsamara_swarm_size_bytes{": maxSwarmSeries, "\nsamara_swarm_rack_nodes{": maxSwarmSeries * maxRackSeries, "\nsamara_swarm_peer_bans{": maxBannedSeries} {
		if n := bytes.Count(text, []byte(line)); n != most {
			t.Errorf("%d series of %s, want %d", n, strings.TrimSpace(line), most)
		}
	}
	for _, newest := range []string{"image0:32", "image3:32", "debian:1"} {
		if !bytes.Contains(text, []byte(`image="`+newest+`"`)) {
			t.Errorf("%s is not measured", newest)
		}
	}
}

func TestMetricsInClear(t *testing.T) {
	rig := busy(t)
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- rig.server.metrics.ServeMetrics(ctx, l) }()
	client := &http.Client{Transport: new(http.Transport)}
	defer client.CloseIdleConnections()
	base := "http://" + l.Addr().String()
	resp, err := client.Get(base + MetricsPath)
	if err != nil {
		t.Fatal(err)
	}
	if text := scrape(t, resp); !strings.Contains(text, "samara_swarm_origin_ratio") {
		t.Errorf("got %s", text)
	}
	for _, path := range []string{"/", "/v1/status", "/v1/nodes", "/debug/pprof/"} {
		resp, err := client.Get(base + path)
		if err != nil {
			t.Fatal(err)
		}
		_ = resp.Body.Close()
		if resp.StatusCode != http.StatusNotFound {
			t.Errorf("GET %s in clear: %s, want 404", path, resp.Status)
		}
	}
	resp, err = client.Post(base+MetricsPath, "text/plain", nil)
	if err != nil {
		t.Fatal(err)
	}
	_ = resp.Body.Close()
	if resp.StatusCode != http.StatusMethodNotAllowed {
		t.Errorf("POST %s: %s", MetricsPath, resp.Status)
	}
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}

func TestMetricsOfAMomentAreMeasuredOnce(t *testing.T) {
	now := time.Now()
	rig := busy(t, func(c *parts) { c.Now = func() time.Time { return now } })
	first, err := rig.server.metrics.metrics(t.Context(), nil, None{})
	if err != nil {
		t.Fatal(err)
	}
	second, err := rig.server.metrics.metrics(t.Context(), nil, None{})
	if err != nil || &first[0] != &second[0] {
		t.Errorf("measured twice in a moment; %v", err)
	}
	now = now.Add(metricsFresh)
	if later, err := rig.server.metrics.metrics(t.Context(), nil, None{}); err != nil || &first[0] == &later[0] {
		t.Errorf("not measured anew after %s; %v", metricsFresh, err)
	}
}
