package netboot

import (
	"testing"

	"github.com/insomniacslk/dhcp/dhcpv4"

	"github.com/samara-hpc/samara/fleet"
)

func TestLeaseNamesTheControllersOnceTheyServeDNS(t *testing.T) {
	config := testConfig(t, newRecorder())
	state := config.State()
	cluster, _ := state.Cluster()
	settings := cluster.Settings()
	settings.DNS.Serve = new(true)
	state, err := state.Apply(fleet.Entry{Command: fleet.Put(settings)}, state.Revision()+1)
	if err != nil {
		t.Fatal(err)
	}
	config.State = func() fleet.State { return state }
	c := newClient(t, portOf(run(t, config).dhcpListener))
	c.send(relayed(dhcpv4.MessageTypeDiscover, nodeMAC, 0).ToBytes())
	if got := c.receive().DNS(); len(got) == 0 || got[0].String() != cluster.Controllers[0].Address.String() {
		t.Errorf("name servers %v, want the controller first", got)
	}
}
