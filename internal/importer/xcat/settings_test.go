package xcat

import (
	"maps"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/importer/migrate"
)

func TestNodesKeepHowTheyBoot(t *testing.T) {
	const (
		site = "clustersite:\nmaster=10.0.0.9\ndisk:\nobjtype=osimage\nprovmethod=install\n" +
			"n1:\nip=10.0.0.1\ngroups=g\n"
		local      = "local_boot"
		named      = "Booted from their own disks:\n  node n1: "
		impossible = "Not possible with Samara:\n"
		installs   = "g:\nobjtype=group\nprovmethod=disk\n"
	)
	for name, c := range map[string]struct{ attributes, table, field, want, report string }{
		"install":                 {"provmethod=install\n", "", local, "true", named},
		"sysclone":                {"provmethod=sysclone\n", "", local, "true", named},
		"a stateful osimage":      {"provmethod=disk\n", "", local, "true", named},
		"the name of an osimage":  {"provmethod=rhels8-x86_64-install-compute\n", "", local, "true", named},
		"the osimage of a group":  {installs, "", local, "true", named},
		"stateless in that group": {"provmethod=ram\n" + installs, "", local, "", ""},
		"nodeset boot":            {"provmethod=ram\ncurrstate=boot\n", "", local, "true", named},
		"the table chain":         {"", "#node,currstate,currchain\nn1,boot,boot\n", local, "true", named},
		"nodeset netboot":         {"provmethod=ram\ncurrstate=netboot rhels8\n", "", local, "", ""},
		"setupntp":                {"postscripts=syslog,setupntp\n", "", "tags.ntp_servers", "10.0.0.9", "xCAT's server"},
		"setupntp for all nodes": {
			"", "#node,postscripts\nxcatdefaults,setupntp\n", "tags.ntp_servers", "10.0.0.9", "xCAT's server",
		},
		"an InfiniBand NIC":     {"installnic=ib0\n", "", "", "", "is InfiniBand"},
		"an InfiniBand address": {"mac=00:02:c9:03:00:00:00:01\n", "", "", "", "is InfiniBand"},
		"a mistyped MAC":        {"mac=ab:cd:ef:12:34:56\n", "", "interfaces.default.type", "", "node n1: mac: "},
		"POWER":                 {"arch=ppc64le\n", "", "", "", impossible},
		"iSCSI":                 {"currstate=iscsiboot\n", "", "", "", impossible},
		"statelite":             {"provmethod=statelite\nos=a\narch=x86_64\nprofile=b\n", "", "", "", impossible},
	} {
		t.Run(name, func(t *testing.T) {
			state, report := importTexts(t, newCluster(t), nil, site+c.attributes, c.table)
			n, err := state.Resolve("n1")
			if got := maps.Collect(n.Values())[c.field]; err != nil || got != c.want {
				t.Errorf("%s: got %q, %v, want %q", c.field, got, err, c.want)
			}
			if !strings.Contains(report, c.report) {
				t.Errorf("the report lacks %q:\n%s", c.report, report)
			}
		})
	}
}

func TestAnInstalledNodeThatWasGivenAnImageKeepsBootingIt(t *testing.T) {
	state, _ := importTexts(t, newCluster(t), nil, "n1:\nip=10.0.0.1\n")
	edited := migrate.Edited{{Kind: fleet.ObjectNode, Name: "n1"}: {"image": true}}
	state, report := importTexts(t, state, edited, "n1:\nip=10.0.0.1\nprovmethod=install\n")
	if n, _ := state.Resolve("n1"); n.BootsLocally() || !strings.Contains(report, "local_boot: xCAT has true") {
		t.Errorf("boots its own disk: %t; report:\n%s", n.BootsLocally(), report)
	}
}
