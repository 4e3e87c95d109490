package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/ipmi"
	"github.com/samara-hpc/samara/internal/bmc/redfish"
)

// Check returns an error if the settings of a machine name no console.
func Check(m bmc.Machine) error {
	if m.CheckAddress() == nil && (m.BMC.Driver == fleet.BMCWakeOnLAN || m.BMC.Driver == fleet.BMCLAN) {
		return fmt.Errorf("%s has no serial console; samara node set %s --bmc-driver lanplus", m.BMC.Driver, m.Node)
	}
	return m.CheckLogin()
}

// Open connects to the serial console of a machine: by IPMI's Serial over LAN, or by the SSH that a Redfish BMC names.
// The caller closes it.
func Open(ctx context.Context, m bmc.Machine, o bmc.ConsoleOptions) (io.ReadWriteCloser, error) {
	if err := Check(m); err != nil {
		return nil, err
	}
	if m.BMC.Driver != fleet.BMCRedfish {
		return ipmi.OpenSOL(ctx, m, o)
	}
	route, err := redfishConsole(ctx, m)
	if err != nil {
		return nil, err
	}
	if route.ssh {
		return openSSH(ctx, m, route, o)
	}
	m.BMC.Port, m.Logins = route.port, nil // a failure of IPMI says nothing about Redfish
	return ipmi.OpenSOL(ctx, m, o)
}

// redfishConsole asks a BMC how its console is reached. It logs out at once: BMCs have few sessions.
func redfishConsole(ctx context.Context, m bmc.Machine) (Route, error) {
	r, err := redfish.Open(ctx, m, true)
	if err != nil {
		return Route{}, err
	}
	defer r.Close()
	return FindRoute(ctx, r)
}

// A Route is how a serial console is reached: by SSH, or else by IPMI.
type Route struct {
	ssh  bool
	port int
	commandLine
}

func (c Route) String() string {
	switch {
	case !c.ssh:
		return fmt.Sprintf("IPMI Serial over LAN, port %d", c.port)
	case len(c.enter) == 0:
		return fmt.Sprintf("SSH, port %d", c.port)
	}
	return fmt.Sprintf("SSH, port %d, command %q", c.port, c.enter[0])
}

// Ports of SSH.
const (
	sshPort            = 22
	openBMCConsolePort = 2200 // where a session begins in the console
)

// commandLineOf returns the commands of a vendor's BMCs. Most do not name them by Redfish.
func commandLineOf(v redfish.Vendor) commandLine {
	switch v {
	case redfish.Dell:
		return commandLine{enter: []string{"console com2"}, leave: "\x1c"}
	case redfish.HPE:
		return commandLine{enter: []string{"vsp"}, release: "stop /system1/oemhp_vsp1", leave: "\x1b("}
	case redfish.Lenovo: // some of its firmware rejects the number
		return commandLine{enter: []string{"console 1", "console start"}, release: "console kill 1", leave: "\x1b("}
	case redfish.Supermicro:
		return commandLine{enter: []string{"cd system1/sol1; start"}, leave: "\r\x1bT"}
	}
	return commandLine{}
}

// A networkProtocol is a service of a manager.
type networkProtocol struct {
	ProtocolEnabled *bool
	Port            int
}

// isTrue and isFalse are both false for a property that a BMC does not have.
func isTrue(b *bool) bool  { return b != nil && *b }
func isFalse(b *bool) bool { return b != nil && !*b }

// FindRoute chooses the way to the console: the SSH that the system names, else IPMI if that is on, else the SSH of the
// manager.
func FindRoute(ctx context.Context, r *redfish.Session) (Route, error) {
	named, at := r.System.SerialConsole, r.Machine.BMC.Address
	bySSH := Route{ssh: true, port: cmp.Or(named.SSH.Port, sshPort), commandLine: commandLineOf(r.Vendor())}
	if isTrue(named.SSH.ServiceEnabled) {
		if command := named.SSH.ConsoleEntryCommand; command != "" {
			bySSH.enter = []string{command}
		} else if bySSH.port != sshPort { // a port for the console alone
			bySSH.commandLine = commandLine{}
		}
		return bySSH, nil
	}
	if !isTrue(named.IPMI.ServiceEnabled) && sharesManager(r) {
		return Route{}, fmt.Errorf("its BMC at %s has several hosts, and names no serial console for %s; "+
			"switch that on in its settings", at, r.System.ID())
	}
	var services struct{ IPMI, SSH networkProtocol }
	manager, err := r.Manager(ctx)
	if err == nil {
		err = r.Get(ctx, manager.NetworkProtocol.Path, &services)
	}
	if errors.Is(err, bmc.ErrBusy) || ctx.Err() != nil { // other errors mean that it does not tell
		return Route{}, redfish.Explain(r.Machine, cmp.Or(err, ctx.Err()))
	}
	byIPMI := Route{port: cmp.Or(named.IPMI.Port, services.IPMI.Port, ipmi.Port)}
	bySSH.port = cmp.Or(services.SSH.Port, sshPort)
	openBMC := strings.EqualFold(manager.Model, "OpenBmc")
	if openBMC {
		bySSH = Route{ssh: true, port: openBMCConsolePort}
	}
	knowsSSH := openBMC || len(bySSH.enter) > 0
	hasSSH := knowsSSH && !isFalse(named.SSH.ServiceEnabled) && !isFalse(services.SSH.ProtocolEnabled)
	namesSSH := manager.SerialConsole.ServiceEnabled && slices.Contains(manager.SerialConsole.ConnectTypesSupported, "SSH")
	off := isFalse(services.IPMI.ProtocolEnabled)
	switch {
	case isTrue(services.IPMI.ProtocolEnabled):
		return byIPMI, nil
	case hasSSH && (off || namesSSH): // an iDRAC names no console, and has both
		return bySSH, nil
	case !off: // old BMCs have it without saying so
		return byIPMI, nil
	case knowsSSH:
		return Route{}, fmt.Errorf("its BMC at %s has no serial console while IPMI over LAN and SSH are off; "+
			"switch one of them on in its settings", at)
	}
	return Route{}, fmt.Errorf("its BMC at %s has no serial console while IPMI over LAN is off; "+
		"switch that on in its settings", at)
}

// sharesManager reports whether the manager of the machine has another host, whose console it may show.
func sharesManager(r *redfish.Session) bool {
	return slices.ContainsFunc(r.Hosts, func(s *redfish.System) bool {
		return s.Path != r.System.Path && slices.Equal(s.Links.ManagedBy, r.System.Links.ManagedBy)
	})
}
