package bootagent

import (
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/bootagent/bootnet"
	"github.com/samara-hpc/samara/fleet"
)

func testManifest() fleet.Manifest {
	return fleet.Manifest{
		Node: "n001", Domain: "lab.example", Address: netip.MustParsePrefix("10.1.0.11/16"),
		DNS: []netip.Addr{netip.MustParseAddr("10.1.0.1")}, MachineID: strings.Repeat("0a", 16),
		AuthorizedKeys: []string{"ssh-ed25519 AAAA admin@head"},
		Controllers:    []fleet.Controller{{ID: "c1", Address: netip.MustParseAddr("10.1.0.1"), Ports: fleet.DefaultPorts}},
	}
}

// tree makes a directory out of names and texts; a text that begins with "->" is a symbolic link, a name that ends
// with "/" a directory.
func tree(t *testing.T, files map[string]string) string {
	t.Helper()
	root := t.TempDir()
	for name, text := range files {
		at := filepath.Join(root, name)
		if err := os.MkdirAll(filepath.Dir(at), 0o755); err != nil {
			t.Fatal(err)
		}
		var err error
		link, isLink := strings.CutPrefix(text, "->")
		switch {
		case strings.HasSuffix(name, "/"):
			err = os.MkdirAll(at, 0o755)
		case isLink:
			err = os.Symlink(link, at)
		default:
			err = os.WriteFile(at, []byte(text), 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return root
}

func TestNodeFilesWithoutDomain(t *testing.T) {
	m := testManifest()
	m.Domain, m.DNS = "", nil
	lease := bootnet.Lease{DNS: []netip.Addr{netip.MustParseAddr("10.9.0.1"), netip.MustParseAddr("10.9.0.2"), netip.MustParseAddr("10.9.0.3"), netip.MustParseAddr("10.9.0.4")}, Domain: "from.dhcp"}
	if got := string(resolvConf(m, lease)); got != "search from.dhcp\nnameserver 10.9.0.1\nnameserver 10.9.0.2\nnameserver 10.9.0.3\n" {
		t.Errorf("resolv.conf from the lease: %q", got)
	}
	lease.Domain = "evil\nnameserver 6.6.6.6"
	if got := string(resolvConf(m, lease)); strings.Contains(got, "6.6.6.6") {
		t.Errorf("a DHCP server wrote a line of its own: %q", got)
	}
}

func TestRootHome(t *testing.T) {
	for passwd, want := range map[string]string{
		"":                                  "/root",
		"root:x:0:0::/var/root:/bin/sh\n":   "/var/root",
		"root:x:0:0::relative:/bin/sh\n":    "/root",
		"root:x:0:0::/:/bin/sh\n":           "/root",
		"toor:x:0:0::/a:/b\nroot:x:0:0\n":   "/root",
		"nobody\nroot:x:0:0:r:/home/r:/x\n": "/home/r",
	} {
		if got := rootHome([]byte(passwd)); got != want {
			t.Errorf("rootHome(%q) = %q, want %q", passwd, got, want)
		}
	}
}
