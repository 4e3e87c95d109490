package controller

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/api/dashboard"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/monitor/doctor"
	"github.com/samara-hpc/samara/raftstore"
)

// DoctorOptions select what Doctor checks. An empty Dir or LoaderDir means that of the running controller, or else that
// of the packages' service.
type DoctorOptions struct {
	Socket     string // at which a running controller answers
	Dir        string
	DefaultDir string // for a controller without the flag --dir
	LoaderDir  string
	Address    netip.Addr // that the controller will have; only before Init, and optional
	HasAgents  bool       // this program contains the nodes' agent
	ProbeDHCP  bool
	Timeout    time.Duration // for the answers of a running controller
}

// Doctor checks this machine before Init, after it, or beside a running controller. It changes nothing. Its only error
// is an address that differs from the controller's, and wraps fleet.ErrInvalid.
func Doctor(ctx context.Context, o DoctorOptions) (doctor.Report, error) {
	h := doctor.Head{
		Self:      fleet.Controller{Address: o.Address, Ports: fleet.DefaultPorts},
		PID:       listenerOf(o.Socket),
		HasAgents: o.HasAgents,
		ProbeDHCP: o.ProbeDHCP,
	}
	flags := serveFlagsOf(h.PID)
	if other := cmp.Or(flags.path("dir"), o.DefaultDir); h.PID != 0 && o.Dir != "" && !isSameFile(o.Dir, other) {
		h.PID, flags = 0, serveFlagsOf(0) // the one that runs is another controller
	}
	h.Dir, h.LoaderDir = cmp.Or(o.Dir, flags.path("dir"), o.DefaultDir), cmp.Or(o.LoaderDir, flags.path("loader-dir"))
	h.Interfaces = strings.FieldsFunc(strings.Join(flags.values("interface"), ","), func(r rune) bool { return r == ',' })
	h.Metrics, _ = netip.ParseAddrPort(flags.last("metrics")) // the controller refuses to start with a wrong one
	if h.Dashboard, _ = netip.ParseAddrPort(flags.last("dashboard")); flags.last("dashboard") == "" {
		h.Dashboard = netip.AddrPortFrom(netip.Addr{}, dashboard.DefaultPort)
	}
	if h.PID != 0 {
		asking, cancel := context.WithTimeout(ctx, o.Timeout)
		defer cancel()
		h.ClusterError = askController(asking, o.Socket, &h)
		if h.ClusterError != nil && asking.Err() != nil {
			h.ClusterError = doctor.ErrNoAnswer
			if me, err := dir(h.Dir).load(); err == nil { // otherwise the checks say that they lack its address
				h.Self = me.controller()
			}
		}
	} else {
		h.ClusterError = readController(dir(h.Dir), &h)
	}
	if o.Address.IsValid() && o.Address != h.Self.Address {
		return doctor.Report{}, fmt.Errorf("%w address %s: controller %s has the address %s; leave out --address",
			fleet.ErrInvalid, o.Address, h.Self.ID, h.Self.Address)
	}
	return doctor.Check(ctx, h), nil
}

func isSameFile(a, b string) bool {
	one, errOne := os.Stat(a)
	other, errOther := os.Stat(b)
	return errOne == nil && errOther == nil && os.SameFile(one, other)
}

// listenerOf returns the process that listens at a Unix socket, or 0 if it cannot be reached.
func listenerOf(socket string) (pid int) {
	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: socket})
	if err != nil {
		return 0
	}
	defer func() { _ = conn.Close() }()
	if raw, err := conn.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { // it fails only for a closed connection
			if peer, err := unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED); err == nil {
				pid = int(peer.Pid)
			}
		})
	}
	return pid
}

// serveFlags are the arguments of samara serve.
type serveFlags struct {
	args    []string
	workDir string
}

var serveFlagsLine = regexp.MustCompile(`(?m)^\s*SERVE_FLAGS=["']?(.*?)["']?\s*$`)

