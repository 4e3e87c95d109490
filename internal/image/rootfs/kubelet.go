package rootfs

// This file checks a tree that has a kubelet, k3s or RKE2 for what else a worker of Kubernetes needs.

import (
	"path"
	"regexp"
	"slices"
)

const localUnits = "usr/local/lib/systemd/system"

// programPaths returns where some programs may be.
func programPaths(names ...string) (paths []string) {
	for _, dir := range [...]string{"usr/bin", "usr/sbin", "usr/local/bin", "usr/local/sbin", "opt/rke2/bin"} {
		for _, name := range names {
			paths = append(paths, path.Join(dir, name))
		}
	}
	return paths
}

var loopbackPlugins = []string{"opt/cni/bin/loopback", "usr/lib/cni/loopback", "usr/libexec/cni/loopback"}

// kubeletPaths returns what only this file looks at.
func kubeletPaths() []string {
	programs := programPaths("kubelet", "k3s", "rke2", "containerd", "crio", "runc", "crun")
	return slices.Concat(programs, loopbackPlugins, []string{localUnits, "etc/default/kubelet", "etc/sysconfig/kubelet"})
}

func (t *Tree) hasProgram(names ...string) bool {
	return slices.ContainsFunc(programPaths(names...), t.Has)
}

func (t *Tree) hasUnit(name string) bool { return t.hasUnitFile(name) || t.Has(localUnits+"/"+name) }

// HasKubelet reports whether the tree has a kubelet, k3s or RKE2.
func (t *Tree) HasKubelet() bool { return t.hasProgram("kubelet", "k3s", "rke2") }

// Matches reports whether one of the files with some patterns has a line that an expression matches.
func (t *Tree) Matches(expression string, patterns ...string) bool {
	line := regexp.MustCompile(`(?m)` + expression)
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		return slices.ContainsFunc(t.Glob(pattern), func(name string) bool {
			text, _ := t.Read(name, 64<<20) // what cannot be read has no such line
			return line.Match(text)
		})
	})
}

// kubeletFlaws returns what keeps nodes from joining Kubernetes or from running pods.
func (t *Tree) kubeletFlaws() (flaws []Flaw) {
	for _, name := range []string{"k3s", "rke2"} { // these bring their own runtime and plugins
		if t.hasProgram(name) && !t.hasUnit(name+"-agent.service") {
			flaws = append(flaws, Flaw{"nodes cannot join Kubernetes without the unit " + name + "-agent.service",
				"install " + name + " as an agent"})
		}
	}
	if t.hasProgram("kubelet") {
		flaws = append(flaws, t.runtimeFlaws()...)
	}
	return flaws
}

// runtimeFlaws returns what the kubelet of a kubeadm cluster lacks.
func (t *Tree) runtimeFlaws() (flaws []Flaw) {
	const config = "etc/containerd/config.toml"
	runtime := "containerd"
	if t.hasProgram("crio") {
		runtime = "crio"
	}
	usesContainerd := runtime == "containerd" && t.hasProgram(runtime)
	isOff := len(t.Glob("etc/systemd/system/*.wants/"+runtime+".service")) == 0 || t.isMasked(runtime+".service")
	for _, check := range []struct {
		fails     bool
		what, fix string
	}{
		{!t.hasUnit("kubelet.service"), "has no unit kubelet.service", "install the package kubelet"},
		{!t.hasProgram(runtime), "has no container runtime", "install containerd or CRI-O"},
		{t.hasProgram(runtime) && isOff,
			"has a container runtime that does not start", "run systemctl enable " + runtime + " in the image"},
		{usesContainerd && !t.hasProgram("runc", "crun"), "cannot start containers", "install runc"},
		{usesContainerd && t.Matches(`^\s*disabled_plugins\s*=.*["'.]cri["']`, config),
			"cannot use containerd without its plugin cri", "remove cri from disabled_plugins in /" + config},
		{usesContainerd && !t.Matches(`^\s*SystemdCgroup\s*=\s*true`, config, "etc/containerd/conf.d/*.toml"),
			"uses the cgroup driver systemd in a kubeadm cluster, and pods keep restarting if containerd does not",
			"set SystemdCgroup = true in /" + config},
		{!slices.ContainsFunc(loopbackPlugins, t.Has), "has no CNI plugins",
			"install kubernetes-cni or containernetworking-plugins, unless the cluster's network brings them"},
		{t.Matches(`^[^#\n]*--rotate-server-certificates(=true)?(["'\s]|$)`, "etc/default/kubelet",
			"etc/sysconfig/kubelet", "etc/systemd/system/kubelet.service.d/*.conf"),
			"requests a serving certificate at each boot, which Kubernetes does not approve by itself",
			"remove --rotate-server-certificates, unless the cluster has an approver"},
	} {
		if check.fails {
			flaws = append(flaws, Flaw{"the kubelet " + check.what, check.fix})
		}
	}
	return flaws
}
