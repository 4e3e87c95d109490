package virtualswarm

import (
	"context"
	"crypto/sha1"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/piecesum"
	"github.com/samara-hpc/samara/seeder"
	"github.com/samara-hpc/samara/test/fakes/statetest"
	"github.com/samara-hpc/samara/test/fakes/virtualnet"
)

// The network of every scenario.
const (
	delay     = 100 * time.Microsecond
	chunkTime = 200 * time.Microsecond // that a link needs for a chunk, within the limits below
	minChunk  = 16 << 10
	maxChunk  = 256 << 10
)

// A cluster is the state of a run.
type cluster struct {
	Scenario
	state       fleet.State
	network     *virtualnet.Network
	controllers []*controller
	nodes       []*node // in the order in which they start

	blob          fleet.Blob
	torrent, sums []byte

	reports, sumsSent atomic.Int64
}

// newCluster returns the cluster of a scenario, whose machines stop when ctx ends.
func newCluster(ctx context.Context, t testing.TB, s Scenario) *cluster {
	c := &cluster{Scenario: s}
	c.network = virtualnet.New(virtualnet.Config{
		Delay:      delay,
		Overhead:   s.Overhead,
		Chunk:      min(max(int(s.Link*chunkTime.Seconds()+minChunk-1)/minChunk*minChunk, minChunk), maxChunk),
		Connection: s.Costs.Connection,
	})
	c.makeImage(t)
	c.addControllers(ctx)
	c.addNodes(ctx)
	c.state = c.makeState(t)
	return c
}

// makeImage makes the torrent and the piece sums of an image. Its random digest decides the graph of peers.
func (c *cluster) makeImage(t testing.TB) {
	c.blob.Size = c.Size
	binary.BigEndian.PutUint64(c.blob.Digest[:], rand.Uint64())
	pieces := int((c.Size-1)/c.Piece() + 1)
	info := seeder.Info{Digest: c.blob.Digest, Size: c.Size, PieceLength: c.Piece()}
	info.Sums = slices.Repeat([]byte{1}, pieces*sha1.Size) // the library takes a sum of zeros for none
	var err error
	if c.torrent, err = info.Encode(); err != nil {
		t.Fatal(err)
	}
	sums := make([]piecesum.Sum, pieces)
	c.sums = piecesum.List{Algorithm: piecesum.BLAKE3, Blob: c.blob, PieceLength: c.Piece(), Sums: sums}.Encode()
}

func (c *cluster) newMachine(ctx context.Context, m virtualnet.Machine, verifyCost float64) *Machine {
	running, stop := context.WithCancel(ctx)
	return &Machine{
		Host:       c.network.Add(m),
		running:    running,
		stop:       stop,
		cores:      c.Costs.Cores,
		verifyCost: verifyCost,
		sends:      intact,
	}
}

// addControllers adds the controllers, which are attached to the core of the network.
func (c *cluster) addControllers(ctx context.Context) {
	core := &virtualnet.Rack{}
	for i := range c.Controllers {
		addr := netip.AddrFrom4([4]byte{10, 0, 0, byte(i + 1)})
		m := virtualnet.Machine{Addr: addr, Rack: core, Link: c.Link, SendRate: c.Costs.OriginRate()}
		c.controllers = append(c.controllers, &controller{
			Controller: fleet.Controller{ID: fmt.Sprint("head", i+1), Address: addr, Ports: fleet.DefaultPorts},
			machine:    c.newMachine(ctx, m, c.Costs.Controller),
			cluster:    c,
		})
	}
}

// addNodes adds the nodes in a random order, and gives the first ones the faults that last for the whole run.
func (c *cluster) addNodes(ctx context.Context) {
	racks := make([]virtualnet.Rack, (c.Nodes-1)/c.RackSize+1)
	for started, i := range rand.Perm(c.Nodes) {
		rack := &racks[i/c.RackSize]
		rack.Uplink = c.Uplink
		m := virtualnet.Machine{
			Addr:        netip.AddrFrom4([4]byte{10, 1, byte(i >> 8), byte(i)}),
			Rack:        rack,
			Link:        c.Link,
			SendRate:    c.Costs.SendRate(),
			ReceiveRate: c.Costs.ReceiveRate(),
		}
		n := &node{cluster: c, Node: fleet.Node{Name: fmt.Sprintf("n%05d", i)}}
		n.Rack = fmt.Sprint("r", i/c.RackSize)
		n.Interfaces = []fleet.Interface{{Name: "eth0", MAC: fleet.MAC{2, 0, 0, 0, byte(i >> 8), byte(i)}, IP: m.Addr}}
		first := started < c.Fault.Count
		if first && c.Fault.Kind == SlowLink {
			n.affected, m.Link = true, m.Link/100
		}
		n.machine = c.newMachine(ctx, m, c.Costs.Download)
		if first && c.Fault.Kind == CorruptData {
			n.affected, n.machine.sends = true, corrupt
		}
		c.nodes = append(c.nodes, n)
	}
}

// makeState returns the replicated state, which has the controllers and the nodes.
func (c *cluster) makeState(t testing.TB) fleet.State {
	settings, _ := statetest.Cluster(t).Cluster()
	settings.Controllers = c.liveControllers()
	boot := fleet.Network{Name: "boot", Subnet: netip.MustParsePrefix("10.0.0.0/8"), DHCP: fleet.DHCPFull}
	var nodes []fleet.Node
	for _, n := range c.nodes {
		nodes = append(nodes, n.Node)
	}
	init := fleet.InitCluster{Cluster: settings, Networks: []fleet.Network{boot}}
	return statetest.Apply(t, fleet.State{}, init, fleet.Put(nodes...))
}

// liveControllers returns the controllers that are not known to be dead.
func (c *cluster) liveControllers() (live []fleet.Controller) {
	for _, k := range c.controllers {
		if !k.dead.Load() {
			live = append(live, k.Controller)
		}
	}
	return live
}

func (c *cluster) controller(id string) *controller {
	return c.controllers[slices.IndexFunc(c.controllers, func(k *controller) bool { return k.ID == id })]
}

// originCopies returns how many images the controllers have sent so far.
func (c *cluster) originCopies() float64 {
	sent := -c.sumsSent.Load()
	for _, k := range c.controllers {
		sent += k.machine.Stats().Sent
	}
	return float64(sent) / float64(c.Size)
}
