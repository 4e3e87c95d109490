package replication

import (
	"slices"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// gc is a controller with a clock that a test moves.
type gc struct {
	*scene
	*head
	v   fleet.ImageVersion // of no state yet
	now time.Time
}

func newGC(t *testing.T) *gc {
	t.Helper()
	g := &gc{scene: newScene(t, 1, nil), now: time.Now()}
	g.head = g.scene.heads[0]
	g.v = g.head.version(t, 1, 1<<20)
	g.Manager.now = func() time.Time { return g.now }
	return g
}

// after lets time pass in steps of a minute, with a look at each.
func (g *gc) after(d time.Duration) {
	for end := g.now.Add(d); ; g.now = g.now.Add(time.Minute) {
		g.collect()
		if !g.now.Before(end) {
			return
		}
	}
}

// left names the blobs of g.v that are there.
func (g *gc) left() []string {
	var names []string
	for i, b := range g.v.Blobs() {
		if g.blobs.Has(b.Digest) {
			names = append(names, []string{"root", "torrent", "kernel", "initramfs"}[i])
		}
	}
	return names
}

func (g *gc) delete(t *testing.T) {
	t.Helper()
	_, err := g.Propose(t.Context(), fleet.Entry{Command: &fleet.DeleteImage{Image: "i"}})
	must(t, err)
}

func (g *gc) restart() {
	fresh := New(g.Config)
	fresh.now = g.Manager.now
	g.Manager = fresh
}

func TestWhatNothingNeedsIsRemovedAfterAWhile(t *testing.T) {
	all := []string{"root", "torrent", "kernel", "initramfs"}
	for name, c := range map[string]struct {
		do   func(t *testing.T, g *gc)
		want []string
	}{
		"never named, at once":     {func(_ *testing.T, g *gc) { g.after(9 * time.Minute) }, all},
		"never named, after long":  {func(_ *testing.T, g *gc) { g.after(10 * time.Minute) }, nil},
		"named":                    {func(t *testing.T, g *gc) { g.add(t, g.v); g.after(time.Hour) }, all},
		"named in the last moment": {func(t *testing.T, g *gc) { g.after(9 * time.Minute); g.add(t, g.v); g.after(time.Hour) }, all},
		"deleted, at once":         {func(t *testing.T, g *gc) { g.add(t, g.v); g.after(time.Hour); g.delete(t); g.after(9 * time.Minute) }, all},
		"deleted, on a disk that is short of space": {func(t *testing.T, g *gc) {
			g.blobs.SetReserve(1 << 60)
			g.add(t, g.v)
			g.after(2 * time.Minute)
			g.delete(t)
			g.after(0)
		}, nil},
		"deleted, on a disk that is short of space, after a restart that nodes have not reported since": {func(t *testing.T, g *gc) {
			g.blobs.SetReserve(1 << 60)
			g.add(t, g.v)
			g.after(2 * time.Minute)
			g.restart()
			g.delete(t)
			g.after(time.Minute)
			g.runs[g.v.Root.Digest] = true
			g.after(time.Hour)
		}, []string{"root", "torrent"}},
		"deleted, after long": {func(t *testing.T, g *gc) { g.add(t, g.v); g.after(time.Hour); g.delete(t); g.after(10 * time.Minute) }, nil},
		"deleted and named again": {func(t *testing.T, g *gc) {
			g.add(t, g.v)
			g.delete(t)
			g.after(9 * time.Minute)
			g.add(t, g.v)
			g.after(time.Hour)
		}, all},
		"held":         {func(_ *testing.T, g *gc) { g.pins.hold(g.v.Kernel); g.after(time.Hour) }, []string{"kernel"}},
		"held no more": {func(_ *testing.T, g *gc) { g.pins.hold(g.v.Kernel)(); g.after(time.Hour) }, nil},
		"held by two, then by one": {func(_ *testing.T, g *gc) {
			g.pins.hold(g.v.Kernel)
			g.pins.hold(g.v.Kernel)()
			g.after(time.Hour)
		}, []string{"kernel"}},
		"pinned": {func(_ *testing.T, g *gc) {
			g.pins.holdUntil(g.now.Add(2*time.Hour), 0, g.v.Kernel)
			g.after(time.Hour)
		}, []string{"kernel"}},
		"pinned no more": {func(_ *testing.T, g *gc) {
			g.pins.holdUntil(g.now.Add(time.Hour), 0, g.v.Kernel)
			g.after(2 * time.Hour)
		}, nil},
		"pinned again, for shorter": {func(_ *testing.T, g *gc) {
			g.pins.holdUntil(g.now.Add(2*time.Hour), 0, g.v.Kernel)
			g.pins.holdUntil(g.now, 0, g.v.Kernel)
			g.after(time.Hour)
		}, []string{"kernel"}},
		"pinned, published and deleted": {func(t *testing.T, g *gc) {
			g.pins.holdUntil(g.now.Add(time.Hour), g.State().Revision(), g.v.Blobs()...)
			g.add(t, g.v)
			g.pins.endPublished(g.State())
			g.delete(t)
			g.after(10 * time.Minute)
		}, nil},
		"pinned for the next version, and deleted": {func(t *testing.T, g *gc) {
			g.add(t, g.v)
			g.pins.holdUntil(g.now.Add(time.Hour), g.State().Revision(), g.v.Kernel)
			g.pins.endPublished(g.State())
			g.delete(t)
			g.after(10 * time.Minute)
		}, []string{"kernel"}},
		"a node runs it": {func(_ *testing.T, g *gc) { g.runs[g.v.Root.Digest] = true; g.after(time.Hour) }, []string{"root", "torrent"}},
		"a node ran it": {func(_ *testing.T, g *gc) {
			g.runs[g.v.Root.Digest] = true
			g.after(time.Hour)
			clear(g.runs)
			g.after(time.Hour)
		}, nil},
		"a node runs it, restarted": {func(_ *testing.T, g *gc) {
			g.runs[g.v.Root.Digest] = true
			g.after(time.Hour)
			g.restart()
			g.after(time.Hour)
		}, []string{"root", "torrent"}},
		"the change failed":                {func(_ *testing.T, g *gc) { g.discard(g.v.Blobs()...) }, nil},
		"a change failed of what is named": {func(t *testing.T, g *gc) { g.add(t, g.v); g.discard(g.v.Blobs()...) }, all},
		"a change failed of what was deleted just now": {func(t *testing.T, g *gc) {
			g.add(t, g.v)
			g.delete(t)
			g.after(time.Minute)
			g.discard(g.v.Blobs()...)
		}, all},
	} {
		t.Run(name, func(t *testing.T) {
			g := newGC(t)
			c.do(t, g)
			if got := g.left(); !slices.Equal(got, c.want) {
				t.Errorf("got %v, want %v", got, c.want)
			}
		})
	}
}

func TestARootThatANodeRunsIsSeededAgainAfterARestart(t *testing.T) {
	g := newGC(t)
	g.runs[g.v.Root.Digest] = true
	g.after(time.Minute)
	if got := g.Seeding().Torrents; got != 1 {
		t.Errorf("%d roots seeded, want 1", got)
	}
	clear(g.runs)
	g.after(time.Hour)
	if got := g.Seeding().Torrents; got != 0 {
		t.Errorf("%d roots seeded after its removal, want none", got)
	}
}

func TestNothingIsRemovedWhileBlobsAreWrittenWhoseNamesAreUnknown(t *testing.T) {
	g := newGC(t)
	done, err := g.pins.lockWriting(t.Context())
	must(t, err)
	g.discard(g.v.Root)
	if !g.blobs.Has(g.v.Root.Digest) {
		t.Error("the root was removed")
	}
	g.scene.run(t, g.head)
	done()
	eventually(t, "the root to go", func() bool { return !g.blobs.Has(g.v.Root.Digest) })
}
