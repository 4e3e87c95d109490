//go:build system && long

package ha

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const largestSite = `networks:
  big: {subnet: 10.64.0.0/15, dhcp: 'off'}
nodes:
  n[00000-49999]:
    image: debian
    ipmi: {ipaddr: 10.70.0.1, netmask: 255.255.0.0}
    network devices:
      default: {ipaddr: 10.64.0.1, device: eno1}
      ib: {ipaddr: 10.65.0.1, device: ib0, type: infiniband}
`

// Each command has the default timeout, which it may exceed only while it makes progress.
func TestAFollowerTakesChangesOfTheLargestCluster(t *testing.T) {
	s := newSite(t, "large")
	heads := s.form(t, 3)
	heads[0].samara(t, "image", "import", s.smallDebian(t), "debian")
	file := filepath.Join(s.dir, "site.yaml")
	must(t, os.WriteFile(file, []byte(largestSite), 0o600))
	for _, step := range []struct{ command, want string }{
		{"apply -f " + file, "added node n[00000-49999]"},
		{"node set @all --tagadd owner=physics --yes", "set node n[00000-49999]"},
		{"rollout start --reboot @all --dry-run", "wave"},
		{"node list --fields tags.owner", "physics"},
	} {
		_, followers := leaderOf(t, heads...)
		got, err := followers[0].Run(t.Context(), strings.Fields(step.command)...)
		if err != nil || !strings.Contains(got, step.want) {
			t.Fatalf("samara %s: got %.500q and %v, want %q", step.command, got, err, step.want)
		}
	}
}
