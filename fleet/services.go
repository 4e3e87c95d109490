package fleet

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// Services are what controllers do for nodes beside booting them. Each has a switch, which is off in a cluster of an
// earlier release. A switch that an Edit leaves unset keeps its value, so that a file or a program that does not know
// it turns nothing off. In a State, a switch that is off is unset.
//
//nolint:lll // a tag cannot be folded
type Services struct {
	DNS            DNS            `json:"dns,omitzero" since:"8"`
	ControllerTime *bool          `json:"controller_time,omitempty" since:"8" doc:"whether nodes take their time from the controllers; unset keeps the value"`
	SwitchPorts    SwitchPortMode `json:"switch_ports,omitempty" since:"8" doc:"whether switch_port identifies a new machine: off, confirm or auto; unset keeps the value"`
	BMCWrite       *bool          `json:"bmc_write,omitempty" since:"8" doc:"whether nodes with bmc.write configure their BMCs; unset keeps the value"`
	BIOSWrite      *bool          `json:"bios_write,omitempty" since:"15" doc:"whether rollouts may write BIOS settings; unset keeps the value"`
	DashboardLock  *bool          `json:"dashboard_lock,omitempty" since:"16" doc:"whether the dashboard refuses to change the configuration; unset keeps the value"`
	BMCCheck       *bool          `json:"bmc_check,omitempty" since:"18" doc:"whether controllers check once a day that each BMC answers; unset keeps the value"`

	// HardwareFaults was a switch of 0.4.0, whose logs and exported files have it. It now only shows whether the faults
	// of that time have counted.
	HardwareFaults *bool `json:"hardware_faults,omitempty" since:"18" field:"-" doc:"no setting any more; it is accepted in files of 0.4.0"`
}

// DNS configures the name server of the controllers.
//
//nolint:lll // a tag cannot be folded
type DNS struct {
	Serve   *bool    `json:"serve,omitempty" doc:"whether controllers answer DNS, and nodes use them; unset keeps the value"`
	Forward []string `json:"forward,omitempty" doc:"servers for other names, as ADDRESS or ADDRESS:PORT; default: those of each controller"`
	Records []string `json:"records,omitempty" field:"lines" doc:"records of the site, each as NAME TYPE VALUE"`
}

// Limits on DNS.
const (
	MaxDNSForward = 8
	MaxDNSRecords = 4096
	MaxAliases    = 16 // of one interface

	maxDNSRecord = 1024 // bytes
)

// A SwitchPortMode decides what happens when an unknown machine asks for an address from the switch port of a node.
type SwitchPortMode string

// The modes.
const (
	SwitchPortsOff     SwitchPortMode = "off"     // nothing
	SwitchPortsConfirm SwitchPortMode = "confirm" // it becomes the node when a user confirms that
	SwitchPortsAuto    SwitchPortMode = "auto"    // it becomes the node
)

// A HostsFile selects which nodes the /etc/hosts of a node lists. "" is HostsAll.
type HostsFile string

// The values.
const (
	HostsAll HostsFile = "all"
	HostsOwn HostsFile = "own" // the node itself, and no other
)

// ServesDNS reports whether controllers answer DNS.
func (s State) ServesDNS() bool { return isOn(s.Services().DNS.Serve) }

// ControllerTime reports whether nodes take their time from the controllers.
func (s State) ControllerTime() bool { return isOn(s.Services().ControllerTime) }

// SwitchPorts returns how switch ports identify machines. It is never "".
func (s State) SwitchPorts() SwitchPortMode { return cmp.Or(s.Services().SwitchPorts, SwitchPortsOff) }

// WritesBMCs reports whether nodes with bmc.write configure their BMCs.
func (s State) WritesBMCs() bool { return isOn(s.Services().BMCWrite) }

// LocksDashboard reports whether the dashboard refuses to change the configuration.
func (s State) LocksDashboard() bool { return isOn(s.Services().DashboardLock) }

// Services returns the services of the cluster. The caller must not modify what they point to.
func (s State) Services() Services {
	if s.cluster == nil {
		return Services{}
	}
	return s.cluster.Services
}

func isOn(b *bool) bool { return b != nil && *b }

