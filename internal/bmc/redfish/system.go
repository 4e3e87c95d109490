package redfish

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// SystemsPath is the path of the collection of all systems.
const SystemsPath = "/redfish/v1/Systems"

// A System is a resource ComputerSystem: a host, or something else with processors, such as a board of GPUs.
type System struct {
	Link
	ETag                                        string `json:"@odata.etag"`
	Manufacturer, Model, SystemType, PowerState string
	SKU, SerialNumber, BiosVersion              string
	EthernetInterfaces, LogServices             Link
	Bios, Processors, Memory, Storage           Link

	Oem struct {
		Hpe struct{ PostState, PCASerialNumber string }
	}

	Boot          BootSettings
	BootProgress  struct{ LastState, OemLastState string }
	Links         struct{ Chassis, ManagedBy []Link }
	SerialConsole struct{ SSH, IPMI consoleProtocol }
	Settings      struct{ SettingsObject Link } `json:"@Redfish.Settings"`
	Actions       struct {
		Reset struct {
			Target string   `json:"target"`
			Types  []string `json:"ResetType@Redfish.AllowableValues"`
			Info   string   `json:"@Redfish.ActionInfo"`
		} `json:"#ComputerSystem.Reset"`
	}
}

// ReadSystem reads a system or its settings object.
func (r *Session) ReadSystem(ctx context.Context, at Link) (*System, error) {
	s := &System{}
	etag, err := r.GetWithETag(ctx, at.Path, s)
	s.Link, s.ETag = at, cmp.Or(s.ETag, etag)
	return s, err
}

// findSystem chooses the system that is the machine: the one that the settings name, else the only host, else the host
// with a MAC address of the node. It never guesses between two hosts.
func (r *Session) findSystem(ctx context.Context) error {
	m := r.Machine
	links, err := Members[Link](ctx, r, SystemsPath)
	if err != nil {
		return Explain(m, err)
	}
	links = links[:min(len(links), MaxMembers)]
	slices.SortFunc(links, func(a, b Link) int { return strings.Compare(a.Path, b.Path) })
	read, failed := r.readSystems(ctx, links)
	r.Hosts = Narrow(read, func(s *System) bool { return s.Actions.Reset.Target != "" })
	r.Hosts = Narrow(r.Hosts, func(s *System) bool { return s.SystemType == "" || s.SystemType == "Physical" })
	switch {
	case m.BMC.System != "":
		if !slices.ContainsFunc(links, func(l Link) bool { return l.ID() == m.BMC.System }) {
			return bmc.Errorf("%s has no system %q, but %s; samara node set %s --bmc-system ID",
				m.ItsBMC(), m.BMC.System, listIDs(links), m.Name())
		}
		if i := slices.IndexFunc(read, func(s *System) bool { return s.ID() == m.BMC.System }); i >= 0 {
			r.System, r.Reason = read[i], "--bmc-system names it"
		}
	case len(r.Hosts) == 1 && failed == nil:
		r.System, r.Reason = r.Hosts[0], "the only host"
		if len(links) > 1 {
			r.Reason = fmt.Sprintf("the only host of %d systems", len(links))
		}
	default:
		r.System, r.Reason = r.WithMAC(ctx, r.Hosts), "it has a MAC address of the node"
	}
	switch {
	case r.System != nil && r.System.PowerState != "":
		return nil
	case r.System != nil || len(read) == 0 && failed == nil:
		return bmc.Errorf("%s has no system with a power state; if it does not just start, restart it",
			m.ItsBMC())
	case failed != nil && (len(links) == 1 || m.BMC.System != "" || errors.Is(failed, bmc.ErrBusy) || len(read) == 0):
		return Explain(m, failed)
	case failed != nil:
		return bmc.Errorf("%s has the systems %s, of which one cannot be read (%w) and may be this node; "+
			"name the right one: samara node set %s --bmc-system ID", m.ItsBMC(), listIDs(links), failed, m.Name())
	}
	var hosts []Link
	for _, s := range r.Hosts {
		hosts = append(hosts, s.Link)
	}
	return bmc.Errorf("%s has the hosts %s, and the node's MAC addresses do not tell which one it is; "+
		"name it: samara node set %s --bmc-system ID", m.ItsBMC(), listIDs(hosts), m.Name())
}

