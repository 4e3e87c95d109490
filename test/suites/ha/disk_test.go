//go:build system

package ha

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/insomniacslk/dhcp/dhcpv4"
	"github.com/insomniacslk/dhcp/iana"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/raftstore"
	"github.com/samara-hpc/samara/test/lab"
)

// onDisk gives the controller a small disk of its own.
func (h *head) onDisk(t *testing.T, size int64) *lab.Disk {
	t.Helper()
	disk, err := h.site.network.AddDisk(h.Dir, size)
	if err != nil {
		t.Fatal(err)
	}
	h.Dir = filepath.Join(disk.Dir, "samara")
	return disk
}

func fill(t *testing.T, d *lab.Disk) {
	t.Helper()
	if err := d.Fill(); err != nil {
		t.Fatal(err)
	}
}

func free(t *testing.T, d *lab.Disk) {
	t.Helper()
	if err := d.Free(); err != nil {
		t.Fatal(err)
	}
}

// remount makes a disk read-only ("ro") or writable ("rw"), in every mount namespace, as the kernel does after an error.
func remount(t *testing.T, d *lab.Disk, flag string) {
	t.Helper()
	fd, err := unix.Fspick(unix.AT_FDCWD, d.Dir, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fd)
	if err := errors.Join(unix.FsconfigSetFlag(fd, flag), unix.FsconfigReconfigure(fd)); err != nil {
		t.Fatalf("remount,%s: %v", flag, err)
	}
}

// takesChanges waits until the controller accepts a change, without a restart.
func (h *head) takesChanges(t *testing.T, args ...string) {
	t.Helper()
	eventually(t, "a change at "+h.Host.ID, func() (bool, string) {
		s := h.run(t, args...)
		return s.status == 0, s.String()
	})
}

func TestFullDiskKeepsNobodyFromBooting(t *testing.T) {
	t.Parallel()
	s := newSite(t, "samara-ha-full")
	h := s.head(t, 1)
	disk := h.onDisk(t, 400<<20)
	h.init(t, "hall")
	h.serve(t)
	h.samara(t, "image", "import", s.smallDebian(t), "debian")
	machine := s.head(t, 9).Host
	h.samara(t, "node", "add", "n1", "--mac", machine.MAC, "--ip", machine.Address.String(), "--image", "debian")
	why := []string{"known nodes still boot", "the disk at " + disk.Dir + " is full: ", " of 400 MiB are free", "du -xah " + disk.Dir}
	stillServes := func(t *testing.T) {
		h.refused(t, 1, why, "node", "set", "n1", "--rack", "r1")
		h.refused(t, 1, why, "image", "import", filepath.Join(s.dir, "small.tar"), "debian")
		if out := h.samara(t, "status"); slices.ContainsFunc(why, func(w string) bool { return !strings.Contains(out, w) }) {
			t.Errorf("status: %s\nwant %q", out, why)
		}
		if got := h.nodes(t, "--consistency", "linearizable"); !slices.Equal(got, []string{"n1"}) {
			t.Errorf("nodes: %v", got)
		}
		boots(t, machine, h)
	}
	run(t, []stage{
		{"a full disk", func(t *testing.T) {
			fill(t, disk)
			stillServes(t)
		}},
		{"a start on a full disk", func(t *testing.T) {
			h.Process().Kill()
			<-h.Process().Done()
			h.start(t)
			stillServes(t)
		}},
		{"space again", func(t *testing.T) {
			out, err := h.Host.Output(t.Context(), "sh", "-c", "du -xah "+disk.Dir+" | sort -h | tail")
			if err != nil || !strings.Contains(out, "ballast") {
				t.Errorf("the command that the error names: %v, %s", err, out)
			}
			free(t, disk)
			h.takesChanges(t, "node", "set", "n1", "--rack", "r2")
			if out := h.samara(t, "status"); strings.Contains(out, "is full") {
				t.Errorf("status: %s", out)
			}
		}},
		{"a start on a disk that is mounted read-only", func(t *testing.T) {
			h.Process().Kill()
			<-h.Process().Done()
			remount(t, disk, "ro")
			h.start(t)
			h.refused(t, 1, []string{disk.Dir + " is mounted read-only", "mount -o remount,rw " + disk.Dir}, "node", "set", "n1", "--rack", "r1")
			boots(t, machine, h)
			remount(t, disk, "rw")
			h.takesChanges(t, "node", "set", "n1", "--rack", "r3")
		}},
		{"an import that would fill the disk", func(t *testing.T) {
			before := h.status(t).Disk.Free
			cmd := h.Command("image", "import", "-", "large")
			r, w := io.Pipe()
			defer r.Close()
			go func() { _ = w.CloseWithError(writeLargeTar(w, filepath.Join(s.dir, "small.tar"))) }()
			cmd.Stdin = r
			out, err := cmd.CombinedOutput()
			if err == nil || !strings.Contains(string(out), "stay in reserve") {
				t.Errorf("import: %v, %s", err, out)
			}
			eventually(t, "what was written to be removed", func() (bool, string) {
				left := h.status(t).Disk.Free
				return left > before-(8<<20), fmt.Sprintf("%d of %d bytes are free again", left, before)
			})
			h.samara(t, "node", "set", "n1", "--rack", "r3")
		}},
	})
}

