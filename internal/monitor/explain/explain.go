// Package explain describes how one node would boot now, and what prevents it. It is the answer of samara explain.
package explain

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/grub"
	"github.com/samara-hpc/samara/internal/change/difference"
	"github.com/samara-hpc/samara/internal/change/diskcheck"
	"github.com/samara-hpc/samara/internal/change/precheck"
	"github.com/samara-hpc/samara/internal/config/hostnames"
	"github.com/samara-hpc/samara/internal/config/netif"
	"github.com/samara-hpc/samara/internal/image/secureboot"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/overlay"
)

// An Explanation describes how a node would boot now. It follows from the state and from what was observed; nothing is tried.
type Explanation struct {
	Node      string         `json:"node"`
	Revision  fleet.Revision `json:"revision"`
	Boots     bool           `json:"boots"`     // from at least one interface
	Obstacles []string       `json:"obstacles"` // what prevents it, and what to do; of one interface, if it boots from another
	Notes     []string       `json:"notes"`     // what may be unexpected

	// LocalBoot means that the machine boots its own disk. Boots is false then, although nothing is wrong.
	LocalBoot bool `json:"local_boot,omitempty"`

	Interfaces   []BootInterface    `json:"interfaces"`             // in the order of the node
	Image        *BootImage         `json:"image,omitempty"`        // nil if the node has none
	Arguments    []string           `json:"arguments"`              // of the kernel, without those that Samara adds before them
	Settings     []fleet.Provenance `json:"settings"`               // the fields that decide it, each with the profile or object that sets it
	Discoverable string             `json:"discoverable,omitempty"` // which machine may claim the node, and until when; "" is none

	Loaders []string `json:"loaders,omitempty"` // with secure_boot: the paths of shim and GRUB, and who signed them

	Problems []problem.Problem `json:"problems"` // those of the status that the node has, also silenced ones

	unreachable []fleet.Network // of its interfaces, from which no controller is reachable
}

// A BootInterface describes the answers to a machine that boots from one interface of a node.
type BootInterface struct {
	Name    string     `json:"name"`
	MAC     fleet.MAC  `json:"mac,omitzero"`
	IP      netip.Addr `json:"ip,omitzero"`
	Network string     `json:"network,omitempty"`
	Answer  string     `json:"answer,omitempty"`  // to its DHCP request, for users
	Scripts []string   `json:"scripts,omitempty"` // URLs of its boot script, one for each controller; the one that answers DHCP comes first
	Boots   bool       `json:"boots"`
}

// A BootImage is the image version that a node boots.
type BootImage struct {
	Name          string       `json:"name"`
	Version       int          `json:"version"`
	Current       bool         `json:"current"` // the node has no fixed version and boots the current one
	KernelRelease string       `json:"kernel_release"`
	Arch          string       `json:"arch"`
	Kernel        fleet.Digest `json:"kernel"`
	Initramfs     fleet.Digest `json:"initramfs"`
	Root          fleet.Blob   `json:"root"`
}

// Facts are what a controller knows about a node besides the state.
type Facts struct {
	Now       time.Time
	Addresses map[string]fleet.Addresses // those of the controllers, by id
	Disks     diskcheck.Source
	Chains    *secureboot.Cache  // nil checks no image for signed loaders
	Files     []*overlay.Failure // what is wrong with the node's files
	View      nodestate.NodeView
	Boot      fleet.Boot // the present one

	// ReadsSecrets is whether the reader may read secrets. For anybody else no text depends on one.
	ReadsSecrets bool
}

// Resolve returns a node with the settings that its next boot gets. A held node keeps its kernel arguments and init.
func Resolve(state fleet.State, name string) (fleet.Node, error) {
	n, err := state.Resolve(name)
	if err != nil {
		return n, err
	}
	if held, err := state.For(name).Resolve(name); err == nil {
		n.KernelArgs, n.Init = held.KernelArgs, held.Init
	}
	return n, nil
}

