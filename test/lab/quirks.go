package lab

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"strings"
	"time"
)

// Quirks are the ways in which a machine differs from the lab's usual one, which has all that a boot could want.
// A machine with quirks is always emulated, and is no arm64 machine.
type Quirks struct {
	NoRandom bool      // it has neither virtio-rng nor RDRAND and RDSEED; its firmware must not be UEFI
	NoSerial bool      // it has no serial port, so its Console stays empty
	NoSMBIOS bool      // its SMBIOS table ends before the first entry
	Clock    time.Time // what its real-time clock shows when it is switched on; zero is the right time

	NUMANodes int // that share its Memory and its CPUs equally; 0 is 1
	DeadPorts int // network cards without a link, on the bus before the one that it boots by
}

// quirkArgs returns QEMU's arguments for the quirks of m. path returns the name of one of the machine's files.
func (m Machine) quirkArgs(path func(suffix string) string) (args []string, err error) {
	if m.NoRandom {
		args = append(args, "-cpu", cpuModel+",-rdrand,-rdseed") // the last -cpu counts
	} else {
		args = append(args, "-object", "rng-random,id=rng,filename=/dev/urandom", "-device", "virtio-rng-pci,rng=rng")
	}
	if !m.NoSerial {
		socket := "socket,id=serial,server=on,wait=off,logappend=on,path=" + path(".serial")
		args = append(args, "-chardev", socket+",logfile="+path(".console"), "-serial", "chardev:serial")
	}
	if m.NoSMBIOS {
		// QEMU always makes a table, but puts the entries of a file first. From SMBIOS 3 on, an entry of type 127 ends
		// the table. SeaBIOS would put its own entry of type 0 before it, unless QEMU has made one.
		const endOfTable = "\x7f\x04\xff\xfe\x00\x00"
		err = os.WriteFile(path(".smbios"), []byte(endOfTable), 0o600)
		args = append(args, "-machine", "smbios-entry-point-type=64", "-smbios", "file="+path(".smbios"),
			"-smbios", "type=0,vendor=none")
	}
	if !m.Clock.IsZero() {
		args = append(args, "-rtc", "base="+m.Clock.UTC().Format("2006-01-02T15:04:05"))
	}
	for node := range m.NUMANodes {
		mib, cpus := cmp.Or(m.Memory, defaultMemory)/m.NUMANodes, max(m.CPUs/m.NUMANodes, 1)
		args = append(args, "-object", fmt.Sprintf("memory-backend-ram,id=ram%d,size=%dM", node, mib),
			"-numa", fmt.Sprintf("node,memdev=ram%d,cpus=%d-%d", node, node*cpus, (node+1)*cpus-1))
	}
	if m.NUMANodes > 0 {
		args = append(args, "-smp", fmt.Sprintf("sockets=%d", m.NUMANodes))
	}
	for port := range m.DeadPorts {
		mac := m.MAC
		mac[3] = 0xd0 + byte(port)
		card := []string{cmp.Or(m.NIC, defaultNIC), "id=" + deadPort(port), "mac=" + mac.String(), "romfile="}
		args = append(args, "-device", strings.Join(card, ","))
	}
	if m.DeadPorts > 0 {
		args = append(args, "-S") // until unplug has run
	}
	return args, err
}

func deadPort(number int) string { return fmt.Sprintf("dead%d", number) }

// unplug takes the link from the dead ports of a machine, which only QEMU's monitor can do, and lets the machine run.
func (v *VM) unplug() error {
	ctx, cancel := context.WithTimeout(context.Background(), StallTimeout)
	defer cancel()
	m, err := v.Monitor(ctx)
	if err != nil {
		return err
	}
	defer m.Close() //nolint:errcheck // every command has been answered
	for port := range v.DeadPorts {
		if err := m.Execute(ctx, "set_link", map[string]any{"name": deadPort(port), "up": false}, nil); err != nil {
			return err
		}
	}
	return m.Execute(ctx, "cont", nil, nil)
}
