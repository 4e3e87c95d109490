// Package layers holds the product's import table against its code.
package layers

import (
	"encoding/json"
	"errors"
	"io"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/samara-hpc/samara/"

// table says which packages of ours a package may import. Imports only go down: a part that needs one that it
// may not import declares an interface, which internal/controller fills.
var table = map[string][]string{
	"fleet":                {"fleet/hostlist"},
	"fleet/hostlist":       {},
	"fleet/selection":      {"fleet", "fleet/hostlist"},
	"raftstore":            {"fleet", "internal/retry"},
	"mesh":                 {"fleet"},
	"seeder":               {"fleet", "seeder/origin", "seeder/peerselect", "internal/piecesum", "internal/retry"},
	"seeder/origin":        {},
	"seeder/peerselect":    {},
	"initramfs":            {"fleet", "internal/kmod"},
	"internal/blob":        {"fleet", "internal/piecesum", "internal/retry"},
	"internal/identity":    {"fleet"},
	"internal/observe":     {"fleet", "internal/faults"},
	"internal/retry":       {},
	"internal/drift":       {"fleet"},
	"internal/reconcile":   {"fleet", "internal/drift", "internal/selinux", "internal/textdiff"},
	"internal/selinux":     {},
	"internal/textdiff":    {},
	"internal/overlaydiff": {"fleet", "internal/overlay", "internal/textdiff"},
	"internal/difference":  {"fleet", "fleet/hostlist", "internal/nodestate", "internal/overlaydiff"},
	"internal/spelling":    {},
	"internal/prerelease":  {"fleet", "internal/identity", "internal/rules"},
	"internal/config":      {"fleet", "fleet/hostlist", "internal/spelling", "internal/textfile"},
	"internal/warewulf": {"fleet", "fleet/hostlist", "internal/config", "internal/difference", "internal/spelling",
		"internal/migrate", "internal/overlay", "internal/textfile"},
	"internal/diskcheck":    {"fleet", "internal/diskplan", "internal/kmod"},
	"internal/inventory":    {"fleet", "internal/config", "internal/spelling", "fleet/hostlist"},
	"internal/netboot/dhcp": {"fleet", "internal/hostnames", "internal/switchport"},
	"internal/netboot/tftp": {"fleet"},
	"internal/loop":         {},
	"internal/rootfs":       {},
	"internal/chroot":       {"internal/loop", "internal/rootfs", "internal/squashfs"},
	"internal/links":        {"fleet", "internal/spelling"},
	"internal/overlay": withTyped("fleet", "internal/spelling", "internal/textdiff",
		"internal/chrony", "internal/hostnames"),
	"internal/overlaydir": {"fleet", "internal/config", "internal/rootfs", "internal/textfile"},
	"internal/rollout":    {"fleet", "fleet/hostlist", "internal/difference", "internal/nodestate", "internal/phrase"},
	"internal/power":      {"fleet", "internal/retry"},
	"internal/console":    {"fleet", "internal/power", "internal/retry"},
	"internal/oci":        {"internal/retry", "internal/rootfs"},
	"internal/image": {"fleet", "internal/blob", "internal/gpu", "internal/rootfs", "internal/selinux",
		"internal/secureboot", "internal/squashfs"},
	"internal/squashfs":  {"internal/rootfs"},
	"internal/pkgdb":     {},
	"internal/prune":     {"fleet"},
	"internal/imagediff": {"internal/pkgdb", "internal/rootfs", "internal/squashfs"},
	"internal/netboot": {"fleet", "initramfs", "internal/netboot/dhcp", "internal/netboot/ipxe", "internal/netboot/tftp",
		"internal/attestation", "internal/netboot/bootline", "internal/netboot/grub", "internal/secureboot",
		"internal/links", "internal/retry", "internal/switchport"},
	"internal/client": {"fleet", "internal/identity", "internal/piecesum", "internal/retry"},
	"internal/rules": withTyped("fleet", "fleet/hostlist", "internal/overlay", "internal/spelling",
		"internal/hostnames", "internal/netboot/grub"),
	"internal/api": {"fleet", "fleet/hostlist", "fleet/selection", "internal/client", "internal/identity",
		"internal/prune", "internal/overview", "internal/phrase", "internal/powerplan", "internal/session",
		"internal/hostgroups",
		"internal/diskcheck", "internal/hardware", "internal/nodestate", "internal/patch", "internal/squashfs",
		"internal/difference", "internal/overlaydiff", "internal/drift", "internal/events", "internal/piecesum",
		"internal/observe", "internal/overlay", "internal/power", "internal/retry", "internal/rollout", "internal/rules",
		"internal/notify", "internal/problem", "internal/wipe",
		"internal/attestation", "internal/netboot/grub", "internal/secureboot", "internal/tpm",
		"internal/hostnames", "internal/nameserver", "internal/switchport"},
	"bootagent/bootnet": {"fleet"},
	"bootagent/cmdline": {"fleet"},
	"bootagent/kmsg":    {},
	"bootagent/step":    {"fleet", "internal/retry"},
	"bootagent/stage1":  {"fleet", "bootagent/bootnet", "bootagent/cmdline", "bootagent/kmsg", "bootagent/step", "internal/retry"},
	"bootagent": {"fleet", "bootagent/bootnet", "bootagent/cmdline", "bootagent/kmsg", "bootagent/stage1",
		"internal/blockdev", "internal/diskplan", "internal/disksetup",
		"internal/download", "internal/faults", "internal/hardware",
		"bootagent/step", "seeder", "internal/client", "internal/drift", "internal/identity", "internal/loop",
		"internal/erase", "internal/imagecache", "internal/wipe",
		"internal/reconcile", "internal/retry", "internal/selinux", "internal/bmcsetup", "internal/tpm"},
	"internal/controller": {"fleet", "fleet/hostlist",
		"raftstore", "mesh", "seeder", "initramfs", "internal/blob", "internal/identity",
		"internal/overlaydir", "internal/drift", "internal/events", "internal/links", "seeder/origin",
		"internal/prerelease", "internal/replication", "internal/rules", "internal/tracker",
		"internal/diskcheck", "internal/squashfs", "internal/dashboard", "internal/session",
		"internal/observe", "internal/overlay", "internal/power", "internal/console", "internal/image",
		"internal/netboot", "internal/api", "internal/retry", "internal/rollout",
		"internal/nodestate", "internal/notify", "internal/problem", "internal/wipe",
		"internal/attestation", "internal/secureboot", "internal/tpm",
		"internal/hostnames", "internal/nameserver", "internal/probe", "internal/switchport"},
	"cmd/samara": {"fleet", "fleet/hostlist", "initramfs", "internal/api", "internal/chroot", "internal/config",
		"internal/imagediff", "internal/pkgdb", "internal/diskplan",
		"internal/dashboard", "internal/phrase", "internal/powerplan", "internal/rollout", "internal/session",
		"internal/hostgroups",
		"internal/hardware", "internal/kmod", "internal/squashfs",
		"internal/overlaydir", "internal/drift", "internal/difference", "internal/diskcheck", "internal/nodestate",
		"internal/client", "internal/events", "internal/spelling", "internal/textdiff",
		"internal/controller", "internal/identity", "internal/inventory", "internal/oci", "internal/overlay",
		"internal/power", "internal/retry", "internal/rootfs", "internal/warewulf",
		"internal/problem", "internal/wipe",
		"internal/chrony", "internal/migrate", "internal/publickeys", "internal/textfile",
		"internal/attestation", "internal/warewulfdiff", "internal/xcat"},
	"cmd/samara-agent": {"bootagent", "bootagent/kmsg", "bootagent/stage1"},
	"cmd/samara-init":  {"bootagent/kmsg", "bootagent/stage1"},
	"docs/examples":    {},

	"internal/netboot/bootline": {"fleet"},
	"internal/netboot/ipxe":     {"fleet", "internal/netboot/bootline"},
	"internal/netboot/grub":     {"fleet"},
	"internal/secureboot":       {"fleet", "internal/blob", "internal/kmod", "internal/squashfs"},
	"internal/tpm":              {"fleet"},
	"internal/attestation":      {"fleet", "internal/netboot/grub", "internal/tpm"},

	"internal/piecesum": {"fleet"},
	"internal/patch":    {"fleet", "fleet/selection", "internal/difference"},

	"internal/nodestate": {"fleet", "internal/wipe"},
	"internal/problem": {"fleet", "fleet/hostlist", "internal/events", "internal/identity", "internal/nodestate",
		"internal/overlay", "internal/rollout", "internal/rules", "internal/spelling", "internal/probe"},

	"internal/replication": {"fleet", "seeder", "internal/api", "internal/blob", "internal/piecesum", "internal/retry",
		"internal/problem"},
	"internal/tracker": {"fleet", "seeder", "seeder/peerselect", "internal/api", "internal/blob", "internal/nodestate"},

	"internal/download": {"fleet", "seeder", "internal/piecesum", "internal/retry"},

	"internal/imagecache": {"fleet", "internal/loop"},

	"internal/notify": {"fleet", "internal/events", "internal/identity", "internal/problem", "internal/retry"},
	"internal/events": {"fleet", "fleet/hostlist", "internal/overlay"},

	"internal/faults": {"fleet"},

	"internal/dashboard":  {},
	"internal/overview":   {"fleet", "fleet/hostlist", "internal/nodestate"},
	"internal/phrase":     {},
	"internal/powerplan":  {"fleet", "internal/nodestate", "internal/phrase", "internal/power"},
	"internal/session":    {"fleet", "internal/events"},
	"internal/hostgroups": {"fleet", "fleet/hostlist", "internal/nodestate"},

	"internal/erase": {"internal/gpt"},
	"internal/wipe":  {"fleet"},

	"internal/blockdev": {"fleet", "internal/faults", "internal/gpt"},

	"internal/gpt":      {"fleet"},
	"internal/diskplan": {"fleet", "internal/gpt"},
	"internal/disksetup": {"fleet", "internal/blockdev", "internal/diskplan", "internal/gpt",
		"internal/faults", "internal/reconcile", "internal/retry"},

	"internal/kmod": {},
	"internal/gpu":  {"fleet", "internal/kmod"},

	"internal/field":    {"fleet", "internal/spelling"},
	"internal/accounts": {"fleet", "internal/field"},
	"internal/clock":    {"internal/field", "internal/spelling", "fleet"},
	"internal/mig":      {"internal/field"},
	"internal/mounts":   {"fleet", "internal/field"},
	"internal/hardware": {"fleet", "fleet/hostlist"},
	"internal/slurm": {"fleet", "fleet/hostlist", "internal/field", "internal/hardware", "internal/mig",
		"internal/spelling"},

	"internal/bmcsetup":   {"fleet", "internal/retry"},
	"internal/chrony":     {"fleet"},
	"internal/hostnames":  {"fleet"},
	"internal/nameserver": {"fleet", "internal/hostnames", "internal/retry"},
	"internal/probe": {"fleet", "internal/clock", "internal/hostnames", "internal/links",
		"internal/retry"},
	"internal/switchport": {"fleet"},
	"internal/migrate":    {"fleet", "fleet/hostlist", "internal/difference", "internal/hostnames", "internal/overlay"},
	"internal/xcat":       {"fleet", "fleet/hostlist", "internal/migrate", "internal/textfile"},
	"internal/warewulfdiff": {"fleet", "fleet/hostlist", "internal/overlay", "internal/phrase",
		"internal/textdiff", "internal/warewulf"},
	"internal/textfile":   {},
	"internal/publickeys": {},
}

// withTyped adds the packages that parse the settings of shipped overlays.
func withTyped(packages ...string) []string {
	return append(packages,
		"internal/accounts", "internal/clock", "internal/field", "internal/mig", "internal/mounts", "internal/slurm",
		"internal/links")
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

func TestImportsGoDown(t *testing.T) {
	seen := map[string]bool{}
	for _, p := range list(t, "./...") {
		name := strings.TrimPrefix(p.ImportPath, module)
		if strings.HasPrefix(name, "test/") {
			continue // tests may import anything, and nothing imports them: see below
		}
		seen[name] = true
		allowed, known := table[name]
		if !known {
			t.Errorf("package %s is not in the table", name)
			continue
		}
		for _, i := range p.Imports {
			ours, is := strings.CutPrefix(i, module)
			if is && !slices.Contains(allowed, ours) {
				t.Errorf("%s imports %s, which the table does not allow", name, ours)
			}
		}
	}
	for name := range table {
		if !seen[name] {
			t.Errorf("the table names package %s, which does not exist", name)
		}
	}
}

func TestTheAgentIsSmall(t *testing.T) {
	for _, p := range list(t, "./cmd/samara-agent") {
		for _, dep := range p.Deps {
			for _, not := range agentMustNotHold {
				if dep == not || strings.HasPrefix(dep, not+"/") {
					t.Errorf("the agent's dependency tree holds %s", dep)
				}
			}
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
	for _, p := range list(t, "./fleet") {
		for _, i := range p.Imports {
			for _, not := range []string{"os", "net", "net/http", "sync", "sync/atomic", "context", "crypto/rand", "math/rand", "math/rand/v2", "log", "os/exec", "syscall"} {
				if i == not {
					t.Errorf("%s imports %s", p.ImportPath, not)
				}
			}
		}
	}
}
