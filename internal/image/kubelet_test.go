//go:build system

package image

import (
	"archive/tar"
	"bytes"
	"slices"
	"strings"
	"testing"
)

// worker returns an image with all that a kubelet needs, in which these files replace others.
func worker(more ...tarFile) []tarFile {
	return slices.Concat(bootable(), []tarFile{
		{name: "./usr/bin/kubelet", text: "program"},
		{name: "./usr/bin/containerd", text: "program"},
		{name: "./usr/sbin/runc", text: "program"},
		{name: "./opt/cni/bin/loopback", text: "program"},
		{name: "./usr/lib/systemd/system/kubelet.service", text: "[Service]\n"},
		{name: "./etc/systemd/system/multi-user.target.wants/containerd.service", flag: tar.TypeSymlink, link: "/unit"},
		{name: "./etc/containerd/config.toml", text: "disabled_plugins = []\n  SystemdCgroup = true\n"},
		{name: "./usr/lib/modules/" + testRelease + "/modules.builtin",
			text: "drivers/block/loop.ko\ndrivers/net/veth.ko\nnet/bridge/br_netfilter.ko\nnet/nf_conntrack.ko\n"},
	}, more)
}

func TestImportWarnsOfWhatAKubeletLacks(t *testing.T) {
	containerd := func(text string) []tarFile { return worker(tarFile{name: "./etc/containerd/config.toml", text: text}) }
	k3s := func(more ...tarFile) []tarFile {
		return without(worker(append(more, tarFile{name: "./usr/local/bin/k3s", text: "program"})...), "bin/kubelet")
	}
	k3sUnit := tarFile{name: "./etc/systemd/system/k3s-agent.service", text: "[Service]\n"}
	systemd := func(dir, hierarchy string) tarFile {
		return tarFile{name: dir + "/systemd/libsystemd-shared-239.so", text: "\x00+KMOD default-hierarchy=" + hierarchy}
	}
	flags := func(dir, text string) []tarFile { return worker(tarFile{name: dir + "/kubelet", text: text}) }
	const unified, serving = "systemd.unified_cgroup_hierarchy=1", "KUBELET_EXTRA_ARGS=--rotate-server-certificates"
	for name, c := range map[string]struct {
		files []tarFile
		want  string
	}{
		"a complete image":      {worker(), ""},
		"no kubelet":            {bootable(), ""},
		"no unit":               {without(worker(), "kubelet.service"), "has no unit kubelet.service"},
		"no runtime":            {without(worker(), "containerd"), "has no container runtime"},
		"a runtime that is off": {without(worker(), ".wants/"), "systemctl enable containerd"},
		"no runc":               {without(worker(), "runc"), "install runc"},
		"no plugins":            {without(worker(), "cni"), "has no CNI plugins"},
		"the driver cgroupfs":   {containerd("# SystemdCgroup = true\n"), "set SystemdCgroup = true"},
		"no CRI":                {containerd("disabled_plugins = [\"cri\"]\nSystemdCgroup = true\n"), "remove cri"},
		"few modules": {
			worker(tarFile{name: "./usr/lib/modules/" + testRelease + "/modules.builtin", text: "loop.ko\nveth.ko\n"}),
			"lacks br_netfilter, nf_conntrack:",
		},
		"k3s":                        {without(k3s(k3sUnit), "containerd"), ""},
		"k3s as a server":            {k3s(), "without the unit k3s-agent.service"},
		"control groups v1":          {worker(systemd("./usr/lib", "legacy")), unified},
		"both hierarchies":           {worker(systemd("./usr/lib64", "hybrid")), unified},
		"k3s with control groups v1": {k3s(k3sUnit, systemd("./usr/lib/x86_64-linux-gnu", "hybrid")), unified},
		"control groups v2":          {worker(systemd("./usr/lib", "unified")), ""},
		"a serving certificate":      {flags("./etc/sysconfig", serving+"\n"), "remove --rotate-server-certificates"},
		"no serving certificate":     {flags("./etc/default", "# "+serving+"\n"+serving+"=false\n"), ""},
	} {
		res, err := Import(t.Context(), openStore(t), bytes.NewReader(ordered(t, c.files)), Options{})
		must(t, err)
		if len(res.Warnings) != min(1, len(c.want)) || !strings.Contains(strings.Join(res.Warnings, ""), c.want) {
			t.Errorf("%s: got %q, want %q", name, res.Warnings, c.want)
		}
	}
}
