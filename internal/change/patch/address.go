package patch

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
)

// A Series is the addresses that were counted up for one field of several nodes.
type Series struct {
	Field     string       `json:"field"`
	FirstNode string       `json:"first_node"`
	First     netip.Addr   `json:"first"`
	LastNode  string       `json:"last_node"`
	Last      netip.Addr   `json:"last"`
	Skipped   []netip.Addr `json:"skipped,omitempty"` // between First and Last, such as a gateway
}

const bmcAddress = "bmc.address"

// counts reports whether v is the first address of a series.
func (e *editor) counts(v FieldValue) bool {
	f, _ := fleet.FieldByPath(v.Field)
	return e.Kind == fleet.ObjectNode && len(e.objects) > 1 && f.NodeOnly && f.Kind == fleet.KindAddress &&
		v.Value != "" && !strings.Contains(v.Value, ",")
}

// countAddresses gives the nodes the addresses of each series. It warns if one series skips an address where another
// does not.
func (e *editor) countAddresses() error {
	var previous []netip.Addr
	for _, v := range e.Set {
		if !e.counts(v) {
			continue
		}
		all, err := e.addressesFrom(v)
		if err != nil {
			return &fleet.Refusal{Field: v.Field, Err: err}
		}
		last := len(all) - 1
		s := Series{
			Field:     v.Field,
			FirstNode: e.objects[0].Node.Name,
			First:     all[0],
			LastNode:  e.objects[last].Node.Name,
			Last:      all[last],
			Skipped:   skipped(all),
		}
		for i, o := range e.objects {
			if err := e.set(o, e.pathIn(o, v.Field), all[i].String()); err != nil {
				return err
			}
		}
		if at := outOfStep(previous, all); at > 0 {
			e.warnf("from node %s on, %s (%s) is out of step with %s (%s), since they skip different addresses",
				e.objects[at].Node.Name, v.Field, all[at], e.series[len(e.series)-1].Field, previous[at])
		}
		e.series, previous = append(e.series, s), all
	}
	return nil
}

// addressesFrom returns an address for each node, from that of v on. They stay in its network: one of the cluster's, or
// else that of the netmask which all the nodes have beside it.
func (e *editor) addressesFrom(v FieldValue) ([]netip.Addr, error) {
	first, err := fleet.ParseAddress(v.Field, v.Value)
	if err != nil {
		return nil, err
	}
	part := v.Field[:strings.LastIndex(v.Field, ".")]
	network, known := e.state.NetworkOf(first)
	within := network.Subnet
	if !known && first.Is4() {
		if mask, _ := fleet.ParseNetmask(e.commonValue(part + ".netmask")); mask > 0 {
			within = netip.PrefixFrom(first, int(mask))
		}
	}
	gatewayField := part + ".gateway"
	if strings.HasSuffix(v.Field, ".ip6") {
		gatewayField += "6"
	}
	gateway, _ := netip.ParseAddr(e.commonValue(gatewayField)) // there may be none
	all, err := fleet.ConsecutiveAddresses(first, len(e.objects), within, network.Gateway, gateway)
	if err != nil || within.IsValid() || v.Field != bmcAddress { // the state refuses other addresses without a network
		return all, err
	}
	if edges := slices.DeleteFunc(skipped(all), func(a netip.Addr) bool { return a == gateway }); len(edges) > 0 {
		e.warnf("%s skips %s and all other addresses that end in .255 or .0, because the nodes have no common "+
			"netmask; if the BMCs have these addresses, set the series again with one, "+
			"such as --bmc-netmask 255.255.0.0",
			v.Field, edges[0])
	}
	return all, nil
}

// commonValue returns the value of a field that all objects have, by themselves or by their profiles, or else "".
func (e *editor) commonValue(path string) string {
	var common string
	for i, o := range e.objects {
		value, _ := e.resolvedValue(o, e.pathIn(o, path))
		if value == "" || i > 0 && value != common {
			return ""
		}
		common = value
	}
	return common
}

// skipped returns the addresses that an ascending list leaves out.
func skipped(all []netip.Addr) (gaps []netip.Addr) {
	for i := 1; i < len(all); i++ {
		for a := all[i-1].Next(); a != all[i]; a = a.Next() {
			gaps = append(gaps, a)
		}
	}
	return gaps
}

// outOfStep returns the first index before which one of two series skips more addresses than the other, or 0.
func outOfStep(a, b []netip.Addr) int {
	for i := 1; i < min(len(a), len(b)); i++ {
		if len(skipped(a[i-1:i+1])) != len(skipped(b[i-1:i+1])) {
			return i
		}
	}
	return 0
}
