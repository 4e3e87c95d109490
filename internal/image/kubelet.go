package image

// This file checks an image that has a kubelet, k3s or RKE2 for what else a worker of Kubernetes needs.

import (
	"context"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/internal/image/kmod"
)

// kubernetesSecrets are the patterns of the credentials that a machine gets when it joins.
func kubernetesSecrets() []string {
	return []string{
		"etc/kubernetes/admin.conf", "etc/kubernetes/*kubelet.conf", "etc/kubernetes/pki/*.key",
		"var/lib/kubelet/pki/*.pem", "var/lib/kubelet/pki/*.key",
		"etc/rancher/node/password", "etc/rancher/token", "var/lib/rancher/*/agent/*.key",
	}
}

// hasFile reports whether one of some directories has a file with one of some names.
func (c packedImage) hasFile(dirs []string, names ...string) bool {
	for _, dir := range dirs {
		for _, name := range names {
			if c.tree.Has(path.Join(dir, name)) {
				return true
			}
		}
	}
	return false
}

func (c packedImage) hasProgram(names ...string) bool {
	return c.hasFile([]string{"usr/bin", "usr/sbin", "usr/local/bin", "usr/local/sbin", "opt/rke2/bin"}, names...)
}

func (c packedImage) hasUnit(name string) bool {
	dirs := []string{"etc/systemd/system", "usr/local/lib/systemd/system", "usr/lib/systemd/system", "lib/systemd/system"}
	return c.hasFile(dirs, name)
}

// matches reports whether one of the files with some patterns has a line that an expression matches.
func (c packedImage) matches(ctx context.Context, expression string, patterns ...string) bool {
	line := regexp.MustCompile(`(?m)` + expression)
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		return slices.ContainsFunc(c.tree.Glob(pattern), func(name string) bool {
			text, _ := c.read(ctx, name, 64<<20) // what cannot be read has no such line
			return line.Match(text)
		})
	})
}

// kubeletWarnings returns what keeps the nodes of an image from joining Kubernetes or from running pods.
func (c packedImage) kubeletWarnings(ctx context.Context, kernels []kernel) (warnings []string) {
	if !c.hasProgram("kubelet", "k3s", "rke2") {
		return nil
	}
	for _, name := range []string{"k3s", "rke2"} { // these bring their own runtime and plugins
		if c.hasProgram(name) && !c.hasUnit(name+"-agent.service") {
			warnings = append(warnings, "nodes cannot join Kubernetes without the unit "+name+"-agent.service: "+
				"install "+name+" as an agent")
		}
	}
	if c.matches(ctx, `^\s*(token:|(K3S|RKE2)_TOKEN=)`, "etc/rancher/*/config.yaml", "etc/rancher/*/config.yaml.d/*",
		"etc/systemd/system/*-agent.service.env") {
		warnings = append(warnings, "the configuration of k3s or RKE2 has a token that every node can read: "+
			"remove it, and store it as the secret file /etc/rancher/token")
	}
	// The library of systemd has the text that systemctl --version prints.
	if c.matches(ctx, `default-hierarchy=(legacy|hybrid)`, "lib/systemd/libsystemd-shared-*",
		"usr/lib*/systemd/libsystemd-shared-*", "usr/lib/*/systemd/libsystemd-shared-*") {
		warnings = append(warnings, "the image's systemd uses control groups v1, with which Kubernetes 1.35 and later "+
			"does not start: give its nodes the kernel argument systemd.unified_cgroup_hierarchy=1")
	}
	if c.hasProgram("kubelet") {
		warnings = append(warnings, c.runtimeWarnings(ctx)...)
	}
	for _, k := range kernels {
		lacking := slices.DeleteFunc([]string{"br_netfilter", "nf_conntrack", "veth"}, func(name string) bool {
			lists := []string{path.Join(k.modules, "modules.dep"), path.Join(k.modules, "modules.builtin")}
			return c.matches(ctx, `(^|/)`+name+`\.ko(\.\w+)?(:|$)`, lists...)
		})
		if len(lacking) > 0 {
			warnings = append(warnings, "pods get no network, since the kernel "+k.release+" lacks "+
				strings.Join(lacking, ", ")+": install the rest of its modules ("+kmod.Packages(k.release)+")")
		}
	}
	return warnings
}

// runtimeWarnings returns what the kubelet of a kubeadm cluster lacks.
func (c packedImage) runtimeWarnings(ctx context.Context) (warnings []string) {
	const config = "etc/containerd/config.toml"
	runtime := "containerd"
	if c.hasProgram("crio") {
		runtime = "crio"
	}
	usesContainerd := runtime == "containerd" && c.hasProgram(runtime)
	for _, check := range []struct {
		fails bool
		text  string
	}{
		{!c.hasUnit("kubelet.service"), "has no unit kubelet.service: install the package kubelet"},
		{!c.hasProgram(runtime), "has no container runtime: install containerd or CRI-O"},
		{c.hasProgram(runtime) && len(c.tree.Glob("etc/systemd/system/*.wants/"+runtime+".service")) == 0,
			"has a container runtime that does not start: run systemctl enable " + runtime + " in the image"},
		{usesContainerd && !c.hasProgram("runc", "crun"), "cannot start containers: install runc"},
		{usesContainerd && c.matches(ctx, `^\s*disabled_plugins\s*=.*["'.]cri["']`, config),
			"cannot use containerd: remove cri from disabled_plugins in /" + config},
		{usesContainerd && !c.matches(ctx, `^\s*SystemdCgroup\s*=\s*true`, config, "etc/containerd/conf.d/*.toml"),
			"uses the cgroup driver systemd in a kubeadm cluster, and pods keep restarting if containerd does not: " +
				"set SystemdCgroup = true in /" + config},
		{!c.hasFile([]string{"opt/cni/bin", "usr/lib/cni", "usr/libexec/cni"}, "loopback"),
			"has no CNI plugins: install kubernetes-cni or containernetworking-plugins, " +
				"unless the cluster's network brings them"},
		{c.matches(ctx, `^[^#\n]*--rotate-server-certificates(=true)?(["'\s]|$)`, "etc/default/kubelet",
			"etc/sysconfig/kubelet", "etc/systemd/system/kubelet.service.d/*.conf"),
			"requests a serving certificate at each boot, which Kubernetes does not approve by itself: " +
				"remove --rotate-server-certificates, unless the cluster has an approver"},
	} {
		if check.fails {
			warnings = append(warnings, "the kubelet "+check.text)
		}
	}
	return warnings
}
