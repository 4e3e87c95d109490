package slurm

import (
	"regexp"
	"strings"

	"github.com/samara-hpc/samara/internal/config/tagvalue"
)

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