func TestAnotherControllerLeadsWhileTheLeadersDiskIsFull(t *testing.T) {
	t.Parallel()
	s := newSite(t, "samara-ha-lead")
	disks := map[*head]*lab.Disk{}
	for i := range 3 {
		h := s.head(t, i+1)
		disks[h] = h.onDisk(t, 64<<20)
	}
	heads := s.form(t, 3)
	full, others := leaderOf(t, heads...)
	fill(t, disks[full])
	others[0].takesChanges(t, "node", "add", "a")
	full.samara(t, "node", "add", "b") // by way of the new leader
	eventually(t, "the others to report the problem", func() (bool, string) {
		out := others[1].samara(t, "controller", "list")
		named := strings.Contains(out, "controller "+full.Host.ID+" is suspended because")
		return named && strings.Contains(out, "is full"), out
	})
	eventually(t, "the one whose disk is full to name the new leader", func() (bool, string) {
		s := full.status(t)
		return s.Leader != full.Host.ID && s.Leader != "" && s.Quorum, fmt.Sprintf("%+v", s)
	})
	if out := full.samara(t, "node", "add", "c"); !strings.Contains(out, "node c") {
		t.Errorf("a change that it has passed on to the leader is reported as: %s", out)
	}
	free(t, disks[full])
	eventually(t, "it to take part again", func() (bool, string) {
		s := full.status(t)
		return s.Role != raftstore.RoleSuspended, s.Role
	})
	whole(t, heads...)
	if got := full.nodes(t); !slices.Equal(got, []string{"a", "b", "c"}) {
		t.Errorf("nodes once there is space: %v", got)
	}
}

// TestLaggingControllerForwardsMachines has iPXE ask a controller that has missed a change of its node.
func TestLaggingControllerForwardsMachines(t *testing.T) {
	t.Parallel()
	s := newSite(t, "samara-ha-lag")
	m, address := lab.Machine{Name: "m", MAC: fleet.MAC{0x02, 0x77, 0, 0, 0, 31}, Firmware: lab.BIOS}, lab.NodeAddress(11).String()
	byID := map[string]*head{}
	var all []fleet.Controller
	for i := range 3 {
		h := s.head(t, i+1)
		byID[h.Host.ID], all = h, append(all, fleet.Controller{ID: h.Host.ID})
	}
	order := fleet.RendezvousOrder(m.MAC, all) // in which they answer its DHCP
	lagging, other := byID[order[0].ID], byID[order[1].ID]
	disk := lagging.onDisk(t, 64<<20)
	s.form(t, 3)
	lagging.samara(t, "node", "add", "old", "--mac", m.MAC.String(), "--ip", address)
	fill(t, disk)
	eventually(t, "its replica to be suspended", func() (bool, string) {
		role := lagging.status(t).Role
		return role == raftstore.RoleSuspended, role
	})
	other.takesChanges(t, "node", "rename", "old", "new")
	eventually(t, "a heartbeat to tell it of the change", func() (bool, string) {
		script, err := other.Host.Output(t.Context(), "curl", "-sS", fmt.Sprintf("http://%s:%d/boot/%s", lagging.Host.Address, fleet.DefaultPorts.Boot, m.MAC))
		return strings.HasPrefix(script, "#!ipxe\nchain "), fmt.Sprint(script, err)
	})
	vm, err := s.network.Boot(m, lab.TCG(), s.dir)
	if err != nil {
		t.Fatal(err)
	}
	var screen string
	eventually(t, "the machine to show that it has no image", func() (bool, string) {
		screen = vm.Console.Tail(100)
		return strings.Contains(screen, " cannot boot"), screen
	})
	if strings.Contains(screen, "node old") {
		t.Errorf("the machine has run the script of the lagging controller:\n%s", screen)
	}
}

// writeLargeTar writes the files of a small tar, and one that has more than the disk and cannot be compressed.
func writeLargeTar(w io.Writer, small string) error {
	const size = 512 << 20
	out := tar.NewWriter(w)
	err := out.WriteHeader(&tar.Header{Name: "large", Mode: 0o644, Size: size})
	if err == nil {
		_, err = io.CopyN(out, rand.NewChaCha8([32]byte{}), size)
	}
	if err == nil {
		err = out.Flush() // no mark of the end
	}
	if err != nil {
		return err
	}
	f, err := os.Open(small)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = io.Copy(w, f)
	return err
}

// boots has a machine get an address, a loader, its script and its manifest from the controller.
func boots(t *testing.T, machine *lab.Host, h *head) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), lab.StallTimeout)
	defer cancel()
	lease, err := machine.RequestLease(ctx, dhcpv4.WithOption(dhcpv4.OptClassIdentifier("PXEClient:Arch:00000:UNDI:002001")),
		dhcpv4.WithOption(dhcpv4.OptClientArch(iana.INTEL_X86PC)))
	if err != nil {
		t.Fatal(err)
	}
	if got := lease.YourIPAddr.String(); got != machine.Address.String() {
		t.Errorf("the machine was given %s", got)
	}
	loader := strings.TrimRight(lease.BootFileName, "\x00")
	if out, err := machine.Output(ctx, "busybox", "tftp", "-g", "-l", "/dev/null", "-r", loader, h.Host.Address.String()); err != nil {
		t.Errorf("TFTP of %q: %v, %s", loader, err, out)
	}
	script, err := machine.Output(ctx, "busybox", "wget", "-q", "-O", "-", "http://"+h.Host.Address.String()+":7601/boot/"+machine.MAC)
	if err != nil {
		t.Fatalf("boot script: %v", err)
	}
	if answer, err := machine.Enroll(ctx, script, machine.MAC); err != nil || answer.Manifest.Node != "n1" {
		t.Errorf("manifest of %q, %v", answer.Manifest.Node, err)
	}
}
