package api

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/patch"
)

// The query parameters of listTargets, beside selectParam.
var (
	portParam    = numberParameter("port", "the TCP port of the exporter; default: 9100, and none with bmc")
	networkParam = textParameter("network", "the address of each node in this network, instead of its own")
	bmcParam     = flagParameter("bmc", "the address of each node's BMC, instead of its own")
)

const nodeExporterPort = 9100

// What Prometheus asks about single nodes. Both routes answer without a leader, and ServeMetrics has them too.
var (
	getNodeMetrics = Endpoint[None, metricsText]{route: "GET " + MetricsPath + "/nodes", allow: viewers,
		query: []Parameter{selectParam},
		doc:   "One series for Prometheus for each node, or for the selected ones."}
	listTargets = Endpoint[None, []TargetGroup]{route: "GET /v1/prometheus/targets", allow: viewers,
		query: []Parameter{selectParam, portParam, networkParam, bmcParam},
		doc:   "The exporters of all nodes, or of the selected ones, for Prometheus' HTTP service discovery."}
)

// A TargetGroup is one node in the format of https://prometheus.io/docs/prometheus/latest/http_sd/.
type TargetGroup struct {
	Targets []string          `json:"targets"`
	Labels  map[string]string `json:"labels"`
}

func questionKey(state fleet.State, query url.Values) string {
	return formatRevision(state.Revision()) + "?" + query.Encode()
}

// nodeMetrics answers getNodeMetrics.
func (h *MetricsHandler) nodeMetrics(state fleet.State, query url.Values) (metricsText, error) {
	return h.lastNodes.get(questionKey(state, query), h.Now, func() (metricsText, error) {
		views, err := h.monitoredNodes(state, query)
		if err != nil {
			return nil, err
		}
		return gather(nodeCollector(views))
	})
}

// A nodeCollector collects the series of each of its nodes.
type nodeCollector []NodeView

