package hardware

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/fleet/hostlist"
)

// NoFiles is the value of hardware.gpu_files for GPUs without device files.
const NoFiles = "none"

// MaxGPUs is how many device files Slurm takes for one node: see File in gres.conf(5).
const MaxGPUs = 1024

// Files are device files whose names differ only in the number at their end.
type Files struct {
	Prefix  string // such as /dev/nvidia
	Numbers []int
}

// NVIDIAFiles returns the files of n GPUs of NVIDIA, whose driver numbers them from 0.
func NVIDIAFiles(n int) Files {
	f := Files{Prefix: "/dev/nvidia"}
	for i := range n {
		f.Numbers = append(f.Numbers, i)
	}
	return f
}

var filesSyntax = regexp.MustCompile(`^(/dev/[\w/-]*[A-Za-z_/-])(\d+|\[[\d,-]+\])$`)

// ParseFiles reads a value of hardware.gpu_files.
func ParseFiles(text string) (Files, error) {
	if text == NoFiles {
		return Files{}, nil
	}
	invalid := fmt.Errorf("%.200q is no list of up to %d device files; want one such as /dev/nvidia[0-3] or "+
		"/dev/dri/renderD[128,136], or %s", text, MaxGPUs, NoFiles)
	m := filesSyntax.FindStringSubmatch(text)
	if m == nil {
		return Files{}, invalid
	}
	if count, _ := hostlist.Count("n" + m[2]); count > MaxGPUs*MaxGPUs { // names may be repeated
		return Files{}, invalid
	}
	names, err := hostlist.Expand("n" + m[2])
	if err != nil || len(names) > MaxGPUs {
		return Files{}, invalid
	}
	f := Files{Prefix: m[1]}
	for _, name := range names {
		number, err := strconv.Atoi(name[1:])
		if err != nil || strconv.Itoa(number) != name[1:] {
			return Files{}, invalid
		}
		f.Numbers = append(f.Numbers, number)
	}
	return f, nil
}

// String returns the files in the form that ParseFiles and gres.conf read, in the order of Numbers.
func (f Files) String() string {
	switch len(f.Numbers) {
	case 0:
		return NoFiles
	case 1:
		return f.Prefix + strconv.Itoa(f.Numbers[0])
	}
	var ranges []string
	for rest := f.Numbers; len(rest) > 0; {
		n := 1
		for n < len(rest) && rest[n] == rest[0]+n {
			n++
		}
		text := strconv.Itoa(rest[0])
		if n > 1 {
			text += "-" + strconv.Itoa(rest[n-1])
		}
		ranges, rest = append(ranges, text), rest[n:]
	}
	return f.Prefix + "[" + strings.Join(ranges, ",") + "]"
}
