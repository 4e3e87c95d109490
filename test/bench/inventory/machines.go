package main

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/bios"
	"github.com/samara-hpc/samara/internal/bmc/hwinventory"
	"github.com/samara-hpc/samara/internal/node/inventory"
)

// This file makes up a fleet. The sizes are those of public dumps of real BMCs.

const (
	models   = 5
	settings = 350 // of each BIOS
	copied   = 200 // how many of them a baseline takes; the others are about the boot

	everyone  = "compute" // the profile that all nodes use
	bmcSubnet = "10.65.0.0/16"
)

func nodeName(index int) string     { return fmt.Sprintf("n%05d", index) }
func modelProfile(model int) string { return fmt.Sprint("model", model) }

// site returns the edit that adds the nodes, and a profile for each model. The node with an index has the model
// index % models.
func site(nodes int) fleet.Edit {
	edit := fleet.Put(fleet.Network{Name: "large", Subnet: netip.MustParsePrefix("10.64.0.0/16"), DHCP: fleet.DHCPOff})
	edit.Puts = append(edit.Puts, fleet.Object{Profile: &fleet.Profile{Name: everyone}})
	for model := range models {
		edit.Puts = append(edit.Puts, fleet.Object{Profile: &fleet.Profile{Name: modelProfile(model)}})
	}
	for i := range nodes {
		high, low := byte(1+i/250), byte(1+i%250)
		n := &fleet.Node{Name: nodeName(i), Profiles: []string{everyone, modelProfile(i % models)}}
		n.Rack = fmt.Sprintf("r%03d", i/40)
		n.Interfaces = []fleet.Interface{
			{Name: "default", MAC: fleet.MAC{2, 1, 0, 0, high, low}, IP: netip.AddrFrom4([4]byte{10, 64, high, low})},
		}
		n.BMC = fleet.BMC{Address: netip.AddrFrom4([4]byte{10, 65, high, low}), Driver: fleet.BMCRedfish, User: "admin"}
		edit.Puts = append(edit.Puts, fleet.Object{Node: n})
	}
	return edit
}

// partsOf returns the 60 parts that the agent of a usual machine finds.
func partsOf(model int) []fleet.Part {
	parts := []fleet.Part{
		{Kind: fleet.PartSystem, Vendor: "Example Inc.", Model: fmt.Sprint("Example Server X", 100+model)},
		{Kind: fleet.PartBoard, Vendor: "Example Inc.", Model: fmt.Sprint("Mainboard B", 100+model)},
		{Kind: fleet.PartBIOS, Vendor: "Example Inc.", Firmware: "2.3.5"},
		{Kind: fleet.PartBMC, Firmware: "7.00.30.00"},
	}
	for _, some := range []struct {
		count int
		fleet.Part
	}{
		{2, fleet.Part{Kind: fleet.PartCPU, Model: "Example Processor 6354 @ 3.00GHz", Size: "32 cores, 64 threads"}},
		{32, fleet.Part{Kind: fleet.PartDIMM, Model: "EX64G72PDZ-4G8B1", Size: "64 GiB", Link: "4800 MT/s"}},
		{8, fleet.Part{Kind: fleet.PartGPU, Model: "Example Accelerator 80GB", Firmware: "96.00.74.00.01", Link: "x16"}},
		{6, fleet.Part{Kind: fleet.PartAdapter, Model: "Example Adapter 400G", Firmware: "28.37.1014", Link: "x16"}},
		{8, fleet.Part{Kind: fleet.PartDisk, Model: "Example NVMe SSD U.2", Firmware: "2.1.3", Size: "3.8 TB", Link: "x4"}},
	} {
		for i := range some.count {
			some.Slot, some.Vendor = fmt.Sprintf("%s.Slot.%d", some.Kind, i+1), "Example Technology"
			parts = append(parts, some.Part)
		}
	}
	return parts
}

// withFirmwareInventory returns the 100 parts that a BMC finds in a machine with some parts.
func withFirmwareInventory(parts []fleet.Part) []fleet.Part {
	for i := range 40 {
		slot, name := fmt.Sprint("Installed-", i), fmt.Sprint("Example Programmable Device ", i)
		parts = append(parts, fleet.Part{Kind: fleet.PartFirmware, Slot: slot, Model: name, Firmware: "1.0.5"})
	}
	return parts
}

// biosOf returns the settings of a usual machine, and their registry.
func biosOf(model int) (map[string]string, bios.Registry) {
	values, registry := map[string]string{}, bios.Registry{}
	for i := range settings {
		name := fmt.Sprintf("ProcessorOption%d_%03d", model, i)
		if i >= copied {
			name = fmt.Sprintf("PxeDev%d_%03dEnDis", model, i)
		}
		values[name] = "Enabled"
		registry[name] = bios.Attribute{Type: "Enumeration", Values: []string{"Enabled", "Disabled", "Auto"}}
	}
	return values, registry
}

// repair gives a random DIMM or disk another maker, or another part a random firmware.
func repair(parts []fleet.Part, random *rand.Rand) {
	switch p := &parts[2+random.IntN(len(parts)-2)]; p.Kind {
	case fleet.PartDIMM, fleet.PartDisk:
		maker := random.IntN(3)
		p.Vendor, p.Model = fmt.Sprint("Other Maker ", maker), fmt.Sprint("Spare Part ", maker)
	default:
		p.Firmware = fmt.Sprint("1.9.", random.IntN(3))
	}
}

// inventoryOf returns the readings of the nodes of site, as if each BMC had just been read. The first machine of each
// model is a usual one, and a tenth of the others were repaired. If distinct is set, each machine also has a part and
// a BIOS setting like no other.
func inventoryOf(nodes []fleet.Node, distinct bool) *inventory.Store {
	store := inventory.NewStore(func() fleet.State { return fleet.State{} }, time.Now)
	random := rand.New(rand.NewPCG(1, 2))
	for model := range models {
		usual, registry := biosOf(model)
		for i := model; i < len(nodes); i += models {
			n, parts, values := nodes[i], partsOf(model), usual
			if i >= models && random.IntN(10) == 0 {
				repair(parts, random)
			}
			if distinct {
				parts[len(parts)-1].Firmware = fmt.Sprint("2.1.", i)
				values = maps.Clone(usual)
				values["RackPosition"] = n.Name
			}
			for at := range parts {
				parts[at].Serial = fmt.Sprintf("%014X", random.Uint64()>>8)
			}
			store.RecordAgent(n.Name, fleet.Parts{ID: fmt.Sprintf("%016x", i), Parts: parts})
			request := inventory.NewRequest(n, store.Machine(n.Name), fleet.Boot{}, hwinventory.Everything)
			found := hwinventory.Hardware{Parts: withFirmwareInventory(parts), Settings: values, Registry: registry}
			store.RecordBMC(request, found, nil)
		}
	}
	return store
}
