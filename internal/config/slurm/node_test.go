package slurm

import (
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/hardware"
	"github.com/samara-hpc/samara/test/suites/settings"
)

var twoSockets = fleet.Hardware{CPUs: 128, Sockets: 2, Cores: 64}

func TestSlurmGetsTheHardware(t *testing.T) {
	n := fleet.Node{Name: "n1"}
	n.Tags = map[string]string{"slurm": Auto}
	n.Hardware = fleet.Hardware{CPUs: 96, Sockets: 4, Cores: 96, GPUs: 2, GPUFiles: "/dev/dri/renderD[128,136]"}
	got, _, faults := InputOf(n.Settings, HardwareVersion).Parse(HardwareVersion)
	if faults != nil {
		t.Fatal(faults)
	}
	cores := got.parameters.number("Sockets") * got.parameters.number("CoresPerSocket")
	settings.Observe(t, n, "hardware.sockets", got.parameters.value("Sockets"))
	settings.Observe(t, n, "hardware.cores", strconv.Itoa(cores))
	settings.Observe(t, n, "hardware.gpu_files", strings.TrimSpace(strings.TrimPrefix(got.GresConf, "Name=gpu File=")))
}

func TestTagComesBeforeHardware(t *testing.T) {
	for _, c := range []struct {
		tag      string
		hardware fleet.Hardware
		want     string
	}{
		{"auto", fleet.Hardware{}, ""},
		{"AUTO", twoSockets, "CPUs=128 Sockets=2 CoresPerSocket=32 ThreadsPerCore=2"},
		{"Weight=5", fleet.Hardware{CPUs: 8, MemoryGiB: 252, GPUs: 4}, "CPUs=8 RealMemory=250944 Weight=5 Gres=gpu:4"},
		{"realmemory=9 procs=4", fleet.Hardware{CPUs: 8, MemoryGiB: 252}, "realmemory=9 procs=4"},
		{"CPUs=64", twoSockets, "CPUs=64"},
		{"ThreadsPerCore=1", twoSockets, "CPUs=64 Sockets=2 CoresPerSocket=32 ThreadsPerCore=1"},
		{"Sockets=8", twoSockets, "CPUs=128 CoresPerSocket=8 ThreadsPerCore=2 Sockets=8"},
		{"CoresPerSocket=16", twoSockets, "CPUs=128 Sockets=4 ThreadsPerCore=2 CoresPerSocket=16"},
		{"Sockets=2 CoresPerSocket=30", twoSockets, "Sockets=2 CoresPerSocket=30"},
		{"Sockets=200", twoSockets, "Sockets=200"},
		{"Sockets=2", fleet.Hardware{CPUs: 8}, "CPUs=8 CoresPerSocket=4 ThreadsPerCore=1 Sockets=2"},
		{"auto", fleet.Hardware{CPUs: 24, Sockets: 1, Cores: 16}, "CPUs=24"}, // a hybrid processor
	} {
		n, _, faults := Input{Line: c.tag, Hardware: c.hardware}.Parse(HardwareVersion)
		if got := n.parameters.String(); got != c.want || faults != nil {
			t.Errorf("%q with %+v: got %q, %v; want %q", c.tag, c.hardware, got, faults, c.want)
		}
	}
}

func TestRealMemoryIsBelowThatOfEveryHealthyMachine(t *testing.T) {
	for gib := 2; gib <= 1<<16; gib++ {
		got, least := realMemory(gib), hardware.LeastMemoryMiB(gib)
		if got >= least || got < least*7/8 {
			t.Fatalf("%d GiB: got %d MiB, want a little less than %d", gib, got, least)
		}
	}
}

func TestGresConfHasTheWholeList(t *testing.T) {
	amd := fleet.Hardware{GPUs: 5, GPUFiles: "/dev/dri/renderD[128,136,144,152]"}
	for _, c := range []struct {
		in         Input
		gres, conf string
	}{
		{Input{Line: "gres=GPU:4,Shard:16"}, "gpu:4,shard:16", "Name=gpu File=/dev/nvidia[0-3]"},
		{Input{Line: "Gres=gpu"}, "gpu", "Name=gpu File=/dev/nvidia0"},
		{Input{Line: `Gres="gpu:1, Lustre:no_consume:4G"`}, "gpu:1,Lustre:no_consume:4G", "Name=gpu File=/dev/nvidia0"},
		{Input{Line: "Gres=gpu:a100:2,gpu:2080ti:1,shard:a100:8"}, "gpu:a100:2,gpu:2080ti:1,shard:a100:8",
			"Name=gpu Type=a100 File=/dev/nvidia[0-1];Name=gpu Type=2080ti File=/dev/nvidia2;" +
				"Name=shard Type=a100 Count=8 File=/dev/nvidia[0-1]"},
		{Input{Line: "Gres=mps:400", Hardware: amd}, "gpu:4,mps:400", "Name=gpu File=" + amd.GPUFiles},
		{Input{Line: "Gres=gpu:mi300:1", Hardware: amd}, "gpu:mi300:1", "Name=gpu Type=mi300 File=/dev/dri/renderD128"},
		{Input{Line: "Gres=gpu:0", Hardware: amd}, "gpu:0", ""},
		{Input{Line: Auto, Hardware: fleet.Hardware{GPUs: 2, GPUFiles: "none"}}, "", ""},
		{Input{Line: Auto, AutoDetect: "RSMI", Hardware: amd}, "gpu:4", "AutoDetect=rsmi"},
		{Input{Line: Auto, AutoDetect: "nvml"}, "", ""},
		{Input{Line: Auto, MIG: "9,9", Hardware: fleet.Hardware{GPUs: 4}}, "gpu:8", "AutoDetect=nvml"},
		{Input{Line: Auto, MIG: "9,9::14", Hardware: fleet.Hardware{GPUs: 4}}, "gpu:3", "AutoDetect=nvml"},
		{Input{Line: "Gres=shard:16"}, "", ""}, // it has never booted
	} {
		n, _, faults := c.in.Parse(HardwareVersion)
		gres, conf := n.parameters.value("Gres"), strings.ReplaceAll(strings.TrimSpace(n.GresConf), "\n", ";")
		if gres != c.gres || conf != c.conf || faults != nil {
			t.Errorf("%+v: got %q and %q, %v; want %q and %q", c.in, gres, conf, faults, c.gres, c.conf)
		}
	}
}

