//go:build system

package shipped

import (
	"net/netip"
	"reflect"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rules"
)

// workers returns a cluster with the workers n1 and n2 of a distribution.
func workers(distribution string) cluster {
	n1 := node(fleet.KubernetesOverlay)
	n1.Rack, n1.Tags = "r1", map[string]string{
		"kubernetes":        distribution,
		"kubernetes_server": "https://10.1.0.9:9345",
		"kubernetes_labels": "gpu node-role.kubernetes.io/gpu",
		"kubernetes_taints": "gpu=yes:NoSchedule",
		"gpu":               "h100",
	}
	n2 := n1
	n2.Name, n2.Interfaces = "n2", nil
	return cluster{nodes: []fleet.Node{n1, n2}, secrets: map[string]string{"/etc/rancher/token": "K10::node:x\n"}}
}

// withUnit returns a script that installs a service as its package would, and verifies it with Samara's units.
func withUnit(name string) string {
	return `printf '[Service]\nExecStart=/bin/true\n' >/usr/lib/systemd/system/` + name + "\n" +
		verifyUnits(name+" /etc/systemd/system/multi-user.target.wants/samara-kubernetes.path")
}

func TestKubeletStartsWithTheNameLabelsAndTaintsOfItsNode(t *testing.T) {
	t.Parallel()
	m := workers("kubeadm").machine(t, "n1")
	m.accepts(withUnit("kubelet.service"))
	m.prints(`ln -s /bin/echo /usr/bin/kubelet; test ! -e /etc/rancher/token
		/usr/local/sbin/samara-kubelet --v=2 | tr ' ' '\n' | grep -e hostname -e labels -e taints -e resolv -e v=`,
		"--hostname-override=n1\n--node-labels=gpu=h100,samara-hpc.github.io/rack=r1\n"+
			"--register-with-taints=gpu=yes:NoSchedule\n--resolv-conf=/etc/resolv.conf\n--v=2")
}

func TestAgentsOfK3sAndRKE2GetALastingPassword(t *testing.T) {
	t.Parallel()
	const password = "/etc/rancher/node/password"
	passwords := map[string]bool{}
	for _, name := range []string{"k3s", "rke2"} {
		m := workers(name).machine(t, "n1")
		m.accepts(withUnit(name + "-agent.service"))
		m.prints("stat -c '%a %s' /etc/rancher/token "+password, "600 12\n600 33")
		var got map[string]any
		err := yaml.Unmarshal([]byte(m.file("/etc/rancher/"+name+"/config.yaml.d/50-samara.yaml")), &got)
		want := map[string]any{
			"server":      "https://10.1.0.9:9345",
			"token-file":  "/etc/rancher/token",
			"node-name":   "n1",
			"node-ip":     workers(name).nodes[0].Interfaces[0].IP.String(),
			"node-label+": []any{"gpu=h100", "samara-hpc.github.io/rack=r1"},
			"node-taint+": []any{"gpu=yes:NoSchedule"},
		}
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %v, %v, want %v", name, got, err, want)
		}
		passwords[m.file(password)] = true
	}
	if other := workers("k3s").machine(t, "n2").file(password); len(passwords) != 1 || passwords[other] {
		t.Errorf("n1 has the passwords %v and n2 has %q, want one of each", passwords, other)
	}
}

func TestWorkersOfADualStackClusterGetBothAddresses(t *testing.T) {
	t.Parallel()
	for distribution, file := range map[string]string{
		"kubeadm": "/usr/local/sbin/samara-kubelet",
		"k3s":     "/etc/rancher/k3s/config.yaml.d/50-samara.yaml",
		"rke2":    "/etc/rancher/rke2/config.yaml.d/50-samara.yaml",
	} {
		c := workers(distribution)
		c.nodes[0].Tags["kubernetes_families"] = "ipv4,ipv6"
		if state, err := c.state(fleet.OverlayVersion); err != nil || len(rules.Violations(state)) != 1 {
			t.Errorf("%s without an IPv6 address: got %v, %v, want one violation", distribution, err, rules.Violations(state))
		}
		c.nodes[0].Interfaces[0].IP6 = netip.MustParseAddr("fd00:1::11")
		c.machine(t, "n1").prints(`grep -oP 'node-ip(=|: ")\K[^ "]*' `+file+`; grep ipv6 /etc/sysctl.d/60-samara-*`,
			"10.1.0.11,fd00:1::11\nnet.ipv6.conf.all.forwarding = 1")
	}
}
