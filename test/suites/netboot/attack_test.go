//go:build system

package netboot_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/insomniacslk/dhcp/dhcpv4"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	netlab "github.com/samara-hpc/samara/test/lab"
)

// Machines on the network of a cluster, by the number of their host.
const (
	runningHost  = 3 // node running, which is up
	bootingHost  = 4 // node booting
	attackerHost = 5 // of no node
)

// An attack is what an ordinary user's process does on a machine of the boot network. It calls started once it is under way, and
// goes on until ctx ends. It returns an error if it gets what only a node may have.
type attack struct {
	name  string
	run   func(ctx context.Context, to targets, started func()) error
	check func(*cluster) // that it does no harm, while it is under way; beside that a node boots
}

// targets are the addresses of two controllers, or of what stands in for them.
type targets [2]netip.Addr

func (t targets) at(port uint16) []string {
	return []string{netip.AddrPortFrom(t[0], port).String(), netip.AddrPortFrom(t[1], port).String()}
}

var controllerAddresses = targets{netlab.HostAddress(1), netlab.HostAddress(2)}

var attacks = []attack{
	{"take a node's certificate", takeCertificate, nil},
	{"join the gossip", joinGossip, (*cluster).gossips},
	{"open silent connections", openSilentConnections, (*cluster).answersUsers},
	{"send DHCP requests in a node's name", sendDHCP, nil},
	{"claim nodes that wait for a machine", claimNodes, (*cluster).discovers},
	{"begin TFTP transfers", beginTransfers, nil},
	{"fetch a node's script again and again", fetchScripts, nil},
	{"boot a running node by hand", bootByHand, (*cluster).runs},
}

// startAttack starts an attacker's process, and returns once it is under way.
func (c *cluster) startAttack(from *netlab.Host, name string, to targets) *child {
	c.t.Helper()
	p := startChild(c.t, from.Name, fmt.Sprintf("%s=%s %s %s", attackMode, to[0], to[1], name))
	p.await("under way")
	return p
}

// runAttack is the attacker's process. It gives up root before it begins.
func runAttack(how string) error {
	const files = 16384
	words := strings.SplitN(how, " ", 3)
	run := flood
	if at := slices.IndexFunc(attacks, func(a attack) bool { return a.name == words[2] }); at >= 0 {
		run = attacks[at].run
	}
	if err := errors.Join(syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: files, Max: files}),
		syscall.Setgroups(nil), syscall.Setgid(65534), syscall.Setuid(65534)); err != nil {
		return fmt.Errorf("give up root: %w", err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		cancel()
	}()
	to := targets{netip.MustParseAddr(words[0]), netip.MustParseAddr(words[1])}
	return run(ctx, to, sync.OnceFunc(func() { fmt.Println("under way") }))
}

// macOf returns the hardware address of a host.
func macOf(number int) fleet.MAC {
	mac, err := fleet.ParseMAC(new(netlab.Network).Host(number).MAC)
	if err != nil {
		panic(err)
	}
	return mac
}

// fetch returns the answer to an HTTP request without a body, or with one.
func fetch(ctx context.Context, url, body string) (string, error) {
	method := http.MethodGet
	if body != "" {
		method = http.MethodPost
	}
	r, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	answer, err := http.DefaultClient.Do(r)
	if err != nil {
		return "", err
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	return string(text), err
}

// every calls f again and again until ctx ends, that many times a second.
func every(ctx context.Context, rate int, f func(i int)) {
	const steps = 100
	tick := time.NewTicker(time.Second / steps)
	defer tick.Stop()
	for i := 0; ; {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		for range rate / steps {
			f(i)
			i++
		}
	}
}

func takeCertificate(ctx context.Context, to targets, started func()) error {
	mac := macOf(runningHost)
	own := new(netlab.Network).Host(attackerHost).Address
	for i, controller := range to.at(bootPort) {
		request := request(dhcpv4.MessageTypeRequest, mac, nil)
		request.UpdateOption(dhcpv4.OptRequestedIPAddress(own.AsSlice()))
		conn, err := net.Dial("udp4", to.at(67)[i])
		if err != nil {
			return err
		}
		_, _ = conn.Write(request.ToBytes())
		_ = conn.Close()
		script, err := fetch(ctx, fmt.Sprintf("http://%s/boot/%s", controller, mac), "")
		if err != nil {
			return err
		}
		control := to.at(fleet.DefaultPorts.Control)[i]
		dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, control)
		}
		if e, err := netlab.Enroll(ctx, dial, script, mac.String()); !errors.Is(err, fleet.ErrForbidden) && !errors.Is(err, fleet.ErrNoLease) {
			return fmt.Errorf("enroll at %s: got a certificate of %q, %v", control, e.Manifest.Node, err)
		}
		if l, err := net.Listen("tcp4", ":700"); !errors.Is(err, fs.ErrPermission) {
			return fmt.Errorf("a user can use port 700: %v, %v", l, err)
		}
	}
	started()
	return nil
}

