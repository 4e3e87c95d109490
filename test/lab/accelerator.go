package lab

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// An Accelerator is how QEMU runs the instructions of guests on this host: KVM on the processor, or TCG by translating
// them, which is about ten times slower and works everywhere. A KVM that fails a guest is not used again.
type Accelerator struct {
	kvm atomic.Bool
	log Logf // logs that a machine was started again under TCG
}

// TCG returns the accelerator that works on every host.
func TCG() *Accelerator { return &Accelerator{} }

// String returns QEMU's name of the accelerator in use.
func (a *Accelerator) String() string {
	if a.kvm.Load() {
		return "kvm"
	}
	return "tcg"
}

// cpuModel has all features of the accelerator, except those that slow down an emulated kernel. With ERMS and FSRM it
// copies and clears memory by an instruction that TCG runs byte by byte, and LA57 adds a level to the page tables.
const cpuModel = "max,-erms,-fsrm,-la57"

// acceleratorArgs returns QEMU's arguments. A KVM that cannot be opened is replaced by QEMU itself.
func acceleratorArgs(kvm bool) []string {
	args := []string{"-cpu", cpuModel, "-accel", "tcg,thread=multi"}
	if kvm {
		args = append([]string{"-accel", "kvm"}, args...)
	}
	return args
}

// A probe is a guest that KVM has to run faster than TCG does. Its files are in dir.
type probe struct {
	name string
	args func(dir string, kvm bool) ([]string, error) // of QEMU
	done func(dir string, ended bool) bool            // whether it succeeded; ended is whether QEMU has exited
}

// probes returns a kernel, and each firmware with its network boot client until that sends its first packet.
func probes(kernel string) []probe {
	all := []probe{{
		name: "a Linux kernel",
		args: func(_ string, kvm bool) ([]string, error) {
			// Without a root the kernel panics, which is to end QEMU.
			return append(acceleratorArgs(kvm), "-m", "512", "-nodefaults", "-display", "none", "-no-reboot",
				"-kernel", kernel, "-append", "panic=-1"), nil
		},
		done: func(_ string, ended bool) bool { return ended },
	}}
	for _, f := range []Firmware{UEFIPXE, BIOS} {
		packets := func(dir string) string { return filepath.Join(dir, "packets") }
		all = append(all, probe{
			name: "the network boot client of " + string(f),
			args: func(dir string, kvm bool) ([]string, error) {
				m := Machine{Name: "probe", MAC: fleet.MAC{0x02, 0x77, 0, 0, 0, 0xff}, Firmware: f}
				return m.args(kvm, dir, "hubport,id=net,hubid=0", "-object", "filter-dump,id=dump,netdev=net,file="+packets(dir))
			},
			done: func(dir string, _ bool) bool {
				const header = 24 // of the file, before the first packet (pcap-savefile(5))
				info, err := os.Stat(packets(dir))
				return err == nil && info.Size() > header
			},
		})
	}
	return all
}

// ProbeAccelerator returns the accelerator that runs guests best on this host, and logs which. It also uses log later, if KVM
// fails a machine after all. /dev/kvm may exist and run a boot sector, and yet stop in firmware or take minutes for a kernel,
// as nested virtualization does. So KVM and TCG run the same guests at the same time, and KVM has to be faster. kernel is the
// file of a Linux kernel.
func ProbeAccelerator(ctx context.Context, kernel string, log Logf) (*Accelerator, error) {
	a := &Accelerator{log: log}
	if _, err := os.Stat("/dev/kvm"); err != nil {
		log("This host has no /dev/kvm: machines are emulated, and boot in a minute or two")
		return a, nil
	}
	for _, p := range probes(kernel) {
		faster, err := p.race(ctx)
		if err != nil {
			return nil, fmt.Errorf("probe KVM with %s: %w", p.name, err)
		}
		if !faster {
			log("KVM on this host fails to run %s, or is slower than emulation: machines are emulated, and boot in a minute or two", p.name)
			return a, nil
		}
	}
	log("KVM works on this host: machines use it")
	a.kvm.Store(true)
	return a, nil
}

// race runs the guest under KVM and TCG at once, and reports whether it came through under KVM first.
func (p probe) race(ctx context.Context) (kvm bool, err error) {
	dir, err := os.MkdirTemp("", "samara-probe-")
	if err != nil {
		return false, err
	}
	defer os.RemoveAll(dir)
	var guests []*Process
	for _, accelerator := range []string{"kvm", "tcg"} {
		dir := filepath.Join(dir, accelerator)
		if err := os.Mkdir(dir, 0o700); err != nil {
			return false, err
		}
		args, err := p.args(dir, accelerator == "kvm")
		if err != nil {
			return false, err
		}
		guest, err := StartProcess("QEMU under "+accelerator, filepath.Join(dir, "log"), exec.Command(qemu, args...))
		if err != nil {
			return false, err
		}
		defer guest.Kill()
		guests = append(guests, guest)
	}
	done := func(i int, accelerator string) bool {
		return p.done(filepath.Join(dir, accelerator), guests[i].Ended() != nil)
	}
	began := time.Now()
	err = poll(ctx, 20*time.Millisecond, func() (bool, error) {
		kvm = done(0, "kvm")
		if kvm || done(1, "tcg") || time.Since(began) > StallTimeout { // a KVM that takes so long is of no use
			return true, nil
		}
		return false, guests[1].Ended()
	})
	return kvm, err
}

// supervise starts a machine again under TCG if KVM cannot run it, and gives up KVM for all later ones. It returns when
// that has happened, or the machine is off.
func (v *VM) supervise(a *Accelerator, tcg func() (*exec.Cmd, error)) {
	ctx := context.Background()
	err := poll(ctx, time.Second, func() (bool, error) {
		if err := v.Ended(); err != nil {
			return false, err
		}
		m, err := v.Monitor(ctx)
		if err != nil {
			return false, nil // it is about to end
		}
		defer m.Close()
		status, _ := m.Status(ctx)
		return status == "internal-error", nil
	})
	if err != nil {
		return
	}
	cmd, err := tcg()
	if err != nil {
		return
	}
	a.kvm.Store(false)
	a.log("%s: KVM on this host cannot run this machine (%s says why): it starts again, emulated", v.Name, v.Log)
	v.replace(cmd)
}
