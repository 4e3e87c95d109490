//go:build system

package gpu

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestVersionsComeFromRPMsDatabase(t *testing.T) {
	dir := t.TempDir()
	const script = `for name in nvidia-fabric-manager nvidia-fabric-manager-devel; do
	printf 'Name: %s\nEpoch: 3\nVersion: %s\nRelease: 1\nSummary: s\nLicense: MIT\nBuildArch: noarch\n' $name $1 >spec
	printf '%%description\n%%files\n' >>spec
	rpmbuild --quiet -bb --define "_topdir $PWD" spec
	shift
done
rpm --dbpath "$PWD/db" --define '_db_backend sqlite' --install --justdb RPMS/noarch/*.rpm`
	install := exec.Command("sh", "-ec", script, "sh", other, version)
	install.Dir = dir
	if out, err := install.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s (apt-get install rpm)", err, out)
	}
	database, err := os.ReadFile(filepath.Join(dir, "db", "rpmdb.sqlite"))
	if err != nil {
		t.Fatal(err)
	}
	i := soundImage(t)
	i.write("usr/bin/nv-fabricmanager", "")
	i.write("var/lib/rpm/rpmdb.sqlite", string(database))
	if got, want := i.check(), "the fabric manager has "+other; !strings.Contains(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
