// Command bench-overlay measures how fast nodes get the files of overlays after a change: a real controller with 1,000 nodes, of which
// 200 ask at once, each with its own certificate, and then 10,000 nodes whose files are all rendered again.
// A second controller shows what checks and proofs cost for a whole site.
//
// It needs root's rights, for the network namespace that the controller serves in.
//
//	bench-overlay -samara bin/samara -out out
package main

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/sealing"
	"github.com/samara-hpc/samara/test/bench/harness"
	"github.com/samara-hpc/samara/test/lab"
)

// What is measured.
const (
	few    = 1000
	many   = 10_000
	asking = 200 // nodes at once
	same   = 16  // requests for one node
	limit  = 15 * time.Minute
)

// A result is what is written as JSON.
type result struct {
	Last     float64 `json:"last_s"` // from a change of one field of all nodes to the last answer
	P50      float64 `json:"p50_s"`  // likewise to half of the answers
	P99      float64 `json:"p99_s"`
	CPU      float64 `json:"cpu_ms_per_node"`  // of the controller and its worker, for each answer
	Rerender float64 `json:"rerender_10000_s"` // of all files of 10,000 nodes after such a change
	Same     bool    `json:"identical"`        // all requests for one node had the same answer

	checkResult
}

func main() {
	samara := flag.String("samara", "bin/samara", "`file` to measure")
	out := flag.String("out", "out", "`directory` for bench-overlay.json, and for the controller's files while it runs")
	flag.Parse()
	harness.Main("bench-overlay", func(ctx context.Context) error { return run(ctx, *samara, *out) })
}

func run(ctx context.Context, samara, out string) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var r result
	for _, measure := range []func(*bench) error{
		func(b *bench) (err error) { r, err = b.measure(ctx); return err },
		func(b *bench) (err error) { r.checkResult, err = b.measureChecks(ctx); return err },
	} {
		err := harness.WithController(ctx, samara, out, func(cluster *lab.Cluster, dir string) error {
			c := cluster.Controllers[0]
			return measure(&bench{dir: dir, network: c.Host.Network, Controller: c})
		})
		if err != nil {
			return err
		}
		if err := r.report(out); err != nil { // what is known so far, since an earlier release may fail at the checks
			return err
		}
	}
	return nil
}

// report prints the figures that were measured last, and writes all into out.
func (r result) report(out string) error {
	if _, err := harness.WriteJSON(filepath.Join(out, "bench-overlay.json"), r); err != nil {
		return err
	}
	if r.checkResult != (checkResult{}) {
		fmt.Printf("processor time of a check: %.2f s for %d nodes, %.2f s for %d\n", r.CheckFew, few, r.CheckMany, many)
		fmt.Printf("of a change: %.2f s for all of them, %.2f s for one\n", r.ProveAll, r.ProveOne)
		return nil
	}
	fmt.Printf("%d of %d nodes ask after a change: half have their files after %.2f s, 99 %% after %.2f s, the last after %.2f s; %.1f ms of processor time each\n", asking, few, r.P50, r.P99, r.Last, r.CPU)
	fmt.Printf("%d requests for one node: identical %t\nall files of %d nodes again: %.1f s\n", same, r.Same, many, r.Rerender)
	return nil
}

// A bench is a controller that is measured.
type bench struct {
	*lab.Controller
	dir     string
	network *lab.Network
}

// grow writes a configuration with so many nodes, an overlay of the site, and one field that all nodes have.
func (b *bench) grow(ctx context.Context, nodes int) error {
	site := filepath.Join(b.dir, "site")
	err := errors.Join(os.MkdirAll(filepath.Join(site, "etc"), 0o755),
		os.WriteFile(filepath.Join(site, "etc", "site.conf.ww"), []byte("{{ .Id }} {{ .Tags.release }}\n"), 0o644),
		os.WriteFile(filepath.Join(site, "etc", "nodes.ww"), []byte("{{ range .AllNodes }}{{ .Id }} {{ .Tags.release }}\n{{ end }}"), 0o644))
	if err != nil {
		return err
	}
	if _, err := b.Run(ctx, "overlay", "import", site, "site"); err != nil {
		return err
	}
	all := fleet.Settings{RuntimeOverlays: []string{"site"}, Tags: map[string]string{"release": "0"}}
	return b.apply(ctx, documents(nodes, all))
}