// GPUBoard matches the IDs of NVIDIA's GPU baseboards. Another controller answers for them, which may be slow or down.
var GPUBoard = regexp.MustCompile(`(?i)^(HGX_|(GPU_?)?baseboard)`)

// readSystems returns the systems that can be read, and the first error of one that may be a host.
func (r *Session) readSystems(ctx context.Context, links []Link) (read []*System, failed error) {
	links = Narrow(links, func(l Link) bool { return l.ID() == r.Machine.BMC.System || !GPUBoard.MatchString(l.ID()) })
	for _, l := range links {
		limited, cancel := Share(ctx, min(len(links), 3))
		s, err := r.ReadSystem(limited, l)
		cancel()
		if err != nil {
			failed = cmp.Or(failed, err)
			continue
		}
		read = append(read, s)
	}
	return read, failed
}

// Narrow returns the elements that keep selects, or all if it selects none.
func Narrow[T any](all []T, keep func(T) bool) []T {
	if kept := slices.DeleteFunc(slices.Clone(all), func(v T) bool { return !keep(v) }); len(kept) > 0 {
		return kept
	}
	return all
}

func listIDs(links []Link) string {
	var ids []string
	for _, l := range links {
		ids = append(ids, l.ID())
	}
	return fmt.Sprintf("%.150s", cmp.Or(strings.Join(ids, ", "), "none"))
}

// A macSource returns MAC addresses of a system. With an error, they may be incomplete.
type macSource func(context.Context, *System) ([]fleet.MAC, error)

// macSources returns the places where BMCs have MAC addresses, the cheapest first. None of them is complete: an iLO has
// some ports only in its network adapters, and a DGX only in its boot options.
func (r *Session) macSources() []macSource {
	return []macSource{r.interfaceMACs, r.bootOptionMACs, r.adapterMACs}
}

// WithMAC returns the only one of systems that has a MAC address of the node, or nil.
func (r *Session) WithMAC(ctx context.Context, systems []*System) *System {
	if len(r.Machine.MACs) == 0 {
		return nil
	}
	for _, source := range r.macSources() {
		var found []*System
		for _, s := range systems {
			if macs, _ := source(ctx, s); r.isNode(macs) {
				found = append(found, s)
			}
		}
		if len(found) == 1 { // several may share the adapters of one chassis
			return found[0]
		}
	}
	return nil
}

func (r *Session) isNode(macs []fleet.MAC) bool {
	return slices.ContainsFunc(macs, func(mac fleet.MAC) bool { return slices.Contains(r.Machine.MACs, mac) })
}

// CheckNamedSystem returns an error if the settings name a system, and the node's MAC addresses point to another host.
func (r *Session) CheckNamedSystem(ctx context.Context) error {
	m := r.Machine
	others := slices.DeleteFunc(slices.Clone(r.Hosts), func(s *System) bool { return s.Link == r.System.Link })
	if m.BMC.System == "" || len(others) == 0 {
		return nil
	}
	limited, cancel := Share(ctx, 2) // another host may hang
	defer cancel()
	found := r.WithMAC(limited, slices.Insert(others, 0, r.System))
	if found == nil || found == r.System {
		return ctx.Err()
	}
	return bmc.Errorf("--bmc-system names the system %s of %s, but the system %s has the node's MAC address; "+
		"correct --mac of the node, or: samara node set %s --bmc-system %s",
		r.System.ID(), m.ItsBMC(), found.ID(), m.Name(), phrase.ShellWord(found.ID()))
}

// checkMachine returns an error if another host is the node, or if the system lists its Ethernet interfaces and has no
// MAC address of the node.
func (r *Session) checkMachine(ctx context.Context) error {
	if err := r.CheckNamedSystem(ctx); err != nil {
		return err
	}
	err := r.CheckInterfaces(ctx)
	if err == nil {
		return nil
	}
	for _, source := range r.macSources()[1:] {
		if macs, _ := source(ctx, r.System); r.isNode(macs) {
			return nil
		}
	}
	return err
}

