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
	commands := regexp.MustCompile(`ip (link delete dev [\w.]+|-4 address flush)`)
	for name, c := range map[string]struct {
		below                      []string
		address, image, file, want string
	}{
		"a bare port":              {nil, "10.1.0.11/24", ifupdownHooks, managerConfig, ""},
		"neither service":          {[]string{"eno1"}, "10.1.0.11/24", "/etc", "/etc/hosts", ""},
		"ifupdown":                 {[]string{"eno1"}, "10.1.0.11/24", ifupdownHooks, "/etc/hosts", "ip -4 address flush"},
		"ifupdown with IPv6":       {[]string{"eno1"}, "fd00::11/64", ifupdownHooks, "/etc/hosts", ""},
		"NetworkManager on a VLAN": {[]string{"eno1"}, "fd00::11/64", "/etc", managerConfig, "ip link delete dev v7"},
		"NetworkManager on a bond": {
			[]string{"eno1", "bond0"}, "10.1.0.11/24", "/etc", managerConfig,
			"ip link delete dev v7; ip link delete dev bond0",
		},
	} {
		boot := bootnet.Interface{Name: "v7", Below: c.below, Lease: bootnet.Lease{Prefix: netip.MustParsePrefix(c.address)}}
		root := tree(t, map[string]string{c.image + "/": ""})
		var found []string
		for _, f := range takeoverFiles(root, boot, fleet.NodeFiles{Files: []fleet.NodeFile{{Path: c.file}}}) {
			found = append(found, commands.FindAllString(string(f.Content), -1)...)
		}
		if got := strings.Join(found, "; "); got != c.want {
			t.Errorf("%s: got the commands %q, want %q", name, got, c.want)
		}
	}
}
