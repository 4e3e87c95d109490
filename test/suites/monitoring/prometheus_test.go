//go:build system && long

package monitoring

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/crowd"
	"github.com/samara-hpc/samara/test/suites/swarmlab"
)

// A machine is Debian with Prometheus, and with the alert rules where Samara's package has them.
type machine struct {
	root  string // read only
	files string // what it has besides
}

func newMachine(t *testing.T) machine {
	packages := []string{"prometheus", "prometheus-node-exporter", "promtool"}
	root, err := lab.ProgramRoot(t.Context(), lab.CacheDir(), packages, t.Logf)
	check(t, err)
	m := machine{root, t.TempDir()}
	m.write(t, "usr/share/samara/prometheus-alerts.yml", read(t, rulesFile))
	return m
}

func (m machine) write(t *testing.T, name, text string) {
	path := filepath.Join(m.files, name)
	check(t, os.MkdirAll(filepath.Dir(path), 0o755))
	check(t, os.WriteFile(path, []byte(text), 0o600))
}

// enter returns the arguments of unshare that run a program of the machine. Its mounts end with it.
func (m machine) enter(t *testing.T, command ...string) []string {
	const script = `mount -t overlay -o "lowerdir=$1" overlay "$0"
		mount -t proc proc "$0/proc"
		mount -t tmpfs tmpfs "$0/tmp"
		shift
		exec env -i PATH=/usr/sbin:/usr/bin chroot "$0" "$@"`
	return append([]string{"--mount", "sh", "-ec", script, t.TempDir(), m.files + ":" + m.root}, command...)
}

func (m machine) run(t *testing.T, command ...string) {
	t.Helper()
	if out, err := exec.CommandContext(t.Context(), "unshare", m.enter(t, command...)...).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", command, err, out)
	}
}

func (m machine) start(t *testing.T, on *lab.Host, command ...string) *lab.Process {
	log := filepath.Join(t.TempDir(), "log")
	p, err := lab.StartProcess(command[0], log, on.Command("unshare", m.enter(t, command...)...))
	check(t, err)
	t.Cleanup(p.Kill)
	return p
}

func TestPromtoolChecksAndTestsTheAlerts(t *testing.T) {
	m := newMachine(t)
	m.write(t, "tests.yml", read(t, ruleTestsFile))
	m.run(t, "promtool", "check", "rules", "--lint=all", "--lint-fatal", "/usr/share/samara/prometheus-alerts.yml")
	m.run(t, "promtool", "test", "rules", "/tests.yml")
}

// A prometheus is a running server.
type prometheus struct {
	*lab.Process
	client *http.Client
	url    string
}

// startPrometheus runs a configuration of the page, with the addresses of the lab and shorter intervals.
func startPrometheus(t *testing.T, on *lab.Host, config, identity string, port int) prometheus {
	m := newMachine(t)
	for _, name := range []string{"ca.crt", "user.crt", "user.key"} {
		m.write(t, "etc/prometheus/samara/"+name, read(t, filepath.Join(identity, name)))
	}
	m.write(t, "etc/prometheus/prometheus.yml", strings.NewReplacer("10.1.0.", "10.77.0.", "15s", "2s").Replace(config))
	m.run(t, "promtool", "check", "config", "/etc/prometheus/prometheus.yml")
	address := fmt.Sprintf("%s:%d", on.Address, port)
	p := m.start(t, on, "prometheus", "--storage.tsdb.path=/tmp/data", "--web.listen-address="+address)
	transport := &http.Transport{DialContext: on.Dial, DisableKeepAlives: true}
	return prometheus{p, &http.Client{Transport: transport}, "http://" + address}
}

// query returns the series of an expression, each as its labels and its value.
func (p prometheus) query(ctx context.Context, expr string) (series []string, err error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, p.url+"/api/v1/query?query="+url.QueryEscape(expr), nil)
	if err != nil {
		return nil, err
	}
	resp, err := p.client.Do(r)
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	var answer struct {
		Error string
		Data  struct {
			Result []struct {
				Metric map[string]string
				Value  [2]any
			}
		}
	}
	if err := json.NewDecoder(resp.Body).Decode(&answer); err != nil {
		return nil, fmt.Errorf("%s: %w", resp.Status, err)
	}
	if answer.Error != "" {
		return nil, errors.New(answer.Error)
	}
	for _, r := range answer.Data.Result {
		series = append(series, strings.TrimPrefix(fmt.Sprint(r.Metric, " ", r.Value[1]), "map"))
	}
	slices.Sort(series)
	return series, nil
}

// await waits until an expression has the wanted series, or any if none is named.
func (p prometheus) await(t *testing.T, expr string, want ...string) {
	t.Helper()
	check(t, lab.PollEvery(t.Context(), time.Second/2, func(ctx context.Context) (bool, string) {
		check(t, p.Ended())
		got, err := p.query(ctx, expr)
		return slices.Equal(got, want) && want != nil || want == nil && got != nil,
			fmt.Sprintf("%s: %s: got %q, %v; want %q", p.url, expr, got, err, want)
	}))
}

// newCluster starts three controllers with --metrics, and imports two versions of the image "lab".
func newCluster(t *testing.T) *lab.Cluster {
	network, dir := lab.NetworkFor(t, "samara-monitoring")
	cluster, err := network.AddCluster(3, lab.Binary(t), dir)
	check(t, err)
	for _, c := range cluster.Controllers {
		c.Flags = []string{"--metrics", c.Host.Address.String() + ":7605"}
	}
	check(t, cluster.Form(t.Context(), "lab", ""))
	for seed := range uint64(2) {
		tar := filepath.Join(dir, "rootfs.tar")
		check(t, swarmlab.WriteRootfs(tar, 1<<20, seed))
		samara(t, cluster.Controllers[0], "image import --stage "+tar+" lab")
	}
	return cluster
}

