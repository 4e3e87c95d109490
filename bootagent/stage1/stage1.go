// Package stage1 is the first stage of a node's boot, /init of its initramfs. As PID 1 it keeps a child running, and at last executes the image's
// init (Init). The child loads drivers, gets an address, fetches the agent if the initramfs has none, and executes it (Run).
//
// Controllers send this program to every node at every boot, so it must stay small: no TLS, no net/http, no BitTorrent.
package stage1

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/samara-hpc/samara/bootagent/bootnet"
	"github.com/samara-hpc/samara/bootagent/cmdline"
	"github.com/samara-hpc/samara/bootagent/step"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/fips"
)

// ChildName is argv[0] of PID 1's child, and of the agent that it becomes. At shutdown systemd spares processes whose argv[0] begins with "@"
// (systemd.io, ROOT_STORAGE_DAEMONS).
const ChildName = "@samara-agent"

// Files of the initramfs, which package initramfs describes.
const (
	agentFile     = "/sbin/samara-agent"
	agentBlobFile = "/lib/samara/agent"
)

const sysBus = "/sys/bus"

// networkTimeout has room for a carrier, and for a switch that blocks the port twice: after it is brought up, and after
// it gets its MTU. With a bond there is also room for an attempt with LACP, and for the 90 s after which some switches
// do without it.
func networkTimeout(args cmdline.Args) time.Duration {
	if len(args.Links) > 0 {
		return 6 * bootnet.ForwardDelay
	}
	return 3 * bootnet.ForwardDelay
}

// linkModuleDir has the files of moduleDir for VLANs, bonds and bridges.
const linkModuleDir = moduleDir + "/links"

// A Handoff is what the first stage passes to the agent.
type Handoff struct {
	PreviousExit string // how the child before this one ended; "" if there was none
	Started      time.Time
	Configured   time.Time // when Interface got its address
	Interface    bootnet.Interface
	Agent        fleet.Blob
	Source       string // "node ADDRESS" or "controller ADDRESS" that sent the agent; "" if it was there

	ModuleNotes []string `json:",omitempty"` // options and blacklists that were not followed, and why
}

// handoffVariable is the environment variable that has the Handoff, as JSON.
const handoffVariable = "SAMARA_HANDOFF"

// ReadHandoff returns what the first stage passed to this process, and removes it from the environment.
func ReadHandoff() (h Handoff, err error) {
	if err := json.Unmarshal([]byte(os.Getenv(handoffVariable)), &h); err != nil {
		return h, fmt.Errorf("%s: %w; only the initramfs can start the agent", handoffVariable, err)
	}
	return h, os.Unsetenv(handoffVariable)
}

// A child is the state that the steps of the first stage share.
type child struct {
	Handoff
	log      *slog.Logger
	args     cmdline.Args
	modules  *moduleLoader
	failures int // to fetch the agent

	firstFetch time.Time // when that was first tried
}

// Run replaces this process by the agent, which keeps its pipes to PID 1. It returns only on failure.
func Run(ctx context.Context, log *slog.Logger, previousExit string) error {
	args, argsErr := cmdline.Read()
	c := &child{Handoff: Handoff{PreviousExit: previousExit, Started: time.Now()}, log: log, args: args}
	if relaxed, err := fips.Relax(); err != nil { // the environment comes from the kernel's command line
		return err
	} else if relaxed {
		log.Warn(fips.Warning)
	}
	runner := step.Runner{Log: log, OnFailure: func(reason string) { c.reportFailure(ctx, reason) }}
	if err := runner.OnMachine(args.Rescue).Run(ctx,
		step.Step{Name: "read the command line", Do: func(context.Context) (string, error) { return c.checkArgs(argsErr) }},
		step.Step{Name: "load kernel modules", Timeout: 2 * time.Minute, Do: c.loadModules},
		step.Step{Name: "configure the network", Timeout: networkTimeout(args), Do: c.configureNetwork},
		randomStep(),
		step.Step{Name: "fetch the agent", Do: func(ctx context.Context) (string, error) { return c.fetchAgent(ctx, agentBlobFile, agentFile) }},
	); err != nil {
		return err
	}
	c.ModuleNotes = c.modules.notes
	handoff, err := json.Marshal(c.Handoff)
	if err == nil {
		err = syscall.Exec(agentFile, []string{ChildName}, append(os.Environ(), handoffVariable+"="+string(handoff)))
	}
	return fmt.Errorf("execute %s: %w", agentFile, err)
}

func (c *child) reportFailure(ctx context.Context, reason string) {
	ReportFailureFrom(ctx, c.Interface.Lease.Source(), c.args, reason)
}

func (c *child) checkArgs(err error) (string, error) {
	if err != nil {
		return "", step.PermanentError{Err: err}
	}
	mac := "any"
	if c.args.BootMAC != (fleet.MAC{}) {
		mac = c.args.BootMAC.String()
	}
	return fmt.Sprintf("%d controllers, boot interface %s", len(c.args.Controllers), mac), nil
}

// openModules returns a loader of the modules that the files in dir list, with the rules of the kernel's command line.
func openModules(dir string, bootMAC fleet.MAC, log *slog.Logger) (*moduleLoader, error) {
	set, err := readModuleSet(dir)
	if err != nil {
		return nil, err
	}
	text, err := os.ReadFile("/proc/cmdline")
	if err != nil {
		return nil, err
	}
	set.rules.addCommandLine(string(text))
	return newModuleLoader(set, bootMAC, log), nil
}

func (c *child) loadModules(ctx context.Context) (_ string, err error) {
	if c.modules, err = openModules(moduleDir, c.args.BootMAC, c.log); err != nil {
		return "", err
	}
	if bootnet.PortOf(c.args).IsIPv6() {
		c.modules.load("ipv6")
	}
	if err := c.modules.loadAll(ctx, sysBus); err != nil {
		return "", err
	}
	return fmt.Sprintf("%d modules for %d devices", c.modules.loaded(), len(c.modules.devices)), nil
}

// loadLinkModule loads the module for a kind of device, whatever blacklists say: the node may have no network without.
func (c *child) loadLinkModule(name string) {
	modules, err := openModules(linkModuleDir, fleet.MAC{}, c.log)
	if err != nil {
		c.log.Warn("cannot load kernel module "+name, "err", err)
		return
	}
	modules.set.rules.addOptions("bonding", "max_bonds=0") // or it makes a bond0 of its own
	modules.load(name)
}

func (c *child) configureNetwork(ctx context.Context) (_ string, err error) {
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watcher.Go(func() { c.modules.watch(ctx, sysBus) })
	port := bootnet.PortOf(c.args)
	port.Waiting = func(state string) { c.log.Info("waiting for the network: " + state) }
	port.LoadModule = c.loadLinkModule
	if c.Interface, err = port.Configure(ctx); err != nil {
		return "", err
	}
	c.Configured = time.Now()
	if c.PreviousExit != "" { // the next agent may not get as far as its first report either
		c.reportFailure(ctx, "the agent "+c.PreviousExit)
	}
	return c.Interface.String(), nil
}
