package namecheck

import (
	"context"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sync/errgroup"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/hostnames"
)

// An Exchange sends a query to a name server, and returns its reply. It is safe for concurrent use.
type Exchange func(ctx context.Context, query *dns.Msg, server netip.AddrPort) (*dns.Msg, error)

// ExchangeUDP is the Exchange over this machine's network.
func ExchangeUDP(ctx context.Context, query *dns.Msg, server netip.AddrPort) (*dns.Msg, error) {
	reply, _, err := (&dns.Client{Timeout: time.Second}).ExchangeContext(ctx, query, server.String())
	return reply, err
}

const (
	patience   = 4 * time.Second // enough for the third of three servers
	maxQueries = 32              // at once
)

// A lookup is a name, and the lines of resolv.conf with which a node looks it up.
type lookup struct{ name, resolver string }

var resolverLine = regexp.MustCompile(`(?m)^(nameserver|search|domain|options)\s.*$`)

// resolveAll returns why each lookup is not confirmed; "" if it is.
func resolveAll(ctx context.Context, state fleet.State, lookups []lookup, exchange Exchange) map[lookup]string {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	r := resolver{state, exchange, sync.OnceValue(func() map[string]bool { return clusterNames(state) })}
	var queries errgroup.Group
	var mu sync.Mutex
	queries.SetLimit(maxQueries)
	reasons, started := map[lookup]string{}, map[lookup]bool{}
	for _, l := range lookups {
		if started[l] {
			continue
		}
		started[l] = true
		queries.Go(func() error {
			reason := r.resolve(ctx, l)
			mu.Lock()
			defer mu.Unlock()
			reasons[l] = reason
			return nil
		})
	}
	_ = queries.Wait() // none fails
	return reasons
}

// clusterNames returns the names that controllers answer for once they have the state.
func clusterNames(state fleet.State) map[string]bool {
	names := namesInHosts(strings.Join(hostnames.Lines(state, state.ResolveAll(), 0), "\n"))
	for _, record := range state.Services().DNS.Records {
		name, _, _ := strings.Cut(strings.ToLower(record), " ")
		names[strings.TrimSuffix(name, ".")] = true
	}
	return names
}

type resolver struct {
	state    fleet.State
	exchange Exchange
	own      func() map[string]bool // see clusterNames
}

// resolve returns why a lookup is not confirmed, or "". As on a node, the first server that answers decides.
func (r resolver) resolve(ctx context.Context, l lookup) string {
	const lacks = "not in the node's /etc/hosts, and "
	config, _ := dns.ClientConfigFromReader(strings.NewReader(l.resolver)) // reading a string cannot fail
	cluster, _ := r.state.Cluster()
	var silent []string
	for _, text := range config.Servers[:min(len(config.Servers), fleet.MaxDNS)] {
		server, err := netip.ParseAddr(text)
		if err != nil || server.IsLoopback() { // a loopback address would reach this machine, and not the node
			continue
		}
		isServer := func(c fleet.Controller) bool { return c.Address == server }
		if r.state.ServesDNS() && slices.ContainsFunc(cluster.Controllers, isServer) && r.own()[l.name] {
			return ""
		}
		switch exists, ok := r.ask(ctx, server, config.NameList(l.name)); {
		case exists:
			return ""
		case ok:
			return lacks + "its name server " + text + " cannot resolve it"
		}
		silent = append(silent, text)
	}
	if silent == nil {
		return lacks + "the node has no name server to resolve it"
	}
	slices.Sort(silent)
	return lacks + "no name server answered here, so it may not resolve: " + strings.Join(silent, " ")
}

// ask reports whether a server has an address for any of some full names, and whether it has answered.
func (r resolver) ask(ctx context.Context, server netip.Addr, names []string) (exists, ok bool) {
	for _, name := range names {
		for _, kind := range []uint16{dns.TypeA, dns.TypeAAAA} {
			if ctx.Err() != nil {
				return false, false
			}
			reply, err := r.exchange(ctx, new(dns.Msg).SetQuestion(name, kind), netip.AddrPortFrom(server, hostnames.Port))
			if err != nil || reply.Rcode != dns.RcodeSuccess && reply.Rcode != dns.RcodeNameError {
				return false, false
			}
			isAddress := func(rr dns.RR) bool { return rr.Header().Rrtype == kind }
			if reply.Truncated || slices.ContainsFunc(reply.Answer, isAddress) {
				return true, true
			}
		}
	}
	return false, true
}