func (b *bench) measure(ctx context.Context) (r result, err error) {
	if err := b.grow(ctx, few); err != nil {
		return r, err
	}
	agents, err := b.agents(ctx)
	if err != nil {
		return r, err
	}
	if _, _, err := ask(ctx, agents); err != nil { // as nodes did when they booted
		return r, err
	}
	before, err := harness.ProcessorTime(b.Controller)
	if err != nil {
		return r, err
	}
	if _, err := b.Run(ctx, "profile", "set", "all", "--tagadd", "release=1"); err != nil {
		return r, err
	}
	took, files, err := ask(ctx, agents)
	if err != nil {
		return r, err
	}
	after, err := harness.ProcessorTime(b.Controller)
	if err != nil {
		return r, err
	}
	for i, f := range files {
		if want := fmt.Sprintf("n%05d 1\n", i); !strings.Contains(content(f, "/etc/site.conf"), want) {
			return r, fmt.Errorf("node n%05d got former files after the change", i)
		}
	}
	slices.Sort(took)
	r.P50, r.P99, r.Last, r.CPU = took[asking/2].Seconds(), took[asking*99/100].Seconds(), took[asking-1].Seconds(), (after-before).Seconds()*1000/asking
	if _, err := b.Run(ctx, "profile", "set", "all", "--tagadd", "release=2"); err != nil {
		return r, err
	}
	_, answers, err := ask(ctx, slices.Repeat(agents[:1], same))
	if err != nil {
		return r, err
	}
	r.Same = !slices.ContainsFunc(answers, func(a []byte) bool { return !bytes.Equal(a, answers[0]) })
	if err := b.grow(ctx, many); err != nil {
		return r, err
	}
	start := time.Now()
	_, err = b.Run(ctx, "overlay", "check")
	r.Rerender = time.Since(start).Seconds()
	return r, err
}

// content returns a file in an answer.
func content(answer []byte, path string) string {
	var files fleet.NodeFiles
	_ = json.Unmarshal(answer, &files)
	for _, f := range files.Files {
		if f.Path == path {
			return string(f.Content)
		}
	}
	return ""
}

// ask requests the files of all agents at once, and returns how long each took and its answer.
func ask(ctx context.Context, agents []*client.Client) ([]time.Duration, [][]byte, error) {
	took, answers := make([]time.Duration, len(agents)), make([][]byte, len(agents))
	g, ctx := errgroup.WithContext(ctx)
	start := time.Now()
	for i, a := range agents {
		g.Go(func() error {
			var answer json.RawMessage
			err := a.Call(ctx, client.Request{Method: "POST", Path: fleet.AgentFilesPath, Body: fleet.FilesRequest{}, Idempotent: true, MaxAnswer: fleet.MaxFilesResponse}, &answer)
			took[i], answers[i] = time.Since(start), answer
			return err
		})
	}
	err := g.Wait()
	return took, answers, err
}

// agents returns clients with certificates of nodes, which the cluster's CA in a backup signs.
func (b *bench) agents(ctx context.Context) ([]*client.Client, error) {
	file := filepath.Join(b.dir, "backup.tar")
	if _, err := b.Run(ctx, "backup", file, "--blobs=false"); err != nil {
		return nil, err
	}
	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	parts := map[string][]byte{}
	for in := tar.NewReader(f); ; {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}
		if parts[h.Name], err = io.ReadAll(in); err != nil {
			return nil, err
		}
	}
	state, err := fleet.ReadState(bytes.NewReader(parts["state.json"]))
	if err != nil {
		return nil, err
	}
	cluster, _ := state.Cluster()
	key, err := sealing.Unseal(parts["seal.key"], cluster.CAKey, "ca-key")
	if err != nil {
		return nil, err
	}
	authority, err := identity.ParseAuthority(cluster.CA, key)
	if err != nil {
		return nil, err
	}
	pin, err := identity.Pin(cluster.CA)
	if err != nil {
		return nil, err
	}
	public, private, err := identity.NewKey()
	if err != nil {
		return nil, err
	}
	var all []*client.Client
	now := time.Now()
	for i := range asking {
		name := fmt.Sprintf("n%05d", i)
		n, _ := state.Node(name)
		from := netip.AddrFrom4([4]byte{10, 77, 0, byte(20 + i)}) // in lab.Subnet; controllers limit what comes from one address
		if _, err := b.network.Output(ctx, "ip", "address", "add", from.String(), "dev", lab.Bridge); err != nil {
			return nil, err
		}
		dialer := net.Dialer{LocalAddr: net.TCPAddrFromAddrPort(netip.AddrPortFrom(from, 0))}
		chain, err := authority.IssueNode(name, identity.Boot{ID: fmt.Sprintf("%016x", i), Created: n.Created, Enrolled: now}, public.Public(), now)
		if err != nil {
			return nil, err
		}
		certificate, err := tls.X509KeyPair(chain, private)
		if err != nil {
			return nil, err
		}
		ctl := cluster.Controllers[0]
		all = append(all, client.New(client.Config{Addresses: []string{netip.AddrPortFrom(ctl.Address, ctl.Ports.Control).String()}, Pins: identity.Pinned(pin),
			Dial: func(ctx context.Context, network, address string) (c net.Conn, err error) {
				err = b.network.Do(func() error {
					c, err = dialer.DialContext(ctx, network, address)
					return err
				})
				return c, err
			}, Certificate: func() (*tls.Certificate, error) { return &certificate, nil }}))
	}
	return all, nil
}