func TestWhatSlurmWouldRejectIsAFault(t *testing.T) {
	for want, in := range map[string]Input{
		`tags.slurm: .*"gpu:4x"; want NAME:COUNT`:      {Line: "Gres=gpu:4x"},
		`tags.slurm: .*"gpu:4:a100"; want NAME:COUNT`:  {Line: "Gres=gpu:4:a100"},
		`tags.slurm: .*with a type and without`:        {Line: "Gres=gpu:2,gpu:a100:2"},
		`tags.slurm: .*shares GPUs, and the node`:      {Line: "CPUs=4 Gres=shard:4"},
		`tags.slurm: .*no gpu of that type`:            {Line: "Gres=gpu:2,shard:a100:4"},
		`tags.slurm: .*"gpu:1K", and there are not`:    {Line: "Gres=gpu:1K"},
		`tags.slurm: .*"gpu:2", and there are not`:     {Line: "Gres=gpu:2", Hardware: fleet.Hardware{GPUFiles: "/dev/a0"}},
		`tags.slurm_autodetect: .*did you mean nvml`:   {Line: Auto, AutoDetect: "nvlm"},
		`hardware.gpu_files: .*is no list`:             {Line: Auto, Hardware: fleet.Hardware{GPUFiles: "/dev/a0 Count=2"}},
		`hardware.cpus: 70000 are more CPUs than`:      {Line: Auto, Hardware: fleet.Hardware{CPUs: 70000}},
		`hardware.gpus: 2000 are more GPUs than Slurm`: {Line: Auto, Hardware: fleet.Hardware{GPUs: 2000}},
	} {
		_, _, faults := in.Parse(HardwareVersion)
		if len(faults) != 1 || !regexp.MustCompile(want).MatchString(faults[0].Error()) {
			t.Errorf("%+v: got %v, want one fault with %s", in, faults, want)
		}
	}
}

// conf returns the lines of slurm.conf about GRES, nodes and partitions.
func conf(t *testing.T, version int, resource fleet.Resource, nodes map[string]fleet.Settings) string {
	t.Helper()
	s, faults := ParseSettings(resource, version)
	built, leftOut := BuildNodes(func(yield func(string, Input) bool) {
		for _, name := range slices.Sorted(maps.Keys(nodes)) {
			if !yield(name, InputOf(nodes[name], version)) {
				return
			}
		}
	}, s, version)
	if faults != nil || leftOut != nil {
		t.Fatal(faults, leftOut)
	}
	lines := regexp.MustCompile(`(?m)^(GresTypes|NodeName|PartitionName)=.*\n`)
	return strings.Join(lines.FindAllString(Build(s, built, "head", version), -1), "")
}

func withTag(line, partitions string, h fleet.Hardware) fleet.Settings {
	return fleet.Settings{Tags: map[string]string{"slurm": line, "slurm_partitions": partitions}, Hardware: h}
}

func TestOnlyVersion3ReadsTheHardware(t *testing.T) {
	nodes := map[string]fleet.Settings{
		"n1": withTag("CPUs=4 Gres=GPU:1,shard:2", "", fleet.Hardware{MemoryGiB: 16, Disks: 1}),
		"n2": withTag("CPUs=4 Gres=GPU:1,shard:2", "", fleet.Hardware{MemoryGiB: 16, Disks: 2}),
		"n3": withTag("CPUs=4 Gres=GPU:1,shard:2", "b", fleet.Hardware{MemoryGiB: 16}),
	}
	const partitions = "PartitionName=b Nodes=n3 State=UP\nPartitionName=main Nodes=n[1-2] Default=YES\n"
	for version, want := range map[int]string{
		2: "GresTypes=nic\nNodeName=n[1-2] CPUs=4 Gres=GPU:1,shard:2\nNodeName=n3 CPUs=4 Gres=GPU:1,shard:2\n",
		3: "GresTypes=nic,gpu,shard\nNodeName=n[1-3] RealMemory=13216 CPUs=4 Gres=gpu:1,shard:2\n",
	} {
		if got := conf(t, version, `{"GresTypes":"nic"}`, nodes); got != want+partitions {
			t.Errorf("version %d: got\n%swant\n%s", version, got, want+partitions)
		}
	}
}

func TestNodeOfUnknownHardwareIsInNoPartition(t *testing.T) {
	nodes := map[string]fleet.Settings{
		"n1": withTag(Auto, "", fleet.Hardware{CPUs: 1, MemoryGiB: 1}),
		"n2": withTag(Auto, "", fleet.Hardware{}),
	}
	const lines = "NodeName=n1 CPUs=1 RealMemory=448\nNodeName=n2\n"
	for resource, want := range map[fleet.Resource]string{
		`{}`: lines + "PartitionName=main Nodes=n1 Default=YES\n",
		`{"NodeName":"DEFAULT RealMemory=900"}`: "NodeName=DEFAULT RealMemory=900\n" + lines +
			"PartitionName=main Nodes=n[1-2] Default=YES\n",
	} {
		if got := conf(t, HardwareVersion, resource, nodes); got != want {
			t.Errorf("%s: got\n%swant\n%s", resource, got, want)
		}
	}
}