// serveFlagsOf returns the arguments of a process, or those of the packages' service if pid is 0.
func serveFlagsOf(pid int) serveFlags {
	if pid != 0 {
		line, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid)) // if it has ended, it does not answer either
		workDir, _ := os.Readlink(fmt.Sprintf("/proc/%d/cwd", pid))
		return serveFlags{strings.Split(string(line), "\x00"), workDir}
	}
	flags := serveFlags{workDir: "/"}
	settings, _ := os.ReadFile(doctor.ServeSettings) // the service does not need the file
	for _, line := range serveFlagsLine.FindAllSubmatch(settings, -1) {
		flags.args = strings.Fields(string(line[1]))
	}
	return flags
}

// values returns the values of a flag, in their order.
func (f serveFlags) values(name string) (values []string) {
	for i, arg := range f.args {
		if value, ok := strings.CutPrefix(arg, "--"+name+"="); ok {
			values = append(values, value)
		} else if arg == "--"+name && i+1 < len(f.args) {
			values = append(values, f.args[i+1])
		}
	}
	return values
}

// last returns the value of a flag that takes only one, or "".
func (f serveFlags) last(name string) string {
	values := append([]string{""}, f.values(name)...)
	return values[len(values)-1]
}

// path is last for a flag that names a file.
func (f serveFlags) path(name string) string {
	value := f.last(name)
	if value == "" || filepath.IsAbs(value) {
		return value
	}
	return filepath.Join(f.workDir, value)
}

// readController completes h from the directory of a controller that does not run, if there is one.
func readController(d dir, h *doctor.Head) error {
	if _, err := os.Stat(d.path("controller.json")); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	me, err := d.load()
	if err != nil {
		return err
	}
	h.Self = me.controller()
	stored, err := raftstore.Inspect(d.path("raft"), me.ID)
	if errors.Is(err, raftstore.ErrNoState) {
		if d.hadLog(me) {
			return doctor.ErrLostLog
		}
		return errors.New("this controller has joined, and gets the configuration when it is started")
	} else if err != nil {
		return err
	}
	cluster, _ := stored.State.Cluster()
	h.Cluster = describeCluster(cluster, slices.Collect(stored.State.Networks()), slices.Collect(stored.State.Nodes()),
		slices.Collect(stored.State.Images()))
	return nil
}

// askController completes h from the answers of the running controller.
func askController(ctx context.Context, socket string, h *doctor.Head) error {
	c := api.NewSocketClient(socket)
	defer c.Close()
	c.Consistency = fleet.Stale // a machine must be checked without a quorum too
	status, statusErr := c.Status(ctx)
	view, clusterErr := api.GetCluster.Get(ctx, c)
	networks, networksErr := api.ListNetworks.Get(ctx, c)
	nodeViews, nodesErr := c.Nodes(ctx)
	imageViews, imagesErr := api.ListImages.Get(ctx, c)
	if err := cmp.Or(statusErr, clusterErr, networksErr, nodesErr, imagesErr); err != nil {
		return err
	}
	var nodes []fleet.Node
	for _, v := range nodeViews {
		nodes = append(nodes, v.Node)
	}
	var images []fleet.Image
	for _, v := range imageViews {
		images = append(images, v.Image)
	}
	cluster := fleet.Cluster{
		Name: view.Name, CA: []byte(view.CA), Controllers: view.Controllers, Services: view.Services, Format: fleet.Format,
	}
	for _, other := range status.Controllers {
		cluster.Format = min(cluster.Format, max(other.Format, view.Format))
	}
	h.Self, _ = cluster.Controller(status.ID)
	h.Cluster = describeCluster(cluster, networks, nodes, images)
	h.Cluster.LacksQuorum = !status.Quorum
	return nil
}

func describeCluster(
	c fleet.Cluster, networks []fleet.Network, nodes []fleet.Node, images []fleet.Image,
) *doctor.Cluster {
	isOn := func(b *bool) bool { return b != nil && *b }
	d := &doctor.Cluster{
		Name:        c.Name,
		Controllers: c.Controllers,
		Format:      c.Format,
		Networks:    networks,
		ServesDNS:   isOn(c.DNS.Serve),
		ServesTime:  isOn(c.ControllerTime),
	}
	d.Created, _ = identity.CreatedAt(c.CA) // the status reports an authority that cannot be read
	for _, n := range nodes {
		for _, i := range n.Interfaces {
			d.NodeAddresses = append(d.NodeAddresses, i.IP, i.IP6)
		}
	}
	for _, image := range images {
		d.Versions = append(d.Versions, image.Versions...)
	}
	return d
}
