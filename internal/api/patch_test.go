package api

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

// outline writes what differs, an object a line.
func outline(c Change) string {
	var b strings.Builder
	for _, d := range c.Changed {
		fmt.Fprintf(&b, "%s %s %s:", d.Action, d.Kind, d.Name)
		for _, f := range d.Fields {
			fmt.Fprintf(&b, " %s=%s", f.Name, f.Is)
		}
		b.WriteByte('\n')
	}
	return b.String()
}

// fieldValues takes pairs of a path and a value.
func fieldValues(pairs ...string) (all []FieldValue) {
	for i := 0; i < len(pairs); i += 2 {
		all = append(all, FieldValue{Field: pairs[i], Value: pairs[i+1]})
	}
	return all
}

func TestPatch(t *testing.T) {
	set := fieldValues
	for phrase, x := range map[string]struct {
		patch Patch
		want  string // of the change, or of the refusal
	}{
		"a range of nodes":          {Patch{Kind: "node", Select: "g[1-2]", Set: set("rack", "r1")}, "set node g1: rack=r1\nset node g2: rack=r1\n"},
		"nodes by their profile":    {Patch{Kind: "node", Select: "&profile=gpu,!g[1-3]", Set: set("rack", "r1")}, "set node g4: rack=r1\n"},
		"a field is unset":          {Patch{Kind: "node", Select: "g4", Set: set("image", "")}, "set node g4: image=\n"},
		"addresses count up":        {Patch{Kind: "node", Select: "g[1-2]", Set: set("interfaces.default.ip", "10.1.0.30")}, "set node g1: interfaces.default.ip=10.1.0.30\nset node g2: interfaces.default.ip=10.1.0.31\n"},
		"addresses in a netmask":    {Patch{Kind: "node", Select: "g[1-2]", Set: set("bmc.netmask", "255.255.255.252", "bmc.address", "10.9.0.2")}, "bmc.address: invalid address 10.9.0.2: 2 addresses from there on leave 10.9.0.0/30"},
		"an address for each":       {Patch{Kind: "node", Select: "g[1-2]", Set: set("interfaces.default.ip", "10.1.0.31,10.1.0.30")}, "set node g1: interfaces.default.ip=10.1.0.31\nset node g2: interfaces.default.ip=10.1.0.30\n"},
		"too few addresses":         {Patch{Kind: "node", Select: "g[1-3]", Set: set("interfaces.default.ip", "10.1.0.31,10.1.0.30")}, "interfaces.default.ip: invalid value: 2 addresses for 3 nodes"},
		"one MAC for several":       {Patch{Kind: "node", Select: "g[1-2]", Set: set("interfaces.default.mac", "02:00:00:00:00:09")}, "1 addresses for 2 nodes"},
		"new nodes":                 {Patch{Kind: "node", Select: "x[1-2]", Create: true, Set: set("profiles", "gpu")}, "add node x1: profiles=gpu\nadd node x2: profiles=gpu\n"},
		"a node that exists":        {Patch{Kind: "node", Select: "x1,g1", Create: true}, "node g1: already exists"},
		"a copy":                    {Patch{Kind: "node", Select: "n2", From: "n1"}, "add node n2: bmc.password=(secret) bmc.user=admin\n"},
		"a copy of nothing":         {Patch{Kind: "node", Select: "n2", From: "n9"}, "node n9: not found"},
		"another name of a profile": {Patch{Kind: "profile", Select: "all", Rename: "every"}, "delete profile all:\nadd profile every: profiles=gpu\nset node g1: profiles=every\nset node g2: profiles=every\nset node g3: profiles=every\nset node g4: profiles=every\n"},
		"a name in use":             {Patch{Kind: "profile", Select: "all", Rename: "gpu"}, "profile gpu: already exists"},
		"deleted nodes":             {Patch{Kind: "node", Select: "g[1-2]", Delete: true}, "delete node g1:\ndelete node g2:\n"},
		"an unknown node":           {Patch{Kind: "node", Select: "g9", Set: set("rack", "r1")}, "node g9: not found"},
		"an unknown field":          {Patch{Kind: "node", Select: "g1", Set: set("colour", "red")}, "node g1: colour: invalid field"},
		"a bad value":               {Patch{Kind: "node", Select: "g1", Set: set("bmc.port", "x")}, "node g1: bmc.port: invalid number"},
		"a network":                 {Patch{Kind: "network", Select: "boot", Set: set("dns", "10.1.0.1 10.1.0.2", "dhcp", "proxy")}, "set network boot: dhcp=proxy dns=10.1.0.1 10.1.0.2\n"},
		"a new network":             {Patch{Kind: "network", Select: "ib", Create: true, Set: set("subnet", "10.4.0.0/16")}, "add network ib: dhcp=full subnet=10.4.0.0/16\n"},
		"the cluster":               {Patch{Kind: "cluster", Set: set("seeding.node_upload", "100000000")}, "set cluster test: seeding.node_upload=100MB\n"},
		"a part that one has":       {Patch{Kind: "node", Select: "g1,n1", Remove: set("bmc", "")}, "set node n1: bmc.password= bmc.user=\n"},
		"a part that none has":      {Patch{Kind: "node", Select: "g[1-2]", Remove: set("interfaces.ib0", ""), Set: set("rack", "r1")}, "interfaces.ib0: not found on any of 2 nodes"},
		"a profile's field":         {Patch{Kind: "node", Select: "g1", Remove: set("kernel_args", "")}, "node g1: kernel_args: not found on the node itself, which has it from profile gpu"},
		"a key":                     {Patch{Kind: "cluster", Add: set("authorized_keys", "ssh-ed25519 A mia")}, "set cluster test: authorized_keys=ssh-ed25519 A mia\n"},
		"a key that is not there":   {Patch{Kind: "cluster", Remove: set("authorized_keys", "mia")}, "key \"mia\": not found"},
		"a line of a node":          {Patch{Kind: "node", Select: "g1", Add: set("comment", "x")}, "invalid patch"},
		"an interface of a network": {Patch{Kind: "network", Select: "boot", Set: set("interfaces.x.ip", "10.1.0.1")}, "invalid field"},
		"two actions":               {Patch{Kind: "node", Select: "g1", Delete: true, Create: true}, "invalid patch"},
		"no selection":              {Patch{Kind: "node", Set: set("rack", "r1")}, "invalid selection"},
		"an unknown kind":           {Patch{Kind: "image", Select: "debian", Delete: true}, "invalid patch of a \"image\""},
	} {
		t.Run(phrase, func(t *testing.T) {
			rig := newSite(t)
			c := rig.local(t)
			dry, dryErr := PatchConfig.Send(t.Context(), c, x.patch, ChangeOptions{DryRun: true})
			done, err := PatchConfig.Send(t.Context(), c, x.patch, ChangeOptions{})
			if err != nil {
				if !strings.Contains(err.Error(), x.want) || fmt.Sprint(dryErr) != err.Error() {
					t.Errorf("got %v, dry run %v, want %s", err, dryErr, x.want)
				}
				return
			}
			if outline(done) != x.want || outline(dry) != x.want || dryErr != nil {
				t.Errorf("got %sdry run %s, %v, want %s", outline(done), outline(dry), dryErr, x.want)
			}
		})
	}
}

