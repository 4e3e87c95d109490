package image

// This file checks an image that has a kubelet, k3s or RKE2 for what else a worker of Kubernetes needs.

import (
	"path"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/internal/image/kmod"
)

// kubeletWarnings names a systemd or kernels that cannot run pods. What overlays can change is among the flaws of the
// tree.
func (c packedImage) kubeletWarnings(kernels []kernel) (warnings []string) {
	if !c.tree.HasKubelet() {
		return nil
	}
	// The library of systemd has the text that systemctl --version prints.
	if c.tree.Matches(`default-hierarchy=(legacy|hybrid)`, "lib/systemd/libsystemd-shared-*",
		"usr/lib*/systemd/libsystemd-shared-*", "usr/lib/*/systemd/libsystemd-shared-*") {
		warnings = append(warnings, "the image's systemd uses control groups v1, with which Kubernetes 1.35 and later "+
			"does not start: give its nodes the kernel argument systemd.unified_cgroup_hierarchy=1")
	}
	for _, k := range kernels {
		lacking := slices.DeleteFunc([]string{"br_netfilter", "nf_conntrack", "veth"}, func(name string) bool {
			lists := []string{path.Join(k.modules, "modules.dep"), path.Join(k.modules, "modules.builtin")}
			return c.tree.Matches(`(^|/)`+name+`\.ko(\.\w+)?(:|$)`, lists...)
		})
		if len(lacking) > 0 {
			warnings = append(warnings, "pods get no network, since the kernel "+k.release+" lacks "+
				strings.Join(lacking, ", ")+": install the rest of its modules ("+kmod.Packages(k.release)+")")
		}
	}
	return warnings
}
