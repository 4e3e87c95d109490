package power

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// A component is any resource that describes a part, or that links to parts. Each schema has some of the properties.
type component struct {
	link
	Name, Manufacturer, Model, PartNumber, SerialNumber        string
	FirmwareVersion, FirmwarePackageVersion, Revision, Version string

	Status                     struct{ State string }
	Location, PhysicalLocation struct{ PartLocation struct{ ServiceLabel string } }
	Links                      struct{ ActiveSoftwareImage link }
	PCIeInterface              lanes
	SystemInterface            struct{ PCIe lanes }

	ProcessorType, Socket    string
	ProcessorID              struct{ MicrocodeInfo, EffectiveFamily string }
	TotalCores, TotalThreads int

	DeviceLocator                                 string
	CapacityMiB, CapacityBytes, OperatingSpeedMhz int64

	Processors, NetworkAdapters, PCIeDevices link
	Controllers, StorageControllers          []component
	Drives                                   []link
	JobType, JobState                        string

	Oem struct {
		Hpe        struct{ DeviceContext string }
		Lenovo     struct{ SystemBoardSerialNumber string }
		Supermicro struct{ BoardSerialNumber string }
	}
}

func known(text string) string { return phrase.HardwareText(text, fleet.MaxPartText) }

// part returns what all kinds of parts have.
func (c component) part(kind fleet.PartKind, slot string) fleet.Part {
	return fleet.Part{
		Kind:     kind,
		Slot:     cmp.Or(known(slot), c.id()),
		Vendor:   c.Manufacturer,
		Model:    c.Model,
		Serial:   c.SerialNumber,
		Firmware: cmp.Or(c.FirmwareVersion, c.FirmwarePackageVersion, c.Revision),
		Link:     cmp.Or(c.PCIeInterface.width(), c.SystemInterface.PCIe.width()),
	}
}

type lanes struct{ LanesInUse, MaxLanes int }

func (l lanes) width() string { return phrase.LinkWidth(l.LanesInUse, l.MaxLanes) }

// unlessAbsent returns nil for an error that means that the BMC has no such resource.
func unlessAbsent(err error) error {
	if errors.Is(err, errNoLink) || statusOf(err) == http.StatusNotFound {
		return nil
	}
	return err
}

// readComponents returns the members of a collection, or nil if the BMC has no such collection. The plain collection
// decides which members there are, since BMCs expand only some of them, or none.
func (r *redfishBMC) readComponents(ctx context.Context, collection link) ([]component, error) {
	links, err := members[link](ctx, r, collection.Path)
	if err != nil && len(links) == 0 {
		return nil, unlessAbsent(err)
	} else if err != nil {
		return nil, err
	}
	var expanded []component
	if len(links) > 2 && r.client.Service.ProtocolFeaturesSupported.ExpandQuery.NoLinks {
		expanded, _ = members[component](ctx, r, collection.Path+"?$expand=.($levels=1)") // then each one is read
	}
	return r.readLinked(ctx, links, expanded)
}

// readLinked returns the resources behind links, sorted by path and without absent parts. It asks only for those that
// are not among expanded.
func (r *redfishBMC) readLinked(ctx context.Context, links []link, expanded []component) ([]component, error) {
	if len(links) > fleet.MaxParts {
		return nil, fmt.Errorf("a collection has more than %d members", fleet.MaxParts)
	}
	all := []component{}
	byPath := func(a, b link) int { return strings.Compare(a.Path, b.Path) }
	for _, l := range slices.Compact(slices.SortedFunc(slices.Values(links), byPath)) {
		var c component
		if i := slices.IndexFunc(expanded, func(c component) bool { return c.link == l && c.Name != "" }); i >= 0 {
			c = expanded[i]
		} else if err := r.get(ctx, l.Path, &c); err != nil {
			return nil, fmt.Errorf("%.100s: %w", l.Path, err)
		}
		// A GB200 calls firmware absent that it has a version of.
		c.link = l
		if c.Status.State != "Absent" || c.Version != "" {
			all = append(all, c)
		}
	}
	return all, nil
}

// A partsWalk collects the parts of a machine.
type partsWalk struct {
	bmc    *redfishBMC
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

func (r *redfishBMC) readParts(ctx context.Context) *partsWalk {
	w := &partsWalk{bmc: r}
	var chassis, manager component
	if own := r.system.Links.Chassis; len(own) > 0 {
		err := unlessAbsent(r.get(ctx, own[0].Path, &chassis))
		w.check(err, fleet.PartSystem, fleet.PartBoard, fleet.PartGPU, fleet.PartAdapter)
	}
	if own := r.system.Links.ManagedBy; len(own) > 0 {
		w.check(unlessAbsent(r.get(ctx, own[0].Path, &manager)), fleet.PartBMC, fleet.PartFirmware)
	}
	w.addMachine(chassis, manager)
	w.readFirmware(ctx, manager)
	w.readProcessors(ctx, chassis)
	w.readMemory(ctx)
	w.readAdapters(ctx, chassis)
	w.readStorage(ctx)

	before := r.system
	after, err := r.readSystem(ctx, before.link)
	if err != nil { // What was read until then still counts.
		after = before
	}
	if before.isInPOST() || after.isInPOST() || before.isOff() != after.isOff() {
		w.check(errInPOST, removableKinds()...)
	}
	w.off = before.isOff()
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
		w.unread, w.failed = append(w.unread, kinds...), cmp.Or(w.failed, err)
	}
}

