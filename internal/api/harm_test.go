package api

import (
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/diskcheck"
	"github.com/samara-hpc/samara/internal/config/kubetags"
	"github.com/samara-hpc/samara/internal/disk/diskplan"
	"github.com/samara-hpc/samara/internal/lib/harm"
)

// preciousDevices has the device of each node of newBusySite whose data nobody has released.
var preciousDevices = map[string]string{"n1": "/dev/sda", "n2": "/dev/sda1", "n3": "/dev/nvme0n1p1"}

// newBusySite returns a rig whose three nodes run jobs. The first has another owner's filesystem on a whole disk, the
// second in a partition, and the third has a /scratch that is kept.
func newBusySite(t *testing.T) *rig {
	rig := newRig(t)
	disk := func(name string, kind fleet.DiskKind, c fleet.DiskContent, all ...fleet.FoundPartition) fleet.FoundDisk {
		return fleet.FoundDisk{
			Name: name, Serial: "S-" + name, Kind: kind, Size: 4e12, SectorSize: 512, Content: c, Partitions: all,
		}
	}
	xfs := fleet.DiskContent{Type: "xfs", Label: "thesis", UUID: "a"}
	member := fleet.DiskContent{Type: fleet.ContentRAID, Label: "scratch", UUID: "b", Level: "raid0", Members: 1}
	theirs := fleet.FoundPartition{Number: 1, Label: "home", Start: 1 << 20, Size: 1 << 40, GUID: "c", Content: xfs}
	ours := fleet.FoundPartition{
		Number: 1, Label: "scratch", Start: 1 << 20, Size: 3e12, GUID: fleet.OwnGUIDPrefix + "2", Content: member,
	}
	blank := disk("nvme0n1", fleet.DiskNVMe, fleet.DiskContent{})
	table := func(id string) fleet.DiskContent { return fleet.DiskContent{Type: fleet.ContentGPT, UUID: id} }
	rig.disks = map[string]fleet.DiskInventory{
		"n1": {Disks: []fleet.FoundDisk{disk("sda", fleet.DiskHDD, xfs)}},
		"n2": {Disks: []fleet.FoundDisk{disk("sda", fleet.DiskHDD, table("d"), theirs), blank}},
		"n3": {
			Disks:  []fleet.FoundDisk{disk("nvme0n1", fleet.DiskNVMe, table(fleet.OwnGUIDPrefix+"1"), ours)},
			Arrays: []fleet.FoundArray{{Name: "md127", UUID: "b", Content: fleet.DiskContent{Type: "xfs"}}},
		},
	}
	image := fleet.ImageRef{Name: "debian", Version: 1}
	propose(t, rig.memory, fleet.EnableDisks{Enabled: true}, fleet.Put(
		fleet.Profile{Name: "base", Settings: fleet.Settings{Image: image}},
		fleet.Profile{Name: "compute", Settings: fleet.Settings{Scratch: "all", ScratchWipe: new(true)}},
		fleet.Profile{Name: "workers", Settings: fleet.Settings{RuntimeOverlays: []string{fleet.KubernetesOverlay}}},
	))
	for name := range preciousDevices {
		n := fleet.Node{Name: name, Profiles: []string{"base"}}
		if name == "n3" {
			n.Scratch = "nvme"
		}
		propose(t, rig.memory, fleet.Put(n))
		now := time.Now().Add(time.Hour) // so that the boot is not silent on a slow machine
		rig.latest[name] = fleet.Boot{
			ID: name, Node: name, Image: image, LastSeen: now, UserProcesses: new(true),
			Phases: []fleet.PhaseEvent{{Phase: fleet.PhaseReady, At: time.Now()}},
		}
	}
	return rig
}

// overwrites reports whether a plan writes over a device, or takes a partition out of its table.
func overwrites(plan diskplan.Plan, device string) bool {
	covers := func(path string) bool { return strings.HasPrefix(device, path) }
	for _, t := range plan.Tables {
		stays := func(p fleet.FoundPartition) bool {
			return device == "/dev/"+t.Disk.PartitionName(p.Number) && !slices.Contains(t.New, p.Number)
		}
		if covers("/dev/"+t.Disk.Name) && (t.Erase || t.Write && !slices.ContainsFunc(t.Partitions, stays)) {
			return true
		}
	}
	for _, a := range plan.Arrays {
		formats := func(v diskplan.Volume) bool { return v.Path == a.Path && v.Make }
		if slices.ContainsFunc(a.Members, covers) && (a.Create || slices.ContainsFunc(plan.Volumes, formats)) {
			return true
		}
	}
	return slices.ContainsFunc(plan.Volumes, func(v diskplan.Volume) bool { return v.Make && covers(v.Path) })
}