// Describe implements prometheus.Collector.
func (nodeCollector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (views nodeCollector) Collect(ch chan<- prometheus.Metric) {
	out := metricWriter{ch}
	for _, v := range views {
		out.gauge("samara_node_info", "A node with its state and its images; always 1.", 1,
			"node", v.Name, "rack", v.Rack, "state", v.State, "running", v.Running.String(), "next", v.Next.String())
		if v.Down != "" {
			out.gauge("samara_node_down", "Why a node does not run; always 1.", 1, "node", v.Name, "cause", v.Down)
		}
		if v.UnorderedReboots > 0 {
			out.gauge("samara_node_unordered_reboots", "Reboots of a node in the last hour that nobody ordered.",
				float64(v.UnorderedReboots), "node", v.Name)
		}
		for _, reason := range v.RebootPending {
			out.gauge("samara_node_reboot_pending", "A reason why a node needs a reboot; always 1.", 1,
				"node", v.Name, "reason", reason)
		}
	}
}

// targets answers listTargets. It leaves out the nodes that lack the address.
func (h *MetricsHandler) targets(state fleet.State, query url.Values) ([]TargetGroup, error) {
	return h.lastTargets.get(questionKey(state, query), h.Now, func() ([]TargetGroup, error) {
		addressOf, err := exporterAddress(state, query)
		if err != nil {
			return nil, err
		}
		port, err := exporterPort(query)
		if err != nil {
			return nil, err
		}
		views, err := h.monitoredNodes(state, query)
		groups := make([]TargetGroup, 0, len(views))
		for _, v := range views {
			if address := addressOf(v.Node); address.IsValid() {
				groups = append(groups, targetGroup(state, v, address, port))
			}
		}
		return groups, err
	})
}

// targetGroup returns the target of a node; with port 0 that is the bare address.
func targetGroup(state fleet.State, v NodeView, address netip.Addr, port uint16) TargetGroup {
	target := netip.AddrPortFrom(address, port).String()
	if port == 0 {
		target = strings.TrimSuffix(target, ":0") // an IPv6 address keeps its brackets, as in a URL
	}
	return TargetGroup{[]string{target}, map[string]string{
		"__meta_samara_node":  v.Name,
		"__meta_samara_rack":  v.Rack,
		"__meta_samara_group": v.Group,
		// As in Prometheus' own lists, so that .*,gpu,.* matches in any position.
		"__meta_samara_profiles": "," + strings.Join(state.ProfileOrder(v.Profiles), ",") + ",",
		"__meta_samara_groups":   "," + strings.Join(v.AllGroups(), ",") + ",",
		"__meta_samara_state":    v.State,
		"__meta_samara_running":  v.Running.String(),
		"__meta_samara_next":     v.Next.String(),
	}}
}

// exporterPort returns the port that a query asks for. By default that is node_exporter's, and 0 for BMCs.
func exporterPort(query url.Values) (uint16, error) {
	switch {
	case query.Has(portParam.Name):
	case query.Has(bmcParam.Name):
		return 0, nil
	default:
		return nodeExporterPort, nil
	}
	port, err := strconv.ParseUint(query.Get(portParam.Name), 10, 16)
	if err != nil || port == 0 {
		return 0, fmt.Errorf("%w %s=%.40q: want the TCP port of the exporter, such as port=9100",
			fleet.ErrInvalid, portParam.Name, query.Get(portParam.Name))
	}
	return uint16(port), nil
}

// exporterAddress returns a function for the address of a resolved node that a query asks for, or the zero address.
func exporterAddress(state fleet.State, query url.Values) (func(fleet.Node) netip.Addr, error) {
	switch {
	case query.Has(bmcParam.Name) && (query.Get(bmcParam.Name) != "1" || query.Has(networkParam.Name)):
		return nil, fmt.Errorf("%w %s=%.40q: want 1, and no %s beside it",
			fleet.ErrInvalid, bmcParam.Name, query.Get(bmcParam.Name), networkParam.Name)
	case query.Has(bmcParam.Name):
		return func(n fleet.Node) netip.Addr { return n.BMC.Address }, nil
	case !query.Has(networkParam.Name):
		return func(n fleet.Node) netip.Addr {
			i, _ := state.Primary(n.Settings)
			return cmp.Or(state.AddressOf(i), i.IP6)
		}, nil
	}
	network, ok := state.Network(query.Get(networkParam.Name))
	if !ok {
		return nil, fmt.Errorf("network %.40q: %w; samara network list shows the networks",
			query.Get(networkParam.Name), fleet.ErrNotFound)
	}
	return func(n fleet.Node) netip.Addr {
		primary, _ := state.Primary(n.Settings)
		for _, i := range append([]fleet.Interface{primary}, n.Interfaces...) {
			if network.Has(i) {
				return network.AddressOf(i)
			}
		}
		return netip.Addr{}
	}, nil
}

// monitoredNodes returns resolved views of the nodes that a query selects, or of all. A selection may have no nodes,
// or name some that were deleted: after an error Prometheus would go on with its last list.
func (h *MetricsHandler) monitoredNodes(state fleet.State, query url.Values) ([]NodeView, error) {
	switch {
	case !query.Has(selectParam.Name):
		return viewAllNodes(h.View, state), nil
	case query.Get(selectParam.Name) == "":
		return nil, nil
	}
	names, err := patch.MatchNodes(state, h.View.Observer(state), query.Get(selectParam.Name))
	if err != nil {
		return nil, err
	}
	slices.Sort(names)
	return slices.DeleteFunc(viewAllNodes(h.View, state), func(v NodeView) bool {
		_, selected := slices.BinarySearch(names, v.Name)
		return !selected
	}), nil
}

// viewerRoute returns the handler of the API for a question about nodes.
func viewerRoute[T any](h func(fleet.State, url.Values) (T, error)) func(context.Context, *Request, None) (T, error) {
	return func(_ context.Context, r *Request, _ None) (T, error) { return h(r.State, r.URL.Query()) }
}

// publicNodeRate is how many questions about nodes ServeMetrics answers in a second. Each new one visits all nodes.
const publicNodeRate = 2

// publicRoute returns the handler of ServeMetrics for a question about nodes.
func publicRoute[T any](
	m *MetricsHandler, limiter *rate.Limiter, h func(fleet.State, url.Values) (T, error),
) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var answer T
		err := checkPublic(r.URL.Query())
		if err == nil {
			err = limiter.Wait(r.Context())
		}
		if err == nil {
			answer, err = h(m.Store.State(), r.URL.Query())
		}
		if err == nil {
			err = writeAnswer(w, answer)
		}
		if err != nil {
			writeError(w, r, anyone, err, m.Logger)
		}
	}
}

// conditionField matches the field of a condition in a selection.
var conditionField = regexp.MustCompile(`&([^&!=]*)`)

// checkPublic refuses what needs a certificate: the addresses of BMCs, and conditions on fields that the answer does
// not show. Such a condition would confirm a guess at a tag, an asset key or a MAC address.
func checkPublic(query url.Values) error {
	const advice = "needs a certificate; ask the control port, with one from samara user add"
	if query.Has(bmcParam.Name) {
		return fmt.Errorf("%w: %s=1 %s", fleet.ErrForbidden, bmcParam.Name, advice)
	}
	shown := []string{"profile", "rack", "group", "state", "running", "next", "down", "flapping", "reboot_pending"}
	for _, m := range conditionField.FindAllStringSubmatch(query.Get(selectParam.Name), -1) {
		if !slices.Contains(shown, m[1]) {
			return fmt.Errorf("%w: a condition on %.40q %s; or use one on %s",
				fleet.ErrForbidden, m[1], advice, strings.Join(shown, ", "))
		}
	}
	return nil
}
