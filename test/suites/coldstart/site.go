// Package coldstart stops and starts a cluster of simulated nodes behind Redfish BMCs, with real controllers. It judges
// order and pace by the logs of the BMCs and the true times of the machines, never by what a controller says.
package coldstart

import (
	"context"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/crowd"
	"github.com/samara-hpc/samara/test/suites/swarmlab"
)

const (
	image = "lab"

	// All BMCs are on one host of the lab, each with an address of its own.
	bmcHost   = 10
	bmcSubnet = "10.79.0.0/16"
)

// A Site is controllers with machines.
type Site struct {
	*lab.Cluster
	Machines []*Machine // in the order of the layout's kinds

	layout    Layout
	bmcRouter netip.Addr
	switchOff context.CancelFunc
	running   sync.WaitGroup
	killedCPU time.Duration // the processor time of controllers that were killed
}

// Open adds the machines of a layout to a cluster, and returns once all of them are ready. dir is for a temporary file.
// The machines run until ctx ends or Close is called.
func Open(ctx context.Context, cluster *lab.Cluster, dir string, layout Layout) (*Site, error) {
	ctx, cancel := context.WithCancel(ctx)
	s := &Site{Cluster: cluster, layout: layout, switchOff: cancel}
	for _, k := range layout.Kinds {
		for i := range k.Nodes {
			rack := fmt.Sprintf("r%02d", k.FirstRack+i*k.Racks/k.Nodes)
			s.Machines = append(s.Machines, newMachine(len(s.Machines), k, rack))
		}
	}
	configure := func(ctx context.Context) error { return s.configure(ctx, dir) }
	for _, step := range []func(context.Context) error{configure, s.openBMCs, s.runMachines, s.WaitReady} {
		if err := step(ctx); err != nil {
			s.Close()
			return nil, err
		}
	}
	return s, nil
}

// Close switches off all machines and BMCs.
func (s *Site) Close() {
	for _, m := range s.Machines {
		if m.BMC != nil {
			m.BMC.Close()
		}
	}
	s.switchOff()
	s.running.Wait()
}

// configure imports the image, and sets order and pace.
func (s *Site) configure(ctx context.Context, dir string) error {
	tar := filepath.Join(dir, "rootfs.tar")
	if err := swarmlab.WriteRootfs(tar, 1<<20, 0); err != nil {
		return err
	}
	commands := [][]string{
		{"image", "import", tar, image},
		{"cluster", "set", "--max-starting", strconv.Itoa(s.layout.MaxStarting)},
	}
	for _, k := range s.layout.Kinds {
		add := []string{"profile", "add", k.Profile}
		if after := s.layout.after(k); len(after) > 0 {
			add = append(add, "--after", strings.Join(after, ","))
		}
		if k.RackMaxStarting > 0 {
			add = append(add, "--rack-max-starting", strconv.Itoa(k.RackMaxStarting))
		}
		if k.BIOS != "" {
			add = append(add, "--bios", k.BIOS)
		}
		commands = append(commands, add)
	}
	for _, args := range commands {
		if _, err := s.Controllers[0].Run(ctx, args...); err != nil {
			return err
		}
	}
	return nil
}

func (s *Site) openBMCs(ctx context.Context) error {
	host, err := s.Controllers[0].Host.Network.AddHost(bmcHost)
	if err != nil {
		return err
	}
	if _, err := host.Output(ctx, "ip", "route", "add", "local", bmcSubnet, "dev", "lo"); err != nil {
		return err
	}
	s.bmcRouter = host.Address
	if err := s.ConnectBMCs(ctx, true); err != nil {
		return err
	}
	address := netip.MustParsePrefix(bmcSubnet).Addr()
	for i, m := range s.Machines {
		address = address.Next()
		l, err := host.Listen(netip.AddrPortFrom(address, 443))
		if err != nil {
			return err
		}
		m.openBMC(l)
		if s.layout.Prepare != nil {
			s.layout.Prepare(i, m)
		}
	}
	return nil
}

// ConnectBMCs sets whether the controllers reach the BMCs.
func (s *Site) ConnectBMCs(ctx context.Context, connected bool) error {
	args := []string{"route", "replace", "unreachable", bmcSubnet}
	if connected {
		args = []string{"route", "replace", bmcSubnet, "via", s.bmcRouter.String()}
	}
	for _, c := range s.Controllers {
		if _, err := c.Host.Output(ctx, "ip", args...); err != nil {
			return err
		}
	}
	return nil
}

