package api

import (
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/identity"
)

// A getter returns the status and the body of an answer.
type getter func(path string) (int, string)

// monitored serves n1, a node g1 that runs and has two networks and a BMC, and a node spare without an address. It
// has no leader. It returns what a viewer asks with, and what anybody asks ServeMetrics with.
func monitored(t *testing.T) (viewer, anybody getter) {
	rig, ip := newRig(t), netip.MustParseAddr
	edit := fleet.Put(fleet.Network{Name: "fast", Subnet: netip.MustParsePrefix("10.2.0.0/24"), DHCP: fleet.DHCPOff})
	edit.Puts = append(edit.Puts,
		fleet.Object{Profile: &fleet.Profile{Name: "base", Settings: fleet.Settings{Rack: "r1"}}},
		fleet.Object{Profile: &fleet.Profile{Name: "gpu", Profiles: []string{"base"}}},
		fleet.Object{Node: &fleet.Node{Name: "spare"}},
		fleet.Object{Node: &fleet.Node{Name: "g1", Profiles: []string{"gpu"}, Settings: fleet.Settings{
			Interfaces: []fleet.Interface{
				{Name: "data", IP: ip("10.2.0.12")},
				{Name: "eth", IP: ip("10.1.0.12"), MAC: fleet.MAC{2, 0, 0, 0, 0, 2}},
			},
			PrimaryNetwork: "eth",
			Image:          fleet.ImageRef{Name: "debian"},
			BMC:            fleet.BMC{Address: ip("fd00::12"), Password: fleet.Secret(canary)},
			Tags:           map[string]string{"token": canary},
		}}})
	propose(t, rig.memory, edit)
	rig.latest["g1"] = fleet.Boot{Node: "g1", ID: "b1", Image: fleet.ImageRef{Name: "debian", Version: 1},
		LastSeen: time.Now(), Phases: []fleet.PhaseEvent{{Phase: fleet.PhaseReady, At: time.Now()}}}
	c := rig.remote(t, identity.Subject{Role: identity.RoleViewer, Name: "prometheus"})
	rig.unread = fleet.ErrNotLeader

	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- rig.server.metrics.ServeMetrics(ctx, l) }()
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	read := func(resp *http.Response, err error) (int, string) {
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = resp.Body.Close() }()
		body, err := io.ReadAll(resp.Body)
		if err != nil || strings.Contains(string(body), canary) {
			t.Fatalf("GET %s: %v, or a secret: %s", resp.Request.URL, err, body)
		}
		return resp.StatusCode, string(body)
	}
	return func(path string) (int, string) { return read(plain(t, c, http.MethodGet, path, ""), nil) },
		func(path string) (int, string) { return read(client.Get("http://" + l.Addr().String() + path)) }
}

func discover(t *testing.T, get getter, query string) (groups []TargetGroup) {
	t.Helper()
	status, body := get(pathOf(listTargets) + "?" + query)
	if err := json.Unmarshal([]byte(body), &groups); err != nil || status != http.StatusOK || groups == nil {
		t.Errorf("%s: got %d %s, want a list", query, status, body)
	}
	return groups
}

func TestDiscoveryListsTheAddressesOfSelectedNodes(t *testing.T) {
	viewer, anybody := monitored(t)
	check := func(get getter, wanted map[string]string) {
		for query, want := range wanted {
			var got []string
			for _, g := range discover(t, get, query) {
				got = append(got, g.Targets...)
			}
			if got := strings.Join(got, " "); got != want {
				t.Errorf("%s: got %q, want %q", query, got, want)
			}
		}
	}
	public := map[string]string{
		"":                                 "10.1.0.12:9100 10.1.0.11:9100",
		"port=9400&select=%26profile=base": "10.1.0.12:9400",
		"port=9100&select=%26state!=ready": "10.1.0.11:9100",
		"port=9100&network=fast":           "10.2.0.12:9100",
		"port=9100&select=n[1-9]":          "10.1.0.11:9100",
		"port=9100&select=%26state=stuck":  "",
		"port=9100&select=deleted":         "",
		"port=9100&select=":                "",
	}
	check(anybody, public)
	check(viewer, public)
	check(viewer, map[string]string{
		"bmc=1":          "[fd00::12]",
		"bmc=1&port=443": "[fd00::12]:443",
		"port=1&select=%26tags.token%3D" + canary: "10.1.0.12:1",
	})
}

func TestDiscoveryLabelsANode(t *testing.T) {
	_, anybody := monitored(t)
	want := []TargetGroup{{[]string{"10.1.0.12:9100"}, map[string]string{
		"__meta_samara_node": "g1", "__meta_samara_rack": "r1", "__meta_samara_group": "",
		"__meta_samara_groups":   ",,",
		"__meta_samara_profiles": ",base,gpu,", "__meta_samara_state": "ready",
		"__meta_samara_running": "debian:1", "__meta_samara_next": "debian:1",
	}}}
	if diff := cmp.Diff(want, discover(t, anybody, "port=9100&select=@r1")); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestQuestionsAboutNodesAreRefusedWithAReason(t *testing.T) {
	viewer, anybody := monitored(t)
	const targets, nodes = "/v1/prometheus/targets?", "/metrics/nodes?"
	for _, c := range []struct {
		get    getter
		path   string
		status int
		want   string
	}{
		{anybody, targets + "port=", 400, "such as port=9100"},
		{anybody, targets + "port=0", 400, "such as port=9100"},
		{viewer, targets + "port=65536&bmc=1", 400, "such as port=9100"},
		{viewer, targets + "bmc=1&network=fast", 400, "no network beside it"},
		{viewer, targets + "bmc=yes", 400, "want 1"},
		{anybody, targets + "port=1&network=slow", 404, "samara network list"},
		{anybody, targets + "port=1&select=n[1", 400, "n[1"},
		{anybody, nodes + "select=@r9", 404, "r9"},
		{anybody, targets + "bmc=1", 403, "needs a certificate"},
		{anybody, targets + "port=1&select=%26tags.token=guess", 403, "needs a certificate"},
		{anybody, nodes + "select=%26rack=r1,%26asset_key!=guess", 403, "needs a certificate"},
	} {
		if status, body := c.get(c.path); status != c.status || !strings.Contains(body, c.want) {
			t.Errorf("GET %s: got %d %s, want %d and %q", c.path, status, body, c.status, c.want)
		}
	}
}

func TestNodesHaveASeriesOnlyOnRequest(t *testing.T) {
	viewer, anybody := monitored(t)
	const g1 = `samara_node_info{next="debian:1",node="g1",rack="r1",running="debian:1",state="ready"} 1`
	const n1 = `samara_node_info{next="",node="n1",rack="",running="",state="unseen"} 1`
	for _, c := range []struct {
		path   string
		series int
		want   string
	}{
		{"/metrics", 0, ""},
		{"/metrics/nodes", 3, n1},
		{"/metrics/nodes?select=@r1", 1, g1},
		{"/metrics/nodes?select=%26state=stuck", 0, ""},
	} {
		for _, get := range []getter{viewer, anybody} {
			status, body := get(c.path)
			if status != 200 || strings.Count(body, "samara_node_info{") != c.series || !strings.Contains(body, c.want) {
				t.Errorf("GET %s: got %d %s, want %d series of nodes with %s", c.path, status, body, c.series, c.want)
			}
		}
	}
}
