package bootagent

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	hw "github.com/samara-hpc/samara/internal/config/hardware"
	"github.com/samara-hpc/samara/internal/disk/blockdev"
	"github.com/samara-hpc/samara/internal/lib/meminfo"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
	"github.com/samara-hpc/samara/internal/node/parts"
)

// A hardware is what the kernel found of this node's hardware.
type hardware struct {
	cpus      int
	sockets   int
	cores     int
	memoryMiB int // MemTotal, which lacks what the kernel keeps for itself, without what drivers have added
	gpus      int
	gpuFiles  string
	disks     int
	links     []int // speeds of the network ports that have a link, in Gbit/s; 0 if it is not known

	expanderMiB int // see driverMemory; a site may count it in the setting memory_gib
}

// readHardware reads /proc and /sys below root.
func readHardware(root string) hardware {
	gpus := parts.FindGPUs(root)
	h := hardware{
		sockets:  countCPUGroups(root, "core_siblings_list"),
		cores:    countCPUGroups(root, "thread_siblings_list"),
		gpus:     len(gpus),
		gpuFiles: gpuFiles(gpus),
		disks:    blockdev.Scanner{Sys: filepath.Join(root, "sys")}.Count(),
		links:    readLinks(root),
	}
	for line := range strings.Lines(sysfs.Text(root, "proc/cpuinfo")) {
		if strings.HasPrefix(line, "processor") {
			h.cpus++
		}
	}
	if ram, _ := meminfo.Parse(sysfs.Text(root, "proc/meminfo")); ram.Total > 0 { // Only the total is needed.
		added := readDriverMemory(root)
		h.memoryMiB, h.expanderMiB = int(ram.Total>>20)-added.all, added.expanders
	}
	return h
}

// countHardware returns the machine's hardware, and puts it into the node's reports.
func (a *agent) countHardware() hardware {
	found := readHardware(a.faults.machine.root)
	a.updateHealth(func(s *fleet.HealthReport) {
		s.Hardware, s.SoftReboot, s.LegacySystemd = found.summary(), hasSoftReboot("/"), a.hasLegacySystemd()
	})
	return found
}

// recountHardware counts the hardware of a running node and finds its disks and parts, if they may have changed.
func (a *agent) recountHardware(ctx context.Context) {
	stamp := deviceStamp(a.faults.machine.root)
	if a.parts.isDue(stamp) && !a.isFlashing() { // a device that is being updated must not be asked anything
		a.readParts(stamp)
	}
	if stamp != a.health.devices {
		a.health.devices = stamp
		a.countHardware()
		a.rescanDisks(ctx, false)
	}
}

// deviceTimeout is how long a node that has booted waits for drivers to find their devices.
const deviceTimeout = 15 * time.Second

// awaitDevices waits for devices that are still coming, and counts them. systemd ends the boot without waiting for
// udev to load drivers, and the driver of NVMe starts its controllers in the background.
func (a *agent) awaitDevices(ctx context.Context) {
	root := a.faults.machine.root
	if !devicesAreComing(root) {
		return
	}
	for began := time.Now(); time.Since(began) < deviceTimeout; {
		last := !devicesAreComing(root) // a controller that has just started still scans its namespaces
		if retry.Sleep(ctx, settleRetry) != nil || last {
			break
		}
	}
	a.countHardware()
}

func devicesAreComing(root string) bool {
	_, err := os.Stat(filepath.Join(root, "run/udev/queue"))
	return err == nil || blockdev.Scanner{Sys: filepath.Join(root, "sys")}.Probing()
}

// deviceStamp returns a text that changes when a device comes or goes, or a link does. It costs far less than a count.
func deviceStamp(root string) string {
	stamp := sysfs.Text(root, "sys/kernel/uevent_seqnum")
	ports, _ := os.ReadDir(filepath.Join(root, "sys/class/net"))
	for _, port := range ports {
		stamp += " " + sysfs.Text(root, "sys/class/net", port.Name(), "carrier_changes")
	}
	return stamp
}

// memoryGiB returns the memory rounded up.
func (h hardware) memoryGiB() int { return (h.memoryMiB + 1<<10 - 1) >> 10 }