// list returns the members of a collection on which kinds depend.
func (w *partsWalk) list(ctx context.Context, collection link, kinds ...fleet.PartKind) []component {
	all, err := w.bmc.readComponents(ctx, collection)
	w.check(err, kinds...)
	return all
}

func (w *partsWalk) has(kind fleet.PartKind) bool {
	return slices.ContainsFunc(w.parts, func(p fleet.Part) bool { return p.Kind == kind })
}

// add adds a part of which anything is known.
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
func (w *partsWalk) addMachine(chassis, manager component) {
	s := w.bmc.system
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
	switch w.bmc.vendor() {
	case dell: // its SKU is the service tag
		machine.Serial, board.Serial = s.SKU, s.SerialNumber
	case supermicro:
		board.Model, board.Serial = chassis.Model, chassis.Oem.Supermicro.BoardSerialNumber
	}
	w.add(machine)
	w.add(board)
	w.add(fleet.Part{Kind: fleet.PartBIOS, Firmware: s.BiosVersion})
	w.add(fleet.Part{Kind: fleet.PartBMC, Model: manager.Model, Firmware: manager.FirmwareVersion})
}

// These match the IDs and names in a firmware inventory.
var (
	notInstalled = anyOf(`^(Previous|Available|Current)-`,
		`(?i)backup|golden|stag(ed|ing)|pending|redundant|capsule|inactive`)
	biosFirmware = regexp.MustCompile(`(?i)^(BIOS(\.Setup.*|_active)?|UEFI|System ROM|HostBIOS_0)$`)
	bmcFirmware  = regexp.MustCompile(`(?i)^(BMC(-Primary|_active)?|(Host|FW_)BMC_0|iLO \d+|(iDRAC|USC)\.Embedded.*)$`)

	// nameExtras matches Lenovo's prefixes, and the addresses and versions that Dell appends.
	nameExtras = anyOf(`^Firmware:(DEVICE-|DISK-)?`, `[ -]*[[:xdigit:]]{2}([:-][[:xdigit:]]{2}){5,}`,
		` - [[:xdigit:]]{12,}`, `(, (version )?| v)\d+[.,\d].*`)
	genericName = regexp.MustCompile(`^((Software|Firmware)( Inventory| Bundle)?|NetworkAdapter|)$`)
)

func (w *partsWalk) readFirmware(ctx context.Context, manager component) {
	kinds := []fleet.PartKind{fleet.PartFirmware}
	if !w.has(fleet.PartBIOS) { // a GB200 has its version only here
		kinds = append(kinds, fleet.PartBIOS)
	}
	entries := w.list(ctx, link{"/redfish/v1/UpdateService/FirmwareInventory"}, kinds...)
	if len(entries) == 0 { // No machine loses all its firmware, but a BMC that has just started may not list it yet.
		w.unread = append(w.unread, fleet.PartFirmware)
	}
	for _, c := range entries {
		slot, name := c.id(), nameExtras().ReplaceAllString(c.Name, "")
		if _, device, ok := strings.Cut(slot, "__"); ok { // Dell has the version before it
			slot = device
		} else if _, err := strconv.Atoi(slot); err == nil { // HPE numbers the entries anew when one is added
			slot = strings.TrimSuffix(name+", "+c.Oem.Hpe.DeviceContext, ", ")
		}
		if genericName.MatchString(name) {
			name = slot
		}
		is := func(pattern *regexp.Regexp) bool { return pattern.MatchString(slot) || pattern.MatchString(name) }
		switch state := c.Status.State; {
		case known(c.Version) == "", notInstalled().MatchString(c.id() + " " + name):
		case state == "Disabled", state == "StandbySpare":
		case is(bmcFirmware), c.link == manager.Links.ActiveSoftwareImage:
		case !is(biosFirmware):
			w.add(fleet.Part{Kind: fleet.PartFirmware, Slot: slot, Model: name, Firmware: c.Version})
		case !w.has(fleet.PartBIOS):
			w.add(fleet.Part{Kind: fleet.PartBIOS, Firmware: c.Version})
		}
	}
}

