package form

import (
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/patch"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// pairs takes pairs of a path and a value.
func pairs(words ...string) (all []patch.FieldValue) {
	for pair := range slices.Chunk(words, 2) {
		all = append(all, patch.FieldValue{Field: pair[0], Value: pair[1]})
	}
	return all
}

// site has the profiles base and gpu, which inherits from base, and the nodes n1 and n2 with the profile gpu.
func site(t *testing.T) fleet.State {
	t.Helper()
	s := statetest.Cluster(t)
	for _, p := range []patch.Patch{
		{Kind: "network", Select: "ib", Set: pairs("subnet", "10.9.0.0/24", "dns", "10.9.0.1 10.9.0.2")},
		{Kind: "profile", Select: "base", Set: pairs("comment", "all", "rack", "r0", "kernel_args", "quiet")},
		{Kind: "profile", Select: "gpu", Set: pairs("profiles", "base", "rack", "r1", "kernel_args", "iommu=pt")},
		{Kind: "node", Select: "n1", Set: pairs("profiles", "gpu", "groups", "a b", "bmc.password", "canary",
			"resources.site", `{"a":{"b":1}}`, "comment", "one", "interfaces.ib0.ip", "10.9.0.5")},
		{Kind: "node", Select: "n2", Set: pairs("profiles", "gpu", "groups", "b c", "bmc.password", "other")},
	} {
		p.Create = true
		result, err := p.Apply(t.Context(), s, nil)
		if err != nil {
			t.Fatal(err)
		}
		s = statetest.Apply(t, s, result.Edit)
	}
	return s
}

func TestFieldsHaveLabelsAndGroups(t *testing.T) {
	got := map[string]string{}
	for _, kind := range []string{fleet.ObjectNetwork, fleet.ObjectNode} {
		form, err := New(site(t), nil, kind, nil)
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range form.Fields {
			got[f.Path] = f.Group + ": " + strings.Join(f.Labels, ", ")
			if slices.Contains(form.Groups, f.Group) != (kind == fleet.ObjectNode) || slices.Contains(f.Labels, "") {
				t.Errorf("%s of a %s has %q", f.Path, kind, got[f.Path])
			}
		}
	}
	for path, want := range map[string]string{
		"prefetch_ram":     "Image distribution: prefetch RAM",
		"interfaces.*.mac": "Network interfaces: interface, interface, MAC address",
		"checks.*":         "Health checks and draining: health check, health check",
		"bios.*":           "Firmware and BIOS: BIOS setting, BIOS setting",
		"bmc_pool":         ": BMC pool",
	} {
		if got[path] != want {
			t.Errorf("%s: got %q, want %q", path, got[path], want)
		}
	}
	for path := range irregularLabels {
		if got[path] == "" && !slices.ContainsFunc(fleet.Fields(), func(f fleet.Field) bool {
			return strings.HasPrefix(f.Path, path+".*")
		}) {
			t.Errorf("%s has a label, but is no field", path)
		}
	}
}

func TestFormsHaveOwnAndInheritedValues(t *testing.T) {
	s := site(t)
	for phrase, x := range map[string]struct{ kind, names, path, want string }{
		"an own value":    {"node", "n1", "comment", `"set":1,"value":"one"`},
		"a value of some": {"node", "n1 n2", "comment", `"set":1,"mixed":true`},
		"an equal list":   {"node", "n1 n2", "profiles", `"set":2,"value":"gpu","items":["gpu"]`},
		"different lists": {"node", "n1 n2", "groups", `"set":2,"mixed":true,"items":["b"]`},
		"other secrets":   {"node", "n1 n2", "bmc.password", `"set":2,"value":"(secret)"`},
		"a resource":      {"node", "n1", "resources.site", `"set":1,"value":"{\"a\":{\"b\":1}}"`},
		"the last profile": {"node", "n1 n2", "rack",
			`"set":0,"inherited":[{"value":"r1","source":"gpu"}]`},
		"lists of all profiles": {"node", "n1", "kernel_args",
			`"set":0,"inherited":[{"value":"quiet","source":"base"},{"value":"iommu=pt","source":"gpu"}],"merges":true`},
		"a profile's profile": {"profile", "gpu", "rack",
			`"set":1,"value":"r1","inherited":[{"value":"r0","source":"base"}]`},
		"a network's list": {"network", "ib", "dns",
			`"set":1,"value":"10.9.0.1 10.9.0.2","items":["10.9.0.1","10.9.0.2"]`},
	} {
		form, err := New(s, nil, x.kind, strings.Fields(x.names))
		encoded, _ := json.Marshal(form.Values)
		if want := `{"path":"` + x.path + `",` + x.want + `}`; err != nil || !strings.Contains(string(encoded), want) {
			t.Errorf("%s: got %s, %v; want %s", phrase, encoded, err, want)
		}
	}
	if _, err := New(s, nil, "node", []string{"n1", "n9"}); !errors.Is(err, fleet.ErrNotFound) {
		t.Errorf("a node that does not exist: got %v", err)
	}
}

func TestUsageCountsIndirectProfiles(t *testing.T) {
	got := CountUsage(site(t))
	if !maps.Equal(got.Profiles, map[string]int{"base": 2, "gpu": 2}) || got.Networks["ib"] != 1 {
		t.Errorf("got %v", got)
	}
}

// The test of the dashboard runs such commands, for every field.
func TestCommandsOfPatches(t *testing.T) {
	for phrase, x := range map[string]struct {
		patch patch.Patch
		want  string
	}{
		"plain fields": {patch.Patch{Set: pairs("rack", "r 1", "comment", "", "kexec", "true", "netboot", "")},
			"samara node set n1 --rack 'r 1' --comment '' --kexec=true --netboot="},
		"a secret": {patch.Patch{Set: pairs("bmc.password", "canary")}, "samara node set n1 --bmc-password -"},
		"lists": {patch.Patch{Set: pairs("kernel_args", "a,b c", "filesystems./dev/a.options", "-O x,y")},
			`samara node set n1 --filesystem /dev/a --kernel-arg a,b --kernel-arg c ` +
				`--filesystem-options -O --filesystem-options '"x,y"'`},
		"items": {patch.Patch{Add: pairs("interfaces.default.aliases", "x"), Remove: pairs("groups", "a")},
			"samara node set n1 --remove-group a --add-alias x"},
		"two interfaces": {patch.Patch{Set: pairs("interfaces.default.mtu", "1500", `interfaces."e.7".mtu`, "9000")},
			"samara node set n1 --mtu 1500\nsamara node set n1 --interface e.7 --mtu 9000"},
		"keys": {patch.Patch{Set: pairs("tags.disks", "1", `tags."a.b"`, "")},
			"samara node set n1 --tag disks=1\nsamara node unset n1 --tag a.b"},
		"parts": {patch.Patch{Remove: pairs("interfaces.default", "", "disks./dev/a.partitions.p", "")},
			"samara node unset n1 --interface default\nsamara node unset n1 --disk /dev/a --partition p"},
		"a new node": {patch.Patch{Create: true, Set: pairs("interfaces.a.mtu", "1500", "interfaces.b.mtu", "9000")},
			"samara node add n1 --interface a --mtu 1500\nsamara node set n1 --interface b --mtu 9000"},
		"a deletion": {patch.Patch{Delete: true}, "samara node delete n1"},
	} {
		x.patch.Kind, x.patch.Select = "node", "n1"
		if got := strings.Join(Commands(x.patch), "\n"); got != x.want {
			t.Errorf("%s: got\n%s\nwant\n%s", phrase, got, x.want)
		}
	}
}

func FuzzCommands(f *testing.F) {
	f.Add(`interfaces."a.b".tags.x`, "1")
	f.Add(`disks.".partitions`, "a\nb")
	f.Add("", "")
	f.Fuzz(func(t *testing.T, path, value string) {
		all := pairs(path, value)
		for _, line := range Commands(patch.Patch{Kind: "node", Select: "n1", Set: all, Add: all, Remove: all}) {
			if strings.ContainsAny(line, "\n\r") {
				t.Errorf("%q=%q: the command %q has several lines", path, value, line)
			}
		}
	})
}
