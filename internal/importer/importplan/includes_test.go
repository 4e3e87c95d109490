package importplan

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/importer/migrate"
	"github.com/samara-hpc/samara/internal/importer/warewulf"
)

// templateFindings returns what an import notes about the only template of a site.
func templateFindings(t *testing.T, template string) []migrate.Finding {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	for name, text := range map[string]string{
		"etc/warewulf/warewulf.conf": "ipaddr6: 2001:db8::9",
		"etc/warewulf/nodes.conf":    "nodes: {n1: {system overlay: [site], network devices: {a: {device: eth0}}}}",

		"var/lib/warewulf/overlays/site/rootfs/x.ww": template,
	} {
		name = filepath.Join(dir, name)
		check(errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, []byte(text), 0o644)))
	}
	site, err := warewulf.Read(dir, "")
	check(err)
	head := fleet.Controller{ID: "head", Address: netip.MustParseAddr("10.1.0.1"), Ports: fleet.DefaultPorts}
	state, err := fleet.Draft([]fleet.Controller{head}, fleet.Edit{})
	check(err)
	edit, _ := site.Edit(state, nil)
	state, err = applyToDraft(state, edit)
	check(err)
	o, err := new(Plan).readSiteOverlay(site.Overlays[0])
	check(err)
	o.Change.Warewulf = new(site.Release())
	var p Plan
	p.traceTemplates(site, state, []Overlay{o})
	return p.Findings
}

func TestImportNamesTemplatesThatRenderDifferently(t *testing.T) {
	for template, want := range map[string]string{
		"#!/bin/sh\n{{ file `start` }}\n":  "text before the first call of file",
		"{{ .IpCIDR }}":                    ".IpCIDR is the address of a controller",
		"{{ .Ipaddr6 }}":                   ".Ipaddr6 is the address of a controller",
		`{{ eq .NetDevs.a.OnBoot "yes" }}`: "x.ww:1: booleans",
		"\n{{ .NetDevs | toJson }}":        "x.ww:2: JSON",
		"{{ toPrettyJson $.ThisNode }}":    "x.ww:1: JSON",
		"{{ .Ipxe }}":                      "x.ww:1: .Ipxe",
		"{{ .Comment }}":                   "x.ww:1: .Comment",
	} {
		if got := templateFindings(t, template); len(got) != 1 || !strings.Contains(fmt.Sprint(got), want) {
			t.Errorf("%q: got %v, want one finding with %q", template, got, want)
		}
	}
}

func TestImportDoesNotNameTemplatesThatRenderAlike(t *testing.T) {
	const template = `
{{ file "other" }}
{{ range .NetDevs }}{{ .IpCIDR }} {{ .Ipaddr6 }} {{ ternary "yes" "no" .OnBoot.Bool }}{{ end }}
{{ toJson .Tags }} {{ toJson .ThisNode.Tags }} {{ .Tftp.IpxeBinaries }}`
	if got := templateFindings(t, template); len(got) > 0 {
		t.Errorf("got %v, want no findings", got)
	}
}