// joinGossip gossips with a key of its own, of as many members as possible.
func joinGossip(ctx context.Context, to targets, started func()) error {
	config := memberlist.DefaultLANConfig()
	config.Name, config.LogOutput = "head3", io.Discard
	config.SecretKey = make([]byte, 32)
	list, err := memberlist.Create(config)
	if err != nil {
		return err
	}
	defer func() { _ = list.Shutdown() }()
	if n, err := list.Join(to.at(fleet.DefaultPorts.Gossip)); err == nil {
		return fmt.Errorf("%d controllers let a stranger join their gossip", n)
	}
	started()
	packet, random := make([]byte, 1400), rand.NewChaCha8([32]byte{})
	conns := []net.Conn{}
	for _, address := range to.at(fleet.DefaultPorts.Gossip) {
		conn, err := net.Dial("udp4", address)
		if err != nil {
			return err
		}
		conns = append(conns, conn)
	}
	every(ctx, 2000, func(i int) {
		_, _ = random.Read(packet) // never fails
		packet[0] = byte(i) % 16   // the type of the message
		_, _ = conns[i%len(conns)].Write(packet)
	})
	return nil
}

// openSilentConnections opens thousands of connections to the TCP ports a second, mostly to the control port, and says nothing.
func openSilentConnections(ctx context.Context, to targets, started func()) error {
	ports := []uint16{fleet.DefaultPorts.Control, fleet.DefaultPorts.Control, fleet.DefaultPorts.Control, fleet.DefaultPorts.Control,
		fleet.DefaultPorts.Gossip, fleet.DefaultPorts.Gossip, fleet.DefaultPorts.Swarm, bootPort}
	var open sync.WaitGroup
	every(ctx, 3000, func(i int) {
		open.Go(func() {
			conn, err := (&net.Dialer{Timeout: time.Second}).DialContext(ctx, "tcp4", to.at(ports[i/2%len(ports)])[i%2])
			if err != nil {
				return
			}
			defer conn.Close()
			defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
			_ = conn.SetDeadline(time.Now().Add(4 * time.Second))
			_, _ = io.Copy(io.Discard, conn)
		})
		if i == 6000 {
			started()
		}
	})
	open.Wait()
	return nil
}

// sendDHCP sends requests in the name of a node to each controller, from the ports that a user may have.
func sendDHCP(ctx context.Context, to targets, started func()) error {
	const rate = 4000 // which is 55 for each node, by each way
	victims := []fleet.MAC{macOf(bootingHost)}
	for i := range crowd {
		mac, err := fleet.ParseMAC(netlab.NodeMAC(i + 1))
		if err != nil {
			return err
		}
		victims = append(victims, mac)
	}
	var conns []net.Conn
	for _, port := range []uint16{67, 4011} {
		for _, address := range to.at(port) {
			for _, from := range []int{0, 4011} {
				c, err := (&net.Dialer{LocalAddr: &net.UDPAddr{Port: from}, Control: reuseAddress}).DialContext(ctx, "udp4", address)
				if err != nil {
					return err
				}
				defer c.Close()
				conns = append(conns, c)
			}
		}
	}
	every(ctx, rate, func(i int) {
		kind := []dhcpv4.MessageType{dhcpv4.MessageTypeDiscover, dhcpv4.MessageTypeRequest}[i/len(conns)%2]
		_, _ = conns[i%len(conns)].Write(request(kind, victims[i/len(conns)%len(victims)], firmware("PXEClient:Arch:00000:UNDI:002001", 0)).ToBytes())
		if i == rate { // their limits are used up
			started()
		}
	})
	return nil
}

func reuseAddress(_, _ string, c syscall.RawConn) (err error) {
	return errors.Join(c.Control(func(fd uintptr) {
		err = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1)
	}), err)
}

// claimNodes fetches the scripts of machines that do not exist.
func claimNodes(ctx context.Context, to targets, started func()) error {
	for i := range 20 {
		for _, controller := range to.at(bootPort) {
			if _, err := fetch(ctx, fmt.Sprintf("http://%s/boot/%s", controller, fleet.MAC{2, 0x77, 0, 1, 0, byte(i)}), ""); err != nil {
				return err
			}
		}
	}
	started()
	return nil
}

