package api

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// numbered returns n fields, with a number in the place of # in their paths and values.
func numbered(n int, path, value string) []FieldValue {
	all := make([]FieldValue, n)
	for i := range all {
		number := strings.NewReplacer("#", fmt.Sprint(i))
		all[i] = FieldValue{Field: number.Replace(path), Value: number.Replace(value)}
	}
	return all
}

// allocatedMiB returns how much memory do allocates. Unlike time, that does not depend on the machine.
func allocatedMiB(do func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	do()
	runtime.ReadMemStats(&after)
	return (after.TotalAlloc - before.TotalAlloc) >> 20
}

func TestALargePatchIsRefusedOrAcceptedAtLittleCost(t *testing.T) {
	const many, budgetMiB = 15_000, 100
	rig := newRig(t)
	full := fleet.Profile{Name: "full", Settings: fleet.Settings{BIOS: map[string]string{}}}
	for i := range fleet.MaxBaseline {
		full.BIOS[fmt.Sprint("b", i)] = "on"
	}
	tagged := fleet.Profile{Name: "tagged", Settings: fleet.Settings{Tags: map[string]string{}}}
	for i := range fleet.MaxTags {
		tagged.Tags[fmt.Sprint("old", i)] = "x"
	}
	propose(t, rig.memory, fleet.Put(fleet.Profile{Name: "p"}, full, tagged))
	set := func(profile string, fields ...FieldValue) Patch {
		return Patch{Kind: "profile", Select: profile, Set: fields}
	}
	create := func(nodes string, fields ...FieldValue) Patch {
		return Patch{Kind: "node", Select: nodes, Create: true, Set: fields}
	}
	add := func(fields []FieldValue) Patch { return Patch{Kind: "profile", Select: "p", Add: fields} }
	for name, c := range map[string]struct {
		patch Patch
		want  string // in the error
	}{
		"tags":          {set("p", numbered(many, "tags.t#", "x")...), "at most 128"},
		"tags of a BMC": {set("p", numbered(many, "bmc.tags.t#", "x")...), "at most 128"},
		"resources":     {set("p", numbered(many, "resources.r#", "1")...), "at most 256"},
		"BIOS settings": {set("p", numbered(many, "bios.b#", "on")...), "at most 4096"},
		"interfaces":    {set("p", numbered(many, "interfaces.i#.mtu", "0")...), "at most 32"},
		"partitions":    {set("p", numbered(many, "disks.d.partitions.p#.number", "0")...), "at most 128"},
		"list items":    {add(numbered(many, "kernel_args", "a#")), "more than 128"},
		"users":         {add(numbered(many, "resources.localusers", `{"name":"u#"}`)), "at most 65536"},
		"unnamed items": {add(numbered(many, "resources.r", `{"a":#}`)), "at most 65536"},
		"lines":         {Patch{Kind: "cluster", Add: numbered(many, "dns.records", "h# A 10.1.0.9")}, "at most 4096"},

		"nodes times tags":         {create("x[1-100]", numbered(many, "tags.t#", "x")...), "at most 128"},
		"nodes times unset fields": {create("x[1-20000]", numbered(many, "tags.t#", "")...), "more than 64 MiB"},
		"nodes times a long list": {
			create("x[1-20000]", FieldValue{Field: "groups", Value: strings.Repeat("g ", 100_000)}), "more than 64 MiB",
		},
		"nodes times users": {
			Patch{Kind: "node", Select: "x[1-2000]", Create: true, Add: numbered(many, "resources.r", "#")}, "64 MiB",
		},
		"a huge range": {create("x[1-99999][1-99999]"), "more than 100000 names"},

		"a whole baseline":       {set("p", numbered(fleet.MaxBaseline, "bios.b#", "on")...), "<nil>"},
		"2,000 users":            {add(numbered(2000, "resources.localusers", `{"name":"u#","uid":1#}`)), "<nil>"},
		"6,000 unnamed items":    {add(numbered(6000, "resources.r", "#")), "<nil>"},
		"one item, often":        {add(numbered(many, "resources.r", `{"a":1}`)), "<nil>"},
		"one field, often":       {set("full", numbered(many, "bios.b1", "v")...), "<nil>"},
		"fields that are absent": {set("full", numbered(many, "bios.x#", "")...), "<nil>"},
		"a baseline is removed": {
			Patch{Kind: "profile", Select: "full", Remove: numbered(fleet.MaxBaseline, "bios.b#", "")}, "<nil>",
		},
		"new tags before the old ones go": {
			set("tagged", append(numbered(fleet.MaxTags, "tags.t#", "x"), numbered(fleet.MaxTags, "tags.old#", "")...)...),
			"<nil>",
		},
	} {
		var err error
		cost := allocatedMiB(func() {
			_, err = PatchConfig.Send(t.Context(), rig.local(t), c.patch, ChangeOptions{DryRun: true})
		})
		if !strings.Contains(fmt.Sprint(err), c.want) || cost > budgetMiB {
			t.Errorf("%s: got %.200v after %d MiB, want %s after at most %d", name, err, cost, c.want, budgetMiB)
		}
	}
	if p, _ := rig.State().Profile("full"); len(p.BIOS) != fleet.MaxBaseline || p.BIOS["b1"] != "on" {
		t.Errorf("dry runs have changed the state: %d BIOS settings, b1=%s", len(p.BIOS), p.BIOS["b1"])
	}
}

