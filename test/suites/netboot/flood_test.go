//go:build system

package netboot_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	netlab "github.com/samara-hpc/samara/test/lab"
)

// crowd is how many nodes boot, one after another, during each flood.
const crowd = 8

// maxSlower is how many times as long a boot may take while the controllers are flooded: a lost packet costs a second, and a
// whole boot on a quiet machine a twentieth of that.
const maxSlower = 4

// maxGrowth is how much memory all attacks may cost a controller.
const maxGrowth = 100 << 20

// sinkHost takes a flood in place of both controllers: it is at the next address, too.
const sinkHost = 6

// floods compares boots while one machine floods the controllers with boots while it floods a sink, so that the load on this machine is
// the same.
func (c *cluster) floods(t *testing.T) {
	rack, err := c.network.AddRack(1)
	if err != nil {
		t.Fatal(err)
	}
	var nodes []*netlab.Host
	var macs []string
	for i := range crowd {
		h, err := rack.AddNode(i + 1)
		if err != nil {
			t.Fatal(err)
		}
		nodes, macs = append(nodes, h), append(macs, h.MAC)
	}
	c.samara("node", "add", fmt.Sprintf("b[1-%d]", crowd), "--mac", strings.Join(macs, ","), "--ip", nodes[0].Address.String(), "--image", "lab")
	sink := c.addHost(sinkHost)
	second := netlab.HostAddress(sinkHost + 1)
	c.ip(sink.Name, "address add %s/24 dev eth0", second)
	c.drain(sink)
	for _, h := range nodes { // what is only slow the first time, such as reading files
		c.boot(h)
	}
	took := map[targets][]time.Duration{}
	sinks := targets{sink.Address, second}
	for _, to := range []targets{sinks, controllerAddresses, controllerAddresses, sinks} {
		process := c.startAttack(c.attacker, "flood", to)
		for _, h := range nodes {
			began := time.Now()
			c.boot(h)
			took[to] = append(took[to], time.Since(began))
		}
		if err := process.end(); err != nil {
			t.Error(err)
		}
	}
	median := func(to targets) time.Duration {
		slices.Sort(took[to])
		return took[to][(len(took[to])-1)/2] // the lower one: other load may slow one of two rounds
	}
	flooded, quiet := median(controllerAddresses), median(sinks)
	t.Logf("a boot takes %s while the controllers are flooded, and %s while a sink is", flooded, quiet)
	if flooded > maxSlower*quiet {
		t.Errorf("boots take %.1f times as long while the controllers are flooded, want at most %d times", float64(flooded)/float64(quiet), maxSlower)
	}
}

// measureMemory returns a function that checks how much the controllers have grown since.
func (c *cluster) measureMemory() (check func()) {
	c.t.Helper()
	peak := func(one *netlab.Controller) int64 {
		c.t.Helper()
		pid, err := one.Process().PID()
		if err != nil {
			c.t.Fatal(err)
		}
		n, err := netlab.PeakMemory(pid.Number)
		if err != nil {
			c.t.Fatal(err)
		}
		return n
	}
	before := map[*netlab.Controller]int64{}
	for _, one := range c.Controllers {
		pid, err := one.Process().PID()
		if err == nil {
			err = netlab.ForgetPeakMemory(pid.Number)
		}
		if err != nil {
			c.t.Fatal(err)
		}
		before[one] = peak(one)
	}
	return func() {
		c.t.Helper()
		for _, one := range c.Controllers {
			grown := peak(one) - before[one]
			c.t.Logf("%s has grown by %d MB", one.Host.ID, grown>>20)
			if grown > maxGrowth {
				c.t.Errorf("%s has grown by %d MB, want at most %d", one.Host.ID, grown>>20, maxGrowth>>20)
			}
		}
	}
}

// drain has a host take all that is sent to a controller's ports, and answer nothing.
func (c *cluster) drain(h *netlab.Host) {
	c.t.Helper()
	for _, port := range []uint16{67, 69, 4011} {
		conn := listen(c.t, h, func(address string) (net.PacketConn, error) { return net.ListenPacket("udp4", address) }, port)
		go func() {
			b := make([]byte, 2048)
			for {
				if _, _, err := conn.ReadFrom(b); err != nil {
					return
				}
			}
		}()
	}
	for _, port := range []uint16{fleet.DefaultPorts.Control, bootPort, fleet.DefaultPorts.Swarm, fleet.DefaultPorts.Gossip} {
		l := listen(c.t, h, func(address string) (net.Listener, error) { return net.Listen("tcp4", address) }, port)
		go func() {
			for {
				conn, err := l.Accept()
				if err != nil {
					return
				}
				go func() {
					defer conn.Close()
					defer context.AfterFunc(c.t.Context(), func() { _ = conn.Close() })()
					_, _ = io.Copy(io.Discard, conn)
				}()
			}
		}()
	}
}

// listen opens a port of a host until the test ends.
func listen[T io.Closer](t *testing.T, h *netlab.Host, open func(address string) (T, error), port uint16) (l T) {
	t.Helper()
	if err := h.Do(func() (err error) {
		l, err = open(fmt.Sprintf(":%d", port))
		return err
	}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l
}
