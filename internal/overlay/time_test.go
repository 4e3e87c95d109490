package overlay

import (
	"crypto/sha256"
	"net/netip"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func controllerTime(on bool) fleet.Edit {
	return fleet.Put(fleet.ClusterSettings{Services: fleet.Services{ControllerTime: &on}})
}

// One renderer serves all steps, so that a result that it keeps for too long shows.
func TestNodesTakeTheirTimeFromControllers(t *testing.T) {
	r, s := NewRenderer(), after(t, newSite(t, nil), fleet.SetOverlayVersion{Version: fleet.OverlayVersion})
	want := func(node, servers string) {
		t.Helper()
		r.SetSite(s)
		all, err := r.Render(node, fleet.ImageRef{})
		if err != nil {
			t.Fatal(err)
		}
		got := ""
		for _, f := range all.Files {
			if f.Path == timesyncdConfig {
				got = strings.TrimSpace(strings.TrimPrefix(string(f.Content), "[Time]\nNTP="))
			}
		}
		if got != servers {
			t.Errorf("%s has the servers %q, want %q", node, got, servers)
		}
	}
	lab := fleet.Network{Name: "lab", Subnet: netip.MustParsePrefix("10.200.0.0/24"), DHCP: fleet.DHCPFull}
	s = after(t, s, fleet.Put(lab))
	s = withNode(t, s, "n2", func(n *fleet.Node) { n.Tags = map[string]string{"ntp_server": "ntp.example"} })
	s = withNode(t, s, "n4", func(n *fleet.Node) {
		n.Interfaces = []fleet.Interface{{Name: "default", IP: netip.MustParseAddr("10.200.0.14")}}
	})
	s.Addresses = map[string]fleet.Addresses{"c1": {"lab": netip.MustParseAddr("10.200.0.1")}}
	want("n1", "")
	s = after(t, s, controllerTime(true))
	want("n1", "10.1.0.1")
	want("n2", "ntp.example")
	want("n4", "10.200.0.1")
	s = after(t, s, controllerTime(false))
	want("n1", "")
}

func TestNodesThatMissControllerTimeAreNamed(t *testing.T) {
	const chrony, timesyncd = "/etc/chrony.conf", "/lib/systemd/system/systemd-timesyncd.service"
	const newest = fleet.OverlayVersion
	for name, c := range map[string]struct {
		version           int
		image, overlay    string // a file of the image; an item of the node's list
		file, content     string // of the overlay site
		ownServer, reason string
	}{
		"chrony":             {version: newest, image: chrony},
		"timesyncd":          {version: newest, image: timesyncd, overlay: "~chrony"},
		"neither":            {version: newest, reason: "the image debian has neither chrony nor systemd-timesyncd"},
		"servers of its own": {version: newest, ownServer: "ntp.example"},
		"switched off":       {version: newest, image: chrony, overlay: "~chrony", reason: "remove ~chrony"},
		"old overlays":       {version: 1, image: chrony, reason: "samara overlay upgrade"},
		"a file of the site": {
			version: newest, image: chrony, overlay: "site",
			file: chrony, content: "# server 10.1.0.1\nserver 10.1.0.10\n",
			reason: "of overlay site names no controller",
		},
		"one that names a controller": {
			version: newest, image: chrony, overlay: "site", file: chrony, content: "server c1.example iburst\n",
		},
		"a template of the site": {
			version: newest, image: chrony, overlay: "site",
			file: chrony + ".ww", content: "{{ range .TimeServers }}server {{ . }}{{ end }}",
		},
	} {
		n := fleet.Node{Name: "n1"}
		n.RuntimeOverlays = strings.Fields(c.overlay)
		if c.ownServer != "" {
			n.Tags = map[string]string{"ntp_server": c.ownServer}
		}
		r := typedRenderer(t, c.version, map[string]string{c.image: "x"}, n)
		s := after(t, r.site, controllerTime(true))
		if c.file != "" {
			f := fleet.OverlayFile{Path: c.file, Size: int64(len(c.content)), Digest: sha256.Sum256([]byte(c.content))}
			edit := fleet.Put(fleet.Overlay{Name: "site", Files: []fleet.OverlayFile{f}})
			edit.Holders = []string{"c1"}
			s = after(t, s, edit)
			s.Content = func(fleet.Digest) ([]byte, error) { return []byte(c.content), nil }
		}
		r.SetSite(s)
		failures, err := r.Check("n1", nil)
		named := len(failures) == 1 && failures[0].Level == NotApplied && strings.Contains(failures[0].Reason, c.reason)
		if err != nil || named != (c.reason != "") || c.reason == "" && failures != nil {
			t.Errorf("%s: got %v, %v; want %q", name, failures, err, c.reason)
		}
	}
}