// CheckInterfaces returns an error if the system lists Ethernet interfaces, and none of them is the node's.
func (r *Session) CheckInterfaces(ctx context.Context) error {
	m := r.Machine
	if len(m.MACs) == 0 || m.BMC.System != "" {
		return nil
	}
	listed, err := r.interfaceMACs(ctx, r.System)
	if err != nil && !r.isNode(listed) && !errors.Is(err, ErrNoLink) && StatusOf(err) != http.StatusNotFound {
		r.IdentityErr = bmc.Errorf("its BMC's MAC addresses cannot be read (%w), so a wrong --bmc-address is not noticed",
			err)
	}
	if err != nil || len(listed) == 0 || r.isNode(listed) { // many BMCs do not know them
		return ctx.Err()
	}
	const local = 2 // the bit that the address of a BMC's virtual USB port has
	other := Narrow(listed, func(mac fleet.MAC) bool { return mac[0]&local == 0 })[0]
	return bmc.Errorf("%s belongs to another machine: it has %s, and none of the node; "+
		"correct --bmc-address or --mac of the node, or, if the BMC does not know the node's card: "+
		"samara node set %s --bmc-system %s",
		m.ItsBMC(), bmc.Specific{Text: "the MAC address " + other.String(), General: "a MAC address"},
		m.Name(), phrase.ShellWord(r.System.ID()))
}

// addresses are the MAC addresses that an Ethernet interface, a port or a function of an adapter may have.
type addresses struct {
	MACAddress, PermanentMACAddress                    string
	AssociatedMACAddresses, AssociatedNetworkAddresses []string
	Ethernet                                           *addresses
}

// parse returns those that are MAC addresses: InfiniBand has longer ones.
func (a addresses) parse() (macs []fleet.MAC) {
	texts := []string{a.PermanentMACAddress, a.MACAddress}
	for _, text := range slices.Concat(texts, a.AssociatedMACAddresses, a.AssociatedNetworkAddresses) {
		if mac, err := fleet.ParseMAC(text); err == nil {
			macs = append(macs, mac)
		}
	}
	if a.Ethernet != nil {
		macs = append(macs, a.Ethernet.parse()...)
	}
	return macs
}

func (r *Session) readMACs(ctx context.Context, collection Link) (macs []fleet.MAC, err error) {
	all, err := readAll[addresses](ctx, r, collection)
	for _, a := range all {
		macs = append(macs, a.parse()...)
	}
	return macs, err
}

func (r *Session) interfaceMACs(ctx context.Context, s *System) ([]fleet.MAC, error) {
	return r.readMACs(ctx, s.EthernetInterfaces)
}

// adapterMACs reads the network adapters of a system's chassis, until one has an address of the node.
func (r *Session) adapterMACs(ctx context.Context, s *System) (macs []fleet.MAC, err error) {
	var c ChassisResource
	if len(s.Links.Chassis) == 0 {
		return nil, ErrNoLink
	}
	if err := r.Get(ctx, s.Links.Chassis[0].Path, &c); err != nil {
		return nil, err
	}
	adapters, err := readAll[struct{ NetworkDeviceFunctions, Ports, NetworkPorts Link }](ctx, r, c.NetworkAdapters)
	for _, a := range adapters {
		for _, collection := range []Link{a.NetworkDeviceFunctions, a.Ports, a.NetworkPorts} {
			found, _ := r.readMACs(ctx, collection) // each may be missing, or lack a port
			if macs = append(macs, found...); r.isNode(found) {
				return macs, nil
			}
		}
	}
	return macs, err
}

// macInText matches a MAC address in a UEFI device path, "MAC(525400123456,0x1)", or in the name of a boot option.
var macInText = regexp.MustCompile(`\b[[:xdigit:]]{2}([:-][[:xdigit:]]{2}){5}\b|MAC[(:] ?([[:xdigit:]]{12})`)

// A BootOption is an entry in the boot menu of a system's firmware.
type BootOption struct{ UefiDevicePath, DisplayName, BootOptionReference string }

func (o BootOption) text() string { return o.UefiDevicePath + " " + o.DisplayName }

func (o BootOption) macs() (macs []fleet.MAC) {
	for _, match := range macInText.FindAllStringSubmatch(o.text(), -1) {
		if mac, err := fleet.ParseMAC(cmp.Or(match[2], match[0])); err == nil {
			macs = append(macs, mac)
		}
	}
	return macs
}

