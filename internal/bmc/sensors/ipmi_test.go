package sensors

import (
	"testing"

	"github.com/bougou/go-ipmi/pkg/types"

	"github.com/samara-hpc/samara/test/fakes/ipmi"
)

// No record of a BMC may stop a controller.
func FuzzIPMIRecords(f *testing.F) {
	f.Add(ipmi.Model{}.Sensors()[0].Record(1))
	f.Add(ipmi.Events()[1].Record())
	f.Add(append([]byte{1, 0, 0xc1}, make([]byte, 13)...))
	f.Fuzz(func(t *testing.T, data []byte) {
		names := map[sensorID]string{}
		if full, _ := parseSDR(data, names); full != nil {
			kindOf(full)
		}
		if record, err := types.ParseSEL(data); err == nil && eventOf(record, names).Message == "" {
			t.Errorf("the event % x has no message", data)
		}
	})
}
