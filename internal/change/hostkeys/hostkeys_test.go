package hostkeys

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/internal/lib/sealing"
	"github.com/samara-hpc/samara/internal/overlay"
	"github.com/samara-hpc/samara/internal/overlay/nodefiles"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == overlay.WorkerArgument {
		if err := overlay.RunWorker(os.Stdin, os.Stdout); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	os.Exit(m.Run())
}

// A cluster renders real files for nodes, which keep and report them as agents do.
type cluster struct {
	Rotator
	t     *testing.T
	state fleet.State
	cache *nodefiles.Cache
	boots map[string]fleet.Boot
	disks map[string]map[string]string // contents by node and path
}

// newCluster returns a cluster whose nodes run. They have the list of known hosts, unless their settings differ.
func newCluster(t *testing.T, nodes ...fleet.Node) *cluster {
	t.Helper()
	store, err := blob.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	c := &cluster{t: t, boots: map[string]fleet.Boot{}, disks: map[string]map[string]string{}}
	key := sealing.NewSealKey()
	c.cache = nodefiles.New(nodefiles.Config{
		State:     func() fleet.State { return c.state },
		Blobs:     store,
		SealKey:   func() ([]byte, error) { return key, nil },
		Addresses: func(string) fleet.Addresses { return nil },
		Worker:    overlay.NewWorker(os.Args[0]),
	})
	t.Cleanup(c.cache.Worker.Close)
	c.Rotator = Rotator{
		NewSeed: func() (fleet.Secret, error) { return sealing.Seal(key, sealing.NewSealKey(), sealing.AboutHostKeys) },
		Latest:  func() map[string]fleet.Boot { return c.boots },
		FileIDs: c.cache.IDs,
	}
	first, _ := statetest.Cluster(t).Cluster()
	if first.HostKeySeed, err = c.NewSeed(); err != nil {
		t.Fatal(err)
	}
	first.OverlayVersion = fleet.OverlayVersion
	boot := fleet.Network{Name: "boot", Subnet: netip.MustParsePrefix("10.0.0.0/24"), DHCP: fleet.DHCPFull}
	c.apply(fleet.InitCluster{Cluster: first, Networks: []fleet.Network{boot}}, fleet.Put(nodes...))
	for _, n := range nodes {
		c.boot(n.Name)
	}
	return c
}

func node(name string, runtime ...string) fleet.Node {
	return fleet.Node{Name: name, Settings: fleet.Settings{RuntimeOverlays: runtime}}
}

func listed(name string) fleet.Node { return node(name, overlay.KnownHostsOverlay) }

func (c *cluster) apply(commands ...fleet.Command) {
	c.state = statetest.Apply(c.t, c.state, commands...)
}

func (c *cluster) boot(nodes ...string)    { c.fetch(nodes, true) }
func (c *cluster) refresh(nodes ...string) { c.fetch(nodes, false) }

func (c *cluster) fetch(nodes []string, boots bool) {
	c.t.Helper()
	for _, name := range nodes {
		all, err := c.cache.ForAgent(c.t.Context(), name, fleet.FilesRequest{Restores: true}, nil)
		if err != nil {
			c.t.Fatal(err)
		}
		b := c.boots[name]
		if boots {
			b, c.disks[name] = fleet.Boot{Node: name, LastSeen: time.Now()}, map[string]string{}
			b.Files.System = fleet.FilesVersion{ID: all.SystemID, Revision: all.Revision}
		}
		b.Files.Runtime = fleet.FilesVersion{ID: all.RuntimeID, Revision: all.Revision}
		c.boots[name] = b
		for _, f := range all.Files {
			if boots || f.Runtime {
				c.disks[name][f.Path] = string(f.Content)
			}
		}
	}
}

func (c *cluster) progress() HostKeyProgress {
	c.t.Helper()
	p, err := c.Progress(c.t.Context(), c.state, time.Now())
	if err != nil {
		c.t.Fatal(err)
	}
	return p
}

// take takes a step, and returns its warnings.
func (c *cluster) take(step fleet.HostKeyStep, force bool) string {
	c.t.Helper()
	command, warnings, err := c.Plan(c.progress(), step, force)
	if err != nil || command == nil {
		c.t.Fatalf("%s: got %v, %v; want a command", step, command, err)
	}
	c.apply(command)
	return strings.Join(warnings, "\n")
}

// refused checks that a step is refused because of some nodes.
func (c *cluster) refused(step fleet.HostKeyStep, want string) {
	c.t.Helper()
	_, _, err := c.Plan(c.progress(), step, false)
	if !errors.Is(err, fleet.ErrInUse) || !strings.Contains(err.Error(), want) {
		c.t.Errorf("%s: got %v, want ErrInUse with %q", step, err, want)
	}
}

// hostKey returns the public key that a node shows.
func (c *cluster) hostKey(node string) string {
	return strings.Fields(c.disks[node]["/etc/ssh/ssh_host_ed25519_key.pub"])[1]
}

// knows reports whether a node's list of known hosts has a key.
func (c *cluster) knows(node, key string) bool {
	return strings.Contains(c.disks[node]["/etc/ssh/ssh_known_hosts"], key)
}

func (c *cluster) allKnowEachOther(when string) {
	c.t.Helper()
	for from := range c.disks {
		for to := range c.disks {
			if !c.knows(from, c.hostKey(to)) {
				c.t.Errorf("%s, %s does not know the key of %s", when, from, to)
			}
		}
	}
}

