package power

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
)

// ErrRejected means that a BMC does not accept the user and password of a machine. BMCs lock users out who try again too often.
var ErrRejected = errors.New("rejects the user or password")

// ConsoleOptions are the options of OpenConsole.
type ConsoleOptions struct {
	// TakeOver reports whether to end the session of another program that has the console. The holder's address is invalid if the BMC does
	// not tell it.
	TakeOver func(holder netip.AddrPort) bool
	HostKeys string // directory with the SSH host keys of BMCs: the first one that a BMC shows is remembered
}

// CheckConsole returns an error if the settings of a machine name no console.
func CheckConsole(m Machine) error {
	switch {
	case !m.BMC.Address.IsValid():
		return errNoAddress(m)
	case lacksZone(m):
		return errLinkLocal(m)
	case m.BMC.Driver == fleet.BMCWakeOnLAN, m.BMC.Driver == fleet.BMCLAN:
		return fmt.Errorf("%s has no serial console; samara node set %s --bmc-driver lanplus", m.BMC.Driver, m.Node)
	case m.BMC.User == "":
		return errRejected(m)
	}
	return nil
}

// OpenConsole connects to the serial console of a machine: by IPMI's Serial over LAN, or by the SSH that a Redfish BMC names. The caller
// closes it.
func OpenConsole(ctx context.Context, m Machine, o ConsoleOptions) (io.ReadWriteCloser, error) {
	if err := CheckConsole(m); err != nil {
		return nil, err
	}
	if m.BMC.Driver != fleet.BMCRedfish {
		return openSOL(ctx, m, o)
	}
	route, err := redfishConsole(ctx, m)
	if err != nil {
		return nil, err
	}
	if route.ssh {
		return openSSH(ctx, m, route, o)
	}
	m.BMC.Port = route.port
	return openSOL(ctx, m, o)
}

// redfishConsole asks a BMC how its console is reached. It logs out at once: BMCs have few sessions.
func redfishConsole(ctx context.Context, m Machine) (consoleRoute, error) {
	r, err := openRedfish(ctx, m, Status)
	if err != nil {
		return consoleRoute{}, err
	}
	defer r.close()
	if err := r.checkMachine(ctx); err != nil {
		return consoleRoute{}, err
	}
	return r.console(ctx)
}

// A consoleRoute is how a serial console is reached: by SSH, or else by IPMI.
type consoleRoute struct {
	ssh  bool
	port int
	commandLine
}

func (c consoleRoute) String() string {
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
func commandLineOf(v vendor) commandLine {
	switch v {
	case dell:
		return commandLine{enter: []string{"console com2"}, leave: "\x1c"}
	case hpe:
		return commandLine{enter: []string{"vsp"}, release: "stop /system1/oemhp_vsp1", leave: "\x1b("}
	case lenovo: // some of its firmware rejects the number
		return commandLine{enter: []string{"console 1", "console start"}, release: "console kill 1", leave: "\x1b("}
	case supermicro:
		return commandLine{enter: []string{"cd system1/sol1; start"}, leave: "\r\x1bT"}
	}
	return commandLine{}
}

// A consoleProtocol is a way to the console that a system names.
type consoleProtocol struct {
	ServiceEnabled      *bool
	Port                int
	ConsoleEntryCommand string
}

// A manager is the resource of a BMC itself.
type manager struct {
	Model, FirmwareVersion       string
	NetworkProtocol, LogServices link
	SerialConsole                struct {
		ServiceEnabled        bool
		ConnectTypesSupported []string
	}
}

// A networkProtocol is a service of a manager.
type networkProtocol struct {
	ProtocolEnabled *bool
	Port            int
}

// isTrue and isFalse are both false for a property that a BMC does not have.
func isTrue(b *bool) bool  { return b != nil && *b }
func isFalse(b *bool) bool { return b != nil && !*b }

// manager reads the manager of the machine.
func (r *redfishBMC) manager(ctx context.Context) (m manager, err error) {
	managers := r.system.Links.ManagedBy
	if len(managers) == 0 {
		if managers, err = members[link](ctx, r, "/redfish/v1/Managers"); len(managers) != 1 {
			return m, cmp.Or(err, errNoLink)
		}
	}
	err = r.get(ctx, managers[0].Path, &m)
	return m, err
}

// console chooses the way to the console: the SSH that the system names, else IPMI if that is on, else the SSH of the
// manager.
func (r *redfishBMC) console(ctx context.Context) (consoleRoute, error) {
	named, at := r.system.SerialConsole, r.machine.BMC.Address
	bySSH := consoleRoute{ssh: true, port: cmp.Or(named.SSH.Port, sshPort), commandLine: commandLineOf(r.vendor())}
	if isTrue(named.SSH.ServiceEnabled) {
		if command := named.SSH.ConsoleEntryCommand; command != "" {
			bySSH.enter = []string{command}
		} else if bySSH.port != sshPort { // a port for the console alone
			bySSH.commandLine = commandLine{}
		}
		return bySSH, nil
	}
	if !isTrue(named.IPMI.ServiceEnabled) && r.sharesManager() {
		return consoleRoute{}, fmt.Errorf("its BMC at %s has several hosts, and names no serial console for %s; "+
			"switch that on in its settings", at, r.system.id())
	}
	var services struct{ IPMI, SSH networkProtocol }
	manager, err := r.manager(ctx)
	if err == nil {
		err = r.get(ctx, manager.NetworkProtocol.Path, &services)
	}
	if errors.Is(err, errBusy) || ctx.Err() != nil { // other errors mean that it does not tell
		return consoleRoute{}, explain(r.machine, cmp.Or(err, ctx.Err()))
	}
	byIPMI := consoleRoute{port: cmp.Or(named.IPMI.Port, services.IPMI.Port, ipmiPort)}
	bySSH.port = cmp.Or(services.SSH.Port, sshPort)
	openBMC := strings.EqualFold(manager.Model, "OpenBmc")
	if openBMC {
		bySSH = consoleRoute{ssh: true, port: openBMCConsolePort}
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
		return consoleRoute{}, fmt.Errorf("its BMC at %s has no serial console while IPMI over LAN and SSH are off; "+
			"switch one of them on in its settings", at)
	}
	return consoleRoute{}, fmt.Errorf("its BMC at %s has no serial console while IPMI over LAN is off; "+
		"switch that on in its settings", at)
}

// sharesManager reports whether the manager of the machine has another host, whose console it may show.
func (r *redfishBMC) sharesManager() bool {
	return slices.ContainsFunc(r.hosts, func(s *system) bool {
		return s.Path != r.system.Path && slices.Equal(s.Links.ManagedBy, r.system.Links.ManagedBy)
	})
}
