package revert

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/difference"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// A site has the nodes n1 and n2, the profile p and the overlay o.
type site struct {
	*testing.T
	state fleet.State
	base  fleet.Revision // steps are numbered from here
}

func newSite(t *testing.T) *site {
	s := &site{T: t, state: statetest.Cluster(t)}
	s.play("p kernel_args=a,b; n1 rack=r1 profiles=p interfaces.default.mac=02:00:00:00:00:01; n2 rack=r2; " +
		"o files./motd.mode=0600")
	s.base = s.state.Revision()
	return s
}

func (s *site) commit(c fleet.Command, undo difference.Undo, err error) {
	s.Helper()
	if err == nil {
		e := fleet.Entry{Command: c, Author: "ann", Message: undo.Message(""), At: time.Now()}
		s.state, err = s.state.Apply(e, s.state.Revision()+1)
	}
	if err != nil {
		s.Fatal(err)
	}
}

func refOf(name string) fleet.Ref {
	if name == fleet.ObjectCluster {
		return fleet.Ref{Kind: name}
	}
	kinds := map[byte]string{'n': fleet.ObjectNode, 'p': fleet.ObjectProfile, 'o': fleet.ObjectOverlay}
	return fleet.Ref{Kind: kinds[name[0]], Name: name}
}

// play makes a revision of each step: "NAME FIELD=VALUE …", "delete NAME", "rename NAME NAME", "revert STEP" or
// "rollback STEP".
func (s *site) play(steps string) {
	s.Helper()
	for step := range strings.SplitSeq(steps, ";") {
		words := strings.Fields(step)
		if len(words) == 0 {
			continue
		}
		number, _ := strconv.Atoi(words[len(words)-1])
		switch rev := s.base + fleet.Revision(number); words[0] {
		case "revert":
			edit, _, err := Plan(s.state, rev)
			s.commit(edit, difference.Undo{Reverts: rev}, err)
		case "rollback":
			edit, err := s.state.Rollback(rev)
			s.commit(edit, difference.Undo{RollsBackTo: rev}, err)
		case "delete":
			s.commit(fleet.Edit{Deletes: []fleet.Ref{refOf(words[1])}}, difference.Undo{}, nil)
		case "rename":
			o, _ := s.state.Object(refOf(words[1]))
			edit := fleet.Edit{Puts: []fleet.Object{o.Renamed(words[2])}, Deletes: []fleet.Ref{o.Ref()}}
			s.commit(edit, difference.Undo{}, nil)
		default:
			s.commit(s.set(words[0], words[1:]...), difference.Undo{}, nil)
		}
	}
}

func (s *site) set(name string, fields ...string) fleet.Edit {
	o, exists := s.state.Object(refOf(name))
	if o = o.Renamed(name); !exists {
		o = fleet.NewObject(refOf(name))
	}
	for _, field := range fields {
		path, value, _ := strings.Cut(field, "=")
		if path == "kernel_args" {
			value = strings.ReplaceAll(value, ",", " ")
		}
		if err := o.Set(path, value); err != nil {
			s.Fatal(err)
		}
	}
	return fleet.Edit{Puts: []fleet.Object{o}}
}

