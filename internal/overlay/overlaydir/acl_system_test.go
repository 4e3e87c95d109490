//go:build system

package overlaydir

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestImportGivesAGroupNothingOfAnACL(t *testing.T) {
	dir := t.TempDir()
	cmd := exec.Command("sh", "-ec", `mkdir tree; install -m 600 /dev/null tree/key; setfacl -m u:1:rw tree/key
		ln -s key tree/linked.ww; ln -s tree/key link`)
	if cmd.Dir = dir; cmd.Run() != nil {
		t.Fatal("cannot set an ACL; test/prepare test installs setfacl")
	}
	whole, err := Scan(dir+"/tree", Filter{})
	must(t, err)
	single, err := ReadFile(dir+"/link", "/key")
	must(t, err)
	for _, tree := range []*Tree{whole, single} {
		for _, o := range []Options{{}, {Modes: true}} {
			files, warnings := tree.Import(fleet.Overlay{Name: "site"}, o)
			for _, f := range files {
				if f.Mode != 0o600 {
					t.Errorf("%+v: %s has the mode %s, want 0600", o, f.Path, f.Mode)
				}
			}
			if want := "by the mode alone: /key"; !strings.Contains(strings.Join(warnings, "\n"), want) {
				t.Errorf("%+v: got the warnings %q, want %q", o, warnings, want)
			}
		}
	}
}
