// Package hardware relates what nodes found of their machines to the settings "hardware": it says which machines pass
// for a setting, and turns reports into settings.
package hardware

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
)

// LeastMemoryMiB returns the smallest MemTotal with which a machine passes for the setting memory_gib. A report rounds
// MemTotal up to whole GiB, and a 64th is allowed for what kernels and firmwares keep for themselves.
func LeastMemoryMiB(gib int) int { return max(0, (gib-1)<<10-gib<<10/64) }

// sameMemory reports whether two sizes in GiB differ by no more than equal machines do.
func sameMemory(a, b int) bool { return max(a, b)-min(a, b) <= max(a, b)/64 }

const memoryPath = "hardware.memory_gib"

// pathsOfFormat1 are the settings that every cluster can store, and that every agent reports.
var pathsOfFormat1 = [...]string{
	"hardware.cpus", memoryPath, "hardware.gpus", "hardware.ports", "hardware.port_gbit", "hardware.disks",
}

// values returns the fields that are set, by path.
func values(h fleet.Hardware) map[string]string {
	return maps.Collect(fleet.Profile{Settings: fleet.Settings{Hardware: h}}.Values())
}

// settings returns the values that stand for a report, by path; "" unsets one. It leaves out the settings that would
// raise the cluster's format, and those that an older agent does not report.
func settings(found fleet.Hardware, format int) map[string]string {
	all, set := map[string]string{}, values(found)
	for _, f := range fleet.Fields() {
		reported := set[f.Path] != "" || found.Cores > 0 && strings.HasPrefix(f.Path, "hardware.")
		if slices.Contains(pathsOfFormat1[:], f.Path) || reported && format >= 3 {
			all[f.Path] = set[f.Path]
		}
	}
	return all
}

// A Report is what a node found at its last boot. Found is zero if that is not known.
type Report struct {
	Node  string
	Found fleet.Hardware
}

// unknown describes nodes without a report.
func unknown(nodes []string) string {
	who := "they have"
	if len(nodes) == 1 {
		who = "it has"
	}
	return fmt.Sprintf("the hardware of %s is not known: %s not booted yet",
		fleet.FoldNames(nodes), who)
}

// Common returns the settings for a profile of nodes, by path; "" unsets one. format is that of the cluster. The error
// names nodes that have not reported, or two that differ.
func Common(reports []Report, format int) (map[string]string, error) {
	var silent []string
	for _, r := range reports {
		if r.Found == (fleet.Hardware{}) {
			silent = append(silent, r.Node)
		}
	}
	if silent != nil {
		return nil, fmt.Errorf("%s; select nodes that are up", unknown(silent))
	}
	least := slices.MinFunc(reports, func(a, b Report) int { return a.Found.MemoryGiB - b.Found.MemoryGiB })
	common := settings(least.Found, format)
	for _, r := range reports {
		own := settings(r.Found, format)
		if sameMemory(r.Found.MemoryGiB, least.Found.MemoryGiB) {
			own[memoryPath] = common[memoryPath]
		}
		for path, value := range common {
			if other, reported := own[path]; !reported {
				delete(common, path)
			} else if other != value {
				return nil, fmt.Errorf("%s and %s have different hardware; select nodes that are alike, or use --fill",
					least.Node, r.Node)
			}
		}
	}
	return common, nil
}

// Fill returns the edit that gives each node the hardware that it found, and what the author should know. A node gets
// only the values that it does not have already, from a profile or of its own. Nodes without a report stay as they
// are; it is an error if there are no others. format is that of the cluster.
func Fill(s fleet.State, reports []Report, format int) (edit fleet.Edit, warnings []string, err error) {
	var silent, lacking, driverless []string
	resolve := s.Resolver()
	for _, r := range reports {
		resolved, exists := resolve(r.Node)
		if !exists {
			return edit, nil, &fleet.Refusal{Object: fleet.Ref{Kind: fleet.ObjectNode, Name: r.Node}, Err: fleet.ErrNotFound}
		}
		if r.Found == (fleet.Hardware{}) {
			silent = append(silent, r.Node)
			continue
		}
		if sameMemory(r.Found.MemoryGiB, resolved.Hardware.MemoryGiB) { // so that slurm.conf does not change for nothing
			r.Found.MemoryGiB = resolved.Hardware.MemoryGiB
		}
		if hasLess(r.Found, resolved.Hardware) {
			lacking = append(lacking, r.Node)
		}
		if r.Found.GPUFiles == NoFiles {
			driverless = append(driverless, r.Node)
		}
		own, _ := s.Node(r.Node)
		filled, has := own.WithoutSecrets(), values(resolved.Hardware)
		for path, value := range settings(r.Found, format) {
			if value == has[path] {
				continue
			}
			if err := (fleet.Object{Node: &filled}).Set(path, value); err != nil {
				return edit, nil, err
			}
		}
		if filled.Hardware != own.Hardware {
			edit.Puts = append(edit.Puts, fleet.Object{Node: &filled})
		}
	}
	if len(silent) == len(reports) {
		return edit, nil, fmt.Errorf("%w selection: %s; boot first, then try again", fleet.ErrInvalid, unknown(silent))
	}
	if silent != nil {
		warnings = append(warnings, unknown(silent)+"; boot and fill these later")
	}
	if lacking != nil {
		warnings = append(warnings, fleet.NodeRange(lacking)+": less hardware was found than the settings asked for; "+
			"if a part is broken, fill again after the repair")
	}
	if driverless != nil {
		warnings = append(warnings, fleet.NodeRange(driverless)+": the GPUs have no device files, so Slurm does not get "+
			"them; add their driver to the image, reboot and fill again")
	}
	return edit, warnings, nil
}

// hasLess reports whether a machine has fewer of some part than a setting asks for.
func hasLess(found, want fleet.Hardware) bool {
	return found.CPUs < want.CPUs || found.MemoryGiB < want.MemoryGiB || found.GPUs < want.GPUs ||
		found.Disks < want.Disks || found.PortGbit < want.PortGbit ||
		found.PortGbit == want.PortGbit && found.Ports < want.Ports
}
