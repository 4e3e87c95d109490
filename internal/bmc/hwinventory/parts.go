package hwinventory

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/redfish"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

func known(text string) string { return phrase.HardwareText(text, fleet.MaxPartText) }

// partOf returns what all kinds of parts have.
func partOf(c redfish.Component, kind fleet.PartKind, slot string) fleet.Part {
	return fleet.Part{
		Kind:     kind,
		Slot:     cmp.Or(known(slot), c.ID()),
		Vendor:   c.Manufacturer,
		Model:    c.Model,
		Serial:   c.SerialNumber,
		Firmware: cmp.Or(c.FirmwareVersion, c.FirmwarePackageVersion, c.Revision),
		Link:     cmp.Or(c.PCIeInterface.Width(), c.SystemInterface.PCIe.Width()),
	}
}

// A partsWalk collects the parts of a machine.
type partsWalk struct {
	bmc    *redfish.Session
	parts  []fleet.Part
	unread []fleet.PartKind
	failed error // the first one
	off    bool
}

// removableKinds are the kinds of parts that a BMC learns of from the running machine.
func removableKinds() []fleet.PartKind {
	return []fleet.PartKind{
		fleet.PartCPU, fleet.PartDIMM, fleet.PartGPU, fleet.PartAdapter, fleet.PartDisk, fleet.PartFirmware,
	}
}

var (
	errInPOST = errors.New("the machine is starting, so its parts are not all known yet")
	errNoneOf = errors.New("it lists no processors or no memory now; most BMCs learn them when the machine boots")
)

func readParts(ctx context.Context, r *redfish.Session) *partsWalk {
	w := &partsWalk{bmc: r}
	var chassis, manager redfish.Component
	if own := r.System.Links.Chassis; len(own) > 0 {
		err := redfish.UnlessAbsent(r.Get(ctx, own[0].Path, &chassis))
		w.check(err, fleet.PartSystem, fleet.PartBoard, fleet.PartGPU, fleet.PartAdapter)
	}
	if own := r.System.Links.ManagedBy; len(own) > 0 {
		w.check(redfish.UnlessAbsent(r.Get(ctx, own[0].Path, &manager)), fleet.PartBMC, fleet.PartFirmware)
	}
	w.addMachine(chassis, manager)
	w.readFirmware(ctx, manager)
	w.readProcessors(ctx, chassis)
	w.readMemory(ctx)
	w.readAdapters(ctx, chassis)
	w.readStorage(ctx)

	before := r.System
	after, err := r.ReadSystem(ctx, before.Link)
	if err != nil { // What was read until then still counts.
		after = before
	}
	if before.IsInPOST() || after.IsInPOST() || before.IsOff() != after.IsOff() {
		w.check(errInPOST, removableKinds()...)
	}
	w.off = before.IsOff()
	for _, kind := range append(removableKinds(), fleet.PartBIOS) {
		if w.off && !w.has(kind) {
			w.unread = append(w.unread, kind)
		}
	}
	return w
}

// check marks kinds as unread, unless err is nil.
func (w *partsWalk) check(err error, kinds ...fleet.PartKind) {
	if err != nil {
		w.unread, w.failed = append(w.unread, kinds...), firstFault(w.failed, err)
	}
}

// list returns the members of a collection on which kinds depend.
func (w *partsWalk) list(ctx context.Context, collection redfish.Link, kinds ...fleet.PartKind) []redfish.Component {
	all, err := w.bmc.ReadComponents(ctx, collection)
	w.check(err, kinds...)
	return all
}

func (w *partsWalk) has(kind fleet.PartKind) bool {
	return slices.ContainsFunc(w.parts, func(p fleet.Part) bool { return p.Kind == kind })
}

