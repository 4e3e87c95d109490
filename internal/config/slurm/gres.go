package slurm

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/internal/config/hardware"
	"github.com/samara-hpc/samara/internal/config/tagvalue"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

const migTag = "gpuMigProfiles"

// A gres is an item of the parameter Gres: NAME[:TYPE][:no_consume][:COUNT].
type gres struct {
	text       string // for slurm.conf
	name, kind string // kind is what Slurm calls the type
	count      string // it may end with a unit, such as K
}

func (g gres) isGPU() bool { return g.name == "gpu" }

// isShared reports whether the resource is a share of the GPUs.
func (g gres) isShared() bool { return g.name == "shard" || g.name == "mps" }

// gresSyntax follows _get_gres_cnt in Slurm's gres.c, which takes a last field for the count if it begins with a digit.
var gresSyntax = regexp.MustCompile(
	`^([A-Za-z][\w.-]*)(?::([\w.+-]+))??(?::no_consume)?(?::(\d+(?:[KMGTPkmgtp](?:i?[Bb])?)?))?$`)

// gresPlugins are the resources that Slurm has plugins for. It finds them only by their names in lower case.
var gresPlugins = [...]string{"gpu", "mps", "nic", "shard"}

// parseGres reads the value of the parameter Gres.
func parseGres(r *tagvalue.Reader, value string) (all []gres) {
	for _, text := range tagvalue.Words(value) {
		m := gresSyntax.FindStringSubmatch(text)
		if m == nil || m[3] == "" && m[2] != "" && m[2][0] <= '9' {
			r.Fail("Gres has %.80q; want NAME:COUNT or NAME:TYPE:COUNT, such as gpu:4 or gpu:a100:4", text)
			continue
		}
		g := gres{text: text, name: m[1], kind: m[2], count: cmp.Or(m[3], "1")}
		if lower := strings.ToLower(g.name); slices.Contains(gresPlugins[:], lower) {
			g.text, g.name = lower+text[len(lower):], lower
		}
		if slices.ContainsFunc(all, func(o gres) bool { return o.name == g.name && (o.kind == "") != (g.kind == "") }) {
			r.Fail("Gres %.200q has %s with a type and without one, which Slurm forbids; give each a type", value, g.name)
		}
		all = append(all, g)
	}
	return all
}

// detectors are the values of AutoDetect in gres.conf(5) of Slurm 26.05, but for "off".
var detectors = [...]string{"full", "nrt", "nvidia", "nvml", "oneapi", "rsmi"}

// A gpuSource says how slurmd finds the GPUs of a node.
type gpuSource struct {
	count    int            // of GPUs or MIG instances, by the settings
	detector string         // for AutoDetect; "" to list files
	files    hardware.Files // NVIDIA's, unless the settings have others
}

func readGPUSource(r *tagvalue.Reader, in Input) gpuSource {
	s := gpuSource{count: in.Hardware.GPUs, files: hardware.NVIDIAFiles(hardware.MaxGPUs)}
	if r.Field = "hardware.gpus"; s.count > hardware.MaxGPUs {
		r.Fail("%d are more GPUs than Slurm takes; want at most %d", s.count, hardware.MaxGPUs)
		s.count = 0
	}
	r.Field = "tags.slurm_autodetect"
	switch choice := strings.ToLower(in.AutoDetect); {
	case slices.Contains(detectors[:], choice):
		s.detector = choice
	case choice == "" && in.MIG != "": // only NVML finds the files of instances
		s.detector = "nvml"
	case choice != "" && choice != "off":
		r.Fail("%.80q is no value of AutoDetect; want off or one of %s%s",
			in.AutoDetect, strings.Join(detectors[:], ", "), phrase.Hint(choice, detectors[:]))
	}
	if r.Field = "hardware.gpu_files"; in.Hardware.GPUFiles != "" {
		files, err := hardware.ParseFiles(in.Hardware.GPUFiles)
		if err != nil {
			r.Fail("%v", err)
		} else {
			s.files, s.count = files, min(s.count, len(files.Numbers))
		}
	}
	if (s.detector == "nvml" || s.detector == "full") && in.MIG != "" { // full tries NVML first
		s.count = countInstances(in.MIG, s.count)
	}
	return s
}

// countInstances returns how many MIG instances a tag makes of a number of GPUs. Its faults are left to its own rule.
func countInstances(tag string, gpus int) (n int) {
	profiles, _ := MIGProfiles(map[string]string{migTag: tag}, HardwareVersion)
	if len(profiles) == 1 {
		return gpus * len(tagvalue.Words(profiles[0]))
	}
	for _, instances := range profiles[:min(gpus, len(profiles))] {
		n += len(tagvalue.Words(instances))
	}
	return n
}

