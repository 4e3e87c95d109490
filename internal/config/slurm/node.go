package slurm

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/hardware"
	"github.com/samara-hpc/samara/internal/config/tagvalue"
)

// HardwareVersion is the first overlay version that completes the tag slurm from the settings hardware.
const HardwareVersion = 3

// Auto is the tag slurm of a node that has no parameters besides its hardware.
const Auto = "auto"

// An Input is all that Slurm's files read of one node. Nodes with equal inputs get equal lines.
type Input struct {
	Line       string // the tag slurm; without it the node is not in slurm.conf
	Partitions string // the tag slurm_partitions

	// These are zero before HardwareVersion.
	AutoDetect string // the tag slurm_autodetect
	MIG        string // the tag gpuMigProfiles
	Hardware   fleet.Hardware
}

// InputOf selects it from the settings of a resolved node, for the overlays of a version.
func InputOf(s fleet.Settings, version int) Input {
	in := Input{Line: s.Tags["slurm"], Partitions: s.Tags["slurm_partitions"]}
	if in.Line != "" && version >= HardwareVersion {
		in.AutoDetect, in.MIG, in.Hardware = s.Tags["slurm_autodetect"], s.Tags[migTag], s.Hardware
	}
	return in
}

// Key returns a text that inputs share only if Parse gives the same for them.
func (in Input) Key() string {
	h := in.Hardware
	b := []byte(strings.Join([]string{in.Line, in.Partitions, in.AutoDetect, in.MIG, h.GPUFiles}, "\x00"))
	for _, n := range [...]int{h.CPUs, h.Sockets, h.Cores, h.MemoryGiB, h.GPUs} {
		b = strconv.AppendInt(append(b, 0), int64(n), 10)
	}
	return string(b)
}

// A Node is what slurm.conf and gres.conf say about a node.
type Node struct {
	Gres     []string // the names of its generic resources, such as gpu
	GresConf string   // "" if it needs none

	parameters parameters
	partitions []string
	undefined  bool // neither its processors nor its memory are known, as with a node that has never booted
}

var partitionName = regexp.MustCompile(`^\w[\w.+:@/-]*$`)

// Parse reads the input for the overlays of a version. The warnings are about values that do not fit each other.
func (in Input) Parse(version int) (n Node, warnings []string, faults tagvalue.Faults) {
	if in.Line == "" {
		return Node{}, nil, nil
	}
	r := tagvalue.Reader{Field: "tags.slurm", Version: version}
	n.partitions = tagvalue.Words(in.Partitions)
	switch {
	case !strings.EqualFold(in.Line, Auto):
		n.parameters = parseLine(&r, in.Line)
	case version < HardwareVersion:
		r.Fail("%q needs overlay version %d; want parameters such as CPUs=64 RealMemory=250000, or switch: "+
			"samara overlay upgrade", in.Line, HardwareVersion)
	}
	for _, p := range n.parameters {
		if p.is("NodeName") {
			r.Fail("%.200q has NodeName, which is the name of each node; leave it out", in.Line)
		} else if unknown := nodeVocabulary.check(&r, p); unknown != "" {
			r.Fail("%s", unknown)
		}
	}
	if version >= HardwareVersion {
		tag := slices.Clone(n.parameters)
		if n.complete(&r, in); r.Faults == nil {
			warnings = n.mismatches(tag, in)
		}
	}
	for _, gres := range tagvalue.Words(n.parameters.value("Gres")) {
		name, _, _ := strings.Cut(gres, ":")
		n.Gres = append(n.Gres, name)
	}
	r.Field = "tags.slurm_partitions"
	for _, name := range n.partitions {
		if !partitionName.MatchString(name) || strings.EqualFold(name, "default") {
			r.Fail(`%.80q cannot name a partition; want letters, digits, - _ and ., and not "default"`, name)
		}
	}
	if strings.Trim(in.Partitions, ", ") != in.Partitions {
		r.FailAtVersion1("%.200q begins or ends with a comma or a blank; remove that", in.Partitions)
	}
	if len(n.partitions) == 0 {
		n.partitions = []string{"main"}
	}
	return n, warnings, r.Faults
}