// add adds a part, unless it is empty.
func (w *partsWalk) add(p fleet.Part) {
	for _, text := range []*string{&p.Slot, &p.Vendor, &p.Model, &p.Serial, &p.Firmware} {
		*text = known(*text)
	}
	if len(w.parts) == fleet.MaxParts {
		w.check(fmt.Errorf("it lists more than %d parts", fleet.MaxParts), p.Kind)
	} else if p != (fleet.Part{Kind: p.Kind}) {
		w.parts = append(w.parts, p)
	}
}

func (w *partsWalk) unreadKinds() []fleet.PartKind {
	return slices.DeleteFunc(fleet.PartKinds(), func(k fleet.PartKind) bool { return !slices.Contains(w.unread, k) })
}

// result returns the parts of the kinds that were read completely, by kind. It numbers slots that repeat.
func (w *partsWalk) result() (parts []fleet.Part) {
	for _, kind := range fleet.PartKinds() {
		slots := phrase.Slots{}
		for _, p := range w.parts {
			if p.Kind == kind && !slices.Contains(w.unread, kind) {
				p.Slot = slots.Take(p.Slot, fleet.MaxPartText)
				parts = append(parts, p)
			}
		}
	}
	return parts
}

// addMachine adds the parts of which a machine has one. No schema has the board, but most vendors have a place for it.
func (w *partsWalk) addMachine(chassis, manager redfish.Component) {
	s := w.bmc.System
	machine := fleet.Part{
		Kind:   fleet.PartSystem,
		Vendor: cmp.Or(known(s.Manufacturer), chassis.Manufacturer),
		Model:  cmp.Or(known(s.Model), chassis.Model),
		Serial: s.SerialNumber,
	}
	board := fleet.Part{
		Kind:   fleet.PartBoard,
		Serial: cmp.Or(s.Oem.Hpe.PCASerialNumber, chassis.Oem.Lenovo.SystemBoardSerialNumber),
	}
	switch w.bmc.Vendor() {
	case redfish.Dell: // its SKU is the service tag
		machine.Serial, board.Serial = s.SKU, s.SerialNumber
	case redfish.Supermicro:
		board.Model, board.Serial = chassis.Model, chassis.Oem.Supermicro.BoardSerialNumber
	}
	w.add(machine)
	w.add(board)
	w.add(fleet.Part{Kind: fleet.PartBIOS, Firmware: s.BiosVersion})
	w.add(fleet.Part{Kind: fleet.PartBMC, Model: manager.Model, Firmware: manager.FirmwareVersion})
}

// These match the IDs and names in a firmware inventory.
var (
	notInstalled = bmc.AnyOf(`^(Previous|Available|Current)-`,
		`(?i)backup|golden|stag(ed|ing)|pending|redundant|capsule|inactive`)
	biosFirmware = regexp.MustCompile(`(?i)^(BIOS(\.Setup.*|_active)?|UEFI|System ROM|HostBIOS_0)$`)
	bmcFirmware  = regexp.MustCompile(`(?i)^(BMC(-Primary|_active)?|(Host|FW_)BMC_0|iLO \d+|(iDRAC|USC)\.Embedded.*)$`)

	// nameExtras matches Lenovo's prefixes, and the addresses and versions that Dell appends.
	nameExtras = bmc.AnyOf(`^Firmware:(DEVICE-|DISK-)?`, `[ -]*[[:xdigit:]]{2}([:-][[:xdigit:]]{2}){5,}`,
		` - [[:xdigit:]]{12,}`, `(, (version )?| v)\d+[.,\d].*`)
	genericName = regexp.MustCompile(`^((Software|Firmware)( Inventory| Bundle)?|NetworkAdapter|)$`)
)