// checkUnharmed fails if the next boot of a node of newBusySite erases its data, or if the node has a taint that
// deletes its pods.
func checkUnharmed(t *rapid.T, rig *rig) {
	disks := diskcheck.Source{Inventory: rig.Inventory, Ran: rig.LastImage, Boots: rig.Boots}
	for name, device := range preciousDevices {
		state := rig.State().For(name)
		n, err := state.Resolve(name)
		if err != nil {
			continue // it is deleted
		}
		released := diskplan.Options{Released: disks.Released(rig.State(), name)}
		if plan, err := diskplan.New(state.DiskLayoutOf(n), rig.disks[name], released); err == nil &&
			overwrites(plan, device) {
			t.Fatalf("the next boot of %s erases %s: %+v", name, device, plan.Steps)
		}
		w, _ := kubetags.Parse(n.Settings)
		if kubetags.HasOverlay(n.Settings) && slices.ContainsFunc(w.Taints, kubetags.Taint.Evicts) {
			t.Fatalf("%s has the taints %v", name, w.Taints)
		}
	}
}

// drawPatch returns a change of a node or a profile that may be dangerous, by itself or together with others.
func drawPatch(t *rapid.T) Patch {
	p := Patch{Kind: fleet.ObjectNode, Select: rapid.SampledFrom([]string{"n1", "n2", "n3", "@all"}).Draw(t, "nodes")}
	if rapid.IntRange(0, 2).Draw(t, "kind") == 0 {
		p.Kind = fleet.ObjectProfile
		p.Select = rapid.SampledFrom([]string{"base", "compute", "workers"}).Draw(t, "profile")
	}
	fields := rapid.SampledFrom([]string{
		"profiles=base", "profiles=base,compute", "profiles=base,workers", "local_boot=true", "local_boot=",
		"scratch=all", "scratch=nvme", "scratch=", "scratch_wipe=true", "scratch_wipe=", "encrypt_disks=true",
		"encrypt_disks=", "swap=1G", "root=disk", "root=", "drain=await-jobs", "drain=",
		"disks./dev/sda.wipe_table=true disks./dev/sda.partitions.new.number=1",
		"filesystems./dev/sda.format=ext4 filesystems./dev/sda.path=/data filesystems./dev/sda.wipe=true",
		"filesystems./dev/sda1.format=xfs filesystems./dev/sda1.path=/home filesystems./dev/sda1.wipe=true",
		"tags.kubernetes_taints=a=1:NoExecute", "tags.kubernetes_taints=a=1:NoSchedule",
	}).Draw(t, "fields")
	for field := range strings.FieldsSeq(fields) {
		name, value, _ := strings.Cut(field, "=")
		p.Set = append(p.Set, FieldValue{Field: name, Value: value})
	}
	return p
}

// wholeObjects returns the edit that a file with the nodes and profiles of a state makes.
func wholeObjects(s fleet.State) fleet.Edit {
	edit := fleet.Put(slices.Collect(s.Profiles())...)
	edit.Puts = append(edit.Puts, fleet.Put(slices.Collect(s.Nodes())...).Puts...)
	return edit
}

