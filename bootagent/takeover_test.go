package bootagent

import (
	"net/netip"
	"regexp"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/bootagent/bootnet"
	"github.com/samara-hpc/samara/fleet"
)

func TestOnlyDevicesOfTheFirstStageAreHandedOver(t *testing.T) {
	const four, six, flush = "10.1.0.11/24", "fd00::11/64", "ip -4 address flush"
	commands := regexp.MustCompile(`ip link delete dev \w+|` + flush)
	manager := []fleet.NodeFile{{Path: managerConfig}}
	both := []fleet.NodeFile{{Path: managerConfig}, {Path: ifupdownConfig}}
	for name, c := range map[string]struct {
		below, address, imageDir string
		files                    []fleet.NodeFile
		want                     string
	}{
		"a bare port":        {"", four, ifupdownHooks, manager, ""},
		"neither service":    {"eno1", four, "/etc", nil, ""},
		"ifupdown":           {"eno1", four, ifupdownHooks, both, flush},
		"ifupdown with IPv6": {"eno1", six, ifupdownHooks, both, ""},
		"NetworkManager":     {"eno1", six, "/etc", manager, "ip link delete dev v7"},
		"with a bond":        {"eno1 bond0", four, "/etc", manager, "ip link delete dev v7; ip link delete dev bond0"},
	} {
		boot := bootnet.Interface{Name: "v7", Below: strings.Fields(c.below)}
		boot.Lease.Prefix = netip.MustParsePrefix(c.address)
		root := tree(t, map[string]string{c.imageDir + "/": ""})
		var found []string
		for _, f := range takeoverFiles(root, boot, fleet.NodeFiles{Files: c.files}) {
			found = append(found, commands.FindAllString(string(f.Content), -1)...)
		}
		if got := strings.Join(found, "; "); got != c.want {
			t.Errorf("%s: got the commands %q, want %q", name, got, c.want)
		}
	}
}