// CheckName returns a fault if Slurm takes the name of a node for a keyword.
func CheckName(name string) tagvalue.Faults {
	r := tagvalue.Reader{Field: "tags.slurm"}
	if name == "all" || name == "default" {
		r.Fail("%q is a keyword in slurm.conf; rename the node, or remove the tag", name)
	}
	return r.Faults
}

// LacksMemory reports whether Slurm would give the node its default of 1 MB.
func (n Node) LacksMemory(s Settings) bool {
	return !n.parameters.has("RealMemory") && !s.defaultMemory
}

// maxCPUs is the largest number that Slurm reads as CPUs. With a larger one, slurmctld does not start.
const maxCPUs = 65533

// complete adds the processors, the memory and the GPUs that the tag leaves out.
func (n *Node) complete(r *tagvalue.Reader, in Input) {
	added := processors(n.parameters, in.Hardware)
	if gib := in.Hardware.MemoryGiB; gib > 0 && !n.parameters.has("RealMemory") {
		added = append(added, numeric("RealMemory", realMemory(gib)))
	}
	n.parameters = append(added, n.parameters...)
	n.undefined = !n.parameters.has("RealMemory", "CPUs", "Procs", "Sockets", "SocketsPerBoard", "CoresPerSocket")
	n.completeGres(r, in)
	if r.Field = "hardware.cpus"; added.has("CPUs") && in.Hardware.CPUs > maxCPUs {
		r.Fail("%d are more CPUs than Slurm takes; want at most %d", in.Hardware.CPUs, maxCPUs)
	}
}

func numeric(name string, value int) parameter { return parameter{name, strconv.Itoa(value)} }

// processors returns the parameters that a tag lacks to describe the processors of a machine. A tag with CPUs or with
// boards lacks none. So does one whose sockets or cores do not fit the machine, since Slurm would not keep CPUs then.
func processors(tag parameters, h fleet.Hardware) parameters {
	if h.CPUs == 0 || tag.has("CPUs", "Procs", "Boards", "SocketsPerBoard") {
		return nil
	}
	// Hybrid processors have cores with different numbers of threads, for which Slurm has no parameters.
	uniform := h.Sockets > 0 && h.Cores > 0 && h.Cores%h.Sockets == 0 && h.CPUs%h.Cores == 0
	if !uniform && !tag.has("Sockets", "CoresPerSocket", "ThreadsPerCore") {
		return parameters{numeric("CPUs", h.CPUs)}
	}
	sockets, perSocket, threads := tag.number("Sockets"), tag.number("CoresPerSocket"), tag.number("ThreadsPerCore")
	if !uniform {
		h.Sockets, h.Cores = 1, h.CPUs/max(1, threads)
	}
	if sockets == 0 && perSocket > 0 {
		sockets = h.Cores / perSocket
	}
	sockets = cmp.Or(sockets, h.Sockets)
	perSocket = cmp.Or(perSocket, h.Cores/sockets)
	if h.Cores == 0 || sockets*perSocket != h.Cores {
		return nil
	}
	threads = cmp.Or(threads, h.CPUs/h.Cores)
	return slices.DeleteFunc(parameters{
		numeric("CPUs", h.Cores*threads),
		numeric("Sockets", sockets),
		numeric("CoresPerSocket", perSocket),
		numeric("ThreadsPerCore", threads),
	}, func(p parameter) bool { return tag.has(p.name) })
}

// realMemory returns RealMemory, in MiB, for the setting hardware.memory_gib. It is less than any machine has that
// passes the health check, so slurmd registers validly wherever it starts. The rest is for the image and the system.
func realMemory(gib int) int {
	const smallest, systemMemory = 512, 2048 // MiB
	least := max(hardware.LeastMemoryMiB(gib), smallest)
	return least - min(least/8, systemMemory)
}