// countCPUGroups returns the number of sockets or of cores: how many different lists of siblings the CPUs have.
func countCPUGroups(root, list string) int {
	groups := map[string]bool{}
	files, _ := filepath.Glob(filepath.Join(root, "sys/devices/system/cpu/cpu[0-9]*/topology", list))
	for _, file := range files {
		groups[sysfs.Text(file)] = true
	}
	return len(groups)
}

// gpuFiles returns the device files of GPUs, for hardware.gpu_files. A machine with several kinds, such as cards beside
// the graphics of its processor, gets those of NVIDIA, or else those of the kind that it has most of.
func gpuFiles(gpus []string) string {
	byVendor, most := map[int][]string{}, 0
	for _, gpu := range gpus {
		vendor := sysfs.Number(gpu, "vendor")
		if byVendor[vendor] = append(byVendor[vendor], gpu); len(byVendor[vendor]) > len(byVendor[most]) {
			most = vendor
		}
	}
	if len(gpus) == 0 {
		return ""
	}
	if n := len(byVendor[parts.VendorNVIDIA]); n > 0 { // these files appear only when a program first uses the driver
		return hw.NVIDIAFiles(n).String()
	}
	// The numbers can have gaps: the driver of an MI300 keeps seven more after each for its partitions.
	for _, kind := range [...]struct{ sysfs, dev string }{
		{"drm/renderD", "/dev/dri/renderD"},
		{"accel/accel", "/dev/accel/accel"},
	} {
		files := hw.Files{Prefix: kind.dev}
		for _, gpu := range byVendor[most] {
			prefix := filepath.Join(gpu, kind.sysfs)
			if found, _ := filepath.Glob(prefix + "[0-9]*"); len(found) > 0 {
				number, _ := strconv.Atoi(found[0][len(prefix):])
				files.Numbers = append(files.Numbers, number)
			}
		}
		if slices.Sort(files.Numbers); len(files.Numbers) == len(byVendor[most]) {
			return files.String()
		}
	}
	return hw.NoFiles
}

func readLinks(root string) []int {
	var links []int
	ports, _ := filepath.Glob(filepath.Join(root, "sys/class/net/*/device"))
	for _, device := range ports {
		port := filepath.Dir(device)
		if sysfs.Text(port, "carrier") == "1" && !parts.IsVirtualFunction(device) {
			links = append(links, max(0, sysfs.Number(port, "speed"))/1000)
		}
	}
	return links
}

// ports returns how many links have at least a speed.
func (h hardware) ports(gbit int) int {
	n := 0
	for _, speed := range h.links {
		if speed >= gbit {
			n++
		}
	}
	return n
}

// summary returns the machine with its fastest ports alone.
func (h hardware) summary() fleet.Hardware {
	fastest := 0
	for _, speed := range h.links {
		fastest = max(fastest, speed)
	}
	return fleet.Hardware{
		CPUs:      h.cpus,
		Sockets:   h.sockets,
		Cores:     h.cores,
		MemoryGiB: h.memoryGiB(),
		GPUs:      h.gpus,
		GPUFiles:  h.gpuFiles,
		Ports:     h.ports(fastest),
		PortGbit:  fastest,
		Disks:     h.disks,
	}
}

// missing returns what the machine lacks, or "".
func (h hardware) missing(want fleet.Hardware) string {
	ports := "network ports with a link"
	if want.PortGbit > 0 {
		ports += fmt.Sprintf(" of %d Gbit/s", want.PortGbit)
	}
	if h.memoryMiB+h.expanderMiB >= hw.LeastMemoryMiB(want.MemoryGiB) {
		want.MemoryGiB = 0
	}
	var missing []string
	for _, part := range []struct {
		name      string
		has, want int
	}{
		{"CPUs", h.cpus, want.CPUs},
		{"GiB of memory", h.memoryGiB(), want.MemoryGiB},
		{"GPUs", h.gpus, want.GPUs},
		{ports, h.ports(want.PortGbit), want.Ports},
		{"disks", h.disks, want.Disks},
	} {
		if part.has < part.want {
			missing = append(missing, fmt.Sprintf("%d %s instead of %d", part.has, part.name, part.want))
		}
	}
	return strings.Join(missing, ", ")
}

// readLimited reads a file of at most limit bytes.
func readLimited(name string, limit int64) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, limit+1))
	if err == nil && int64(len(text)) > limit {
		return nil, fmt.Errorf("%s: more than %d bytes", name, limit)
	}
	return text, err
}
