// Package layers checks which of the product's packages import which.
package layers

import (
	"encoding/json"
	"errors"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/samara-hpc/samara/"

// order lists the folders of the product. A package imports only packages of its own folder and of earlier ones. One
// that needs something from a later folder declares an interface or a function, which internal/controller supplies.
var order = []string{
	"internal/lib/jsonhash", // fleet uses it, so it is as pure as fleet
	"docs/examples", "fleet", "internal/lib", "internal/config", "internal/image",
	"initramfs", "mesh", "raftstore", "seeder",
	"internal/client", "internal/disk", "internal/overlay", "internal/boot", "internal/bmc", "internal/node",
	"internal/change", "internal/monitor", "internal/swarm", "bootagent",
	"internal/api", "internal/importer", "internal/controller", "cmd",
}

// onlyFor names the folders that may import a path, where the order would allow more.
var onlyFor = map[string][]string{
	module + "bootagent":     {"bootagent", "cmd"},
	module + "raftstore":     {"internal/controller"},
	module + "mesh":          {"internal/controller"},
	"github.com/spf13/cobra": {"cmd"},
}

// agentPackages are the packages of internal that the agent links. Each one costs every node RAM and time to boot.
var agentPackages = []string{
	"bmc/bmcsetup", "boot/tpm", "client", "config/hardware", "disk/blockdev", "disk/diskplan", "disk/disksetup",
	"disk/erase", "disk/gpt", "disk/imagecache", "disk/wipeorder", "image/engines", "image/kmod", "image/piecesum",
	"image/selinux", "image/softreboot", "image/userdb", "lib/atomicfile", "lib/fips", "lib/identity", "lib/jsonhash",
	"lib/loop", "lib/meminfo", "lib/mounttable", "lib/orderedset", "lib/patience", "lib/phrase", "lib/retry",
	"lib/rootpath", "lib/sysfs", "lib/textdiff", "node/faults", "node/hwfault", "node/nodelog", "node/parts",
	"node/reportloop",
	"config/encryption", "disk/dmcrypt",
	"overlay/drift", "overlay/reconcile", "swarm/delta", "swarm/download",
}

// agentMustNotHold are import paths that have no place in a node's RAM.
var agentMustNotHold = []string{"github.com/hashicorp/raft", "go.etcd.io/bbolt", "github.com/spf13/cobra", "go.yaml.in/yaml",
	"github.com/pin/tftp", "github.com/prometheus", module + "internal/api", module + "internal/controller", module + "raftstore"}

type pkg struct {
	ImportPath string
	Imports    []string
	Deps       []string
}

func list(t *testing.T, args ...string) []pkg {
	t.Helper()
	cmd := exec.Command("go", append([]string{"list", "-tags=noboltdb,nosqlite", "-json=ImportPath,Imports,Deps"}, args...)...)
	cmd.Dir = "../../.."
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v\n%s", err, stderr.String())
	}
	var pkgs []pkg
	dec := json.NewDecoder(strings.NewReader(string(out)))
	for {
		var p pkg
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			return pkgs
		} else if err != nil {
			t.Fatal(err)
		}
		pkgs = append(pkgs, p)
	}
}

func isBelow(path, folder string) bool { return path == folder || strings.HasPrefix(path, folder+"/") }

// position returns the index in order of the folder of an import path, or -1.
func position(path string) int {
	return slices.IndexFunc(order, func(folder string) bool { return isBelow(path, module+folder) })
}

func TestFoldersImportOnlyEarlierFolders(t *testing.T) {
	for _, p := range list(t, "./...") {
		if isBelow(p.ImportPath, module+"test") {
			continue // tests may import anything
		}
		own := position(p.ImportPath)
		if own < 0 {
			t.Errorf("%s is in no subject folder; the doc.go of each says what belongs there", p.ImportPath)
			continue
		}
		for _, path := range p.Imports {
			if position(path) > own || isBelow(path, module+"test") {
				t.Errorf("%s imports %s, which is in a later folder", p.ImportPath, path)
			}
			for restricted, folders := range onlyFor {
				if isBelow(path, restricted) && !slices.Contains(folders, order[own]) {
					t.Errorf("%s imports %s, which only %s may", p.ImportPath, path, folders)
				}
			}
		}
	}
}

func TestInternalHasFewFoldersAndEachSaysWhatBelongsThere(t *testing.T) {
	const internal, most = "../../../internal/", 16
	folders, err := os.ReadDir(internal)
	if err != nil || len(folders) > most {
		t.Errorf("internal has %d names, want at most %d: %v", len(folders), most, err)
	}
	for _, folder := range folders {
		if _, err := os.Stat(internal + folder.Name() + "/doc.go"); err != nil {
			t.Error(err)
		}
	}
}

func TestTheAgentIsSmall(t *testing.T) {
	for _, p := range list(t, "./cmd/samara-agent") {
		for _, dep := range p.Deps {
			if name, ok := strings.CutPrefix(dep, module+"internal/"); ok && !slices.Contains(agentPackages, name) {
				t.Errorf("the agent links %s, which is not among agentPackages", dep)
			}
			for _, not := range agentMustNotHold {
				if isBelow(dep, not) {
					t.Errorf("the agent's dependency tree holds %s", dep)
				}
			}
		}
	}
}

func TestTheAgentAsItIsBuiltServesNoProfiles(t *testing.T) {
	dir := t.TempDir()
	join := exec.Command("sh", "-ec", `cat go.mod cmd/samara-agent/stubs/replace.mod >"$0/go.mod"; cp go.sum "$0"`, dir)
	join.Dir = "../../.."
	if out, err := join.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if slices.Contains(list(t, "-modfile="+dir+"/go.mod", "./cmd/samara-agent")[0].Deps, "net/http/pprof") {
		t.Error("the agent links net/http/pprof")
	}
}

func TestNoPackageRegistersDebugHandlers(t *testing.T) {
	for _, p := range list(t, "./cmd/...", "./internal/...") {
		if slices.Contains(p.Imports, "net/http/pprof") || slices.Contains(p.Imports, "expvar") {
			t.Errorf("%s imports a package that registers handlers on http.DefaultServeMux", p.ImportPath)
		}
	}
}

func TestTheFirstStageIsSmall(t *testing.T) {
	for _, dep := range list(t, "./cmd/samara-init")[0].Deps {
		if dep == "crypto/tls" || dep == "net/http" {
			t.Errorf("the first stage depends on %s", dep)
		}
	}
}

// TestFleetIsPure holds the state to no I/O, clock, randomness, goroutine or logger.
func TestFleetIsPure(t *testing.T) {
	for _, p := range list(t, "./fleet", "./internal/lib/jsonhash") {
		for _, i := range p.Imports {
			for _, not := range []string{"os", "net", "net/http", "sync", "sync/atomic", "context", "crypto/rand", "math/rand", "math/rand/v2", "log", "os/exec", "syscall"} {
				if i == not {
					t.Errorf("%s imports %s", p.ImportPath, not)
				}
			}
		}
	}
}