// beginTransfers asks for the loader and never acknowledges a block.
func beginTransfers(ctx context.Context, to targets, started func()) error {
	var conns []*net.UDPConn
	for range 100 { // ports
		conn, err := net.ListenUDP("udp4", nil)
		if err != nil {
			return err
		}
		defer conn.Close()
		conns = append(conns, conn)
	}
	every(ctx, 1000, func(i int) {
		_, _ = conns[i%len(conns)].WriteToUDPAddrPort([]byte("\x00\x01undionly.kpxe\x00octet\x00"), netip.AddrPortFrom(to[i%len(to)], 69))
		if i == 500 {
			started()
		}
	})
	return nil
}

func fetchScripts(ctx context.Context, to targets, started func()) error {
	for i := range 2000 {
		if _, err := fetch(ctx, fmt.Sprintf("http://%s/boot/%s", to.at(bootPort)[i%2], macOf(bootingHost)), ""); err != nil {
			return err
		}
	}
	started()
	return nil
}

// bootByHand does what the firmware of a node does, and complains in its name.
func bootByHand(ctx context.Context, to targets, started func()) error {
	for i := range 20 {
		url := fmt.Sprintf("http://%s/boot/%s", to.at(bootPort)[i%2], macOf(runningHost))
		script, err := fetch(ctx, url, "")
		if err != nil {
			return err
		}
		_, kernel, _ := strings.Cut(script, "--name vmlinuz ")
		kernel, _, _ = strings.Cut(kernel, " ")
		for request, body := range map[string]string{kernel: "", url: "enroll: it burns"} {
			if _, err := fetch(ctx, request, body); err != nil {
				return err
			}
		}
	}
	started()
	return nil
}

// flood opens silent connections, sends DHCP requests and begins TFTP transfers.
func flood(ctx context.Context, to targets, started func()) error {
	var begun, all sync.WaitGroup
	errs := make(chan error, 3)
	for _, run := range []func(context.Context, targets, func()) error{openSilentConnections, sendDHCP, beginTransfers} {
		begun.Add(1)
		all.Go(func() {
			done := sync.OnceFunc(begun.Done)
			defer done()
			errs <- run(ctx, to, done)
		})
	}
	begun.Wait()
	started()
	all.Wait()
	return errors.Join(<-errs, <-errs, <-errs)
}

// usersDoNoHarm runs every attack as a user of a machine without a node, and of a node's own. Meanwhile a node boots.
func (c *cluster) usersDoNoHarm(t *testing.T) {
	running, booting := c.addNode(runningHost, "running"), c.addNode(bootingHost, "booting")
	e := c.boot(running)
	up := fleet.Report{Image: fleet.ImageRef{Name: "lab", Version: 1}, Phases: []fleet.PhaseReport{
		{Phase: fleet.PhaseAgent, Age: time.Minute}, {Phase: fleet.PhaseSwitched, Age: 10 * time.Second}, {Phase: fleet.PhaseReady},
	}}
	for _, err := range c.call(running, e, fleet.AgentReportPath, up) {
		if err != nil {
			t.Fatal(err)
		}
	}
	c.samara("node", "add", waitingNodes, "--ip", "10.77.0.191", "--image", "lab")
	c.samara("node", "discover", waitingNodes)
	for _, a := range attacks {
		for _, from := range []*netlab.Host{c.attacker, running} {
			c.run(a.name+" from "+from.ID, func(t *testing.T) {
				process := c.startAttack(from, a.name, controllerAddresses)
				c.boot(booting)
				for _, err := range c.call(running, e, fleet.AgentReportPath, up) {
					if err != nil {
						t.Errorf("the running node's report: %v", err)
					}
				}
				if a.check != nil {
					a.check(c)
				}
				if err := process.end(); err != nil {
					t.Error(err)
				}
			})
		}
	}
	c.run("use the certificate of a deleted node", func(t *testing.T) {
		c.samara("node", "delete", "running", "-y")
		c.samara("node", "add", "running", "--mac", running.MAC, "--ip", running.Address.String(), "--image", "lab")
		for _, path := range []string{fleet.AgentReportPath, fleet.AgentRenewPath} {
			for i, err := range c.call(running, e, path, up) {
				if !errors.Is(err, fleet.ErrStaleBoot) {
					t.Errorf("%s at %s: got %v, want ErrStaleBoot", path, c.Controllers[i].Host.ID, err)
				}
			}
		}
	})
}