// Node explains a node that Resolve has returned. The caller adds the Problems.
func Node(ctx context.Context, state fleet.State, n fleet.Node, f Facts) (Explanation, error) {
	why, err := state.Provenance(n.Name)
	if err != nil {
		return Explanation{}, err
	}
	e := Explanation{
		Node:       n.Name,
		Revision:   state.Revision(),
		Obstacles:  []string{},
		Notes:      []string{},
		Interfaces: []BootInterface{},
		Arguments:  append([]string{}, n.KernelArgs...),
		Settings:   bootSettings(why),
	}
	if n.BootsLocally() {
		e.addLocalBoot(state, n)
		e.addObserved(f.View)
		return e, nil
	}
	boot := state.BootInterfaces(n.Settings)
	for _, i := range n.Interfaces {
		boots := slices.ContainsFunc(boot, func(b fleet.Interface) bool { return b.Name == i.Name })
		e.addInterface(state, n, i, boots, f.Addresses)
	}
	for _, network := range e.unreachable {
		if !e.Boots { // else it boots by another interface
			e.Obstacles = append(e.Obstacles, fmt.Sprintf("no controller can be reached from network %s; %s", network.Name,
				problem.ReachFix(network)))
		}
	}
	if err := netif.CheckBootPort(state, n.Settings); err != nil {
		e.Obstacles = append(e.Obstacles, err.Error())
	}
	if !e.Boots && len(e.Obstacles) == 0 {
		flag := "--ip"
		if cluster, _ := state.Cluster(); len(cluster.Controllers) > 0 {
			flag = fleet.AddressFlag(cluster.Controllers[0].Address)
		}
		e.Obstacles = append(e.Obstacles, fmt.Sprintf("node %s has no interface with a MAC and an address; "+
			"samara node set %s --mac MAC %s ADDRESS", n.Name, n.Name, flag))
	}
	if f.Now.Before(n.Discover) {
		e.Discoverable = fmt.Sprintf("an unknown machine that asks from the network of one of its addresses becomes it, until %s", n.Discover.UTC().Format("2006-01-02 15:04:05 UTC"))
	} else if primary, _ := state.Primary(n.Settings); n.UUID != "" && primary.MAC == (fleet.MAC{}) {
		e.Discoverable = "the first machine that boots with the UUID " + n.UUID + " and shows its MAC address becomes it"
	}
	if image, v, err := state.BootVersion(state.WithArchOf(n, f.Disks.Ran(n.Name))); err != nil {
		e.Obstacles = append(e.Obstacles, err.Error())
	} else {
		e.Image = &BootImage{Name: image, Version: v.Number, KernelRelease: v.KernelRelease, Arch: v.Arch,
			Kernel: v.Kernel.Digest, Initramfs: v.Initramfs.Digest, Root: v.Root}
		e.Image.Current = n.Image.Version != v.Number // a fixed version may be for the other architecture
		if f.Chains != nil && state.UsesSecureBoot(n) {
			e.addChain(f.Chains.Chain(ctx, image, v))
		}
	}
	e.addDisks(ctx, state, f.Disks)
	e.addFiles(f.Files, f.ReadsSecrets)
	e.addNotes(state, n)
	e.addObserved(f.View)
	if !state.UsesSecureBoot(n) && f.Boot.SecureBoot == fleet.SecureBootOn {
		e.Notes = append(e.Notes, "it "+precheck.RefusesIPXE)
	}
	slices.Sort(e.Obstacles)
	e.Obstacles = slices.Compact(e.Obstacles)
	return e, nil
}

// addLocalBoot explains a node that boots its own disk.
func (e *Explanation) addLocalBoot(state fleet.State, n fleet.Node) {
	e.LocalBoot, e.Arguments = true, []string{}
	e.Settings = slices.DeleteFunc(e.Settings, func(p fleet.Provenance) bool {
		head, _, _ := strings.Cut(p.Field, ".")
		return !slices.Contains([]string{"profiles", "local_boot", "ready_port", "interfaces"}, head)
	})
	for _, i := range n.Interfaces {
		network, _ := state.NetworkOfInterface(i)
		iface := BootInterface{Name: i.Name, MAC: i.MAC, IP: state.AddressOf(i), Network: network.Name, Answer: "none"}
		if network.DHCP == fleet.DHCPFull && slices.Contains(n.BootMACs(network), i.MAC) {
			iface.Answer = "its address, and nothing to boot, so that its firmware goes on to its disk"
		}
		e.Interfaces = append(e.Interfaces, iface)
	}
}

