// Package rollout is the engine of everything that takes nodes out of service or brings them back: rollouts,
// maintenance, ordered power, repairs and burn-in. It plans their waves, and decides which node enters which stage
// when. It is pure: the replicated state and the boots that nodes report go in, and actions come out.
package rollout

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// waveGrowth is how many nodes a wave may have for each one that seeds the image.
const waveGrowth = 4

// Waves returns the waves for groups of nodes that stay together: first the canaries, then waves that grow with the number of nodes that can
// seed the image, up to largest nodes. Without canaries the first node is one; largest 0 is a quarter of all.
func Waves(groups [][]string, canaries []string, largest int) [][]string {
	nodes := len(slices.Concat(groups...))
	if len(canaries) == 0 {
		canaries = groups[0][:1]
	}
	if largest <= 0 {
		largest = (nodes + 3) / 4
	}
	waves := [][]string{canaries}
	for done := len(canaries); done < nodes; {
		var wave []string
		for len(groups) > 0 {
			rest := slices.DeleteFunc(slices.Clone(groups[0]), func(name string) bool { return slices.Contains(canaries, name) })
			if len(wave) > 0 && len(wave)+len(rest) > min(waveGrowth*done, largest) {
				break
			}
			wave, groups = append(wave, rest...), groups[1:]
		}
		waves, done = append(waves, wave), done+len(wave)
	}
	return waves
}

// Groups returns nodes in groups of the same rack, or with the same value of a tag. A node without such a value is alone. The error says that
// no node has one.
func Groups(nodes iter.Seq[fleet.Node], by string) (groups [][]string, err error) {
	index := map[string]int{}
	for n := range nodes {
		value := n.Tags[by]
		if by == "rack" {
			value = n.Rack
		}
		i, found := index[value]
		if !found || value == "" {
			i, index[value] = len(groups), len(groups)
			groups = append(groups, nil)
		}
		groups[i] = append(groups[i], n.Name)
	}
	if _, without := index[""]; by != "" && without && len(index) == 1 {
		return nil, fmt.Errorf("%w group_by %.40q: want rack or a tag, and none of these nodes has that", fleet.ErrInvalid, by)
	}
	return groups, nil
}

// Before returns the one target that nodes have which are not at target yet. has returns the zero Target for a node that is off.
func Before(nodes []string, has func(string) fleet.Target, target fleet.Target) (before fleet.Target, err error) {
	var none fleet.Target
	for _, name := range nodes {
		switch now := has(name); {
		case now == none || now == target || now == before:
		case before == none:
			before = now
		default:
			return none, fmt.Errorf("%w rollback: nodes run %s and %s, and can return to one version only: start a rollout for each", fleet.ErrInvalid, before.Describe(), now.Describe())
		}
	}
	if before == none {
		return none, fmt.Errorf("%w rollback: no node runs a version to return to, or is held at another revision", fleet.ErrInvalid)
	}
	return before, nil
}

// CheckMemory returns an error that names the nodes whose RAM, as they last reported it, is too small for an image of that many bytes.
func CheckMemory(nodes []string, latest map[string]fleet.Boot, image fleet.ImageRef, size int64) error {
	const reserve = 256 << 20 // for the kernel, the agent and an init
	small := slices.DeleteFunc(slices.Clone(nodes), func(node string) bool {
		gib := latest[node].Health.Hardware.MemoryGiB
		return gib == 0 || size+reserve <= int64(gib)<<30
	})
	if len(small) == 0 {
		return nil
	}
	return fmt.Errorf("%w rollout: %s needs %.1f GiB of RAM, more than there is in %s; use a smaller image, or other nodes",
		fleet.ErrInvalid, image, float64(size+reserve)/(1<<30), fleet.NodeRange(small))
}

// SameKernel returns the release of the kernel that a resolved node boots next, if the image version that it runs has the same one; else "".
func SameKernel(state fleet.State, n fleet.Node, running fleet.ImageRef) string {
	_, next, err := state.BootVersion(n)
	n.Image = running
	if _, now, gone := state.BootVersion(n); err != nil || gone != nil || now.Kernel != next.Kernel {
		return ""
	}
	return next.KernelRelease
}

// A Load is the most that a rollout asks of controllers and racks at once.
type Load struct {
	Egress    int64  `json:"egress_bytes"`   // that controllers send in one wave: kernel and initramfs to each node, and the image once
	Rack      string `json:"rack,omitempty"` // that draws the most power for boots, or else has the most
	RackNodes int    `json:"rack_nodes"`     // that boot there in one wave
	RackWatts int    `json:"rack_watts"`     // the sum of their tags "watts"
}

