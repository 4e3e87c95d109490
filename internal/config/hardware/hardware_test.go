package hardware

import (
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

var (
	found = fleet.Hardware{CPUs: 8, Sockets: 1, Cores: 4, MemoryGiB: 504, GPUs: 2, GPUFiles: "/dev/nvidia[0-1]"}
	// byOlderAgent is the same machine with another kernel.
	byOlderAgent = fleet.Hardware{CPUs: 8, MemoryGiB: 503, GPUs: 2}
)

func TestMemoryMayShrinkALittle(t *testing.T) {
	for mib := 1024; mib < 1<<22; mib += 37 {
		gib := (mib + 1023) >> 10
		if least := LeastMemoryMiB(gib); least > mib-mib/64 || least < mib-mib/64-1100 {
			t.Fatalf("a machine that reported %d MiB must have %d", mib, least)
		}
	}
}

func TestSettingsDoNotRaiseTheFormat(t *testing.T) {
	for format := 1; format <= fleet.Format; format++ {
		n := fleet.Node{Name: "n1"}
		for path, value := range settings(found, format) {
			if err := n.Set(path, value); err != nil {
				t.Fatal(err)
			}
		}
		needs, feature := fleet.Entry{Command: fleet.Put(n)}.Format()
		if needs > format || n.Hardware.MemoryGiB != 504 || format >= 3 && n.Hardware != found {
			t.Errorf("format %d: got %+v, whose %s needs format %d", format, n.Hardware, feature, needs)
		}
	}
}

func TestProfileGetsWhatNodesHaveInCommon(t *testing.T) {
	got, err := Common([]Report{{"n1", found}, {"n2", byOlderAgent}}, fleet.Format)
	if want := settings(byOlderAgent, 1); !maps.Equal(got, want) || err != nil {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
	smaller := found
	smaller.MemoryGiB = 472
	for want, reports := range map[string][]Report{
		"n2 and n1 have different hardware":         {{"n1", found}, {"n2", smaller}},
		"the hardware of n[2-3] is not known: they": {{"n1", found}, {Node: "n2"}, {Node: "n3"}},
	} {
		if _, err := Common(reports, fleet.Format); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestFillSetsWhatNodesLack(t *testing.T) {
	edit := fleet.Put(fleet.Profile{Name: "gpu", Settings: fleet.Settings{Hardware: found}})
	for i := range 6 {
		n := fleet.Node{Name: fmt.Sprint("n", i), Profiles: []string{"gpu"}[:min(i, 1)]}
		edit.Puts = append(edit.Puts, fleet.Object{Node: &n})
	}
	state, err := fleet.Draft(nil, edit)
	if err != nil {
		t.Fatal(err)
	}
	broken := found
	broken.GPUs, broken.GPUFiles = 1, NoFiles
	edit, warnings, err := Fill(state, []Report{
		{"n0", found}, {"n1", found}, {"n2", byOlderAgent}, {"n3", broken}, {Node: "n4"}, {Node: "n5"},
	}, fleet.Format)
	got := map[string]fleet.Hardware{}
	for _, o := range edit.Puts {
		got[o.Node.Name] = o.Node.Hardware
	}
	want := map[string]fleet.Hardware{"n0": found, "n3": {GPUs: 1, GPUFiles: NoFiles}}
	if !maps.Equal(got, want) || err != nil {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
	for i, want := range []string{"n[4-5] is not known", "n3: less hardware", "n3: the GPUs have no device files"} {
		if len(warnings) != 3 || !strings.Contains(warnings[i], want) {
			t.Errorf("got the warnings %q, want three, one with %q", warnings, want)
		}
	}
	for node, want := range map[string]error{"n4": fleet.ErrInvalid, "n9": fleet.ErrNotFound} {
		if _, _, err := Fill(state, []Report{{Node: node}}, fleet.Format); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", node, err, want)
		}
	}
}

func TestFilesAreWrittenAsTheyAreRead(t *testing.T) {
	for _, text := range []string{"none", "/dev/nvidia0", "/dev/nvidia[3,0-2]", "/dev/dri/renderD[128,136-137,99-100]"} {
		if f, err := ParseFiles(text); err != nil || f.String() != text {
			t.Errorf("%s: got %s, %v", text, f, err)
		}
	}
	for _, text := range []string{
		"nvidia0", "/dev/nvidia", "/dev/nvidia*", "/dev/../a0", "/dev/a[3-1]", "/dev/a[00-03]", "/dev/a[0-5000]", "/dev/a[]",
	} {
		if f, err := ParseFiles(text); err == nil {
			t.Errorf("%s: got %s, want an error", text, f)
		}
	}
}
