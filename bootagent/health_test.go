package bootagent

import (
	"context"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/suites/settings"
)

// writeTree writes files below a new directory, and returns it.
func writeTree(t *testing.T, files map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	for name, text := range files {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func TestMissingHardwareIsFound(t *testing.T) {
	const pci, net, block = "sys/bus/pci/devices/", "sys/class/net/", "sys/block/"
	m := readHardware(writeTree(t, map[string]string{
		"proc/cpuinfo":      "processor\t: 0\nmodel name\t: x\n\nprocessor\t: 1",
		"proc/meminfo":      "MemTotal:       527853640 kB\nMemFree: 1 kB",
		pci + "0/class":     "0x030000", // the BMC's
		pci + "0/vendor":    "0x1a03",
		pci + "1/class":     "0x030200",
		pci + "1/vendor":    "0x10de",
		pci + "2/class":     "0x030200",
		pci + "2/config":    "\xff\xff\xff\xff", // has fallen off the bus
		pci + "3/class":     "0x020000",
		net + "lo/carrier":  "1",
		net + "ib0/carrier": "1", net + "ib0/speed": "400000", net + "ib0/device/x": "",
		net + "ib1/carrier": "0", net + "ib1/device/x": "",
		net + "eth0/carrier": "1", net + "eth0/speed": "10000", net + "eth0/device/x": "",
		net + "eth1/carrier": "1", net + "eth1/speed": "10000", net + "eth1/device/physfn/x": "",
		block + "loop0/size":   "100",
		block + "nvme0n1/size": "7501476528", block + "nvme0n1/device/x": "",
		block + "sr0/size": "2097151", block + "sr0/device/x": "", block + "sr0/removable": "1",
	}))
	found := fleet.Hardware{CPUs: 2, MemoryGiB: 504, GPUs: 1, Ports: 1, PortGbit: 400, Disks: 1}
	found.GPUFiles = "/dev/nvidia0"
	if got := m.summary(); got != found {
		t.Fatalf("found %+v, want %+v", got, found)
	}
	if missing := m.missing(fleet.Hardware{CPUs: 2, MemoryGiB: 512, GPUs: 1, Ports: 2, Disks: 1}); missing != "" {
		t.Errorf("the machine misses %s of what it has", missing)
	}
	n := fleet.Node{Settings: fleet.Settings{Hardware: fleet.Hardware{CPUs: 4, MemoryGiB: 1024, GPUs: 8, Ports: 9, PortGbit: 100, Disks: 6}}}
	missing := m.missing(n.Hardware)
	const want = "2 CPUs instead of 4, 504 GiB of memory instead of 1024, 1 GPUs instead of 8, 1 network ports with a link of 100 Gbit/s instead of 9, 1 disks instead of 6"
	if missing != want {
		t.Fatalf("got %q, want %q", missing, want)
	}
	expected := func(part string) string {
		_, after, _ := strings.Cut(missing, part+" instead of ")
		return strings.TrimRight(strings.Fields(after)[0], ",")
	}
	settings.Observe(t, n, "hardware.cpus", expected("CPUs"))
	settings.Observe(t, n, "hardware.memory_gib", expected("GiB of memory"))
	settings.Observe(t, n, "hardware.gpus", expected("GPUs"))
	settings.Observe(t, n, "hardware.ports", expected("Gbit/s"))
	settings.Observe(t, n, "hardware.port_gbit", strconv.Itoa(100))
	settings.Observe(t, n, "hardware.disks", expected("disks"))
}

func TestAFailedCheckQuarantinesTheNode(t *testing.T) {
	n := fleet.Node{Name: "n1", Settings: fleet.Settings{Checks: map[string]string{"gpu": "echo GPU 3 is gone >&2; exit 4"}}}
	a := testAgent(quietLog(), t.TempDir())
	a.manifest.Node, a.machine.root = n.Name, writeTree(t, map[string]string{"proc/cpuinfo": "processor : 0"})
	got := a.checker.runChecks(t.Context(), n.HealthChecks())
	if !strings.Contains(got, "gpu") || !strings.Contains(got, "exit status 4: GPU 3 is gone") {
		t.Errorf("got %q", got)
	}
	n.Checks, n.CheckTimeout = map[string]string{"late": "sleep 60 & wait"}, "1s"
	began := time.Now()
	got = a.checker.runChecks(t.Context(), n.HealthChecks())
	_, after, _ := strings.Cut(got, "no result after ")
	timeout, _, _ := strings.Cut(after, ";")
	settings.Observe(t, n, "check_timeout", timeout)
	if took := time.Since(began); took > 30*time.Second {
		t.Errorf("a check that does not end took %s", took)
	}

	// The node is quarantined until the check is corrected.
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	a.manifest.Checks = fleet.HealthChecks{Commands: map[string]string{"mount": "false"}, Timeout: time.Minute}
	a.checker.healthyFile = filepath.Join(t.TempDir(), "samara", "healthy")
	done := make(chan error, 1)
	go func() { _, err := a.checker.checkHealth(ctx); done <- err }()
	for a.health.report().Failure == "" {
		<-a.timeline.Changed
	}
	if h := a.health.report(); !strings.Contains(h.Failure, "samara node set n1 --check mount=true") || h.Checks != a.manifest.Checks.ID() || h.Hardware.CPUs == 0 {
		t.Errorf("the node reports %+v", h)
	}
	if _, err := os.Stat(a.checker.healthyFile); err == nil {
		t.Error("services that take jobs start on a quarantined node")
	}
	a.checker.changed <- fleet.HealthChecks{Commands: map[string]string{"mount": "true"}, Timeout: time.Minute}
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(a.checker.healthyFile); err != nil || a.health.report().Failure != "" {
		t.Errorf("after the check was corrected: %v, %+v", err, a.health.report())
	}
}