// imagePatience is how long an explanation waits for the list of an image's kernel modules.
const imagePatience = 10 * time.Second

// addDisks notes what the next boot of a node destroys or refuses.
func (e *Explanation) addDisks(ctx context.Context, state fleet.State, source diskcheck.Source) {
	if !state.DisksEnabled() {
		return
	}
	// Reading an image may take minutes. Only a node that needs dm-crypt is worth a short wait, after which the reading
	// goes on for the next request.
	if n, err := state.For(e.Node).Resolve(e.Node); err != nil || !n.DiskLayout().Encrypt {
		source.Contents = nil
	}
	ctx, cancel := context.WithTimeout(ctx, imagePatience)
	defer cancel()
	for _, note := range diskcheck.Summarize(source.Forecasts(ctx, state, []string{e.Node}), true) {
		if note.Kind != diskcheck.Root {
			e.Notes = append(e.Notes, note.Text)
		}
	}
}

// addFiles adds what is wrong with the files of a node. Warnings can depend on secrets, so viewers get none.
func (e *Explanation) addFiles(failures []*overlay.Failure, readsSecrets bool) {
	for _, one := range failures {
		f := *one
		if !readsSecrets {
			f = f.Public()
		}
		switch {
		case f.Level == overlay.Fatal:
			e.Boots, e.Obstacles = false, append(e.Obstacles, f.What())
		case f.Level != overlay.Warning || readsSecrets:
			e.Notes = append(e.Notes, f.What())
		}
	}
}

// addInterface adds the answers to a machine with the MAC of i, if it is to boot from there. addresses are those of the
// controllers, by id.
func (e *Explanation) addInterface(state fleet.State, n fleet.Node, i fleet.Interface, boots bool, addresses map[string]fleet.Addresses) {
	iface := BootInterface{Name: i.Name, MAC: i.MAC, IP: cmp.Or(state.AddressOf(i), i.IP6)}
	defer func() { e.Interfaces = append(e.Interfaces, iface) }()
	addObstacle := func(format string, args ...any) { e.Obstacles = append(e.Obstacles, fmt.Sprintf(format, args...)) }
	if network, ok := state.NetworkOfInterface(i); ok {
		iface.Network = network.Name
	}
	if !boots {
		iface.Answer = whyNoAnswer(state, n, i)
		return
	}
	if i.MAC == (fleet.MAC{}) {
		if state.AddressOf(i).IsValid() { // without an address it is not meant to boot
			addObstacle("interface %s has no MAC, so that no machine is known to be the node; %s, or samara node discover %s", i.Name, n.SetCommand(i, "--mac MAC"), n.Name)
		}
		return
	}
	_, _, network, err := state.Reservation(i.MAC)
	if err != nil {
		addObstacle("%s", err)
		return
	}
	reach := func(c fleet.Controller, on fleet.Network) (fleet.Controller, bool) {
		return addresses[c.ID].Reach(c, on)
	}
	iface.Answer = answerWords(network, i, hostnames.Servers(state, n, network, reach))
	switch {
	case network.DHCP == fleet.DHCPOff && n.BMC.Driver == fleet.BMCRedfish:
		iface.Answer = fmt.Sprintf("none: DHCP is off on network %s; when its BMC switches it on, it tells the firmware what to load", network.Name)
	case network.DHCP == fleet.DHCPOff:
		iface.Answer = fmt.Sprintf("none: DHCP is off on network %s", network.Name)
		addObstacle("%s; samara network set %s --dhcp full, or proxy beside another server", strings.TrimPrefix(iface.Answer, "none: "), network.Name)
		return
	}
	if !n.Netboots(network) {
		iface.Answer = "none"
	}
	cluster, _ := state.Cluster()
	for _, c := range fleet.RendezvousOrder(i.MAC, cluster.Controllers) {
		if c, ok := addresses[c.ID].Reach(c, network); ok {
			iface.Scripts = append(iface.Scripts, fmt.Sprintf("http://%s/boot/%s", netip.AddrPortFrom(c.Address, c.Ports.Boot), i.MAC))
		}
	}
	if len(iface.Scripts) == 0 {
		e.unreachable = append(e.unreachable, network)
	}
	plan, err := state.Plan(i.MAC)
	if err != nil {
		addObstacle("%s", err)
		return
	}
	e.addLinks(netif.BootLinks(state, plan))
	e.addFamilies(state, i, network)
	iface.Boots = len(iface.Scripts) > 0
	e.Boots = e.Boots || iface.Boots
}