// PeakLoad returns the load of a rollout, whose nodes make these downloads. Without any they fetch whole images.
func PeakLoad(r fleet.Rollout, state fleet.State, downloads ...Download) (peak Load) {
	if r.Method == fleet.MethodRefresh {
		return peak
	}
	type swarm struct { // nodes of different address families exchange nothing
		root fleet.Blob
		ipv6 bool
	}
	resolve, withoutHold, seeded := state.Resolver(), state.WithoutHistory().Resolver(), map[swarm]bool{}
	for _, wave := range r.Waves {
		var egress int64
		nodes, watts := map[string]int{}, map[string]int{} // by rack
		for _, name := range wave {
			n, _ := resolve(name)
			if !r.Image.IsZero() {
				n.Image = r.Image
			} else if state.Moves(name, state) { // its hold keeps the former image until it is drained
				n, _ = withoutHold(name)
			}
			_, v, _ := state.BootVersion(n) // a node that cannot boot fetches nothing
			primary, _ := state.Primary(n.Settings)
			if in := (swarm{v.Root, state.AddressOf(primary).Is6()}); !seeded[in] {
				egress, seeded[in] = egress+sentOf(v.Root, downloads), true
			}
			if r.Method != fleet.MethodSoftReboot {
				egress += v.Kernel.Size + v.Initramfs.Size
			}
			draws, _ := strconv.Atoi(n.Tags["watts"]) // 0 without the tag
			nodes[n.Rack]++
			watts[n.Rack] += draws
			if w := watts[n.Rack]; n.Rack != "" && (w > peak.RackWatts || w == peak.RackWatts && nodes[n.Rack] > peak.RackNodes) {
				peak.Rack, peak.RackNodes, peak.RackWatts = n.Rack, nodes[n.Rack], w
			}
		}
		peak.Egress = max(peak.Egress, egress)
	}
	return peak
}

// sentOf returns the most that controllers send of a root. They send each piece once, however many nodes need it.
func sentOf(root fleet.Blob, downloads []Download) (bytes int64) {
	if len(downloads) == 0 {
		return root.Size
	}
	for _, d := range downloads {
		bytes += d.Bytes
	}
	return min(bytes, root.Size)
}

// Remaining returns how long a rollout takes from now, if each wave takes as long as the slowest of its nodes did
// when they last booted; 0 if that is not known. Nodes that are off, have failed or are done take no time.
func Remaining(r fleet.Rollout, latest map[string]fleet.Boot, now time.Time) (all time.Duration) {
	if r.State.Ended() || r.Method == fleet.MethodRefresh {
		return 0
	}
	times, reboots := make([]time.Duration, len(r.Waves)), make([]bool, len(r.Waves))
	var longest time.Duration // stands in for a wave whose nodes boot now
	for i, wave := range r.Waves {
		for _, node := range wave {
			if b := latest[node]; r.Failed[node] == "" && isOnInWave(r, i, b, now) {
				times[i] = max(times[i], bootTime(b, r.Method))
				reboots[i] = reboots[i] || r.Image.IsZero() || b.Image != r.Image || !b.Reached(fleet.PhaseReady)
			}
		}
		longest = max(longest, times[i])
	}
	for i, slowest := range times {
		if i < r.Wave()-1 || !reboots[i] {
			continue
		}
		slowest = cmp.Or(slowest, longest)
		if i == r.Wave()-1 {
			slowest = max(slowest-now.Sub(r.Begun), 0)
		}
		all += min(slowest, r.Timeout)
	}
	return all
}

// bootTime returns how long the phases of a boot took that a method repeats; 0 if some of them were not observed.
func bootTime(b fleet.Boot, m fleet.Method) time.Duration {
	first := slices.IndexFunc(b.Phases, func(p fleet.PhaseEvent) bool {
		if m == fleet.MethodSoftReboot || m == fleet.MethodKexec {
			return p.Phase == fleet.PhaseAgent
		}
		return p.Phase.Order() < fleet.PhaseAgent.Order()
	})
	if first < 0 || !b.Reached(fleet.PhaseReady) {
		return 0
	}
	return b.Phases[len(b.Phases)-1].At.Sub(b.Phases[first].At)
}