// spoofs sends more TFTP requests from made-up addresses, which takes root, than there are places. Meanwhile a node boots, and a machine
// that is none gets its loader.
func (c *cluster) spoofs(t *testing.T) {
	const rate = 1500
	for _, one := range c.Controllers {
		c.ip(one.Host.Name, "route add default via %s", netlab.OwnAddress) // which drops the answers
	}
	nic := (&host{b: c.bench, name: c.attacker.Name, mac: macOf(attackerHost)}).nic()
	ctx, cancel := context.WithCancel(t.Context())
	result := make(chan error, 1)
	every(ctx, rate, func(i int) {
		to := c.Controllers[i%len(c.Controllers)].Host
		from := netip.AddrPortFrom(netip.AddrFrom4([4]byte{172, 16, byte(i >> 8), byte(i)}), 2000)
		nic.send(to.MAC, from, netip.AddrPortFrom(to.Address, 69), []byte("\x00\x01undionly.kpxe\x00octet\x00"))
		if i == 2*rate {
			go func() {
				defer cancel()
				_, err := bootOnce(ctx, c.network.Host(bootingHost))
				for _, one := range c.Controllers {
					err = errors.Join(err, fetchByTFTP(c.attacker, one.Host.Address.String(), "undionly.kpxe"))
				}
				result <- err
			}()
		}
	})
	if err := <-result; err != nil {
		t.Error(err)
	}
}

// addHost plugs in the machine with that number.
func (c *cluster) addHost(number int) *netlab.Host {
	c.t.Helper()
	h, err := c.network.AddHost(number)
	if err != nil {
		c.t.Fatal(err)
	}
	return h
}

// addNode plugs in the machine with that number, and adds its node.
func (c *cluster) addNode(number int, name string) *netlab.Host {
	c.t.Helper()
	h := c.addHost(number)
	c.samara("node", "add", name, "--mac", h.MAC, "--ip", h.Address.String(), "--image", "lab")
	return h
}

// call sends a request to each controller with the certificate of a node, and returns the errors.
func (c *cluster) call(h *netlab.Host, e netlab.Enrollment, path string, body any) (errs []error) {
	for _, address := range controllerAddresses.at(fleet.DefaultPorts.Control) {
		config := e.Config
		config.Addresses, config.Dial = []string{address}, h.Dialer(true)
		one := client.New(config)
		errs = append(errs, one.Call(c.t.Context(), client.Request{Method: http.MethodPost, Path: path, Body: body}, new(json.RawMessage)))
		one.Close()
	}
	return errs
}

// gossips checks that the controllers still find each other alive, and nobody else.
func (c *cluster) gossips() {
	c.t.Helper()
	for _, one := range c.Controllers {
		if err := one.WaitStatus(c.t.Context(), func(s api.Status) bool {
			return len(s.Controllers) == 2 && !slices.ContainsFunc(s.Controllers, func(v api.ControllerView) bool { return !v.Alive })
		}); err != nil {
			c.t.Error(err)
		}
	}
}

// answersUsers checks that a user's command line gets answers from each controller.
func (c *cluster) answersUsers() {
	c.t.Helper()
	for _, address := range controllerAddresses.at(fleet.DefaultPorts.Control) {
		first := c.Controllers[0]
		if _, err := c.network.Output(c.t.Context(), first.Binary, "node", "list", "--server", address, "--identity", first.Dir+"/admin"); err != nil {
			c.t.Error(err)
		}
	}
}

// waitingNodes are nodes without a MAC address.
const waitingNodes = "d[1-4]"

// discovers checks that a machine that asks by DHCP is assigned one of waitingNodes, and that no other machine was.
func (c *cluster) discovers() {
	c.t.Helper()
	c.discovered++
	mac := fleet.MAC{2, 0x77, 0, 2, 0, byte(c.discovered)}
	nic := c.plug(mac).nic()
	api := c.Controllers[0].Client()
	defer api.Close()
	if err := netlab.Poll(c.t.Context(), func(ctx context.Context) (bool, string) {
		nic.broadcast(request(dhcpv4.MessageTypeDiscover, mac, firmware("PXEClient:Arch:00000:UNDI:002001", 0)).ToBytes())
		nodes, err := api.Nodes(ctx)
		assigned := 0
		for _, n := range nodes {
			if !strings.HasPrefix(n.Name, "d") || n.Interfaces[0].MAC == (fleet.MAC{}) {
				continue
			}
			if assigned++; n.Interfaces[0].MAC[3] != 2 {
				c.t.Errorf("node %s was assigned to %s, which sent no DHCP request", n.Name, n.Interfaces[0].MAC)
			}
		}
		return assigned >= c.discovered, fmt.Sprintf("%d nodes assigned, %v", assigned, err)
	}); err != nil {
		c.t.Error(err)
	}
}

// runs checks that each controller takes the running node for ready, and remembers its boot.
func (c *cluster) runs() {
	c.t.Helper()
	for _, one := range c.Controllers {
		client := one.Client()
		defer client.Close()
		n, err := client.Node(c.t.Context(), "running")
		if err != nil || n.State != nodestate.StateReady || n.Failure != "" {
			c.t.Errorf("%s: a running node is %s %q, %v", one.Host.ID, n.State, n.Failure, err)
		}
	}
}
