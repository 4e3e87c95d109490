package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/image/piecesum"
	"github.com/samara-hpc/samara/test/bench/harness"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/swarmlab"
	"github.com/samara-hpc/samara/test/suites/swarmlab/peer"
)

const (
	swarmNodes = 4
	probeNode  = swarmNodes // the index of one more node, which only asks for the piece sums

	scrubAfter = time.Minute // from a controller's start to its first scrub
)

// A bench is a site with an imported image. The controller runs only during Samara's runs: each of them needs one
// that has sent no piece yet, and whose scrub has not begun.
type bench struct {
	options
	program    string // this one, which is also every peer
	hasSums    bool   // the controller's release has piece sums
	site       *swarmlab.Site
	cluster    *swarmlab.Samara
	controller *lab.Controller
	hash       string // the cluster's setting; "" if unknown
	blob       string // the controller's file of the image, which the HTTP server sends too
	runs       []run
}

// withBench calls measure with a bench for an image of size bytes, and returns the runs that were completed.
func withBench(
	ctx context.Context, o options, size int64, measure func(*bench, context.Context) error,
) (runs []run, err error) {
	b := &bench{options: o}
	if b.program, err = os.Executable(); err != nil {
		return nil, err
	}
	help, err := exec.CommandContext(ctx, o.samara, "cluster", "set", "--help").Output()
	if err != nil {
		return nil, fmt.Errorf("%s cluster set --help: %w", o.samara, err)
	}
	dir := filepath.Join(o.cache, fmt.Sprintf("%d-mib", size>>20))
	if b.hasSums = strings.Contains(string(help), "--image-hash"); !b.hasSums {
		b.hashes, dir = []string{autoHash}, dir+"-without-sums" // it may not open what a later release wrote
	}
	layout := swarmlab.Layout{Heads: 1, Nodes: probeNode + 1, Racks: 1}
	if b.site, err = swarmlab.OpenSite("samara-rate", layout); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, b.site.Close()) }()
	harness.Logf("opening the cluster in %s; the first time, the image is imported", dir)
	if b.cluster, err = swarmlab.OpenSamara(ctx, b.site, o.samara, dir, size); err != nil {
		return nil, err
	}
	b.controller = b.cluster.Controllers[0]
	b.blob = b.controller.BlobPath(b.cluster.Image.Root)
	if _, err := b.waitForSums(ctx); err != nil { // a controller that computes them has read the whole image
		return nil, err
	}
	if err := b.stopController(); err != nil {
		return nil, err
	}
	err = measure(b, ctx)
	return b.runs, err
}

func (b *bench) stopController() error { return b.controller.Process().Terminate(lab.StallTimeout) }

// startController starts the controller with a setting of --image-hash. It returns its process, and the algorithm that
// nodes get.
func (b *bench) startController(ctx context.Context, hash string) (pid int, algorithm string, err error) {
	if err := b.controller.Serve(ctx); err != nil {
		return 0, "", err
	}
	if b.hasSums && b.hash != hash {
		if _, err := b.controller.Run(ctx, "cluster", "set", "--image-hash", hash); err != nil {
			return 0, "", err
		}
		b.hash = hash
	}
	if algorithm, err = b.waitForSums(ctx); err != nil {
		return 0, "", err
	}
	if hash == sha256Hash && algorithm != piecesum.SHA256.String() {
		return 0, "", fmt.Errorf("the controller sends sums by %s in spite of --image-hash %s", algorithm, hash)
	}
	p, err := b.controller.Process().PID()
	return p.Number, algorithm, err
}

// waitForSums waits until the controller sends the image's piece sums to a node, and returns their algorithm.
func (b *bench) waitForSums(ctx context.Context) (algorithm string, err error) {
	if !b.hasSums {
		return "sha1+sha256", nil
	}
	e, err := b.cluster.Enroll(ctx, probeNode)
	if err != nil {
		return "", err
	}
	c := client.New(e.Config)
	defer c.Close()
	path := fleet.AgentSumsPath + b.cluster.Image.Root.Digest.String() + "?prefer=" + piecesum.Fastest().String()
	err = lab.Poll(ctx, func(ctx context.Context) (bool, string) {
		list, err := fetchSums(ctx, c, path)
		if err != nil {
			return false, "GET " + path + ": " + err.Error()
		}
		algorithm = list.Algorithm.String()
		return true, ""
	})
	return algorithm, err
}

