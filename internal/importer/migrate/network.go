package migrate

import (
	"cmp"
	"fmt"
	"math/big"
	"net/netip"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// A NetworkChange gives a network of the cluster the values that the site has. An import only suggests it.
type NetworkChange struct {
	At      Position
	Field   string // of the finding
	Reason  string // what the finding says before the command
	Network string
	Values  [][2]string // the names of fields, and their values as fleet.Object.Set takes them
}

// Suggest notes the command that makes a change. Finish first tries each value on the imported cluster, and replaces
// one that is refused by the reason.
func (e *Editor) Suggest(c NetworkChange) { e.suggested = append(e.suggested, c) }

// noteSuggestions makes the findings of Suggest. Each command is tried after those before it.
func (e *Editor) noteSuggestions() {
	state := e.State
	for _, c := range e.suggested {
		var flags string
		for _, v := range c.Values {
			next, err := withNetworkValue(state, c.Network, v[0], v[1])
			if err != nil {
				e.Note(NotTaken, c.At, fleet.Ref{}, c.Field, fmt.Sprintf("%s cannot be %.80q here: %v", v[0], v[1], err))
				continue
			}
			state = next
			flags += " --" + strings.ReplaceAll(v[0], "_", "-") + " " + phrase.ShellWord(strings.ReplaceAll(v[1], " ", ","))
		}
		if flags != "" {
			e.Note(NotTaken, c.At, fleet.Ref{}, c.Field, c.Reason+": samara network set "+c.Network+flags)
		}
	}
}

func withNetworkValue(s fleet.State, name, field, value string) (fleet.State, error) {
	n, _ := s.Network(name)
	if err := (fleet.Object{Network: &n}).Set(field, value); err != nil {
		return s, err
	}
	return s.Apply(fleet.Entry{Command: fleet.Put(n)}, s.Revision()+1)
}

// UsablePool returns the longest part of a range that can be the discovery pool of a network, which may be none. DHCP
// servers skip the broadcast address and addresses that are in use, so their ranges often include such addresses.
func (e *Editor) UsablePool(pool fleet.Range, n fleet.Network) (longest fleet.Range) {
	if pool.IsZero() {
		return longest
	}
	number := func(a netip.Addr) *big.Int { return new(big.Int).SetBytes(a.AsSlice()) }
	first := slices.MaxFunc([]netip.Addr{pool.First, n.Subnet.Addr().Next()}, netip.Addr.Compare)
	end := slices.MinFunc([]netip.Addr{cmp.Or(pool.Last.Next(), pool.Last), n.Broadcast()}, netip.Addr.Compare)
	stops := []netip.Addr{end, n.Gateway, n.MigrateFrom}
	cluster, _ := e.State.Cluster()
	for _, c := range cluster.Controllers {
		stops = append(stops, c.Address)
	}
	size := new(big.Int)
	for _, stop := range slices.SortedFunc(slices.Values(stops), netip.Addr.Compare) {
		if stop.Less(first) || end.Less(stop) {
			continue
		}
		if length := new(big.Int).Sub(number(stop), number(first)); length.Cmp(size) > 0 {
			longest, size = fleet.Range{First: first, Last: stop.Prev()}, length
		}
		first = stop.Next()
	}
	return longest
}

// NoteShortened notes that a pool is only a part of the site's range, if it is.
func (e *Editor) NoteShortened(at Position, field string, was, is fleet.Range) {
	if was != is {
		e.Note(Changed, at, fleet.Ref{}, field, fmt.Sprintf("of %s, only %s is for unknown machines: "+
			"a pool cannot include the ends of the subnet, the gateway or a server", was, is))
	}
}

// MigrateFrom returns the address of a site's boot server, or the zero value if a controller has taken it over.
func (e *Editor) MigrateFrom(server netip.Addr) netip.Addr {
	cluster, _ := e.State.Cluster()
	if slices.ContainsFunc(cluster.Controllers, func(c fleet.Controller) bool { return c.Address == server }) {
		return netip.Addr{}
	}
	return server
}