// whyNoAnswer describes what DHCP answers to an interface that the node does not boot from.
func whyNoAnswer(state fleet.State, n fleet.Node, i fleet.Interface) string {
	for _, l := range netif.Parse(state, n.Settings).Links {
		switch {
		case l.Name != i.Name:
		case l.Master != nil:
			return "none of its own: it is a port of " + cmp.Or(l.Master.Device, l.Master.Name)
		case l.Kind == netif.Bond && len(l.Addresses) == 0:
			return "none of its own: the bond has no address"
		}
	}
	return "none: the node does not boot from this interface"
}

// addLinks notes what the devices need that the first stage makes on the boot port.
func (e *Explanation) addLinks(links []*netif.Link) {
	for _, l := range links {
		note := fmt.Sprintf("it boots through the %s %s, whose kernel module the image must have", l.Kind, l.Device)
		if l.Kind == netif.VLAN {
			note += fmt.Sprintf("; if the switch wants the tag %d, set it in the firmware too", l.VLAN)
		} else if l.Bond.Mode == "802.3ad" {
			note += "; most firmware needs the switch's LACP fallback"
		}
		e.Notes = append(e.Notes, note)
	}
}

// addFamilies notes what an interface needs to boot over IPv6. own is the network that its Linux boots on.
func (e *Explanation) addFamilies(state fleet.State, i fleet.Interface, own fleet.Network) {
	note := func(format string, args ...any) { e.Notes = append(e.Notes, fmt.Sprintf(format, args...)) }
	six, ok := state.NetworkOf(i.IP6)
	if !ok || six.DHCP == fleet.DHCPOff {
		return
	}
	if !own.IsIPv6() {
		note("the firmware of interface %s may boot over IPv4, or with UEFI over IPv6 on network %s; Linux then uses %s",
			i.Name, six.Name, i.IP)
	} else if six.NoRouter {
		note("over IPv6 only UEFI boots; controllers send the router advertisements of network %s", six.Name)
	} else {
		note("over IPv6 only UEFI boots, and the router of network %s must advertise the managed flag; "+
			"if there is no router: samara network set %[1]s --no-router", six.Name)
	}
}

// addChain adds the signed programs of a node with secure_boot, or why there are none. Its scripts are GRUB's.
func (e *Explanation) addChain(chain secureboot.Chain, err error) {
	for at, i := range e.Interfaces {
		e.Interfaces[at].Boots = i.Boots && err == nil
		for k, script := range i.Scripts {
			server, _, _ := strings.Cut(script, "/boot/")
			i.Scripts[k] = server + path.Join("/", path.Dir(grub.ShimPath(i.MAC, e.Image.Arch)), grub.ScriptFile)
		}
	}
	if err != nil {
		e.Boots, e.Obstacles = false, append(e.Obstacles, "secure_boot: "+err.Error())
		return
	}
	for _, p := range []secureboot.Program{chain.Shim, chain.GRUB} {
		e.Loaders = append(e.Loaders, p.Path+", "+p.String())
	}
	if doubt := chain.Doubt(); doubt != "" {
		e.Notes = append(e.Notes, "Secure Boot may refuse its image: "+doubt)
	}
}

