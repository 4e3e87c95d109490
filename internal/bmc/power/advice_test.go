package power

import (
	"maps"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/fakes/bmctest"
	"github.com/samara-hpc/samara/test/fakes/personality"
	"github.com/samara-hpc/samara/test/fakes/redfish"
	"github.com/samara-hpc/samara/test/fakes/shell"
)

func TestAdviceHasTheIDOfASystemAsOneWord(t *testing.T) {
	const id = "1';touch$IFS'ran';'"
	personality.Each(t, func(t *testing.T, p personality.Name) {
		r := bmctest.NewRedfishServer(t, p)
		other, systems := addHost(r, ""), path.Dir(r.System)
		host := maps.Clone(r.Resources[other])
		host["EthernetInterfaces"] = r.Add(systems+"/"+id+"/EthernetInterfaces", "1",
			redfish.Object{"MACAddress": "00:00:5e:00:53:02"})
		r.Add(systems, id, host)
		m := bmctest.MachineOf(t, r)
		m.MACs, m.BMC.System = []fleet.MAC{{0, 0, 0x5e, 0, 0x53, 2}}, path.Base(other)
		got := do(t, m, Off).Error
		_, advice, _ := strings.Cut(got, "or: samara node set ")
		if want := []string{m.Node, "--bmc-system", id}; !slices.Equal(shell.Words(t, "sh", advice), want) {
			t.Errorf("got %s, want advice with the words %q", got, want)
		}
	})
}
