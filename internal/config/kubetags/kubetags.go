// Package kubetags reads the tags of a worker of Kubernetes: its distribution, server, labels and taints, and
// its address families.
package kubetags

import (
	"cmp"
	"fmt"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/tagvalue"
	"github.com/samara-hpc/samara/internal/lib/orderedset"
)

// The distributions, as the tag kubernetes names them. The default is Kubeadm.
const (
	Kubeadm = "kubeadm"
	K3s     = "k3s"
	RKE2    = "rke2"
)

// Prefix begins the names of Samara's labels and annotations.
const Prefix = "samara-hpc.github.io/"

// RackLabel has the setting rack.
const RackLabel = Prefix + "rack"

// ControlPlaneLabel marks the Nodes for which controllers obtain no certificate.
const ControlPlaneLabel = "node-role.kubernetes.io/control-plane"

// A Worker is what the settings of a node say about its Node in Kubernetes.
type Worker struct {
	Distribution string
	Server       string // a URL; "" if a kubeadm node uses the API server of the controllers
	Labels       map[string]string
	Taints       []Taint
	Families     []string // "ipv4" and "ipv6", the primary one first; nil for the family of the node's own address
}

// A Taint keeps pods that do not tolerate it away from a Node. No two of a Node have the same key and effect.
type Taint struct {
	Key    string `json:"key"`
	Value  string `json:"value,omitempty"`
	Effect string `json:"effect"`
}

// String returns KEY=VALUE:EFFECT, or KEY:EFFECT.
func (t Taint) String() string { return strings.TrimSuffix(t.Key+"="+t.Value, "=") + ":" + t.Effect }

// Replaces reports whether a Node cannot have both taints.
func (t Taint) Replaces(other Taint) bool { return t.Key == other.Key && t.Effect == other.Effect }

// Evicts reports whether Kubernetes deletes the running pods that do not tolerate the taint.
func (t Taint) Evicts() bool { return t.Effect == "NoExecute" }

// HasOverlay reports whether a resolved node has the overlay that makes it a worker.
func HasOverlay(s fleet.Settings) bool {
	return slices.Contains(s.SystemOverlays, fleet.KubernetesOverlay) ||
		slices.Contains(s.RuntimeOverlays, fleet.KubernetesOverlay)
}

// Of returns what a node is in the configuration that it gets; false if it lacks the overlay, or has a wrong tag.
func Of(state fleet.State, node string) (Worker, bool) {
	n, err := state.For(node).Resolve(node)
	if err != nil || !HasOverlay(n.Settings) {
		return Worker{}, false
	}
	w, faults := Parse(n.Settings)
	return w, faults == nil
}

// Names are the tags that Parse reads.
var Names = []string{"kubernetes", "kubernetes_server", "kubernetes_labels", "kubernetes_taints", "kubernetes_families"}

// Parse reads the tags of a resolved node.
func Parse(s fleet.Settings) (Worker, tagvalue.Faults) {
	w := Worker{Distribution: cmp.Or(s.Tags["kubernetes"], Kubeadm), Server: s.Tags["kubernetes_server"]}
	r := tagvalue.Reader{Field: "tags.kubernetes"}
	if !slices.Contains([]string{Kubeadm, K3s, RKE2}, w.Distribution) {
		r.Fail("%.40q is no distribution; want kubeadm, k3s or rke2", w.Distribution)
	}
	r.Field = "tags.kubernetes_server"
	if port := map[string]int{K3s: 6443, RKE2: 9345}[w.Distribution]; w.Server == "" && port != 0 {
		r.Fail("%s needs the URL of its server, such as https://10.1.0.9:%d", w.Distribution, port)
	} else if err := CheckServer(w.Server); w.Server != "" && err != nil {
		r.Fail("%v", err)
	}
	r.Field = familiesField
	for _, word := range tagvalue.Words(strings.ToLower(s.Tags["kubernetes_families"])) {
		if word != "ipv4" && word != "ipv6" {
			r.Fail("%.40q is no address family; want ipv4, ipv6 or both, such as ipv4,ipv6", word)
		} else {
			w.Families = orderedset.Add(w.Families, word)
		}
	}
	w.Labels = parseLabels(&r, s)
	r.Field = "tags.kubernetes_taints"
	for _, word := range tagvalue.Words(s.Tags["kubernetes_taints"]) {
		switch t, ok := ParseTaint(word); {
		case !ok:
			r.Fail("%.80q is no taint; want KEY=VALUE:EFFECT or KEY:EFFECT, "+
				"with the effect NoSchedule, PreferNoSchedule or NoExecute", word)
		case strings.HasPrefix(t.Key, "node.kubernetes.io/"):
			r.Fail("%.80q is a taint with which Kubernetes marks the state of a Node; remove it", word)
		case slices.ContainsFunc(w.Taints, t.Replaces):
			r.Fail("%.80q has the key and the effect of an earlier taint; remove one of them", word)
		default:
			w.Taints = append(w.Taints, t)
		}
	}
	return w, r.Faults
}