// isPXE6 reports whether an option boots by PXE over IPv6. The device paths of HTTP boot and iSCSI have a further node.
func (o BootOption) isPXE6() bool {
	has := func(word string) bool { return strings.Contains(strings.ToLower(o.text()), word) }
	return has("ipv6") && !slices.ContainsFunc([]string{"uri(", "http", "iscsi"}, has)
}

func (r *Session) bootOptionMACs(ctx context.Context, s *System) (macs []fleet.MAC, err error) {
	options, err := readAll[BootOption](ctx, r, s.Boot.BootOptions)
	for _, o := range options {
		macs = append(macs, o.macs()...)
	}
	return macs, err
}

// IPv6BootOption returns the option that boots the machine by PXE over IPv6, or the zero value if it needs or has none.
func (r *Session) IPv6BootOption(ctx context.Context) BootOption {
	if !r.Machine.BootsOverIPv6() || len(r.Machine.MACs) == 0 {
		return BootOption{}
	}
	options, _ := readAll[BootOption](ctx, r, r.System.Boot.BootOptions) // the target Pxe needs none
	for _, o := range options {
		if o.isPXE6() && slices.Contains(o.macs(), r.Machine.MACs[0]) {
			return o
		}
	}
	return BootOption{}
}

// BootSettings is the property Boot of a system or of its settings object. A raw value is nil only if the BMC does not
// have the property: it may be null.
type BootSettings struct {
	Enabled     json.RawMessage `json:"BootSourceOverrideEnabled"`
	Target      json.RawMessage `json:"BootSourceOverrideTarget"`
	Targets     []string        `json:"BootSourceOverrideTarget@Redfish.AllowableValues"`
	Mode        json.RawMessage `json:"BootSourceOverrideMode"`
	URL         json.RawMessage `json:"HttpBootUri"`
	Path        json.RawMessage `json:"UefiTargetBootSourceOverride"`
	BootNext    json.RawMessage
	BootOptions Link
}

// TextOf returns a raw value that is a string, and "" for any other.
func TextOf(raw json.RawMessage) (text string) {
	_ = json.Unmarshal(raw, &text)
	return text
}

// Allows reports whether a boot override may have a target.
func (b BootSettings) Allows(target string) bool {
	return len(b.Targets) == 0 || slices.Contains(b.Targets, target)
}

// A consoleProtocol is a way to the console that a system names.
type consoleProtocol struct {
	ServiceEnabled      *bool
	Port                int
	ConsoleEntryCommand string
}

// A Manager is the resource of a BMC itself.
type Manager struct {
	Model, FirmwareVersion       string
	NetworkProtocol, LogServices Link
	SerialConsole                struct {
		ServiceEnabled        bool
		ConnectTypesSupported []string
	}
}

// Manager reads the manager of the machine.
func (r *Session) Manager(ctx context.Context) (m Manager, err error) {
	managers := r.System.Links.ManagedBy
	if len(managers) == 0 {
		if managers, err = Members[Link](ctx, r, "/redfish/v1/Managers"); len(managers) != 1 {
			return m, cmp.Or(err, ErrNoLink)
		}
	}
	err = r.Get(ctx, managers[0].Path, &m)
	return m, err
}

// IsOff reports whether the system is off or going off.
func (s *System) IsOff() bool { return s.PowerState == "Off" || s.PowerState == "PoweringOff" }

// IsInPOST reports whether the firmware is still finding the parts of the machine. The later states of BootProgress
// prove nothing: many BMCs never leave them.
func (s *System) IsInPOST() bool {
	state := s.BootProgress.LastState
	early := strings.HasSuffix(state, "Started") && state != "OSBootStarted"
	return s.PowerState == "PoweringOn" ||
		!s.IsOff() && (early || slices.Contains([]string{"Reset", "InPost"}, s.Oem.Hpe.PostState))
}

// A ChassisResource is a resource Chassis. Thermal and Power are the older schemas, with all readings in one resource.
type ChassisResource struct {
	NetworkAdapters                               Link
	Thermal, Power                                Link
	Sensors, ThermalSubsystem, EnvironmentMetrics Link
}
