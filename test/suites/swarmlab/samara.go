package swarmlab

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/swarmlab/peer"
)

// ImageName is that of the image that all nodes boot.
const ImageName = "lab"

// requestTimeout limits one request to a controller.
const requestTimeout = 10 * time.Second

// A Samara is a cluster of real controllers on heads of a site, with one image.
type Samara struct {
	*lab.Cluster
	Image fleet.ImageVersion
	site  *Site

	mu   sync.Mutex
	base map[string]int64 // by controller: bytes sent before the nodes started
	last map[string]int64 // by controller: the same at the last request
}

// FormSamara starts a cluster on heads, and returns once all are voters.
func FormSamara(ctx context.Context, s *Site, binary, name string, heads ...*lab.Host) (*Samara, error) {
	dir, err := s.subdir(name)
	if err != nil {
		return nil, err
	}
	m := newSamara(s, binary, dir, heads...)
	return m, m.Form(ctx, name, "")
}

func newSamara(s *Site, binary, dir string, heads ...*lab.Host) *Samara {
	m := &Samara{Cluster: &lab.Cluster{}, site: s, base: map[string]int64{}, last: map[string]int64{}}
	for _, h := range heads {
		m.Controllers = append(m.Controllers, lab.NewController(h, binary, dir))
	}
	return m
}

// OpenSamara starts one controller that knows all nodes of the site and has an image with size bytes of noise. Its
// state stays in dir, so that a later call for a site of the same layout need not import the image again.
func OpenSamara(ctx context.Context, s *Site, binary, dir string, size int64) (*Samara, error) {
	m := newSamara(s, binary, s.Dir, s.Heads[0])
	c := m.Controllers[0]
	c.Dir = filepath.Join(dir, "controller")
	complete := filepath.Join(dir, "complete")
	if _, err := os.Stat(complete); err == nil {
		if err = c.Serve(ctx); err == nil {
			m.Image, err = c.Image(ctx, ImageName)
		}
		if err != nil {
			return nil, fmt.Errorf("%w; to start with a new cluster, remove %s", err, dir)
		}
		return m, nil
	}
	if err := errors.Join(os.RemoveAll(c.Dir), os.MkdirAll(dir, 0o755)); err != nil {
		return nil, err
	}
	if err := m.Form(ctx, "c", ""); err != nil {
		return nil, err
	}
	if err := m.Import(ctx, size, seed); err != nil {
		return nil, err
	}
	if err := m.AddNodes(ctx, s.every()...); err != nil {
		return nil, err
	}
	return m, os.WriteFile(complete, nil, 0o644)
}

// Enroll enrolls a node of the site at the first controller, without starting an agent.
func (m *Samara) Enroll(ctx context.Context, node int) (lab.Enrollment, error) {
	h, mac := m.site.Nodes[node], lab.NodeMAC(node+1)
	script, err := bootScript(ctx, h, m.Controllers[0].Host.Address, mac)
	if err != nil {
		return lab.Enrollment{}, err
	}
	if _, err := h.RequestLease(ctx); err != nil {
		return lab.Enrollment{}, err
	}
	return h.Enroll(ctx, script, mac)
}

// Import imports an image with size bytes of noise, and returns once every controller has it.
func (m *Samara) Import(ctx context.Context, size int64, seed uint64) error {
	tar := filepath.Join(m.site.Dir, "rootfs.tar")
	if err := WriteRootfs(tar, size, seed); err != nil {
		return err
	}
	defer os.Remove(tar)
	first := m.Controllers[0]
	if _, err := first.Run(ctx, "image", "import", tar, ImageName); err != nil {
		return err
	}
	image, err := first.Image(ctx, ImageName)
	if err != nil {
		return err
	}
	m.Image = image
	err = first.WaitStatus(ctx, func(s api.Status) bool {
		return !slices.ContainsFunc(s.Controllers, func(v api.ControllerView) bool {
			return !v.Alive || v.BlobsMissing > 0 || v.Blobs < len(image.Blobs())
		})
	})
	if err != nil {
		return fmt.Errorf("not every controller has the image: %w", err)
	}
	for _, c := range m.Controllers {
		if m.base[c.Host.ID], err = c.OriginBytes(ctx); err != nil {
			return err
		}
	}
	return nil
}

