package explain

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/diskcheck"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func TestOnlyTheImageOfANodeWithEncryptionIsCheckedForDMCrypt(t *testing.T) {
	source := diskcheck.Source{
		Inventory: func(string) (found fleet.DiskInventory, seen time.Time, ok bool) { return found, seen, false },
		Contents: func(context.Context, fleet.ImageVersion) (diskcheck.Contents, error) {
			return diskcheck.Contents{Modules: map[string]bool{"raid0": true, "xfs": true}}, nil
		},
	}
	for _, encrypt := range []bool{true, false} {
		n := fleet.Node{Name: "n1"}
		n.Image, n.Scratch, n.EncryptDisks = fleet.ImageRef{Name: "debian"}, "nvme", &encrypt
		n.KernelArgs = []string{"crashkernel=256M"}
		e := Explanation{Node: n.Name}
		e.addDisks(t.Context(), statetest.Cluster(t, fleet.EnableDisks{Enabled: true}, fleet.Put(n)), source)
		notes := strings.Join(e.Notes, "\n")
		for _, text := range []string{"lacks", "the modules dm-crypt of kernel 6.1", "a crash dump can contain"} {
			if strings.Contains(notes, text) != encrypt {
				t.Errorf("encrypt_disks %t: got the notes %q; want %q among them: %[1]t", encrypt, notes, text)
			}
		}
	}
}
