package replacement

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
)

// newState has n1 in maintenance since a time. It has a UUID, and a BMC with a password.
func newState(t *testing.T, since time.Time) (s fleet.State) {
	t.Helper()
	key := fleet.Secret(strings.Repeat("k", 32))
	cluster := fleet.Cluster{Name: "c", ID: "1", CA: key, CAKey: key, MeshKey: key, IDKey: key, Format: fleet.Format}
	cluster.Controllers = []fleet.Controller{
		{ID: "head", Address: netip.MustParseAddr("10.1.0.1"), Ports: fleet.DefaultPorts},
	}
	n := fleet.Node{Name: "n1", UUID: uuid}
	n.Interfaces = []fleet.Interface{{Name: "eth0", MAC: fleet.MAC{2, 1}}}
	n.BMC = fleet.BMC{Driver: fleet.BMCRedfish, Password: key}
	for i, c := range []fleet.Command{
		fleet.InitCluster{Cluster: cluster},
		fleet.Put(n),
		fleet.StartRollout{Rollout: fleet.Rollout{
			Purpose: fleet.PurposeMaintenanceStart, Name: "m", Stages: []fleet.Stage{fleet.StageDrain},
			Waves: [][]string{{"n1"}}, Timeout: time.Hour, Why: "mainboard",
		}},
	} {
		var err error
		if s, err = s.Apply(fleet.Entry{Command: c, At: since}, fleet.Revision(i+1)); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

const uuid = "00112233-4455-6677-8899-aabbccddeeff"

func TestPlanFindsWhatTheTechnicianLeavesOut(t *testing.T) {
	since, shown, typed := time.Unix(1e9, 0), strings.Repeat("ab", 32), strings.Repeat("CD:", 31)+"CD"
	asks := func(node, firmware string, after time.Duration) []fleet.UnknownMachine {
		return []fleet.UnknownMachine{
			{MAC: fleet.MAC{2, 9}, Node: node, UUID: uuid, Firmware: firmware, Last: since.Add(after)},
		}
	}
	board, dead := asks("n1", "UEFI", time.Minute), errors.New("no answer")
	const mac = "the MAC address 02:09:00:00:00:00 on eth0"
	for what, c := range map[string]struct {
		parts   NewParts
		unknown []fleet.UnknownMachine
		shown   string
		bmcErr  error
		want    string
	}{
		"both":              {unknown: board, shown: shown, want: mac + " and the BMC certificate " + shown + " [a new"},
		"a trusted BMC":     {unknown: board, want: mac + " [a new mainboard has another UUID"},
		"a BMC that is off": {unknown: board, bmcErr: dead, want: mac + " [the certificate of the BMC was not read"},
		"only the BMC":      {shown: shown, want: "the BMC certificate " + shown + " []"},
		"what is typed wins": {parts: NewParts{[]string{"02:08:00:00:00:00"}, typed}, unknown: board, shown: shown,
			want: "02:08:00:00:00:00 on eth0 and the BMC certificate cdcd"},
		"another node's machine": {unknown: asks("n2", "UEFI", time.Minute), want: "not found"},
		"a BMC at the port":      {unknown: asks("n1", "", time.Minute), want: "not found"},
		"before the maintenance": {unknown: asks("n1", "UEFI", -time.Minute), bmcErr: dead, want: "not found: the cert"},
	} {
		p := Planner{State: newState(t, since), Unknown: c.unknown}
		p.NewCertificate = func(bmc.Machine) (string, error) { return c.shown, c.bmcErr }
		r, warnings, err := p.Plan("n1", c.parts)
		if got := fmt.Sprintln(Describe(r), warnings, err); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %s, want %s", what, got, c.want)
		}
	}
}

func TestConfirmationKeepsThePassword(t *testing.T) {
	s := newState(t, time.Unix(1e9, 0))
	asked := fleet.Replacement{Certificate: strings.Repeat("ab", 32)}
	s, requestErr := s.Apply(fleet.Entry{Command: fleet.RequestReplacement{Node: "n1", Replacement: &asked}}, 4)
	edit, _, confirmErr := Confirm(s, "n1", 4)
	s, err := s.Apply(fleet.Entry{Command: edit}, 5)
	n, _ := s.Node("n1")
	if err := errors.Join(requestErr, confirmErr, err); err != nil || n.BMC.Certificate != asked.Certificate ||
		len(n.BMC.Password) == 0 {
		t.Errorf("got %+v, %v; want the new certificate and the password", n.BMC, err)
	}
}