func samara(t *testing.T, c *lab.Controller, line string) {
	t.Helper()
	_, err := c.Run(t.Context(), strings.Fields(line)...)
	check(t, err)
}

// bootSlowly makes a host the node "slow" in the rack r9, which reports that its boot took ten minutes.
func bootSlowly(t *testing.T, c *lab.Controller, h *lab.Host) {
	ctx := t.Context()
	samara(t, c, fmt.Sprintf("node add slow --mac %s --ip %s --image lab --rack r9", h.MAC, h.Address))
	_, err := h.RequestLease(ctx, dhcpv4.WithUserClass("iPXE", false))
	check(t, err)
	script, err := h.Output(ctx, "curl", "--fail", "--noproxy", "*",
		fmt.Sprintf("http://%s:%d/boot/%s", c.Host.Address, fleet.DefaultPorts.Boot, h.MAC))
	check(t, err)
	e, err := h.Enroll(ctx, lab.ParseBootScript(script).CommandLine, h.MAC)
	check(t, err)
	agent := client.New(e.Config)
	defer agent.Close()
	report := fleet.Report{BootID: e.Manifest.BootID, Image: fleet.ImageRef{Name: "lab", Version: 1},
		Phases: []fleet.PhaseReport{{Phase: fleet.PhaseAgent, Age: 10 * time.Minute}, {Phase: fleet.PhaseReady}}}
	report.UserProcesses = new(false)
	request := client.Request{Method: http.MethodPost, Path: fleet.AgentReportPath, Body: report}
	check(t, agent.Call(ctx, request, new(fleet.ReportResponse)))
}

// TestPrometheusWatchesACluster runs both configurations of docs/how-to/monitoring.md against three controllers. The
// alerts are only pending here; promtool tests when they fire.
func TestPrometheusWatchesACluster(t *testing.T) {
	cluster := newCluster(t)
	head, page := cluster.Controllers[0], read(t, howToFile)
	nodes, err := crowd.Open(t.Context(), cluster, crowd.Config{Nodes: 8, Image: "lab",
		Health: func(_ int, image fleet.ImageRef) string { return map[int]string{2: "7 GPUs of 8"}[image.Version] }})
	check(t, err)
	var running sync.WaitGroup
	running.Go(func() { nodes.Run(t.Context()) })
	t.Cleanup(running.Wait)
	check(t, nodes.WaitUp(t.Context()))
	slow, err := head.Host.Network.AddHost(4)
	check(t, err)
	bootSlowly(t, head, slow)
	newMachine(t).start(t, slow, "prometheus-node-exporter", "--collector.disable-defaults")

	identity := filepath.Join(t.TempDir(), "prometheus")
	samara(t, head, matches(t, `(?m)^    samara (user add .* --dir) prometheus$`, page)[0]+" "+identity)
	monitor, err := head.Host.Network.AddHost(5)
	check(t, err)
	var servers []prometheus
	for i, config := range matches(t, "(?s)```yaml\n(.*?)```", page) {
		servers = append(servers, startPrometheus(t, monitor, config, identity, 9090+i))
	}
	await := func(expr string, want ...string) {
		t.Helper()
		for _, p := range servers {
			p.await(t, expr, want...)
		}
	}
	await(`sum by (job) (up)`, "[job:node] 1", "[job:samara-nodes] 3", "[job:samara] 3")
	await(`count(up{job="node"})`, "[] 9") // each once, although three controllers list it
	await(`count by (instance, rack) (node_exporter_build_info)`, "[instance:slow rack:r9] 1")

	samara(t, head, "rollout start lab:2 @r0 --name next --method reboot --yes")
	const alerts = `count by (alertname, code, controller, rollout) (ALERTS{code=~"|node-quarantined"})`
	paused := []string{
		"[alertname:SamaraProblem code:node-quarantined] 1", "[alertname:SamaraRolloutPaused rollout:next] 1",
	}
	await(alerts, paused...)
	await(`count by (node, running) (samara_node_info{state="quarantined"})`, "[node:c0000 running:lab:2] 3")

	variables := strings.NewReplacer("$cluster", "hall", "$__rate_interval", "1m")
	for _, query := range dashboardQueries(t) {
		await(variables.Replace(query))
	}
	commands := strings.NewReplacer("{{ $labels.code }}", "node-quarantined", "{{ $labels.rollout }}", "next")
	for _, line := range matches(t, `"samara ([^"]+)"`, fmt.Sprint(alertRules(t))) {
		samara(t, head, commands.Replace(line))
	}
	for _, expr := range matches(t, "(?m)^\\| `([^`]+) > [0-9.]+` \\|", read(t, pageFile)) {
		await(expr)
	}

	cluster.Controllers[2].Kill()
	await(alerts, append([]string{"[alertname:SamaraControllerDown controller:head3] 1"}, paused...)...)
	cluster.Controllers[1].Kill()
	await(`count by (alertname) (ALERTS{alertname=~"Samara(Down|ControllerDown|NoLeader|CriticalProblem)"})`,
		"[alertname:SamaraNoLeader] 1") // the last one cannot tell whether it is the others that are down
	head.Kill()
	await(`count by (alertname) (ALERTS)`, "[alertname:SamaraDown] 1")
}
