//go:build system

package userdb

import (
	"maps"
	"os"
	"os/exec"
	"testing"
)

func TestSystemdGivesTheNumbersThatWereForeseen(t *testing.T) {
	dir := t.TempDir()
	run := func(script string) {
		cmd := exec.Command("sh", "-ec", script)
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", script, err, out)
		}
	}
	run(`mkdir -p etc usr/lib/sysusers.d; echo ada:x:700:701::/:/bin/sh >etc/passwd; echo ada:x:701: >etc/group
		printf '%s\n' 'u a 500' 'u b 501' 'g b 502' 'u c 503:701' 'u d 504:ada' 'u e 700' 'u f 701' 'u g -' \
			>usr/lib/sysusers.d/all.conf`)
	r := rootOf(os.DirFS(dir))
	foreseen := map[string]numbers{}
	for _, database := range []string{"passwd", "group"} {
		foreseen[database] = r.Numbers(database, r.text("etc/"+database))
	}
	run(`systemd-sysusers --root="$PWD"`)
	for database, want := range foreseen {
		got := numbers{}
		got.addTable(r.text("etc/" + database))
		for name := range got {
			if want[name] == Unassigned && name >= "e" { // the earlier ones have free numbers
				got[name] = Unassigned
			}
		}
		if !maps.Equal(got, want) {
			t.Errorf("%s: systemd-sysusers has made %v, want %v", database, got, want)
		}
	}
}