func (w *partsWalk) readFirmware(ctx context.Context, manager redfish.Component) {
	kinds := []fleet.PartKind{fleet.PartFirmware}
	if !w.has(fleet.PartBIOS) { // a GB200 has its version only here
		kinds = append(kinds, fleet.PartBIOS)
	}
	entries := w.list(ctx, redfish.Link{Path: "/redfish/v1/UpdateService/FirmwareInventory"}, kinds...)
	if len(entries) == 0 { // No machine loses all its firmware, but a BMC that has just started may not list it yet.
		w.unread = append(w.unread, fleet.PartFirmware)
	}
	first := len(w.parts)
	for _, c := range entries {
		slot, name := c.ID(), nameExtras().ReplaceAllString(c.Name, "")
		if _, device, ok := strings.Cut(slot, "__"); ok { // Dell has the version before it
			slot = device
		} else if versionHash.MatchString(slot) && genericName.MatchString(name) { // OpenBMC, as in "Host image"
			slot = cmp.Or(c.Description, slot)
		} else if _, err := strconv.Atoi(slot); err == nil { // HPE numbers the entries anew when one is added
			slot = strings.TrimSuffix(name+", "+c.Oem.Hpe.DeviceContext, ", ")
		}
		if genericName.MatchString(name) {
			name = slot
		}
		is := func(pattern *regexp.Regexp) bool { return pattern.MatchString(slot) || pattern.MatchString(name) }
		switch state := c.Status.State; {
		case known(c.Version) == "", notInstalled().MatchString(c.ID() + " " + name):
		case state == "Disabled", state == "StandbySpare":
		case is(bmcFirmware), c.Link == manager.Links.ActiveSoftwareImage:
		case !is(biosFirmware):
			w.add(fleet.Part{Kind: fleet.PartFirmware, Slot: slot, Model: name, Firmware: c.Version})
		case !w.has(fleet.PartBIOS):
			w.add(fleet.Part{Kind: fleet.PartBIOS, Firmware: c.Version})
		}
	}
	dropRandomNumbers(w.parts[first:])
}

func (w *partsWalk) readProcessors(ctx context.Context, chassis redfish.Component) {
	all := w.list(ctx, w.bmc.System.Processors, fleet.PartCPU, fleet.PartGPU)
	for _, c := range all {
		if c.ProcessorType == "CPU" || c.ProcessorType == "" {
			w.add(cpuOf(c))
		}
	}
	if all != nil && !w.has(fleet.PartCPU) && !w.bmc.System.IsOff() {
		w.check(errNoneOf, fleet.PartCPU, fleet.PartGPU)
	}
	if w.addGPUs(all); w.has(fleet.PartGPU) || len(w.bmc.Hosts) > 1 { // other GPUs may be those of another host
		return
	}
	systems := redfish.Link{Path: redfish.SystemsPath}
	for _, board := range w.listMatching(ctx, systems, redfish.GPUBoard.MatchString, fleet.PartGPU) {
		all := w.list(ctx, board.Processors, fleet.PartGPU)
		if w.addGPUs(all); all != nil && len(all) == 0 && !w.bmc.System.IsOff() {
			w.check(errNoneOf, fleet.PartGPU)
		}
	}
	if !w.has(fleet.PartGPU) { // Supermicro has them only here
		isGPU := func(id string) bool { return strings.HasPrefix(id, "GPU") }
		for _, c := range w.listMatching(ctx, chassis.PCIeDevices, isGPU, fleet.PartGPU) {
			w.add(partOf(c, fleet.PartGPU, ""))
		}
	}
}

// listMatching is list for only those members whose IDs match.
func (w *partsWalk) listMatching(
	ctx context.Context, at redfish.Link, match func(string) bool, k fleet.PartKind,
) []redfish.Component {
	links, err := redfish.Members[redfish.Link](ctx, w.bmc, at.Path)
	w.check(redfish.UnlessAbsent(err), k)
	all, err := w.bmc.ReadLinked(ctx, slices.DeleteFunc(links, func(l redfish.Link) bool { return !match(l.ID()) }), nil)
	w.check(err, k)
	return all
}

func (w *partsWalk) addGPUs(processors []redfish.Component) {
	for _, c := range processors {
		if c.ProcessorType == "GPU" {
			w.add(partOf(c, fleet.PartGPU, ""))
		}
	}
}