func TestNoChangeUndoImportOrRestoreDoesHarmUnlessItIsAccepted(t *testing.T) {
	rig := newBusySite(t)
	c, ctx, first, none := rig.local(t), t.Context(), rig.State(), ChangeOptions{}
	made, refused := map[string]int{}, map[fleet.HarmKind]int{}
	rapid.Check(t, func(t *rapid.T) {
		rig.Reset(first)
		states := []fleet.State{first}
		earlier := func(t *rapid.T) fleet.State { return states[rapid.IntRange(0, len(states)-1).Draw(t, "state")] }
		node := func(t *rapid.T) string { return rapid.SampledFrom([]string{"n1", "n2", "n3"}).Draw(t, "node") }
		requests := map[string]func(*rapid.T) (Change, error){
			"set": func(t *rapid.T) (Change, error) { return PatchConfig.Send(ctx, c, drawPatch(t), none) },
			"delete": func(t *rapid.T) (Change, error) {
				return PatchConfig.Send(ctx, c, Patch{Kind: fleet.ObjectNode, Select: node(t), Delete: true}, none)
			},
			"hold": func(t *rapid.T) (Change, error) {
				_, err := HoldNodes.Send(ctx, c, HoldRequest{Select: node(t), Hold: rapid.Bool().Draw(t, "hold")}, none)
				return Change{}, err
			},
			"apply": func(t *rapid.T) (Change, error) { return c.Edit(ctx, wholeObjects(earlier(t)), none) },
			"import": func(t *rapid.T) (Change, error) {
				result, err := drawPatch(t).Apply(ctx, earlier(t), nil)
				if err != nil {
					return Change{}, err
				}
				result.Edit.Import = true
				return c.Edit(ctx, result.Edit, none)
			},
			"revert": func(t *rapid.T) (Change, error) {
				return RevertConfig.Send(ctx, c, RevertRequest{Revision: earlier(t).Revision()}, none)
			},
			"rollback": func(t *rapid.T) (Change, error) {
				return RollbackConfig.Send(ctx, c, RollbackRequest{Revision: earlier(t).Revision()}, none)
			},
			"restore": func(t *rapid.T) (Change, error) {
				backup := earlier(t)
				states = slices.DeleteFunc(states, func(s fleet.State) bool { return s.Revision() > backup.Revision() })
				rig.Reset(backup)
				cluster, _ := backup.Cluster()
				_, err := rig.Propose(ctx, fleet.Entry{Command: fleet.ReplaceControllers{Controllers: cluster.Controllers}})
				return Change{}, err
			},
			"reboot": func(t *rapid.T) (Change, error) {
				q := OperationRequest{Purpose: fleet.PurposeReboot, Select: node(t)}
				v, err := StartOperation.Send(ctx, c, q, none)
				if err != nil {
					return Change{}, err
				}
				if n, _ := rig.State().Node(q.Select); !rig.State().DrainingOf(n).CanDrain() {
					t.Fatalf("%s has begun, and nothing drains %s", v.Name, q.Select)
				}
				_, err = rig.Propose(ctx, fleet.Entry{Command: fleet.SetRollout{Name: v.Name, State: fleet.RolloutAborted}})
				return Change{}, err
			},
		}
		actions := map[string]func(*rapid.T){"": func(t *rapid.T) { checkUnharmed(t, rig) }}
		for name, request := range requests {
			actions[name] = func(t *rapid.T) {
				before := rig.State().LastChange()
				_, err := request(t)
				harms, other := harm.Split(err)
				switch {
				case err == nil:
					made[name]++
					states = append(states, rig.State())
				case other != nil && !fleet.IsRefusal(other):
					t.Fatalf("%s: %v", name, err)
				case rig.State().LastChange() != before:
					t.Fatalf("%s has changed the state, although it was refused: %v", name, err)
				}
				for _, h := range harms {
					refused[h.Kind]++
				}
			}
		}
		t.Repeat(actions)
	})
	if len(made) < 9 || refused[fleet.HarmEraseData] == 0 || refused[fleet.HarmEndJobs] == 0 {
		t.Errorf("made %v and refused %v; want each way in, and both kinds", slices.Sorted(maps.Keys(made)), refused)
	}
}

func TestARequestAcceptsAHarmByItsKindOrByItsID(t *testing.T) {
	rig := newBusySite(t)
	c, first := rig.local(t), rig.State()
	const wipe = `{"kind": "node", "select": "n3", "set": [{"field": "scratch_wipe", "value": "true"}]}`
	send := func(query string) (status int, harms []fleet.Harm) {
		rig.Reset(first)
		resp := plain(t, c, http.MethodPatch, "/v1/config"+query, wipe)
		body, err := io.ReadAll(resp.Body)
		var answer struct{ Harms []fleet.Harm }
		if err := errors.Join(err, json.Unmarshal(body, &answer)); err != nil {
			t.Fatal(err)
		}
		return resp.StatusCode, answer.Harms
	}
	_, planned := send("?dry_run=1")
	if len(planned) != 1 || !slices.Equal(planned[0].Objects, []string{"n3"}) {
		t.Fatalf("the dry run has the harms %v, want one for n3", planned)
	}
	other := harm.New(fleet.HarmEraseData, []string{"n2"}, "another node")
	for query, want := range map[string]int{
		"":                                   http.StatusConflict,
		"?accept=end-jobs":                   http.StatusConflict,
		"?accept=" + other.ID:                http.StatusConflict,
		"?accept=all":                        http.StatusBadRequest,
		"?accept=" + planned[0].ID:           http.StatusOK,
		"?accept=end-jobs&accept=erase-data": http.StatusOK,
	} {
		status, _ := send(query)
		if changed := rig.State().Revision() != first.Revision(); status != want || changed != (want == http.StatusOK) {
			t.Errorf("PATCH /v1/config%s: got status %d and changed %t, want %d", query, status, changed, want)
		}
	}
}