// completeGres adds the GPUs of the hardware to Gres, unless that has some, and sets GresConf.
func (n *Node) completeGres(r *tagvalue.Reader, in Input) {
	value := n.parameters.value("Gres")
	all := parseGres(r, value)
	source := readGPUSource(r, in)
	r.Field = "tags.slurm"
	if count := strconv.Itoa(source.count); source.count > 0 && !slices.ContainsFunc(all, gres.isGPU) {
		all = slices.Insert(all, 0, gres{text: "gpu:" + count, name: "gpu", count: count})
	}
	if slices.ContainsFunc(all, func(g gres) bool { return g.isGPU() && g.count != "0" }) {
		n.GresConf = buildGresConf(r, all, source)
	} else if slices.ContainsFunc(all, gres.isShared) {
		if !n.undefined {
			r.Fail("Gres %.200q shares GPUs, and the node has none; add them as in gpu:4, or set hardware.gpus", value)
		}
		all = slices.DeleteFunc(all, gres.isShared) // slurmctld does not start with them alone
	}
	var texts []string
	for _, g := range all {
		texts = append(texts, g.text)
	}
	list := parameter{"Gres", strings.Join(texts, ",")}
	if list.value != value {
		n.parameters = slices.DeleteFunc(n.parameters, func(p parameter) bool { return p.is("Gres") })
		if list.value != "" {
			n.parameters = append(n.parameters, list)
		}
	}
}

// buildGresConf returns gres.conf for a list with GPUs. These get the device files in the order of the list. Slurm
// takes all other resources from slurm.conf, and spreads shares without a type evenly over the GPUs.
func buildGresConf(r *tagvalue.Reader, all []gres, source gpuSource) string {
	if source.detector != "" {
		return "AutoDetect=" + source.detector + "\n"
	}
	var b strings.Builder
	free := source.files.Numbers
	byKind := map[string][]int{}
	for _, g := range all {
		if !g.isGPU() || g.count == "0" {
			continue
		}
		count, err := strconv.Atoi(g.count)
		if err != nil || count > len(free) {
			r.Fail("Gres has %.80q, and there are not device files for that many GPUs; lower the number, "+
				"correct hardware.gpu_files, or set the tag slurm_autodetect", g.text)
			return ""
		}
		files := hardware.Files{Prefix: source.files.Prefix, Numbers: free[:count]}
		fmt.Fprintf(&b, "%s File=%s\n", g.record(), files)
		free, byKind[g.kind] = free[count:], append(byKind[g.kind], files.Numbers...)
	}
	for _, g := range all {
		if !g.isShared() || g.kind == "" {
			continue
		}
		if byKind[g.kind] == nil {
			r.Fail("Gres has %.80q, and no gpu of that type; give the GPUs that type, or leave it out", g.text)
		}
		files := hardware.Files{Prefix: source.files.Prefix, Numbers: byKind[g.kind]}
		fmt.Fprintf(&b, "%s Count=%s File=%s\n", g.record(), g.count, files)
	}
	return b.String()
}

// record returns the beginning of the resource's line in gres.conf.
func (g gres) record() string {
	if g.kind == "" {
		return "Name=" + g.name
	}
	return "Name=" + g.name + " Type=" + g.kind
}

// migProfile matches what nvidia-smi mig -lgip lists: the number of a profile, or a name such as 1g.10gb+me.
var migProfile = regexp.MustCompile(`^(\d+|(\d+c\.)?\d+g\.\d+gb([+-][a-z.]+)*)$`)

// MIGProfiles returns the argument of nvidia-smi mig -cgi for each GPU, or a single one for all GPUs. It is "" for a
// GPU that gets no instances. version is that of the overlays.
func MIGProfiles(tags map[string]string, version int) ([]string, tagvalue.Faults) {
	tag := tags["gpuMigProfiles"]
	if tag == "" {
		return nil, nil
	}
	r := tagvalue.Reader{Field: "tags.gpuMigProfiles", Version: version}
	var gpus []string
	for gpu := range strings.SplitSeq(tag, ":") {
		names := tagvalue.Words(gpu)
		for _, name := range names {
			if !migProfile.MatchString(name) {
				r.Fail("%.80q is no MIG profile; want numbers or names such as 9,9 or 3g.20gb:1g.5gb,1g.5gb", name)
			}
		}
		gpus = append(gpus, strings.Join(names, ","))
	}
	if plain := strings.Join(gpus, ":"); r.Faults == nil && strings.Trim(tag, " ") != plain {
		r.FailAtVersion1("%.80q has blanks or empty items; write %q", tag, plain)
	}
	return gpus, r.Faults
}
