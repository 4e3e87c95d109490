package overlay

import (
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestScratchAndSwapAreInFilesOnlyWhileDisksAreOn(t *testing.T) {
	for _, version := range []int{1, fleet.OverlayVersion} {
		s := after(t, newSite(t, nil), fleet.SetOverlayVersion{Version: version})
		s = withNode(t, s, "n1", func(n *fleet.Node) {
			n.Scratch, n.Swap, n.SystemOverlays = "nvme", "16G", []string{"fstab", "systemd.mount", "systemd.swap"}
			n.Filesystems = []fleet.Filesystem{{Device: "/dev/sda1", Format: "ext4", Path: "/data"}}
		})
		r := NewRenderer() // which keeps what it has rendered
		for _, on := range []bool{false, true, false} {
			s = after(t, s, fleet.EnableDisks{Enabled: on})
			r.SetSite(s)
			all, err := r.Render("n1", fleet.ImageRef{})
			if err != nil {
				t.Fatal(err)
			}
			var text string
			for _, f := range all.Files {
				text += string(f.Content)
			}
			for word, want := range map[string]bool{
				"/dev/md/scratch /scratch xfs":            on,
				"What=/dev/md/scratch":                    on,
				"What=/dev/disk/by-partlabel/samara-swap": on,
				"/dev/sda1 /data ext4":                    true,
			} {
				if strings.Contains(text, word) != want {
					t.Errorf("overlay version %d, disks on %t: want %q %t in:\n%s", version, on, word, want, text)
				}
			}
		}
	}
}

func TestIgnitionGetsNoSelectorAndNoScratch(t *testing.T) {
	s := after(t, newSite(t, map[string]string{"/i.ww": "{{ IgnitionJson }}"}), fleet.EnableDisks{Enabled: true})
	s = withNode(t, s, "n1", func(n *fleet.Node) {
		n.Scratch, n.Disks = "nvme", []fleet.Disk{{Device: "hdd,count=2"}, {Device: "/dev/sda"}}
	})
	files, err := render(t, s, "n1")
	if got := files["/i"]; err != nil || strings.Count(got, `"device"`) != 1 || !strings.Contains(got, "/dev/sda") {
		t.Errorf("got %s, %v; want only /dev/sda", got, err)
	}
}

func TestIgnitionGetsNoUnsetShouldExistOnceDisksAreOn(t *testing.T) {
	for enabled, want := range map[bool]string{false: "true", true: "false"} {
		s := newSite(t, map[string]string{"/i.ww": `{{ contains "shouldExist" IgnitionJson }}`})
		s = withNode(t, after(t, s, fleet.EnableDisks{Enabled: enabled}), "n1", func(n *fleet.Node) {
			n.Disks = []fleet.Disk{{Device: "/dev/sda", Partitions: []fleet.Partition{{Label: "scratch"}}}}
		})
		if files, err := render(t, s, "n1"); err != nil || files["/i"] != want {
			t.Errorf("disks enabled %t: shouldExist is there: got %q, %v; want %s", enabled, files["/i"], err, want)
		}
	}
}
