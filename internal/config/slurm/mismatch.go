package slurm

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/tagvalue"
)

// mismatches returns a sentence for each value of a completed node that does not fit its hardware settings or its other
// values. None is a fault: the tag comes first, and a machine may have more than its settings ask for.
func (n Node) mismatches(tag parameters, in Input) []string {
	return slices.DeleteFunc([]string{
		cpuMismatch(n.parameters, in.Hardware),
		coreMismatch(tag, in.Hardware),
		memoryMismatch(tag, in.Hardware),
		reserveMismatch(n.parameters),
		gpuMismatch(tag, in),
	}, func(text string) bool { return text == "" })
}

// ifTooMuch is the consequence and the cure of a tag that promises more than a setting.
const ifTooMuch = "Slurm gives no jobs to a node that has less than its tag says; lower the tag, or raise the setting"

func cpuMismatch(line parameters, h fleet.Hardware) string {
	count := func(name string) int64 { return int64(max(1, line.number(name))) }
	sockets := max(count("Sockets"), min(count("Boards")*count("SocketsPerBoard"), maxCPUs))
	cpus := max(count("CPUs"), count("Procs"), sockets*count("CoresPerSocket")*count("ThreadsPerCore"))
	if h.CPUs == 0 || cpus <= int64(h.CPUs) {
		return ""
	}
	return fmt.Sprintf("the tag slurm gives %d CPUs, and hardware.cpus is %d: %s", cpus, h.CPUs, ifTooMuch)
}

// coreMismatch is about sockets and cores that processors leaves out, unless they are those of a hybrid processor.
func coreMismatch(tag parameters, h fleet.Hardware) string {
	if h.Sockets == 0 && h.Cores == 0 || tag.has("CPUs", "Procs", "Boards", "SocketsPerBoard") {
		return ""
	}
	if h.Sockets > 0 && h.Cores > 0 && h.Cores%h.Sockets == 0 && h.CPUs >= h.Cores &&
		(h.CPUs%h.Cores == 0 || h.CPUs < 2*h.Cores) {
		return ""
	}
	return fmt.Sprintf("slurm.conf ignores hardware.sockets (%d) and hardware.cores (%d), which do not fit "+
		"hardware.cpus (%d); set all three, with the cores a multiple of the sockets, and the CPUs a multiple of the cores",
		h.Sockets, h.Cores, h.CPUs)
}

func memoryMismatch(tag parameters, h fleet.Hardware) string {
	most := int64(h.MemoryGiB) << 10 // nodes round their memory up
	if h.MemoryGiB == 0 || tag.megabytes("RealMemory") <= most {
		return ""
	}
	return fmt.Sprintf("the tag slurm has RealMemory=%.20s, in MiB, and hardware.memory_gib is %d: %s",
		tag.value("RealMemory"), h.MemoryGiB, ifTooMuch)
}

func reserveMismatch(line parameters) string {
	memory := line.megabytes("RealMemory")
	if memory == 0 || line.megabytes("MemSpecLimit") < memory {
		return ""
	}
	return fmt.Sprintf("the tag slurm has MemSpecLimit=%.20s, which Slurm rejects beside RealMemory=%d; "+
		"lower it to the MiB that jobs must leave to the system", line.value("MemSpecLimit"), memory)
}

// megabytes returns an amount of memory, or 0 if the value is no number. To Slurm, a last k means times 1024.
func (all parameters) megabytes(name string) int64 {
	digits, times1024 := strings.CutSuffix(strings.ToLower(all.value(name)), "k")
	n, _ := strconv.ParseUint(digits, 10, 48) // the largest one if it is too large
	if times1024 {
		n <<= 10
	}
	return int64(n)
}

func gpuMismatch(tag parameters, in Input) string {
	var r tagvalue.Reader // Parse has reported the faults
	gpus, source := in.Hardware.GPUs, readGPUSource(&r, in)
	listed, total := false, 0
	for _, g := range parseGres(&r, tag.value("Gres")) {
		if count, _ := strconv.ParseUint(g.count, 10, 16); g.isGPU() {
			listed, total = true, total+int(count)
		}
	}
	switch files := len(source.files.Numbers); {
	case gpus == 0:
	case !listed && 0 < files && files < gpus:
		return fmt.Sprintf("Slurm gets %d of the %d GPUs of hardware.gpus, since hardware.gpu_files lists no more; "+
			"add the other files, or confirm the number with Gres=gpu:%[1]d in the tag slurm", files, gpus)
	case total == 0, in.MIG != "": // with MIG, Gres counts instances
	case total > gpus:
		return fmt.Sprintf("the tag slurm gives %d GPUs, and hardware.gpus is %d: %s", total, gpus, ifTooMuch)
	case total < source.count:
		return fmt.Sprintf("the tag slurm gives Slurm %d of %d GPUs; to use all, end the gpu of Gres with their number, "+
			"as in gpu:%[2]d or gpu:TYPE:%[2]d", total, source.count)
	}
	return ""
}