func (w *partsWalk) readProcessors(ctx context.Context, chassis component) {
	all := w.list(ctx, w.bmc.system.Processors, fleet.PartCPU, fleet.PartGPU)
	for _, c := range all {
		if c.ProcessorType == "CPU" || c.ProcessorType == "" {
			w.add(c.cpu())
		}
	}
	if all != nil && !w.has(fleet.PartCPU) && !w.bmc.system.isOff() {
		w.check(errNoneOf, fleet.PartCPU, fleet.PartGPU)
	}
	if w.addGPUs(all); w.has(fleet.PartGPU) || len(w.bmc.hosts) > 1 { // other GPUs may be those of another host
		return
	}
	for _, board := range w.listMatching(ctx, link{systemsPath}, gpuBoard.MatchString, fleet.PartGPU) {
		all := w.list(ctx, board.Processors, fleet.PartGPU)
		if w.addGPUs(all); all != nil && len(all) == 0 && !w.bmc.system.isOff() {
			w.check(errNoneOf, fleet.PartGPU)
		}
	}
	if !w.has(fleet.PartGPU) { // Supermicro has them only here
		isGPU := func(id string) bool { return strings.HasPrefix(id, "GPU") }
		for _, c := range w.listMatching(ctx, chassis.PCIeDevices, isGPU, fleet.PartGPU) {
			w.add(c.part(fleet.PartGPU, ""))
		}
	}
}

// listMatching is list for only those members whose IDs match.
func (w *partsWalk) listMatching(ctx context.Context, at link, match func(string) bool, k fleet.PartKind) []component {
	links, err := members[link](ctx, w.bmc, at.Path)
	w.check(unlessAbsent(err), k)
	all, err := w.bmc.readLinked(ctx, slices.DeleteFunc(links, func(l link) bool { return !match(l.id()) }), nil)
	w.check(err, k)
	return all
}

func (w *partsWalk) addGPUs(processors []component) {
	for _, c := range processors {
		if c.ProcessorType == "GPU" {
			w.add(c.part(fleet.PartGPU, ""))
		}
	}
}

func (c component) cpu() fleet.Part {
	p := c.part(fleet.PartCPU, c.Socket)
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
	all := w.list(ctx, w.bmc.system.Memory, fleet.PartDIMM)
	for _, c := range all {
		p := c.part(fleet.PartDIMM, c.DeviceLocator)
		p.Model = c.PartNumber
		if c.OperatingSpeedMhz > 0 { // BMCs put the transfer rate there
			p.Link = fmt.Sprintf("%d MT/s", c.OperatingSpeedMhz)
		}
		if c.CapacityMiB > 0 { // else the slot is empty
			p.Size = phrase.BinarySize(c.CapacityMiB << 20)
			w.add(p)
		}
	}
	if all != nil && !w.has(fleet.PartDIMM) && !w.bmc.system.isOff() {
		w.check(errNoneOf, fleet.PartDIMM)
	}
}

func (w *partsWalk) readAdapters(ctx context.Context, own component) {
	chassis := []component{own}
	if own.NetworkAdapters.Path == "" && len(w.bmc.hosts) == 1 { // OpenBMC has a chassis for each card
		notOnGPUBoard := func(id string) bool { return !gpuBoard.MatchString(id) }
		chassis = w.listMatching(ctx, link{"/redfish/v1/Chassis"}, notOnGPUBoard, fleet.PartAdapter)
	}
	for _, in := range chassis {
		for _, c := range w.list(ctx, in.NetworkAdapters, fleet.PartAdapter) {
			controller := append(c.Controllers, component{})[0]
			p := c.part(fleet.PartAdapter, controller.Location.PartLocation.ServiceLabel)
			if len(chassis) > 1 {
				p.Slot = in.id() + "/" + p.Slot
			}
			p.Firmware, p.Link = controller.FirmwarePackageVersion, controller.PCIeInterface.width()
			w.add(p)
		}
	}
}

func (w *partsWalk) readStorage(ctx context.Context) {
	for _, storage := range w.list(ctx, w.bmc.system.Storage, fleet.PartDisk, fleet.PartAdapter) {
		if slices.Contains(w.unread, fleet.PartDisk) && slices.Contains(w.unread, fleet.PartAdapter) {
			return
		}
		drives, err := w.bmc.readLinked(ctx, storage.Drives, nil)
		w.check(err, fleet.PartDisk, fleet.PartAdapter)
		for _, c := range drives {
			p := c.part(fleet.PartDisk, c.PhysicalLocation.PartLocation.ServiceLabel)
			if c.CapacityBytes > 0 {
				p.Size = phrase.Size(c.CapacityBytes)
			}
			w.add(p)
		}
		for _, c := range storage.StorageControllers {
			isDrive := slices.ContainsFunc(drives, func(d component) bool { return d.Model == c.Model }) // by NVMe
			if known(c.Model) != "" && !isDrive {
				w.add(c.part(fleet.PartAdapter, storage.id()))
			}
		}
	}
}
