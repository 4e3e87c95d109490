package machines

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/hwinventory"
	"github.com/samara-hpc/samara/internal/node/inventory"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func TestPendingSettingsGoUncheckedOnlyAfterAWarning(t *testing.T) {
	t.Parallel()
	n := fleet.Node{Name: "n1"} // Its BMC has no login, so each reading fails before it sends anything.
	n.BMC = fleet.BMC{Driver: fleet.BMCRedfish, Address: netip.MustParseAddr("10.9.0.111")}
	store := &fixedStore{state: statetest.Cluster(t, fleet.Put(n))}
	n, err := store.State().Resolve(n.Name)
	must(t, err)
	type readings = []hwinventory.Hardware
	const unknown = "it is not known whether"
	withheld := hwinventory.Hardware{UnreadSettings: true, Withheld: true}
	for name, c := range map[string]struct {
		before readings
		want   string // how the error begins
	}{
		"never read":             {nil, unknown},
		"withheld":               {readings{withheld}, ""},
		"failed":                 {readings{{UnreadSettings: true}}, unknown},
		"parts withheld":         {readings{{Withheld: true}}, unknown},
		"withheld, then shown":   {readings{withheld, {}}, unknown},
		"pending, then withheld": {readings{{Pending: map[string]string{"SMT": "Off"}}, withheld}, "its reboot would"},
	} {
		journal := observe.New(func(fleet.MAC) (string, bool) { return "", false }, time.Now)
		h := &Hardware{
			Inventory: inventory.NewStore(store.State, time.Now),
			Power:     NewPower(store.State, journal, nil, nil),
			Store:     store,
		}
		q := inventory.NewRequest(n, inventory.Machine{}, fleet.Boot{}, hwinventory.Everything)
		for _, found := range c.before {
			h.Inventory.RecordBMC(q, found, nil)
		}
		for range 2 { // A failed check must not make the next one pass.
			got := h.checkPending(t.Context(), n.Name).Error
			if !strings.HasPrefix(got, c.want) || (got == "") != (c.want == "") {
				t.Errorf("%s: got %q, want %q", name, got, c.want)
			}
		}
	}
}