// After the revert of the first step, a site equals one that has had other steps.
func TestARevertKeepsLaterChanges(t *testing.T) {
	for name, c := range map[string]struct{ before, steps, same string }{
		"the last change":            {"", "n1 rack=x", ""},
		"another field":              {"", "n1 rack=x; n1 comment=c; n2 rack=x", "n1 comment=c; n2 rack=x"},
		"an unset field":             {"", "n1 rack=; n1 comment=c", "n1 comment=c"},
		"another tag":                {"", "n1 tags.a=1; n1 tags.b=2", "n1 tags.b=2"},
		"a tag like a list of parts": {"", "n1 tags.disks=1; n1 tags.b=2", "n1 tags.b=2"},
		"an added item":              {"", "p kernel_args=a,b,x; p kernel_args=b,x,y", "p kernel_args=b,y"},
		"a removed item":             {"", "p kernel_args=a; p kernel_args=y,a,z", "p kernel_args=y,a,b,z"},
		"a replaced item":            {"", "p kernel_args=x,b; p kernel_args=x,b,y", "p kernel_args=a,b,y"},
		"an order":                   {"", "p kernel_args=b,a; p rack=x", "p rack=x"},
		"a key of a resource": {`n1 resources.r={"a":1}`,
			`n1 resources.r={"a":2}; n1 resources.r={"a":2,"b":12345678901234567890}`,
			`n1 resources.r={"a":1,"b":12345678901234567890}`},
		"an item of a resource": {"", `n1 resources.r=[{"a":1}]; n1 resources.r=[{"a":1},2]`, "n1 resources.r=[2]"},
		"a field of an interface": {"", "n1 interfaces.default.mtu=900; n1 interfaces.default.device=e",
			"n1 interfaces.default.device=e"},
		"an added interface":  {"", "n1 interfaces.ib0.mtu=2044; n1 interfaces.a.mtu=1500", "n1 interfaces.a.mtu=1500"},
		"a removed interface": {"", "n1 interfaces.default=; n1 rack=x", "n1 rack=x"},
		"a partition": {"n1 disks./dev/sda.partitions.a.size_mib=1",
			"n1 disks./dev/sda.partitions.a.size_mib=2; n1 disks./dev/sda.partitions.b.size_mib=3",
			"n1 disks./dev/sda.partitions.b.size_mib=3"},
		"a zero":              {"n1 hardware.gpus=0", "n1 hardware.gpus=4; n1 upload_limit=0", "n1 upload_limit=0"},
		"a new password":      {"", "n1 bmc.password=x; n1 bmc.user=u", "n1 bmc.user=u"},
		"a replaced password": {"p bmc.password=old", "p bmc.password=x; p bmc.user=u", "p bmc.user=u"},
		"beside a password":   {"", "n1 bmc.user=u; n1 bmc.password=x", "n1 bmc.password=x"},
		"an added file":       {"", "o files./a.mode=0600; o files./b.mode=0600", "o files./b.mode=0600"},
		"the mode of a file":  {"", "o files./motd.mode=0777; o files./motd.owner=u", "o files./motd.owner=u"},
		"switches on":         {"", "cluster dns.serve=on switch_ports=auto; cluster bmc_write=on", "cluster bmc_write=on"},
		"a switch off": {"cluster bmc_write=on", "cluster bmc_write=off; cluster max_starting=3",
			"cluster max_starting=3"},
		"an added node":       {"", "n3 rack=x; n1 rack=x", "n1 rack=x"},
		"a deleted node":      {"n1 bmc.password=x", "delete n1; n2 rack=x", "n2 rack=x"},
		"a deleted overlay":   {"", "delete o; n2 rack=x", "n2 rack=x"},
		"a rename":            {"", "rename n1 n9; n9 rack=x", "n1 rack=x"},
		"later renames":       {"", "n1 rack=x; rename n1 n8; rename n8 n9; n1 rack=x", "rename n1 n9; n1 rack=x"},
		"a part is undone":    {"", "n1 rack=x comment=c; n1 rack=r1", ""},
		"later reverts":       {"", "n1 rack=x; n1 rack=y; n1 rack=z; revert 3; revert 2", ""},
		"a later rollback":    {"", "n1 rack=x; n2 rack=x; n1 rack=y; rollback 2", "n2 rack=x"},
		"a reverted revert":   {"", "n1 rack=x; revert 1; revert 2", ""},
		"a reverted deletion": {"", "n1 rack=x; delete n1; revert 2", ""},
	} {
		t.Run(name, func(t *testing.T) {
			got, want := newSite(t), newSite(t)
			got.play(c.before)
			got.base = got.state.Revision()
			got.play(c.steps)
			before := got.state.Hash()
			earlier := got.state
			got.play("revert 1")
			want.play(c.before + ";" + c.same)
			if got.state.ConfigHash() != want.state.ConfigHash() {
				t.Errorf("the configuration differs from that of %q", c.same)
			}
			if earlier.Hash() != before {
				t.Error("the revert has modified the earlier state")
			}
			edit, warnings, err := Plan(got.state, got.base+1)
			if len(edit.Refs()) > 0 || err != nil || !strings.Contains(fmt.Sprint(warnings), "already undone") {
				t.Errorf("a second revert: got %v, %q, %v; want that it is already undone", edit.Refs(), warnings, err)
			}
		})
	}
}

func TestARevertNamesTheLaterChangeThatIsInItsWay(t *testing.T) {
	for name, c := range map[string]struct {
		steps, field string
		step         fleet.Revision // 0 is the second
	}{
		"the same field":       {"n1 rack=x comment=c; n1 rack=y; n1 group=g", "rack of node n1", 0},
		"the same value again": {"n1 rack=x; n1 rack=y; n1 rack=x", "rack of node n1", 3},
		"one of two reverted":  {"n1 rack=x; n1 rack=y; n1 rack=z; revert 3", "rack of node n1", 0},
		"a tag":                {"n1 tags.a=1; n1 tags.a=2", "tags.a of node n1", 0},
		"a corrected item":     {"p kernel_args=a,b,x; p kernel_args=a,b,y", "kernel_args of profile p", 0},
		"a later order":        {"p kernel_args=a,b,x; p kernel_args=x,b,a", "kernel_args of profile p", 0},
		"an order":             {"p kernel_args=b,a; p kernel_args=b,a,x", "kernel_args of profile p", 0},
		"a new interface":      {"n1 interfaces.a.mtu=900; n1 interfaces.a.device=e", "interfaces.a.device of node n1", 0},
		"a zero": {"n1 hardware.gpus=0; n1 hardware.gpus=4; n1 hardware.gpus=0",
			"hardware.gpus of node n1", 3},
		"a password":            {"n1 bmc.password=hunter2; n1 bmc.password=hunter3", "bmc.password of node n1", 0},
		"a file":                {"o files./motd.mode=0777; o files./motd=", "files./motd.mode of overlay o", 0},
		"the cluster":           {"cluster max_starting=3; cluster max_starting=4", "max_starting of cluster", 0},
		"a new node":            {"n3 rack=x; n3 comment=c", "comment of node n3", 0},
		"a later deletion":      {"n1 comment=c; delete n1", "comment of node n1", 0},
		"after a rename":        {"n1 rack=x; rename n1 n9; n9 rack=y", "rack of node n9", 3},
		"a second rename":       {"rename n1 n8; rename n8 n9", "name of node n9", 0},
		"the old name is taken": {"rename n1 n9; n1 rack=x", "node n1", 0},
		"added again":           {"delete n1; n1 rack=x", "node n1", 0},
		"renamed to that name":  {"delete n1; rename n2 n1", "node n1", 0},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			s.play(c.steps)
			edit, _, err := Plan(s.state, s.base+1)
			want := fmt.Sprintf(": %s has changed in revision %d, by ann;", c.field, s.base+cmp.Or(c.step, 2))
			if !errors.Is(err, fleet.ErrConflict) || !strings.Contains(err.Error(), want) || len(edit.Refs()) > 0 ||
				strings.Contains(err.Error(), "hunter") {
				t.Errorf("got %v and %v, want %q", edit.Refs(), err, want)
			}
		})
	}
}

