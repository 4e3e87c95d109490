package importplan

import (
	"fmt"
	"io/fs"
	"net/netip"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/importer/migrate"
	"github.com/samara-hpc/samara/internal/overlay"
)

func TestAPlanNamesTheFlawsOfImagesWithTheirOverlays(t *testing.T) {
	const unit, link = "etc/systemd/system/firewalld.service", "etc/systemd/system/a.target.wants/firewalld.service"
	for name, c := range map[string]struct{ inImage, excludes, inOverlay, want string }{
		"an overlay enables it": {"x", "", link, "node n1: overlay site: firewalld is enabled"},
		"an overlay masks it":   {link, "", unit, "node n2: image os: firewalld is enabled"},
		"all nodes have it":     {link, "", "x", "node n[1-2]: image os: firewalld is enabled"},
		"it is excluded":        {link, "/etc/systemd/system/*.wants", "x", ""},
	} {
		head := fleet.Controller{ID: "head", Address: netip.MustParseAddr("10.1.0.1"), Ports: fleet.DefaultPorts}
		state, err := fleet.Draft([]fleet.Controller{head}, fleet.Edit{})
		must(t, err)
		image := warewulfImage(t, "4.6", c.excludes, map[string]string{unit: "[Unit]", c.inImage: "x"})
		n1, n2 := fleet.Node{Name: "n1"}, fleet.Node{Name: "n2"}
		n1.Image.Name, n2.Image.Name, n1.SystemOverlays = "os", "os", []string{"site"}
		p := Plan{Images: []migrate.Image{image}, Edit: fleet.Put(n1, n2)}
		p.Target.State = state
		after := &overlay.Site{
			HostKeySeed: []byte("seed"),
			ImageFile:   func(fleet.ImageRef, string) ([]byte, error) { return nil, fs.ErrNotExist },
		}
		after.State, err = p.draft([]fleet.Overlay{{Name: "site", Files: []fleet.OverlayFile{{Path: "/" + c.inOverlay}}}})
		must(t, err)
		_, refused := p.CheckImages(t.Context())
		must(t, refused)
		_, err = p.CheckFlaws(after)
		must(t, err)
		got := fmt.Sprint(p.Findings)
		if !strings.Contains(got, c.want) || strings.Count(got, "firewalld is enabled") != min(1, len(c.want)) {
			t.Errorf("%s: got %s, want only %q", name, got, c.want)
		}
	}
}

func TestAPlanNamesWhatItsImagesMakeWrong(t *testing.T) {
	const zone, lacks = "usr/share/zoneinfo/Asia/Tokyo", "lacks the time zone Asia/Tokyo"
	for name, c := range map[string]struct {
		file, text, excludes, finding string
		want                          bool
	}{
		"a missing zone":   {"x", "", "", lacks, true},
		"an excluded zone": {zone, "TZif", "/usr/share/zoneinfo", lacks, true},
		"the zone":         {zone, "TZif", "", lacks, false},
		"a map of autofs":  {"etc/auto.home", "* nas:/home/&", "", "/etc/auto.home: nas: ", true},
		"a program":        {"etc/auto.net", "#!/bin/sh\necho nas:/home", "", "nas", false},
	} {
		head := fleet.Controller{ID: "head", Address: netip.MustParseAddr("10.1.0.1"), Ports: fleet.DefaultPorts}
		state, err := fleet.Draft([]fleet.Controller{head}, fleet.Edit{})
		must(t, err)
		n := fleet.Node{Name: "n1"}
		n.Image.Name, n.Tags = "os", map[string]string{"localtime": "Asia/Tokyo"}
		p := Plan{Target: Target{State: state}, Edit: fleet.Put(n)}
		p.AddImages([]migrate.Image{warewulfImage(t, "4.6", c.excludes, map[string]string{c.file: c.text})}, true)
		after := &overlay.Site{HostKeySeed: []byte("seed"), ImageFile: p.imageFile}
		after.State, err = p.draft(nil)
		must(t, err)
		_, err = p.CheckFlaws(after)
		must(t, err)
		must(t, p.CheckNames(t.Context(), after, nil))
		if got := fmt.Sprint(p.Findings); strings.Contains(got, c.finding) != c.want {
			t.Errorf("%s: got %s, want %q: %t", name, got, c.finding, c.want)
		}
	}
}