func (s *Site) runMachines(ctx context.Context) error {
	nodes, err := crowd.Open(ctx, s.Cluster, crowd.Config{
		Nodes:     len(s.Machines),
		Image:     image,
		Pace:      s.layout.Boot,
		Configure: func(i int, n *fleet.Node) { s.Machines[i].configure(n) },
		Off:       func(int) bool { return true }, // their machines switch them on
		BurnIn:    func(int) fleet.BurnInReport { return fleet.BurnInReport{Passed: "cpu"} },
		Parts:     func(i int) []fleet.Part { return s.Machines[i].parts() },
		Flash:     func(ctx context.Context, i int) error { return s.Machines[i].flash(ctx) },
		Reboot:    func(ctx context.Context, i int) { s.Machines[i].reboot(ctx) },
	})
	if err != nil {
		return err
	}
	s.running.Go(func() { nodes.Run(ctx) })
	for i, m := range s.Machines {
		m.Node = nodes.Nodes[i]
		s.running.Go(func() { m.run(ctx) })
	}
	return nil
}

// WaitReady waits until all controllers show all nodes as ready.
func (s *Site) WaitReady(ctx context.Context) error {
	for _, c := range s.Controllers {
		client := c.Client()
		err := lab.PollProgress(ctx, time.Second/2, func(ctx context.Context) (bool, int, string) {
			status, err := client.Status(ctx)
			ready := status.Nodes[nodestate.StateReady]
			return ready == len(s.Machines), ready, fmt.Sprint(c.Host.ID, " shows ", status.Nodes, err)
		})
		client.Close()
		if err != nil {
			return err
		}
	}
	return nil
}

// Roles waits until a controller leads, and returns it and another one.
func (s *Site) Roles(ctx context.Context) (leader, follower *lab.Controller, err error) {
	err = lab.Poll(ctx, func(ctx context.Context) (bool, string) {
		var err error
		leader, err = s.Leader(ctx)
		return err == nil, fmt.Sprint(err)
	})
	next := (slices.Index(s.Controllers, leader) + 1) % len(s.Controllers)
	return leader, s.Controllers[next], err
}

// KillLeader kills the leader once half of the machines have got a command in an operation. It starts that controller
// again when another one leads.
func (s *Site) KillLeader(ctx context.Context, o *Operation) error {
	err := lab.PollProgress(ctx, 20*time.Millisecond, func(context.Context) (bool, int, string) {
		asked := 0
		for _, m := range s.Machines {
			asked += min(len(m.Log(o.Began)), 1)
		}
		return 2*asked >= len(s.Machines), asked, fmt.Sprintf("%d machines have got a command", asked)
	})
	if err != nil {
		return err
	}
	o.LeaderKilled, err = s.ReplaceLeader(ctx)
	return err
}

// ReplaceLeader kills the leader now, and starts that controller again when another one leads.
func (s *Site) ReplaceLeader(ctx context.Context) (killed time.Time, err error) {
	leader, _, err := s.Roles(ctx)
	if err != nil {
		return killed, err
	}
	used, err := processorTime(leader)
	if err != nil {
		return killed, err
	}
	leader.Kill()
	killed, s.killedCPU = time.Now(), s.killedCPU+used
	if _, _, err := s.Roles(ctx); err != nil {
		return killed, err
	}
	return killed, leader.Serve(ctx)
}

// ProcessorTime returns what the controllers have used, including those that KillLeader has killed.
func (s *Site) ProcessorTime() (time.Duration, error) {
	sum := s.killedCPU
	for _, c := range s.Controllers {
		used, err := processorTime(c)
		if err != nil {
			return 0, err
		}
		sum += used
	}
	return sum, nil
}

func processorTime(c *lab.Controller) (time.Duration, error) {
	pid, err := c.Process().PID()
	if err != nil {
		return 0, err
	}
	return lab.ProcessorTime(pid.Number)
}

// Requests returns how many requests all BMCs have got, including those that only read.
func (s *Site) Requests() (sum int64) {
	for _, m := range s.Machines {
		sum += m.requests.Load()
	}
	return sum
}
