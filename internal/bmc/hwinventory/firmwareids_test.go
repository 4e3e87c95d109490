package hwinventory

import (
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/fakes/bmctest"
	"github.com/samara-hpc/samara/test/fakes/personality"
	"github.com/samara-hpc/samara/test/fakes/redfish"
)

func TestFirmwareOfOpenBMCHasLastingNames(t *testing.T) {
	t.Parallel()
	for ids, want := range map[string]string{
		"Board_CPLD_4711 VR_CPU0_382": "Board_CPLD, VR_CPU0",
		"Board_CPLD_42":               "Board_CPLD",
		"Board_CPLD_7 VR_CPU0_382":    "Board_CPLD, VR_CPU0",
		"PSU_1_4711 PSU_2_3":          "PSU_1, PSU_2",
		"HGX_FW_FPGA_0 CX7_0":         "CX7_0, HGX_FW_FPGA_0",
		"NVMe_11 NVMe_12":             "NVMe_11, NVMe_12",
		"0a1b2c3d":                    "Host image",
		"12345678":                    "Host image",
	} {
		t.Run(ids, func(t *testing.T) {
			t.Parallel()
			r := bmctest.RunningServer(t, personality.OpenBMC)
			for id := range strings.FieldsSeq(ids) {
				entry := redfish.Object{"Name": "Software Inventory", "Description": "Host image", "Version": "1"}
				r.Add("/redfish/v1/UpdateService/FirmwareInventory", id, entry)
			}
			var names []string
			for _, p := range partsOf(readHardware(t, r, Everything), fleet.PartFirmware) {
				if p.Slot == p.Model {
					names = append(names, p.FirmwareName())
				}
			}
			if slices.Sort(names); strings.Join(names, ", ") != want {
				t.Errorf("got %q, want %s", names, want)
			}
		})
	}
}
