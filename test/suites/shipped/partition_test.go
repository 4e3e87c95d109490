//go:build system

package shipped

import (
	"io/fs"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/overlay"
)

// No kernel of a test has InfiniBand, so the services only read the files.
func TestNetworkServicesReadInfiniBandPartitions(t *testing.T) {
	t.Parallel()
	for name, lines := range map[string][]string{
		"by its name, on a port that is no interface": {"io device=ib0.800a ip=10.3.0.11 mtu=65520"},
		"by its tags": {
			"ib device=ib0 ip=10.2.0.11 tags.hwaddr=" + fabricAddress,
			"io ip=10.3.0.11 mtu=65520 tags.parent_device=ib tags.pkey=0xa",
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := wired(t, lines...).machine(t, "n1")
			reading{
				networkManager: `interface-name=ib0\n(?s:.*)interface-name=ib0.800a\n(?s:.*)p-key=32778\nparent=ib0\n`,
				networkd:       `IPoIB=ib0.800a\n(?s:.*)Name=ib0.800a\nKind=ipoib(?s:.*)PartitionKey=0x800a\nMode=connected`,
				netplan:        `Name=ib0.800a\n(?s:.*)Address=10.3.0.11/24(?s:.*)Name=ib0\n`,
				ifupdown:       `auto ib0\nauto ib0.800a\n(?s:.*)echo 0x800a > /sys/class/net/ib0/create_child(?s:.*)800a/mode`,
				ifcfg:          `DEVICE=ib0\n(?s:.*)DEVICE=ib0.800a\n(?s:.*)PHYSDEV=ib0\nPKEY=yes\nPKEY_ID=0x800a`,
				wicked:         `name=ib0\ncontrol/mode=boot(?s:.*)child/device=ib0\nchild/pkey=0x800a\nchild/mode=connected`,
			}.check(m)

			// systemd-networkd sets out to create the partition on any device that has the port's name.
			const asks = `ip link add ib0 type veth peer name far0; export SYSTEMD_LOG_LEVEL=debug
				` + startNetworkd + defineAwait + `await "grep -q '^ib0: Requested stacked netdev .ib0.800a' /run/log.txt"`
			m.accepts(asks)
			m.accepts(`rm /etc/systemd/network/*samara*; /usr/libexec/netplan/generate; ` + asks)
			m.accepts(`for f in /etc/udev/rules.d/*.rules; do udevadm verify --resolve-names=never "$f"; done`)
		})
	}
}

func TestPartitionsAreRefusedForAnOldSystemd(t *testing.T) {
	t.Parallel()
	const (
		description = "/usr/share/pkgconfig/systemd.pc"
		enabled     = "/etc/systemd/system/multi-user.target.wants/"
		refusal     = "systemd-networkd 249 of the image debian cannot create the InfiniBand partition ib0.8002"
	)
	c := wired(t, "io device=ib0.8002 ip=10.3.0.11")
	state, err := c.state(fleet.OverlayVersion)
	if err != nil {
		t.Fatal(err)
	}
	for name, test := range map[string]struct {
		version string
		files   []string
		refused bool
	}{
		"systemd-networkd": {"249", []string{enabled + "systemd-networkd.service"}, true},
		"netplan":          {"249", []string{"/usr/sbin/netplan"}, true},
		"NetworkManager":   {"249", []string{"/usr/sbin/netplan", enabled + "NetworkManager.service"}, false},
		"another service":  {"249", nil, false},
		"a new one":        {"250", []string{enabled + "systemd-networkd.service"}, false},
	} {
		files := map[string]string{description: "Name: systemd\nVersion: " + test.version + "\n"}
		for _, path := range test.files {
			files[path] = "text"
		}
		r := overlay.NewRenderer()
		if _, err := c.render(r, state, "n1", func(path string) ([]byte, error) {
			if text, ok := files[path]; ok {
				return []byte(text), nil
			}
			return nil, fs.ErrNotExist
		}); err != nil {
			t.Fatalf("%s: the node gets no files: %v", name, err)
		}
		failures, err := r.Check("n1", nil)
		refused := len(failures) > 0 && failures[0].Level == overlay.Wrong && strings.Contains(failures[0].Reason, refusal)
		if err != nil || refused != test.refused || !refused && len(failures) > 0 {
			t.Errorf("%s: got %v, %v; want refused: %t", name, failures, err, test.refused)
		}
	}
}
