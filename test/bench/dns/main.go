// Command bench-dns measures how many DNS queries a controller with 10,000 nodes answers each second, beside dnsmasq
// with the same names on the same host. The two take turns, and every reply is checked.
//
// It needs root's rights, for the network namespaces of the servers and the client.
//
//	bench-dns -samara bin/samara -out out
package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/net/ipv4"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/test/bench/harness"
	"github.com/samara-hpc/samara/test/lab"
)

const (
	nodes  = 10_000
	domain = "hall.example"
	rounds = 5
	window = 64 // queries without a reply at any time

	dnsmasqPort = 5353
	lostAfter   = 200 * time.Millisecond // without any reply
)

// A result is what is written as JSON. Rates are the medians of the rounds.
type result struct {
	Names   int     `json:"names"`
	Samara  float64 `json:"samara_qps"`
	Dnsmasq float64 `json:"dnsmasq_qps"`
	Ratio   float64 `json:"qps_ratio"`
	Lost    int     `json:"samara_lost"` // queries without a reply
}

func main() {
	samara := flag.String("samara", "bin/samara", "`file` to measure")
	out := flag.String("out", "out", "`directory` for bench-dns.json, and for the servers' files while they run")
	round := flag.Duration("round", 3*time.Second, "`duration` of each of the five rounds of a server")
	flag.Parse()
	harness.Main("bench-dns", func(ctx context.Context) error {
		return harness.WithController(ctx, *samara, *out, func(cluster *lab.Cluster, dir string) error {
			r, err := measure(ctx, cluster.Controllers[0], dir, *round)
			if err != nil {
				return err
			}
			fmt.Printf("%d names: %.0f queries a second, dnsmasq %.0f; ratio %.2f\n", r.Names, r.Samara, r.Dnsmasq, r.Ratio)
			_, err = harness.WriteJSON(filepath.Join(*out, "bench-dns.json"), r)
			return err
		})
	})
}

func nameOf(node int) string { return fmt.Sprintf("n%05d", node) }

func addressOf(node int) netip.Addr {
	return netip.AddrFrom4([4]byte{10, 78, byte(1 + node/256), byte(node)})
}

func measure(ctx context.Context, c *lab.Controller, dir string, round time.Duration) (result, error) {
	r := result{Names: nodes}
	if err := addNodes(ctx, c); err != nil {
		return r, err
	}
	dnsmasq, err := startDnsmasq(ctx, c, dir)
	if err != nil {
		return r, err
	}
	defer dnsmasq.Kill()
	client, err := c.Host.Network.AddHost(2)
	if err != nil {
		return r, err
	}
	queries := make([][]byte, nodes)
	for i := range queries {
		q := new(dns.Msg).SetQuestion(nameOf(i)+"."+domain+".", dns.TypeA)
		q.Id = uint16(i)
		if queries[i], err = q.Pack(); err != nil {
			return r, err
		}
	}
	var rates [2][]float64
	for range rounds {
		for server, port := range [...]uint16{53, dnsmasqPort} {
			at := netip.AddrPortFrom(c.Host.Address, port)
			if err := waitForNames(ctx, client, at); err != nil {
				return r, err
			}
			rate, lost, err := load(ctx, client, at, queries, round)
			if err != nil {
				return r, fmt.Errorf("%s: %w", at, err)
			}
			harness.Logf("%s: %.0f queries a second, %d lost", at, rate, lost)
			if rates[server] = append(rates[server], rate); server == 0 {
				r.Lost += lost
			}
		}
	}
	median := func(all []float64) float64 { return slices.Sorted(slices.Values(all))[len(all)/2] }
	r.Samara, r.Dnsmasq = median(rates[0]), median(rates[1])
	r.Ratio = r.Samara / r.Dnsmasq
	return r, nil
}

func addNodes(ctx context.Context, c *lab.Controller) error {
	subnet := netip.MustParsePrefix("10.78.0.0/16")
	edit := fleet.Put(fleet.Network{Name: "nodes", Subnet: subnet, DHCP: fleet.DHCPOff, Domain: domain})
	for i := range nodes {
		n := fleet.Node{Name: nameOf(i)}
		n.Interfaces = []fleet.Interface{{Name: "default", IP: addressOf(i)}}
		edit.Puts = append(edit.Puts, fleet.Object{Node: &n})
	}
	client := c.Client()
	defer client.Close()
	_, err := client.Edit(ctx, edit, api.ChangeOptions{})
	return err
}

// startDnsmasq starts dnsmasq beside a controller, with what samara hosts prints and without an upstream server.
func startDnsmasq(ctx context.Context, c *lab.Controller, dir string) (*lab.Process, error) {
	hosts, err := c.Run(ctx, "hosts")
	if err != nil {
		return nil, err
	}
	file := filepath.Join(dir, "hosts")
	if err := os.WriteFile(file, []byte(hosts), 0o600); err != nil {
		return nil, err
	}
	at := netip.AddrPortFrom(c.Host.Address, dnsmasqPort)
	return c.Host.StartDnsmasq(at, filepath.Join(dir, "dnsmasq.log"), "--addn-hosts="+file)
}

// waitForNames waits until a server knows the last node.
func waitForNames(ctx context.Context, client *lab.Host, at netip.AddrPort) error {
	return lab.Poll(ctx, func(ctx context.Context) (bool, string) {
		out, err := client.Dig(ctx, at, "+short", nameOf(nodes-1)+"."+domain)
		return out == addressOf(nodes-1).String(), fmt.Sprintf("%s answers %q, %v", at, out, err)
	})
}

// load sends queries in turn for some time, and a new one for each reply. It returns the replies per second. The ID of
// a query is the number of its node.
func load(
	ctx context.Context, client *lab.Host, at netip.AddrPort, queries [][]byte, length time.Duration,
) (rate float64, lost int, err error) {
	conn, err := client.Dial(ctx, "udp4", at.String())
	if err != nil {
		return 0, 0, err
	}
	defer func() { err = errors.Join(err, conn.Close()) }()
	batches := ipv4.NewPacketConn(conn.(*net.UDPConn))
	in, out := make([]ipv4.Message, window), make([]ipv4.Message, window)
	for i := range in {
		in[i].Buffers, out[i].Buffers = [][]byte{make([]byte, dns.MinMsgSize)}, make([][]byte, 1)
	}
	began, sent, answered := time.Now(), 0, 0
	for time.Since(began) < length && ctx.Err() == nil {
		if free := min(window, window-(sent-answered-lost)); free > 0 {
			for i := range free {
				out[i].Buffers[0] = queries[(sent+i)%len(queries)]
			}
			n, err := batches.WriteBatch(out[:free], 0)
			if sent += n; err != nil {
				return 0, 0, err
			}
		}
		if err := conn.SetReadDeadline(time.Now().Add(lostAfter)); err != nil {
			return 0, 0, err
		}
		n, err := batches.ReadBatch(in, 0)
		if errors.Is(err, os.ErrDeadlineExceeded) {
			lost = sent - answered
			continue
		}
		if err != nil {
			return 0, 0, err
		}
		for _, m := range in[:n] { // a reply ends with the address
			reply := m.Buffers[0][:m.N]
			if want := addressOf(int(binary.BigEndian.Uint16(m.Buffers[0]))).As4(); !bytes.HasSuffix(reply, want[:]) {
				return 0, 0, fmt.Errorf("wrong reply %x", reply)
			}
		}
		answered += n
		lost = min(lost, sent-answered) // some were only late
	}
	return float64(answered) / time.Since(began).Seconds(), lost, ctx.Err()
}
