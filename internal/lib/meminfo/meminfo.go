// Package meminfo reads how much RAM this machine has, and describes the remedy if that is too little.
package meminfo

import (
	"errors"
	"fmt"
	"math"
	"os"
	"strings"

	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// Info is a part of proc_meminfo(5), in bytes.
type Info struct {
	Total     int64 // with the huge pages
	Available int64 // without them

	// HugePages is the pools of all sizes, which hugepages= on the kernel's command line fills before the first stage
	// starts. Neither a tmpfs nor an ordinary program can use them.
	HugePages int64
}

// Read returns the present values.
func Read() (Info, error) {
	text, err := os.ReadFile("/proc/meminfo")
	if err != nil {
		return Info{}, fmt.Errorf("read the size of the RAM: %w", err)
	}
	return Parse(string(text))
}

// Parse reads the text of /proc/meminfo. If a value is missing, it returns the others together with the error.
func Parse(text string) (Info, error) {
	values := map[string]int64{}
	for line := range strings.Lines(text) {
		var name string
		var kib int64
		if n, _ := fmt.Sscan(line, &name, &kib); n == 2 && kib >= 0 && kib < math.MaxInt64>>10 {
			values[name] = kib << 10
		}
	}
	available, known := values["MemAvailable:"] // which is 0 on a machine that is full
	info := Info{Total: values["MemTotal:"], Available: available, HugePages: values["Hugetlb:"]}
	if info.Total == 0 || !known {
		return info, errors.New("/proc/meminfo lacks MemTotal or MemAvailable")
	}
	return info, nil
}

// Shortage describes a machine that has too little RAM, and the remedy. It leaves out the available bytes, which
// differ, so that machines which are alike report the same failure.
func (i Info) Shortage() string {
	if i.HugePages == 0 {
		return fmt.Sprintf("this machine has %s: add RAM", phrase.BinarySize(i.Total))
	}
	return fmt.Sprintf("huge pages take %s of this machine's %s: lower hugepages= in the node's kernel arguments",
		phrase.BinarySize(i.HugePages), phrase.BinarySize(i.Total))
}