// answerWords describes the answer to a DHCP request from i.
func answerWords(network fleet.Network, i fleet.Interface, nameServers []netip.Addr) string {
	if network.IsIPv6() {
		return answerWords6(network, i, nameServers)
	}
	if network.DHCP == fleet.DHCPProxy {
		return fmt.Sprintf("what to boot: the loader for its firmware, then the script; another server on network %s gives the address, which must be %s", network.Name, i.IP)
	}
	words := fmt.Sprintf("address %s/%d", i.IP, network.Subnet.Bits())
	if gateway := network.GatewayOf(i); gateway.IsValid() {
		words += ", router " + gateway.String()
	}
	if i.MTU > 0 {
		words += fmt.Sprintf(", MTU %d", i.MTU)
	}
	return words + optionWords(network, nameServers)
}

// answerWords6 describes the answer to a DHCPv6 request, which has no prefix length, router or MTU.
func answerWords6(network fleet.Network, i fleet.Interface, nameServers []netip.Addr) string {
	words := "address " + i.IP6.String() + optionWords(network, nameServers)
	if network.DHCP == fleet.DHCPProxy {
		words += fmt.Sprintf("; the address is for iPXE and Linux, and another server on network %s gives firmware one",
			network.Name)
	}
	return "DHCPv6: " + words
}

// optionWords describes what follows the address in an answer.
func optionWords(network fleet.Network, nameServers []netip.Addr) (words string) {
	for at, dns := range nameServers {
		words += []string{", DNS ", " and "}[min(at, 1)] + dns.String()
	}
	if network.Domain != "" {
		words += ", domain " + network.Domain
	}
	return words + ", and what to boot: the loader for its firmware, then the script"
}

// addNotes adds what may be unexpected in the configuration.
func (e *Explanation) addNotes(state fleet.State, n fleet.Node) {
	note := func(format string, args ...any) { e.Notes = append(e.Notes, fmt.Sprintf(format, args...)) }
	e.Notes = append(e.Notes, difference.DescribeStored(difference.StoredParts(state, n.Settings, n.Values()))...)
	if init := initArgument(n.KernelArgs); n.Init != "" && init != "" && init != n.Init {
		note("init is %s, and the kernel argument init=%s says otherwise: the argument counts", n.Init, init)
	}
	if n.AssetKey != "" {
		note("a machine that asks for the script must show the asset key as the asset tag of its chassis; "+
			"samara node unset %s --asset-key lets any with the MAC boot", n.Name)
	}
}

// initArgument returns the value of the last init= in kernel arguments, "" if there is none.
func initArgument(args []string) (init string) {
	for _, a := range args {
		if path, ok := strings.CutPrefix(a, "init="); ok {
			init = path
		}
	}
	return init
}

// addObserved adds what controllers observed of the node, which the configuration does not show.
func (e *Explanation) addObserved(v nodestate.NodeView) {
	switch {
	case v.Failure == "", slices.Contains(e.Obstacles, v.Failure):
	case v.State == nodestate.StateUnseen:
		e.Notes = append(e.Notes, v.Failure)
	default:
		e.Notes = append(e.Notes, "its last boot is "+v.State+": "+v.Failure)
	}
	if note := v.LivenessNote(); note != "" {
		e.Notes = append(e.Notes, note)
	}
	if len(v.RebootPending) > 0 {
		e.Notes = append(e.Notes, "a reboot is pending: it has booted before the change of "+
			strings.Join(v.RebootPending, ", "))
	}
	for _, warning := range v.Warnings {
		if !slices.Contains(e.Obstacles, warning) {
			e.Notes = append(e.Notes, warning)
		}
	}
}

// bootSettings returns the fields that a boot depends on.
func bootSettings(why []fleet.Provenance) []fleet.Provenance {
	heads := []string{"profiles", "image", "kernel_version", "kernel_args", "init", "root", "system_overlays", "runtime_overlays", "primary_network", "asset_key", "discover"}
	heads = append(heads, "secure_boot", "attestation", "local_boot", "ready_port")
	out := []fleet.Provenance{}
	for _, p := range why {
		head, _, _ := strings.Cut(p.Field, ".")
		if slices.Contains(heads, head) || head == "interfaces" || difference.IsOfDisks(head) {
			out = append(out, p)
		}
	}
	return out
}
