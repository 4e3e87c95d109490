package kubetags

import (
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestTagsBecomeLabelsAndTaints(t *testing.T) {
	got, faults := Parse(fleet.Settings{Rack: "r1", Tags: map[string]string{
		"kubernetes_labels": "gpu,example.org/pool node-role.kubernetes.io/worker k8s.io/gpu notkubernetes.io/gpu unset",
		"kubernetes_taints": "nvidia.com/gpu=present:NoSchedule, nvidia.com/gpu:NoExecute",
		"gpu":               "h100",
		"pool":              "a.b",
		"worker":            "yes",
		"other":             "no label",
	}})
	want := Worker{
		Distribution: Kubeadm,
		Labels: map[string]string{
			RackLabel: "r1", "gpu": "h100", "example.org/pool": "a.b", "node-role.kubernetes.io/worker": "yes",
			"k8s.io/gpu": "h100", "notkubernetes.io/gpu": "h100",
		},
		Taints: []Taint{{"nvidia.com/gpu", "present", "NoSchedule"}, {"nvidia.com/gpu", "", "NoExecute"}},
	}
	if faults != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v, want %+v", got, faults, want)
	}
	own := []string{"example.org/pool=a.b", "gpu=h100", "notkubernetes.io/gpu=h100", RackLabel + "=r1"}
	if !slices.Equal(got.KubeletLabels(), own) {
		t.Errorf("the kubelet sets %q, want %q", got.KubeletLabels(), own)
	}
}

func TestWrongTagsAreNamed(t *testing.T) {
	for _, c := range []struct{ tag, value, want string }{
		{"kubernetes", "talos", `tags.kubernetes: "talos" is no distribution`},
		{"kubernetes_labels", "kubernetes.io/hostname", "sets by itself"},
		{"kubernetes_labels", ControlPlaneLabel, "sets by itself"},
		{"kubernetes", "rke2", "tags.kubernetes_server: rke2 needs the URL of its server, such as https://10.1.0.9:9345"},
		{"kubernetes_families", "dual", `"dual" is no address family`},
		{"kubernetes_server", "10.1.0.9:6443", "no URL"},
		{"kubernetes_server", "https://user:password@api", "no URL"},
		{"kubernetes_server", "https://", "no URL"},
		{"kubernetes_labels", "gpu=h100", "no name of a label"},
		{"kubernetes_labels", "Example.org/gpu", "no name of a label"},
		{"kubernetes_labels", "a/b/gpu", "no name of a label"},
		{"kubernetes_labels", "example.org/", "no name of a label"},
		{"gpu", "H100 SXM", `tags.gpu: "H100 SXM" cannot be the value of the label gpu`},
		{"kubernetes_taints", "gpu=yes", "no taint"},
		{"kubernetes_taints", "node.kubernetes.io/unschedulable:NoSchedule", "marks the state of a Node"},
		{"kubernetes_taints", "gpu=$(id):NoSchedule", "no taint"},
		{"kubernetes_taints", "gpu=a:NoSchedule gpu=b:NoSchedule", "of an earlier taint"},
	} {
		tags := map[string]string{"kubernetes": "kubeadm", "kubernetes_labels": "gpu"}
		tags[c.tag] = c.value
		if _, faults := Parse(fleet.Settings{Tags: tags}); len(faults) != 1 || !strings.Contains(faults[0].Error(), c.want) {
			t.Errorf("%s=%q: got %v, want %q", c.tag, c.value, faults, c.want)
		}
	}
}

func TestNodeHasTheAddressesOfItsFamilies(t *testing.T) {
	four := fleet.Interface{Name: "default", IP: netip.MustParseAddr("10.1.0.11")}
	both := four
	both.IP6 = netip.MustParseAddr("fd00:1::11")
	for name, c := range map[string]struct {
		tag         string
		primary     fleet.Interface
		want, fault string
	}{
		"without the tag": {"", both, "10.1.0.11", ""},
		"IPv4 first":      {"ipv4,ipv6", both, "10.1.0.11 fd00:1::11", ""},
		"IPv6 first":      {"IPv6 IPv4 ipv6", both, "fd00:1::11 10.1.0.11", ""},
		"IPv6 alone":      {"ipv6", both, "fd00:1::11", ""},
		"no address yet":  {"ipv4,ipv6", fleet.Interface{}, "", ""},
		"one is missing":  {"ipv4,ipv6", four, "10.1.0.11", "set it with --ip6"},
	} {
		w, _ := Parse(fleet.Settings{Tags: map[string]string{"kubernetes_families": c.tag}})
		got, faults := w.Addresses(fleet.State{}, c.primary)
		if strings.Join(got, " ") != c.want || (faults == nil) != (c.fault == "") ||
			!strings.Contains(fmt.Sprint(faults.Err()), c.fault) {
			t.Errorf("%s: got %q, %v, want %q, %q", name, got, faults, c.want, c.fault)
		}
	}
}