func TestAMessageCannotHideALaterChange(t *testing.T) {
	s := newSite(t)
	s.play("n1 rack=x; n2 rack=x")
	s.commit(s.set("n1", "rack=y"), difference.Undo{Reverts: s.base + 2}, nil)
	if _, _, err := Plan(s.state, s.base+1); !errors.Is(err, fleet.ErrConflict) {
		t.Errorf("got %v, want a conflict", err)
	}
}

func TestARevertKeepsAndRestoresWhoWroteAField(t *testing.T) {
	s := newSite(t)
	write := func(field string) {
		s.commit(s.state.Manage(s.set("n1", field), fleet.Manager{By: fleet.ByHardwareFill}), difference.Undo{}, nil)
	}
	write("hardware.gpus=4")
	s.play("n1 hardware.gpus=8")
	write("hardware.cpus=2")
	s.play("revert 2")
	if n, _ := s.state.Node("n1"); n.Managed["hardware.gpus"].Value != "4" || n.Managed["hardware.cpus"].Value != "2" {
		t.Errorf("got the managed fields %v, want both", n.Managed)
	}
}

func TestWhatCannotBeRevertedHasAdvice(t *testing.T) {
	s := newSite(t)
	refuses := func(rev fleet.Revision, want string) {
		t.Helper()
		if _, _, err := Plan(s.state, rev); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	do := func(c fleet.Command) fleet.Revision {
		s.commit(c, difference.Undo{}, nil)
		return s.state.Revision()
	}
	_, v, _ := s.state.ImageVersion(fleet.ImageRef{Name: "debian"})
	do(fleet.AddImageVersion{Image: "debian", Version: v, Stage: true, Holders: []string{"head1"}})
	image := do(s.set("n1", "image=debian:2"))
	r := fleet.Rollout{Name: "r", Waves: [][]string{{"n1"}, {"n2"}}, Timeout: time.Hour}
	r.Image = fleet.ImageRef{Name: "debian", Version: 2}
	refuses(do(fleet.StartRollout{Rollout: r}), "samara operation --help")
	do(fleet.StepRollout{Name: "r", Begin: 1})
	refuses(image, "rollout r has changed the image of node n1 to debian:2")
	refuses(do(fleet.StepRollout{Name: "r", Begin: 2}), "a step of a rollout")
	refuses(do(fleet.EnableDisks{Enabled: !s.state.DisksEnabled()}), "samara disks --help")
	release := fleet.ReleaseDisks{Nodes: []fleet.DiskRelease{{Node: "n1", Data: []string{"a"}}}}
	refuses(do(release), "samara disks release NODES --cancel")
	secret := fleet.SetSecretFile{File: fleet.SecretFile{Path: "/key", Sealed: fleet.Secret("x")}, KeepPrevious: true}
	refuses(do(secret), "samara secret --help")
	replaced := do(secret)
	refuses(replaced, "samara secret restore /key")
	do(secret)
	refuses(replaced, "samara secret --help")
	refuses(do(fleet.ClearFaults{}), "comes back only with the next error")
	refuses(s.state.Revision()+1, "samara history")

	s.state, _ = s.state.Apply(fleet.Entry{Command: s.set("n1", "kexec=no"), Author: "controller/head1"}, 100)
	refuses(100, "Samara made it; change node n1 yourself")
	for i := range fleet.MaxHistory {
		do(s.set("n2", fmt.Sprint("comment=", i)))
	}
	refuses(100, "older than the history")
}

func BenchmarkRevertOfTenThousandNodes(b *testing.B) {
	state := statetest.Cluster(b, statetest.Nodes(10_000))
	var nodes []fleet.Node
	for n := range state.Nodes() {
		n.Rack = "typo"
		nodes = append(nodes, n)
	}
	state = statetest.Apply(b, state, fleet.Put(nodes...))
	for b.Loop() {
		if _, _, err := Plan(state, state.Revision()); err != nil {
			b.Fatal(err)
		}
	}
}