func TestAChangeStopsWhenItsRequestHasEnded(t *testing.T) {
	rig := newRig(t)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for name, p := range map[string]Patch{
		"set":         {Kind: "node", Select: "n1", Set: fieldValues("rack", "r1")},
		"unset":       {Kind: "node", Select: "n1", Remove: fieldValues("bmc", "")},
		"list item":   {Kind: "node", Select: "n1", Add: fieldValues("groups", "g")},
		"absent item": {Kind: "node", Select: "n1", Remove: fieldValues("resources.fstab", "/home")},
		"line":        {Kind: "cluster", Add: fieldValues("dns.records", "h A 10.1.0.9")},
		"series":      {Kind: "node", Select: "x[1-2]", Create: true, Set: fieldValues("bmc.address", "10.9.0.1")},
	} {
		if _, err := p.Apply(ctx, rig.State(), nil); !errors.Is(err, context.Canceled) {
			t.Errorf("%s: got %v, want context.Canceled", name, err)
		}
	}
	entry := fleet.Entry{Command: putNodes(fleet.Node{Name: "n2"})}
	checker := rig.server.changer.checker(new(Request), EditOptions{}.Options)
	if _, err := checker.Check(ctx, rig.State(), entry); !errors.Is(err, context.Canceled) {
		t.Errorf("checks of an edit: got %v, want context.Canceled", err)
	}
}

func TestOneOverlapIsFoundAmongManyNetworks(t *testing.T) {
	networks := make([]fleet.Network, 2000)
	for i := range networks {
		subnet := netip.PrefixFrom(netip.AddrFrom4([4]byte{11, byte(i >> 8), byte(i), 0}), 24)
		networks[i] = fleet.Network{Name: fmt.Sprint("n", i), Subnet: subnet, DHCP: fleet.DHCPOff}
	}
	state := newRig(t).State()
	for subnet, want := range map[string]string{
		"12.0.0.0/8":    "<nil>",
		"11.0.5.0/24":   "network n5: subnet: invalid subnet 11.0.5.0/24: overlaps network last",
		"11.0.5.128/25": "network n5: subnet: invalid subnet 11.0.5.0/24: overlaps network last",
		"11.1.0.0/16":   "network n256: subnet: invalid subnet 11.1.0.0/24: overlaps network last",
		"10.0.0.0/8":    "network last: subnet: invalid subnet 10.0.0.0/8: overlaps network boot",
	} {
		last := fleet.Network{Name: "last", Subnet: netip.MustParsePrefix(subnet), DHCP: fleet.DHCPOff}
		_, err := state.Apply(fleet.Entry{Command: fleet.Put(append(networks, last)...)}, state.Revision()+1)
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %s", subnet, err, want)
		}
	}
}

func TestARequestThatIgnoresItsContextDoesNotHoldUpTheStop(t *testing.T) {
	rig := newRig(t)
	synctest.Test(t, func(t *testing.T) {
		now := time.Now()
		s, finish := rig.parts.newServer(), make(chan struct{})
		defer close(finish)
		wire := &pipes{conns: make(chan net.Conn), closed: make(chan struct{})}
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		go func() {
			conn, _ := wire.dial(ctx, "", "")
			_, _ = io.WriteString(conn, "GET / HTTP/1.1\r\nHost: head\r\n\r\n") // if it fails, the test deadlocks
		}()
		err := s.serve(ctx, wire, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
			stop()
			<-finish
		}))
		if got, want := time.Since(now), drainTimeout+cancelTimeout; err != nil || got != want {
			t.Errorf("stopped after %s with %v, want %s and no error", got, err, want)
		}
	})
}
