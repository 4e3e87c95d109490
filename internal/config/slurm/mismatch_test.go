package slurm

import (
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestMismatchesAreWarnedOf(t *testing.T) {
	dgx := fleet.Hardware{CPUs: 224, Sockets: 2, Cores: 112, MemoryGiB: 252, GPUs: 8}
	fourFiles := fleet.Hardware{GPUs: 8, GPUFiles: "/dev/nvidia[0-3]"}
	for _, c := range []struct {
		tag      string
		hardware fleet.Hardware
		want     string // "" for no warning
	}{
		{Auto, dgx, ""},
		{"CPUs=224 RealMemory=258000 MemSpecLimit=8000 Gres=gpu:a:6,gpu:b:2,shard:64", dgx, ""},
		{"ThreadsPerCore=1 Gres=gpu:0", dgx, ""},
		{"CPUs=999 RealMemory=2000000 Gres=gpu:16", fleet.Hardware{}, ""},
		{"Gres=gpu:h100:16", dgx, "gives 16 GPUs, and hardware.gpus is 8"},
		{"Gres=gpu:h100", dgx, "gives Slurm 1 of 8 GPUs"},
		{"RealMemory=2000000", dgx, "RealMemory=2000000, in MiB, and hardware.memory_gib is 252"},
		{"realmemory=300K", dgx, "RealMemory=300K"},
		{"RealMemory=258049", dgx, "RealMemory=258049"},
		{"CPUs=256", dgx, "gives 256 CPUs, and hardware.cpus is 224"},
		{"ThreadsPerCore=4", dgx, "gives 448 CPUs"},
		{"Boards=2 SocketsPerBoard=2 CoresPerSocket=64", dgx, "gives 256 CPUs"},
		{"MemSpecLimit=300000", dgx, "rejects beside RealMemory=250944"},
		{"MemSpecLimit=900 RealMemory=900", fleet.Hardware{}, "rejects beside RealMemory=900"},
		{"MemSpecLimit=8000", fleet.Hardware{}, ""},
		{Auto, fourFiles, "gets 4 of the 8 GPUs of hardware.gpus, since hardware.gpu_files lists no more"},
		{"Gres=gpu:4", fourFiles, ""},
		{Auto, fleet.Hardware{GPUs: 1, GPUFiles: "none"}, ""},
		{Auto, fleet.Hardware{CPUs: 224, Sockets: 2, Cores: 300}, "ignores hardware.sockets (2) and hardware.cores (300)"},
		{Auto, fleet.Hardware{CPUs: 224, Sockets: 3, Cores: 112}, "ignores hardware.sockets (3)"},
		{Auto, fleet.Hardware{CPUs: 224, Cores: 112}, "ignores hardware.sockets (0)"},
		{Auto, fleet.Hardware{CPUs: 24, Sockets: 1, Cores: 16}, ""}, // a hybrid processor
	} {
		_, warnings, faults := Input{Line: c.tag, Hardware: c.hardware}.Parse(HardwareVersion)
		got := strings.Join(warnings, "\n")
		if faults != nil || len(warnings) != min(len(c.want), 1) || !strings.Contains(got, c.want) {
			t.Errorf("%q with %+v: got %q, %v; want %q", c.tag, c.hardware, got, faults, c.want)
		}
	}
	instances := Input{Line: "Gres=gpu:3g.40gb:16", MIG: "9,9", Hardware: dgx}
	if _, warnings, faults := instances.Parse(HardwareVersion); len(warnings) > 0 || faults != nil {
		t.Errorf("MIG instances: got %q, %v; want neither", warnings, faults)
	}
}
