package problem

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rollout"
)

// imageOutdated finds the running nodes whose version was superseded longer ago than the cluster allows. A version
// above the current one, which is staged or was taken back, is not outdated.
func imageOutdated(f Facts) (all []finding) {
	limits := f.State.Limits()
	for boots, nodes := range f.Nodes.ByImages {
		img, _ := f.State.Image(boots.Running.Name)
		running, _ := img.Version(boots.Running.Version) // it may have been deleted
		_, next, _ := f.State.ImageVersion(boots.Next)
		current, _ := img.CurrentFor(cmp.Or(running.Arch, next.Arch, img.CurrentVersion().Arch))
		if boots.Running.Version >= current.Number {
			continue
		}
		// A time far in the future is from a wrong clock, and must not hide the problem until then.
		since := supersededAt(img, boots.Running.Version, current.Arch, f.Now)
		if f.Now.Sub(since).Abs() <= limits.MaxOutdated() {
			continue
		}
		what := fmt.Sprintf("{nodes}: running %s, which was superseded on %s; %s:%d is current, and outdated_after is %s",
			boots.Running, since.UTC().Format(time.DateOnly), img.Name, current.Number, limits.OutdatedAfter)
		all = append(all, outdatedFinding(what, boots.Next, img.Name, current.Number).of(nodes)...)
	}
	slices.SortFunc(all, func(a, b finding) int { return cmp.Compare(a.node, b.node) })
	return all
}

// outdatedFinding has the fix for nodes that boot the version next. A reboot is offered only once it would help.
func outdatedFinding(what string, next fleet.ImageRef, image string, current int) finding {
	const thenReboot = "; then: samara reboot {nodes} --drain"
	switch {
	case next.IsZero():
		return report("", what, "correct what samara explain {node} reports about the next boot"+thenReboot)
	case next.Name == image && next.Version < current:
		fix := fmt.Sprintf("end the pin to %s: %s%s", next, nextCommand, thenReboot)
		return report("", what, fix, set("End the pin", "image", image))
	}
	return report("", what, nextCommand, operate("Reboot", rollout.OperationRequest{Purpose: fleet.PurposeReboot}))
}

// supersededAt returns when a version below the current one of its architecture was superseded. If the state lacks
// that time, or a wrong clock gave it, it returns the earliest possible one: the import of the next version.
func supersededAt(img fleet.Image, version int, arch string, now time.Time) time.Time {
	next := slices.IndexFunc(img.Versions, func(v fleet.ImageVersion) bool { return v.Number > version && v.Arch == arch })
	imported := img.Versions[next].Imported
	if at, known := img.Superseded[version]; known && !at.After(now) && (at.After(imported) || imported.After(now)) {
		return at
	}
	return imported
}
