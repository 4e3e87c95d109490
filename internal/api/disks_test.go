package api

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/diskcheck"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/test/lab/suggested"
)

func TestDisksAreSwitchedOnlyAsTheyWereShown(t *testing.T) {
	rig := newRig(t)
	c, ctx := rig.local(t), t.Context()
	for _, between := range []fleet.Command{
		putNodes(fleet.Node{Name: "n2", Settings: fleet.Settings{Scratch: "all"}}),
		fleet.HoldNodes{Names: []string{"n2"}, Hold: true},
	} {
		plan, err := SwitchDisks.Send(ctx, c, DiskSwitchRequest{Enabled: true}, ChangeOptions{DryRun: true})
		if err != nil {
			t.Fatal(err)
		}
		propose(t, rig.memory, between)
		_, err = SwitchDisks.Send(ctx, c, DiskSwitchRequest{Enabled: true, Shown: plan.Revision}, ChangeOptions{})
		if !errors.Is(err, fleet.ErrConflict) || rig.State().DisksEnabled() {
			t.Errorf("after %s: got %v, want ErrConflict and disks off", between.Kind(), err)
		}
	}
}

func TestImageThatLacksProgramsIsNamedWhenPromotedCopiedOrRolledOut(t *testing.T) {
	rig := newRig(t, func(c *parts) {
		c.ImageContents = func(context.Context, fleet.ImageVersion) (diskcheck.Contents, error) {
			return diskcheck.Contents{}, nil
		}
	})
	c, ctx := rig.local(t), t.Context()
	n, _ := rig.State().Node("n1")
	n.Image, n.Scratch = fleet.ImageRef{Name: "debian"}, "nvme"
	v := fleet.ImageVersion{Root: blob(5), Torrent: blob(2), Kernel: blob(3), Initramfs: blob(4), Arch: "amd64"}
	propose(t, rig.memory, fleet.EnableDisks{Enabled: true}, putNodes(n),
		fleet.AddImageVersion{Image: "debian", Version: v, Stage: true, Holders: []string{"head"}})
	next, dry := fleet.ImageRef{Name: "debian", Version: 2}, ChangeOptions{DryRun: true}
	promoted, promoteErr := PromoteImage.Send(ctx, c, None{}, dry, next.String())
	rollout, rolloutErr := StartRollout.Send(ctx, c, rollout.RolloutRequest{Image: next, Select: "n1"}, dry)
	for _, got := range []string{fmt.Sprint(promoted.Warnings, promoteErr), fmt.Sprint(rollout.Warnings, rolloutErr)} {
		if !strings.Contains(got, "node n1: image debian:2 lacks mdadm (package mdadm)") {
			t.Errorf("got %s, want a warning about mdadm", got)
		}
	}
	propose(t, rig.memory, fleet.AddImageVersion{Image: "other", Version: v, Holders: []string{"head"}})
	copied, err := CopyImage.Send(ctx, c, CopyRequest{To: "debian"}, dry, "other")
	if got := fmt.Sprint(copied.Warnings, err); !strings.Contains(got, "node n1: image debian:3 lacks mdadm") {
		t.Errorf("a copy: got %s, want a warning about mdadm", got)
	}
}

func TestNodesBeyondTheFirstWarningsAreLeftToNodeDisks(t *testing.T) {
	rig := newRig(t)
	c, ctx := rig.local(t), t.Context()
	rig.disks = map[string]fleet.DiskInventory{}
	var nodes []fleet.Node
	for i := range 7 {
		n := fleet.Node{Name: fmt.Sprint("g", i), Settings: fleet.Settings{Scratch: fmt.Sprint("serial=S", i)}}
		nodes, rig.disks[n.Name] = append(nodes, n), fleet.DiskInventory{}
	}
	done, err := c.Edit(ctx, putNodes(nodes...), ChangeOptions{})
	if err != nil {
		t.Fatal(err)
	}
	args, err := suggested.Command(strings.Join(done.Warnings, "\n"), "samara node disks NODES", "NODES=g[5-6]")
	if err != nil {
		t.Fatal(err)
	}
	d, err := c.NodeDisks(ctx, args[2])
	if err != nil || len(d.Nodes) != 2 || !strings.Contains(d.Nodes[1].Refusal, "serial=S6 matches no disk") {
		t.Errorf("got %+v, %v; want the refusals of two nodes", d, err)
	}
}