func cpuOf(c redfish.Component) fleet.Part {
	p := partOf(c, fleet.PartCPU, c.Socket)
	p.Firmware, p.Link = "", ""
	if n, err := strconv.ParseUint(c.ProcessorID.MicrocodeInfo, 0, 64); err == nil && n != 0 {
		p.Firmware = fmt.Sprintf("%#x", n) // as Linux writes it
	}
	if family := c.ProcessorID.EffectiveFamily; p.Model == "" && strings.Contains(family, " ") { // AMI has it there
		p.Model = family
	}
	if c.TotalCores > 0 && c.TotalThreads > 0 {
		p.Size = phrase.Count(c.TotalCores, "core") + ", " + phrase.Count(c.TotalThreads, "thread")
	}
	return p
}

func (w *partsWalk) readMemory(ctx context.Context) {
	all := w.list(ctx, w.bmc.System.Memory, fleet.PartDIMM)
	for _, c := range all {
		p := partOf(c, fleet.PartDIMM, c.DeviceLocator)
		p.Model = c.PartNumber
		if c.OperatingSpeedMhz > 0 { // BMCs put the transfer rate there
			p.Link = fmt.Sprintf("%d MT/s", c.OperatingSpeedMhz)
		}
		if c.CapacityMiB > 0 { // else the slot is empty
			p.Size = phrase.BinarySize(c.CapacityMiB << 20)
			w.add(p)
		}
	}
	if all != nil && !w.has(fleet.PartDIMM) && !w.bmc.System.IsOff() {
		w.check(errNoneOf, fleet.PartDIMM)
	}
}

func (w *partsWalk) readAdapters(ctx context.Context, own redfish.Component) {
	chassis := []redfish.Component{own}
	if own.NetworkAdapters.Path == "" && len(w.bmc.Hosts) == 1 { // OpenBMC has a chassis for each card
		notOnGPUBoard := func(id string) bool { return !redfish.GPUBoard.MatchString(id) }
		chassis = w.listMatching(ctx, redfish.Link{Path: "/redfish/v1/Chassis"}, notOnGPUBoard, fleet.PartAdapter)
	}
	for _, in := range chassis {
		for _, c := range w.list(ctx, in.NetworkAdapters, fleet.PartAdapter) {
			controller := append(c.Controllers, redfish.Component{})[0]
			p := partOf(c, fleet.PartAdapter, controller.Location.PartLocation.ServiceLabel)
			if len(chassis) > 1 {
				p.Slot = in.ID() + "/" + p.Slot
			}
			p.Firmware, p.Link = controller.FirmwarePackageVersion, controller.PCIeInterface.Width()
			w.add(p)
		}
	}
}

func (w *partsWalk) readStorage(ctx context.Context) {
	for _, storage := range w.list(ctx, w.bmc.System.Storage, fleet.PartDisk, fleet.PartAdapter) {
		if slices.Contains(w.unread, fleet.PartDisk) && slices.Contains(w.unread, fleet.PartAdapter) {
			return
		}
		drives, err := w.bmc.ReadLinked(ctx, storage.Drives, nil)
		w.check(err, fleet.PartDisk, fleet.PartAdapter)
		for _, c := range drives {
			p := partOf(c, fleet.PartDisk, c.PhysicalLocation.PartLocation.ServiceLabel)
			if c.CapacityBytes > 0 {
				p.Size = phrase.Size(c.CapacityBytes)
			}
			w.add(p)
		}
		for _, c := range storage.StorageControllers {
			isDrive := slices.ContainsFunc(drives, func(d redfish.Component) bool { return d.Model == c.Model }) // by NVMe
			if known(c.Model) != "" && !isDrive {
				w.add(partOf(c, fleet.PartAdapter, storage.ID()))
			}
		}
	}
}
