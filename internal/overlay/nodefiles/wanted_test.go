package nodefiles

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/overlay"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func TestAnAgentThatDeletesKeepsItsAccounts(t *testing.T) {
	for running, want := range map[bool]string{
		false: "/etc/group:live /etc/hosts:live",
		true:  "/etc/group:live /etc/gshadow: /etc/hosts:live /etc/passwd: /etc/shadow:",
	} {
		files := fleet.NodeFiles{Files: []fleet.NodeFile{
			{Path: "/etc/group", Overlay: "live", Runtime: true},
			{Path: "/etc/hosts", Overlay: "live", Runtime: true},
		}}
		var got []string
		for _, f := range forDeletingAgent(files, running).Files {
			got = append(got, f.Path+":"+f.Overlay)
			if f.Overlay == "" && f.Runtime {
				t.Errorf("the agent would write an empty %s", f.Path)
			}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("running %t: got %q, want %s", running, got, want)
		}
	}
}

// renderedCache returns a cache that knows the files of all nodes.
func renderedCache(t testing.TB, nodes int) *Cache {
	state := statetest.Cluster(t, statetest.Nodes(nodes))
	o := New(Config{
		State:     func() fleet.State { return state },
		Addresses: func(string) fleet.Addresses { return nil },
	})
	o.site, o.since = &overlay.Site{State: state}, state.LastChange()
	for n := range state.Nodes() {
		o.nodes[n.Name] = Wanted{site: o.site, asked: time.Now()}
	}
	return o
}

func TestAnIdleCacheNoticesWhatIsDue(t *testing.T) {
	for name, c := range map[string]struct {
		do           func(*testing.T, *Cache)
		stale, known int
	}{
		"nothing happens":   {func(*testing.T, *Cache) {}, 0, 2},
		"the site changes":  {func(_ *testing.T, o *Cache) { o.site = new(*o.site) }, 2, 2},
		"another image":     {func(_ *testing.T, o *Cache) { o.Wanted("n1", fleet.ImageRef{Name: "other"}) }, 1, 2},
		"a retry is due":    {func(*testing.T, *Cache) { time.Sleep(renderRetry) }, 1, 2},
		"nodes fall silent": {func(*testing.T, *Cache) { time.Sleep(fleet.SilentAfter + time.Second) }, 0, 0},
		"a node is gone": {func(t *testing.T, o *Cache) {
			state := statetest.Cluster(t, statetest.Nodes(1)).Advance(o.State().Revision() + 1)
			o.State = func() fleet.State { return state }
		}, 0, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			o := renderedCache(t, 2)
			o.nodes["n0"] = Wanted{site: o.site, asked: time.Now(), retry: time.Now().Add(renderRetry)}
			o.stale(o.State())
			c.do(t, o)
			if _, got := o.stale(o.State()); len(got) != c.stale || len(o.nodes) != c.known {
				t.Errorf("%s: %d of %d nodes are stale, want %d of %d", name, len(got), len(o.nodes), c.stale, c.known)
			}
		})
	}
}

func BenchmarkIdleCache(b *testing.B) {
	o := renderedCache(b, 5000)
	for b.Loop() {
		o.stale(o.State())
	}
}