// switches returns the switches of s that are on or off.
func (s *Services) switches() [7]**bool {
	return [...]**bool{
		&s.DNS.Serve, &s.ControllerTime, &s.BMCWrite, &s.BIOSWrite, &s.DashboardLock, &s.BMCCheck, &s.HardwareFaults,
	}
}

// over returns what a state stores when s is put in the place of present. It shares no memory with s.
func (s Services) over(present Services) Services {
	for i, to := range s.switches() {
		on := isOn(cmp.Or(*to, *present.switches()[i]))
		if *to = nil; on {
			*to = &on
		}
	}
	if s.SwitchPorts = cmp.Or(s.SwitchPorts, present.SwitchPorts); s.SwitchPorts == SwitchPortsOff {
		s.SwitchPorts = ""
	}
	s.DNS.Forward = append([]string(nil), s.DNS.Forward...)
	s.DNS.Records = append([]string(nil), s.DNS.Records...)
	return s
}

// replacing returns s with each switch set to off that is unset in s and on in present.
func (s Services) replacing(present Services) Services {
	for i, to := range s.switches() {
		if *to == nil && isOn(*present.switches()[i]) {
			*to = new(bool)
		}
	}
	if s.SwitchPorts == "" && present.SwitchPorts != "" {
		s.SwitchPorts = SwitchPortsOff
	}
	return s
}

// same reports whether two Services of states are equal.
func (s Services) same(other Services) bool {
	for i, one := range s.switches() {
		if isOn(*one) != isOn(*other.switches()[i]) {
			return false
		}
	}
	return s.SwitchPorts == other.SwitchPorts && slices.Equal(s.DNS.Forward, other.DNS.Forward) &&
		slices.Equal(s.DNS.Records, other.DNS.Records)
}

// check bounds s. The content of a record is checked before a change is proposed.
func (s Services) check() error {
	if !slices.Contains([]SwitchPortMode{"", SwitchPortsOff, SwitchPortsConfirm, SwitchPortsAuto}, s.SwitchPorts) {
		return inField("switch_ports", fmt.Errorf("%w value %.40q: want off, confirm or auto", ErrInvalid, s.SwitchPorts))
	}
	if n := len(s.DNS.Forward); n > MaxDNSForward {
		return inField("dns.forward", fmt.Errorf("%w list: %d servers, at most %d", ErrInvalid, n, MaxDNSForward))
	}
	for _, server := range s.DNS.Forward {
		if _, err := ParseDNSServer(server); err != nil {
			return inField("dns.forward", err)
		}
	}
	if n := len(s.DNS.Records); n > MaxDNSRecords {
		return inField("dns.records", fmt.Errorf("%w list: %d records, at most %d", ErrInvalid, n, MaxDNSRecords))
	}
	for _, record := range s.DNS.Records {
		if err := checkText("record", record, maxDNSRecord); err != nil {
			return inField("dns.records", err)
		}
	}
	return nil
}

// ParseDNSServer reads "ADDRESS" or "ADDRESS:PORT". The default port is 53. The error wraps ErrInvalid.
func ParseDNSServer(text string) (netip.AddrPort, error) {
	server, err := netip.ParseAddrPort(text)
	if err != nil {
		a, _ := netip.ParseAddr(text)
		server = netip.AddrPortFrom(a, 53)
	}
	if a := server.Addr(); !a.IsValid() || a.IsUnspecified() || a.IsMulticast() || a.Zone() != "" || server.Port() == 0 {
		return netip.AddrPort{}, fmt.Errorf("%w name server %.60q: want an address such as 192.0.2.53 or 192.0.2.53:5353",
			ErrInvalid, text)
	}
	return server, nil
}

func checkAliases(aliases []string) error {
	if len(aliases) > MaxAliases {
		return fmt.Errorf("%w list: %d names, at most %d", ErrInvalid, len(aliases), MaxAliases)
	}
	for _, alias := range aliases {
		if len(alias) > 253 {
			return fmt.Errorf("%w host name %.80q: longer than 253 characters", ErrInvalid, alias)
		}
		for label := range strings.SplitSeq(alias, ".") { // Warewulf's names of interfaces may have underscores
			if err := CheckLabel("host", label); err != nil {
				return err
			}
		}
	}
	return nil
}