// withKeptData gives n1 a disk with a filesystem, and the settings that mount it.
func withKeptData(t *testing.T, rig *rig) (wiping fleet.Node) {
	d := fleet.FoundDisk{Name: "sda", Serial: "A", Size: 1 << 40, SectorSize: 512}
	d.Content = fleet.DiskContent{Type: "xfs", UUID: "1"}
	rig.disks = map[string]fleet.DiskInventory{"n1": {Disks: []fleet.FoundDisk{d}}}
	n, _ := rig.State().Node("n1")
	n.Filesystems = []fleet.Filesystem{{Device: "/dev/sda", Format: "xfs", Path: "/data"}}
	propose(t, rig.memory, fleet.EnableDisks{Enabled: true}, putNodes(n))
	n.Filesystems = []fleet.Filesystem{{Device: "/dev/sda", Format: "xfs", Path: "/data", Wipe: new(true)}}
	return n
}

func TestEditThatErasesKeptDataReleasesItOnlyIfThatIsAccepted(t *testing.T) {
	rig := newRig(t)
	c, ctx, edit := rig.local(t), t.Context(), putNodes(withKeptData(t, rig))
	edit.Releases = []fleet.DiskRelease{{Node: "n1", Data: []string{"forged"}}}
	if _, err := c.Edit(ctx, edit, ChangeOptions{}); !errors.Is(err, fleet.ErrHarm) {
		t.Fatalf("got %v, want a harm", err)
	}
	c.Accepts = []string{string(fleet.HarmEraseData)}
	if _, err := c.Edit(ctx, edit, ChangeOptions{}); err != nil {
		t.Fatal(err)
	}
	d, err := c.NodeDisks(ctx, "n1")
	if got := rig.State().ReleasedData("n1"); err != nil || d.Nodes[0].Refusal != "" || len(got) != 1 {
		t.Errorf("got %+v, %v with the release %q; want that of the filesystem alone", d, err, got)
	}
}

func TestSwitchingDisksOnIsAHarmIfItErasesWhatSamaraHasKept(t *testing.T) {
	rig := newRig(t)
	c, ctx, n := rig.local(t), t.Context(), withKeptData(t, rig)
	d := &rig.disks["n1"].Disks[0]
	d.Partitions = []fleet.FoundPartition{{Number: 1, Size: 1 << 30, GUID: fleet.OwnGUIDPrefix, Content: d.Content}}
	d.Content, n.Filesystems[0].Device = fleet.DiskContent{Type: fleet.ContentGPT}, "/dev/sda1"
	propose(t, rig.memory, fleet.EnableDisks{}, putNodes(n))
	on := DiskSwitchRequest{Enabled: true}
	if _, err := SwitchDisks.Send(ctx, c, on, ChangeOptions{}); !errors.Is(err, fleet.ErrHarm) {
		t.Fatalf("got %v, want a harm", err)
	}
	c.Accepts = []string{string(fleet.HarmEraseData)}
	done, err := SwitchDisks.Send(ctx, c, on, ChangeOptions{})
	if err != nil || rig.State().ReleasedData("n1") == nil || done.Notes[0].Kind != "destroys" {
		t.Errorf("got %+v, %v; want a release, and a note of what it erases", done.Notes, err)
	}
}

func TestReleaseCoversOnlyTheDataThatWasShown(t *testing.T) {
	rig := newRig(t)
	c, ctx, q := rig.local(t), t.Context(), DiskReleaseRequest{Select: "n1"}
	propose(t, rig.memory, putNodes(withKeptData(t, rig)))
	shown, err := ReleaseDisks.Send(ctx, c, q, ChangeOptions{DryRun: true})
	if err != nil || len(shown.Harms) != 1 {
		t.Fatalf("got %+v, %v; want a harm", shown, err)
	}
	accepted := []string{shown.Harms[0].ID}
	for _, step := range []struct {
		accepts []string
		uuid    string
		want    error
	}{{nil, "1", fleet.ErrHarm}, {accepted, "2", fleet.ErrHarm}, {accepted, "1", nil}} {
		c.Accepts, rig.disks["n1"].Disks[0].Content.UUID = step.accepts, step.uuid
		_, err := ReleaseDisks.Send(ctx, c, q, ChangeOptions{})
		if got := rig.State().ReleasedData("n1"); !errors.Is(err, step.want) || (got != nil) != (err == nil) {
			t.Errorf("%+v: got %v and the release %q", step, err, got)
		}
	}
}
