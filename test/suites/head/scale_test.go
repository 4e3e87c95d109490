//go:build system && long

package head

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/internal/change/rules"
)

// largestSite returns rules.MaxNodes nodes as YAML. Their MAC addresses and serial numbers do not compress.
func largestSite() []byte {
	b := []byte("networks:\n  big: {subnet: 10.64.0.0/15, dhcp: 'off'}\nnodeprofiles:\n  compute:\nnodes:\n")
	random := rand.New(rand.NewPCG(1, 2))
	for i := range rules.MaxNodes {
		b = fmt.Appendf(b, `  n%05[1]d:
    profiles: [compute]
    tags:
      serial: s%[2]x
    ipmi:
      ipaddr: 10.70.%[3]s
    network devices:
      default:
        hwaddr: "02:00:%[4]s"
        ipaddr: 10.64.%[3]s
      ib:
        type: infiniband
        ipaddr: 10.65.%[3]s
`, i, random.Uint64(), fmt.Sprintf("%d.%d", 1+i/250, 1+i%250),
			fmt.Sprintf("%02x:%02x:%02x:%02x", random.IntN(256), random.IntN(256), i>>8, i&255))
	}
	return b
}

func TestCommandsWorkAtTheLimitOfNodes(t *testing.T) {
	h := newHead(t)
	site, export := filepath.Join(h.dir, "site.yaml"), filepath.Join(h.dir, "export.yaml")
	if err := os.WriteFile(site, largestSite(), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct{ command, want string }{
		{"apply -f " + site, "added node n[00000-49999]"},
		{"export -o " + export, ""},
		{"plan -f " + export, "nothing to change"},
		{"hosts", "\tn49999-ib\n"},
		{"overlay render n00000 /etc/hosts", "\tn49999-ib\n"},
		{"node list", "n[00000-49999]"},
		{"inventory --nodes-of profile_compute", "n[00000-49999]"},
		{"node delete @all -y", "deleted node n[00000-49999]"},
	} {
		if got := h.samara(t, strings.Fields(step.command)...); !strings.Contains(got, step.want) {
			t.Fatalf("samara %s: got %.500q, want %q in it", step.command, got, step.want)
		}
	}
}