// AddNodes adds nodes of the site by index, and returns once every controller knows them.
func (m *Samara) AddNodes(ctx context.Context, nodes ...int) error {
	first := m.Controllers[0]
	if m.site.DualHeads > 0 {
		_, err := first.Run(ctx, "network", "add", "six", "--subnet", lab.IPv6.Subnet().String(), "--no-router")
		if err != nil {
			return err
		}
	}
	for _, run := range m.site.runs(nodes) {
		var names, macs []string
		for _, n := range run {
			names, macs = append(names, m.site.Nodes[n].ID), append(macs, lab.NodeMAC(n+1))
		}
		address := m.site.Nodes[run[0]].Address
		_, err := first.Run(ctx, "node", "add", strings.Join(names, ","), "--mac", strings.Join(macs, ","),
			fleet.AddressFlag(address), address.String(),
			"--image", ImageName, "--rack", m.site.Racks[m.site.RackOf(run[0])].ID)
		if err != nil {
			return err
		}
	}
	for _, c := range m.Controllers {
		err := c.WaitStatus(ctx, func(s api.Status) bool {
			known := 0
			for _, n := range s.Nodes {
				known += n
			}
			dual := slices.DeleteFunc(s.Controllers, func(v api.ControllerView) bool { return len(v.Addresses) == 0 })
			return known == len(nodes) && len(dual) == m.site.DualHeads
		})
		if err != nil {
			return fmt.Errorf("not every controller knows the nodes: %w", err)
		}
	}
	return nil
}

// runs splits nodes into groups of one rack whose addresses follow each other, so that one command can add each.
func (s *Site) runs(nodes []int) (runs [][]int) {
	for i, n := range nodes {
		if i == 0 || s.RackOf(n) != s.RackOf(nodes[i-1]) || s.Nodes[n].Address != s.Nodes[nodes[i-1]].Address.Next() {
			runs = append(runs, nil)
		}
		runs[len(runs)-1] = append(runs[len(runs)-1], n)
	}
	return runs
}

// Config returns the configuration of a node's peer, with the boot script of one of the controllers in turn.
func (m *Samara) Config(ctx context.Context, node int) (peer.Config, error) {
	script, err := bootScript(ctx, m.site.Nodes[node], m.site.headOf(node, m.Controllers), lab.NodeMAC(node+1))
	if err != nil {
		return peer.Config{}, err
	}
	line := lab.ParseBootScript(script).CommandLine
	if line == "" {
		return peer.Config{}, fmt.Errorf("boot script of node %s: no kernel:\n%s", m.site.Nodes[node].ID, script)
	}
	return peer.Config{Role: peer.Samara, Image: m.Image.Root, Boot: line}, nil
}

// bootScript fetches the boot script of a node from a controller.
func bootScript(ctx context.Context, node *lab.Host, controller netip.Addr, mac string) (string, error) {
	return getText(ctx, node, fmt.Sprintf("http://%s/boot/%s", netip.AddrPortFrom(controller, fleet.DefaultPorts.Boot), mac))
}

// getText sends an HTTP GET from a host's own address.
func getText(ctx context.Context, from *lab.Host, url string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: from.Address.AsSlice()}}
	dial := func(ctx context.Context, network, address string) (c net.Conn, err error) {
		err = from.Do(func() error {
			c, err = dialer.DialContext(ctx, network, address)
			return err
		})
		return c, err
	}
	transport := &http.Transport{DisableKeepAlives: true, DialContext: dial}
	answer, err := (&http.Client{Transport: transport}).Do(r)
	if err != nil {
		return "", err
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(io.LimitReader(answer.Body, 1<<20))
	if err != nil || answer.StatusCode != http.StatusOK {
		return "", fmt.Errorf("GET %s: %s %q %w", url, answer.Status, text, err)
	}
	return string(text), nil
}

// SentBy returns how many payload bytes a controller has sent to nodes, or its last answer if it does not respond.
func (m *Samara) SentBy(ctx context.Context, c *lab.Controller) int64 {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	client := c.Client()
	defer client.Close()
	status, err := client.Status(ctx)
	m.mu.Lock()
	defer m.mu.Unlock()
	if err == nil {
		m.last[c.Host.ID] = status.Seeding.OriginBytes - m.base[c.Host.ID]
	}
	return m.last[c.Host.ID]
}

// Sent returns SentBy of every controller.
func (m *Samara) Sent(ctx context.Context) []int64 {
	var list []int64
	for _, c := range m.Controllers {
		list = append(list, m.SentBy(ctx, c))
	}
	return list
}

// serveSamara forms a cluster of all heads of a site, with the image and all nodes.
func serveSamara(ctx context.Context, s *Site, binary string, size int64) (source, error) {
	m, err := FormSamara(ctx, s, binary, "c", s.Heads...)
	if err != nil {
		return nil, err
	}
	if err := m.Import(ctx, size, seed); err != nil {
		return nil, err
	}
	return samaraSource{m}, m.AddNodes(ctx, s.every()...)
}

// A samaraSource is a cluster as the source of a run.
type samaraSource struct{ *Samara }

func (m samaraSource) image() fleet.Blob { return m.Image.Root }

func (m samaraSource) config(ctx context.Context, node int) (peer.Config, error) {
	return m.Config(ctx, node)
}

func (m samaraSource) sent(ctx context.Context) []int64 { return m.Sent(ctx) }

// kill kills the controller that imported the image first.
func (m samaraSource) kill(count int) ([]*lab.Host, error) {
	var hosts []*lab.Host
	for _, c := range m.Controllers[:count] {
		c.Kill()
		hosts = append(hosts, c.Host)
	}
	return hosts, nil
}
