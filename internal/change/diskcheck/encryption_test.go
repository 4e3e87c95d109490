package diskcheck

import (
	"fmt"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestChangesOfEncryptionAreWarnedOf(t *testing.T) {
	const plain, on = "scratch=nvme ", "scratch=nvme encrypt_disks=true "
	const dump = "a crash dump can contain the keys"
	const data = "filesystems./dev/sda.format=ext4 filesystems./dev/sda.path=/data"
	for name, c := range map[string]struct{ before, after, warning string }{
		"switched on":             {plain, on, "older plain text stays on the disk"},
		"switched off":            {on, plain, "write to the disks in plain text"},
		"a kernel without it":     {plain, on, "lacks the modules dm-crypt of kernel 6.12"},
		"nothing to encrypt":      {"", "encrypt_disks=true", "encrypt_disks has no effect"},
		"another filesystem":      {on, on + data, "the filesystem at /data stays plain text"},
		"crashkernel comes":       {on, on + "kernel_args=crashkernel=256M", dump},
		"the overlay was there":   {plain + "system_overlays=samara.kdump", on + "system_overlays=samara.kdump", dump},
		"no memory is reserved":   {on, on + "kernel_args=crashkernel=no", ""},
		"dumps and no encryption": {plain, plain + "kernel_args=crashkernel=256M", ""},
		"as before":               {on + "kernel_args=crashkernel=1G", on + "kernel_args=crashkernel=1G rack=r1", ""},
	} {
		before := apply(t, newCluster(t), fleet.Put(node(t, "n1", c.before)))
		after := apply(t, before, fleet.Put(node(t, "n1", c.after)))
		change := Change{Before: before, After: after, Nodes: []string{"n1"}}
		warnings, err := machines(2).Check(t.Context(), change)
		got := strings.Join(warnings, "\n")
		if err != nil || (got == "") != (c.warning == "") || !strings.Contains(got, c.warning) {
			t.Errorf("%s: got %q, %v; want a warning with %q", name, got, err, c.warning)
		}
	}
}

func TestHeldNodeKeepsItsEncryption(t *testing.T) {
	state := apply(t, newCluster(t), fleet.Put(node(t, "n1", "scratch=nvme encrypt_disks=true")))
	state = apply(t, state, fleet.HoldNodes{Names: []string{"n1"}, Hold: true},
		fleet.Put(node(t, "n1", "scratch=nvme")))
	got := fmt.Sprint(machines(2).Forecasts(t.Context(), state, []string{"n1"})[0].Steps)
	if !strings.Contains(got, "encrypt it") {
		t.Errorf("got the steps %s, want those of the hold, which encrypt", got)
	}
}