func TestPatchRetriesWhenAnotherWasFaster(t *testing.T) {
	rig := newSite(t)
	c := rig.local(t)
	stale := rig.State()
	propose(t, rig.memory, putNodes(fleet.Node{Name: "g1", Comment: "mine", Profiles: []string{"all"}}))
	reads := 0
	rig.read = func() fleet.State {
		if reads++; reads == 1 {
			return stale
		}
		return rig.State()
	}
	o := ChangeOptions{RequestID: "once"}
	patch := Patch{Kind: "node", Select: "g1", Set: fieldValues("rack", "r1")}
	got, err := PatchConfig.Send(t.Context(), c, patch, o)
	if n, _ := rig.State().Node("g1"); err != nil || n.Comment != "mine" || n.Rack != "r1" {
		t.Errorf("%+v, %v; want the comment of the other and the new rack", n, err)
	}
	again, err := PatchConfig.Send(t.Context(), c, patch, o)
	if err != nil || again.Revision != got.Revision || outline(again) != outline(got) {
		t.Errorf("repeated with one id: %+v, %v; want %+v", again, err, got)
	}
}

func TestARefusalNamesItsObjectAndField(t *testing.T) {
	c := newSite(t).local(t)
	_, err := PatchConfig.Send(t.Context(), c, Patch{Kind: "node", Select: "g1", Set: fieldValues("bmc.port", "x")},
		ChangeOptions{})
	var refused *fleet.Refusal
	if !errors.As(err, &refused) || refused.Object != (fleet.Ref{Kind: "node", Name: "g1"}) || refused.Field != "bmc.port" ||
		!errors.Is(err, fleet.ErrInvalid) || !strings.HasPrefix(refused.Err.Error(), "invalid number") {
		t.Errorf("got %#v", err)
	}
}
