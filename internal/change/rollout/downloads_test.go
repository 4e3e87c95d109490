package rollout

import (
	"fmt"
	"slices"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestThePlanSaysWhatEachNodeFetches(t *testing.T) {
	l := newPrefetchLab(t, 6)
	_, v, _ := l.state.ImageVersion(l.image)
	v.Root = fleet.Blob{Digest: fleet.Digest{9}, Size: 900e6}
	l.apply(fleet.AddImageVersion{Image: "debian", Version: v, Stage: true, Holders: []string{"head1"}})
	next := fleet.ImageRef{Name: "debian", Version: 3}
	inRAM := fleet.PrefetchReport{Store: fleet.PrefetchToRAM, KeepsImage: true}
	complete := inRAM
	complete.Image, complete.Swarm.Complete = next, true
	var nodes []string
	for i, p := range []fleet.PrefetchReport{
		{Store: fleet.PrefetchToCache, KeepsImage: true},
		inRAM,
		complete,
		inRAM,                          // whose init has no soft reboot
		{Store: fleet.PrefetchToRAM},   // which has unpacked its image
		{Store: fleet.PrefetchToCache}, // whose agent is of an earlier release
	} {
		b := l.latest[fmt.Sprintf("n%04d", i)]
		b.Prefetch, b.Health.SoftReboot, b.LastSeen = p, i != 3, l.now
		l.latest[b.Node], nodes = b, append(nodes, b.Node)
	}
	for name, c := range map[string]struct {
		method     fleet.Method
		difference int64
		want       []string
	}{
		"a soft reboot": {fleet.MethodSoftReboot, 20e6, []string{
			"nothing for n0002: the image is there already",
			"20 MB for each of n[0000-0001]: the difference from debian:1",
			"900 MB for each of n[0003-0005]: the whole image",
		}},
		"a reboot": {fleet.MethodReboot, 20e6, []string{
			"20 MB for n0000: the difference from debian:1",
			"900 MB for each of n[0001-0005]: the whole image",
		}},
		"no map": {fleet.MethodReboot, 900e6, []string{"900 MB for each of n[0000-0005]: the whole image"}},
	} {
		cluster := l.observed()
		cluster.Difference = func(_, _ fleet.Blob) int64 { return c.difference }
		r := fleet.Rollout{Target: fleet.Target{Image: next}, Method: c.method, Waves: [][]string{nodes[:1], nodes[1:]}}
		var got []string
		for _, d := range cluster.Downloads(r) {
			got = append(got, d.String())
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
	r := fleet.Rollout{Target: fleet.Target{Image: next}, Method: fleet.MethodSoftReboot, Waves: [][]string{nodes[:2]}}
	if got := PeakLoad(r, l.state, Download{Bytes: 20e6}).Egress; got != 20e6 {
		t.Errorf("controllers send %d bytes to nodes that need only the difference, want that once", got)
	}
}

func TestANodeFetchesAllOfAnImageUnlessItKeepsAnother(t *testing.T) {
	play(t, func(s *scenario) (lines []string) {
		if s.request == nil {
			s.Difference = func(_, _ fleet.Blob) int64 { return 1 }
		}
		for _, d := range s.Downloads(s.one()) {
			lines = append(lines, d.String())
		}
		return lines
	}, `
		plan restart => -
		plan rollout image=debian:9 => -
		plan rollout c2 c1 => * for each of c[1-2]: the whole image
		prefetch store=cache keeps_image, plan rollout => nothing for c1: *
		prefetch store=cache keeps_image, import root.size=9, plan rollout image=debian:3 method=soft-reboot:
			=> *: the difference from debian:1
			ask without differences => *: the whole image
			wipe => *: the whole image
			reports image=debian:9 => *: the whole image
			prefetch store=ram, health soft_reboot, dies => *: the whole image
		prefetch store=ram keeps_image, health soft_reboot, import root.size=9 kernel.size=2:
			plan rollout image=debian:3 method=soft-reboot => *: the whole image
		c[1-2] prefetch store=cache keeps_image, reports image=debian:2, import root.size=9:
			plan rollout c1 c2 image=debian:3 => * c1: the difference from debian:2 | * c2: the difference from debian:1
	`)
}
