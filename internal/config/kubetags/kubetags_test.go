package kubetags

import (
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