func fetchSums(ctx context.Context, c *client.Client, path string) (piecesum.List, error) {
	answer, err := c.Do(ctx, client.Request{Path: path})
	if err != nil {
		return piecesum.List{}, err
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	if err != nil {
		return piecesum.List{}, err
	}
	return piecesum.Parse(body)
}

// runSamara has r.Nodes nodes download from a new controller. After a single node, a second one downloads from it.
func (b *bench) runSamara(ctx context.Context, r run, hash string) (err error) {
	r.System, r.Hash, r.Tmpfs = swarmlab.Ours, hash, peer.AgentTmpfs
	if r.Nodes > 1 {
		r.Scenario = swarm
	}
	r.Scenario = cmp.Or(r.Scenario, fromController)
	t := transfer{group: swarmlab.NewPeerGroup(b.site, b.program), scrub: time.Now().Add(scrubAfter)}
	defer t.group.Close()
	if t.server, r.Algorithm, err = b.startController(ctx, hash); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.stopController()) }()
	// A controller that starts hashes the whole image before it reads files of it for overlays. With the large image
	// that lasts into the scrub, and only memory is measured.
	if r.Purpose != large {
		if err := waitIdle(ctx, t.server); err != nil {
			return err
		}
	}
	if t.nodes, err = b.startNodes(ctx, t.group, 0, r.Nodes); err != nil {
		return err
	}
	if err := b.record(ctx, r, t); err != nil {
		return err
	}
	if r.Scenario != fromController || !slices.Contains(b.scenarios, fromNode) {
		return nil
	}
	r.Scenario, t.uploader = fromNode, t.nodes[0]
	_, err = b.controller.WaitBoot(ctx, t.uploader.Host.ID, func(b fleet.Boot) bool { return b.Swarm.Complete })
	if err != nil {
		return err
	}
	if t.nodes, err = b.startNodes(ctx, t.group, 1, 1); err != nil {
		return err
	}
	return b.record(ctx, r, t)
}

// runFallback has one node download from a controller that it cannot reach by the port of the swarm.
func (b *bench) runFallback(ctx context.Context, round int) error {
	head := b.controller.Host
	if err := head.Cut(fleet.DefaultPorts.Swarm); err != nil {
		return err
	}
	err := b.runSamara(ctx, run{Purpose: timed, Round: round, Nodes: 1, Scenario: overHTTPS}, b.hashes[0])
	return errors.Join(err, head.Heal())
}

// startNodes starts the agents of count nodes, from the index first on. They wait for Begin.
func (b *bench) startNodes(ctx context.Context, g *swarmlab.PeerGroup, first, count int) ([]*swarmlab.Peer, error) {
	var nodes []*swarmlab.Peer
	for i := first; i < first+count; i++ {
		c, err := b.cluster.Config(ctx, i)
		if err != nil {
			return nil, err
		}
		c.Unproved, c.Tmpfs = true, peer.AgentTmpfs
		p, err := g.Start(b.site.Nodes[i], c)
		if err != nil {
			return nil, err
		}
		nodes = append(nodes, p)
	}
	return nodes, nil
}

// runHTTP has r.Nodes clients download from an HTTP server, into each kind of tmpfs in turn.
func (b *bench) runHTTP(ctx context.Context, r run, kinds ...peer.Tmpfs) error {
	r.System, r.Scenario = swarmlab.HTTP, fromServer
	servers := swarmlab.NewPeerGroup(b.site, b.program)
	defer servers.Close()
	server, err := servers.Start(b.controller.Host, peer.Config{Role: peer.HTTPOrigin, Dir: filepath.Dir(b.blob)})
	if err != nil {
		return err
	}
	if err := servers.WaitReady(ctx); err != nil {
		return err
	}
	for _, r.Tmpfs = range kinds {
		if err := b.runHTTPClients(ctx, r, server); err != nil {
			return err
		}
	}
	return nil
}

func (b *bench) runHTTPClients(ctx context.Context, r run, server *swarmlab.Peer) error {
	t := transfer{group: swarmlab.NewPeerGroup(b.site, b.program), server: server.PID()}
	defer t.group.Close()
	for _, h := range b.site.Nodes[:r.Nodes] {
		p, err := t.group.Start(h, peer.Config{
			Role:     peer.HTTP,
			Image:    b.cluster.Image.Root,
			Origins:  []netip.AddrPort{netip.AddrPortFrom(server.Host.Address, peer.HTTPPort)},
			Unproved: true,
			Tmpfs:    r.Tmpfs,
		})
		if err != nil {
			return err
		}
		t.nodes = append(t.nodes, p)
	}
	return b.record(ctx, r, t)
}