func TestRunningNodesKnowEachOtherAtEveryStep(t *testing.T) {
	c := newCluster(t, listed("n1"), listed("held"))
	c.apply(fleet.HoldNodes{Names: []string{"held"}, Hold: true})
	old := c.hostKey("n1")

	c.take(fleet.HostKeysStart, false)
	c.boot("n1")
	c.allKnowEachOther("after the start and a boot")
	c.refused(fleet.HostKeysSwitch, "node held may not know the new keys")
	c.refresh("held")

	c.take(fleet.HostKeysSwitch, false)
	c.refused(fleet.HostKeysFinish, "nodes held,n1 may still show the old keys")
	c.boot("n1")
	c.allKnowEachOther("after the switch and a boot")
	c.refused(fleet.HostKeysFinish, "node held may still show the old keys")
	c.boot("held")
	c.allKnowEachOther("after all have booted")

	if warnings := c.take(fleet.HostKeysFinish, false); warnings != "" {
		t.Errorf("the finish warns: %s", warnings)
	}
	c.refresh("n1", "held")
	c.allKnowEachOther("after the finish")
	if c.knows("n1", old) || c.knows("held", old) {
		t.Error("an old key is still known after the finish")
	}
}

func TestTheSwitchChangesNoList(t *testing.T) {
	c := newCluster(t, listed("n1"))
	c.take(fleet.HostKeysStart, false)
	c.refresh("n1")
	before := c.boots["n1"].Files.Runtime.ID
	c.take(fleet.HostKeysSwitch, false)
	if c.refresh("n1"); c.boots["n1"].Files.Runtime.ID != before {
		t.Error("all nodes must fetch their runtime files again after the switch")
	}
}

func TestTheSwitchNamesNodesWhoseListsDoNotFollow(t *testing.T) {
	atBoot := node("at-boot")
	atBoot.SystemOverlays = []string{overlay.KnownHostsOverlay}
	c := newCluster(t, node("plain"), node("held"), atBoot, listed("n1"))
	c.apply(fleet.HoldNodes{Names: []string{"held"}, Hold: true}, fleet.Put(listed("held")))
	c.take(fleet.HostKeysStart, false)
	c.refresh("n1")
	if got, want := c.take(fleet.HostKeysSwitch, false), "on nodes at-boot,held,plain;"; !strings.Contains(got, want) {
		t.Errorf("the switch warns %q, want %q", got, want)
	}
}

func TestTheFinishNamesNodesThatMayShowOldKeys(t *testing.T) {
	c := newCluster(t, node("runs"), node("silent"), node("off"), node("own-keys", "~ssh.host_keys"), node("rebooted"),
		node("restored"), node("refreshed", "ssh.host_keys"))
	c.take(fleet.HostKeysStart, false)
	c.take(fleet.HostKeysSwitch, false)
	c.boot("rebooted")
	c.refresh("refreshed")
	changed := node("rebooted") // so that it needs a reboot for another reason
	changed.SystemOverlays = []string{"issue"}
	c.apply(fleet.Put(changed, node("never-booted")))
	for name, change := range map[string]func(*fleet.Boot){
		"silent":   func(b *fleet.Boot) { b.LastSeen = time.Now().Add(-time.Hour) },
		"off":      func(b *fleet.Boot) { b.PoweredOff = time.Now() },
		"restored": func(b *fleet.Boot) { b.Files.System.Revision = c.state.Revision() + 100 },
	} {
		b := c.boots[name]
		change(&b)
		c.boots[name] = b
	}
	p := c.progress()
	if !slices.Equal(p.Nodes, []string{"refreshed", "restored", "runs"}) || !slices.Equal(p.Silent, []string{"silent"}) {
		t.Errorf("got %+v, want the nodes refreshed, restored and runs, and the silent one", p)
	}
	got := c.take(fleet.HostKeysFinish, true)
	if !strings.Contains(got, "nodes refreshed,restored,runs may") || !strings.Contains(got, "node silent stopped") {
		t.Errorf("a forced finish warns %q, want it to name these nodes", got)
	}
}

func TestARepeatedStepChangesNothing(t *testing.T) {
	for last, steps := range map[fleet.HostKeyStep][]fleet.HostKeyStep{
		"":                   {fleet.HostKeysFinish, fleet.HostKeysCancel},
		fleet.HostKeysStart:  {fleet.HostKeysStart},
		fleet.HostKeysSwitch: {fleet.HostKeysStart, fleet.HostKeysSwitch},
	} {
		for _, step := range steps {
			command, _, err := Rotator{}.Plan(HostKeyProgress{Step: last, Nodes: []string{"n1"}}, step, false)
			if command != nil || err != nil {
				t.Errorf("%s after %q: got %v, %v; want nothing", step, last, command, err)
			}
		}
	}
}

func TestKubernetesPasswordsOutlastRotations(t *testing.T) {
	const path = "/etc/rancher/node/password"
	worker := node("n1")
	worker.SystemOverlays = []string{fleet.KubernetesOverlay}
	worker.Tags = map[string]string{"kubernetes": "k3s", "kubernetes_server": "https://10.0.0.9:6443"}
	c := newCluster(t, worker)
	password, keys := c.disks["n1"][path], []string{c.hostKey("n1")}
	for range 2 {
		c.take(fleet.HostKeysStart, false)
		c.take(fleet.HostKeysSwitch, false)
		c.boot("n1")
		c.take(fleet.HostKeysFinish, false)
		c.boot("n1")
		if got := c.disks["n1"][path]; got != password || got == "" || slices.Contains(keys, c.hostKey("n1")) {
			t.Fatalf("got the password %q, want %q and a new host key", got, password)
		}
		keys = append(keys, c.hostKey("n1"))
	}
}