const familiesField = "tags.kubernetes_families"

// Addresses returns the addresses of the Node, given the primary interface of its node. A family for which that has no
// address is a fault, unless it has no address at all yet.
func (w Worker) Addresses(state fleet.State, primary fleet.Interface) ([]string, tagvalue.Faults) {
	own := state.AddressOf(primary)
	switch {
	case !own.IsValid():
		return nil, nil
	case w.Families == nil:
		return []string{own.String()}, nil
	}
	var addresses []string
	r := tagvalue.Reader{Field: familiesField}
	for _, family := range w.Families {
		address, flag := primary.IP, "--ip"
		if family == "ipv6" {
			address, flag = primary.IP6, "--ip6"
		}
		if address.IsValid() {
			addresses = append(addresses, address.String())
		} else {
			r.Fail("%q needs such an address on the primary interface, %s; set it with %s", family, primary.Name, flag)
		}
	}
	return addresses, r.Faults
}

// parseLabels returns the rack, and the labels in the tag kubernetes_labels. Each has the value of the tag that is
// named like its last part, since the name of a tag cannot have a slash.
func parseLabels(r *tagvalue.Reader, s fleet.Settings) map[string]string {
	labels := map[string]string{}
	if s.Rack != "" {
		labels[RackLabel] = s.Rack
	}
	reserved := []string{
		"kubernetes.io/hostname", "kubernetes.io/os", "kubernetes.io/arch", "beta.kubernetes.io/os",
		"beta.kubernetes.io/arch", ControlPlaneLabel, "node-role.kubernetes.io/master",
	}
	for _, label := range tagvalue.Words(s.Tags["kubernetes_labels"]) {
		tag := label[strings.LastIndex(label, "/")+1:]
		switch value, isSet := s.Tags[tag]; {
		case !isKey(label):
			r.Field = "tags.kubernetes_labels"
			r.Fail("%.80q is no name of a label; list names such as gpu or example.org/pool, "+
				"and put their values into the tags gpu and pool", label)
		case slices.Contains(reserved, label) || strings.HasPrefix(label, Prefix):
			r.Field = "tags.kubernetes_labels"
			r.Fail("%.80q is a label that Kubernetes or Samara sets by itself; remove it", label)
		case !isValue(value):
			r.Field = "tags." + tag
			r.Fail("%.80q cannot be the value of the label %s; want at most 63 letters, digits, "+
				"and inner hyphens, underscores and dots", value, label)
		case isSet:
			labels[label] = value
		}
	}
	return labels
}

// ParseTaint reads the form of Taint.String.
func ParseTaint(text string) (t Taint, ok bool) {
	pair, effect, _ := strings.Cut(text, ":")
	t.Key, t.Value, _ = strings.Cut(pair, "=")
	t.Effect = effect
	known := slices.Contains([]string{"NoSchedule", "PreferNoSchedule", "NoExecute"}, effect)
	return t, known && isKey(t.Key) && isValue(t.Value)
}

// CheckServer reports why a text is no URL of an API server.
func CheckServer(text string) error {
	u, err := url.Parse(text)
	if err != nil || u.Hostname() == "" || !serverForm.MatchString(text) {
		return fmt.Errorf("%.80q is no URL of a server; want one such as https://10.1.0.9:6443", text)
	}
	return nil
}

// The syntax of keys is that of IsQualifiedName in k8s.io/apimachinery/pkg/util/validation.
var (
	serverForm = regexp.MustCompile(`^https://[A-Za-z0-9.:\[\]-]+(/[A-Za-z0-9._/-]*)?$`)
	prefixForm = regexp.MustCompile(`^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$`)
)

func isKey(key string) bool {
	prefix, name, hasPrefix := strings.Cut(key, "/")
	if !hasPrefix {
		return key != "" && isValue(key)
	}
	return len(prefix) <= 253 && prefixForm.MatchString(prefix) && name != "" && isValue(name)
}

func isValue(value string) bool { return value == "" || fleet.CheckLabel("label", value) == nil }

// KubeletLabels returns NAME=VALUE for the labels with which a kubelet registers its Node, sorted. It leaves out those
// in the domains of Kubernetes: a kubelet refuses to start with most of them, so only controllers set these.
func (w Worker) KubeletLabels() (pairs []string) {
	for _, name := range slices.Sorted(maps.Keys(w.Labels)) {
		if !strings.Contains("."+name, ".kubernetes.io/") && !strings.Contains("."+name, ".k8s.io/") {
			pairs = append(pairs, name+"="+w.Labels[name])
		}
	}
	return pairs
}
