// Package ipmisim runs ipmi_sim of OpenIPMI, a BMC that is not ours, for tests. test/prepare installs it.
package ipmisim

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"

	"github.com/samara-hpc/samara/test/fakes/ipmi"
)

// A BMC is a running ipmi_sim. Its user is admin, with the password secret; the user operator has the same
// password, and only that privilege. It knows no other cipher suite than 3.
type BMC struct {
	// Switch switches the machine behind the BMC on, to boot from "pxe" or whatever else was asked for, or off. nil if there is none.
	Switch func(on bool, from string)
	// Reset resets the machine. If it is nil, a reset switches the machine on.
	Reset func()
	// Shutdown presses the machine's power button, and returns a channel that is closed once the machine has shut down.
	// If it is nil, the machine is switched off at once.
	Shutdown func() <-chan struct{}

	cmd     *exec.Cmd
	stdin   io.Closer
	chassis *http.Server

	mu   sync.Mutex
	on   bool
	next string // from where the machine boots next
	lamp string // see Lamp
}

// config is ipmi_lan(5).
const config = `name "host"
set_working_mc 0x20
  startlan 1
    addr %s %d
    priv_limit admin
    allowed_auths_callback none md2 md5 straight
    allowed_auths_user none md2 md5 straight
    allowed_auths_operator none md2 md5 straight
    allowed_auths_admin none md2 md5 straight
    guid a123456789abcdefa123456789abcdef
  endlan
  chassis_control "%s"
  sol "tcp:%s:%d" 115200
  user 1 true "" "test" user 10 none md2 md5 straight
  user 2 true "admin" "secret" admin 10 none md2 md5 straight
  user 3 true "operator" "secret" operator 10 none md2 md5 straight
`

// setup returns ipmi_sim_cmd(5). The BMC has the sensors and events of the package ipmi, and a sensor on LUN 1.
func setup() string {
	hex := func(data []byte) string { return fmt.Sprintf("% #x", data) }
	lines := []string{
		"mc_setbmc 0x20",
		"mc_add 0x20 0 no-device-sdrs 0x23 9 8 0x9f 0x1291 0xf02",
		"sel_enable 0x20 1000 0x0a",
	}
	other := ipmi.Sensor{Name: "GPU1 Temp", Number: 1, LUN: 1, Type: 1, Unit: 1, M: 1, Raw: 61}
	for _, s := range append(ipmi.Model{}.Sensors(), other) {
		at, scanning := fmt.Sprintf("0x20 %d %d", s.LUN, s.Number), "scanning"
		if s.Absent {
			scanning = "no-scanning"
		}
		lines = append(lines,
			"main_sdr_add 0x20 "+hex(s.Record(0)),
			fmt.Sprintf("sensor_add %s %d 1", at, s.Type),
			fmt.Sprintf("sensor_set_value %s %d 0", at, s.Raw),
			fmt.Sprintf("sensor_set_event_support %s enable %s none%s", at, scanning, strings.Repeat(" 000000000000000", 4)))
	}
	for _, e := range ipmi.Events() {
		lines = append(lines, "sel_add 0x20 "+hex(e.Record()[2:]))
	}
	return strings.Join(append(lines, "mc_enable 0x20\n"), "\n")
}

// script passes on what ipmi_sim asks of the chassis: "get power boot", "set power 1".
const script = `#!/bin/sh
IFS=/
exec curl -sf --unix-socket %s "http://chassis/$(echo "$*" | tr ' ' /)"
`

// Start starts a BMC at a UDP address, with its files in an empty directory of a short path. Its machine's serial port is at the TCP address serial.
// command makes its process, which may be in a network namespace.
func Start(dir string, at, serial netip.AddrPort, command func(program string, args ...string) *exec.Cmd) (*BMC, error) {
	return start(dir, at, serial, "", command)
}

// StartWithHost is Start for a BMC without a console, whose machine reaches it at the TCP address host, as QEMU's
// ipmi-bmc-extern does. The BMC stays at its UDP address, whichever one it is given.
func StartWithHost(dir string, at, host netip.AddrPort, command func(string, ...string) *exec.Cmd) (*BMC, error) {
	return start(dir, at, at, fmt.Sprintf("  serial 15 %s %d codec VM\n", host.Addr(), host.Port()), command)
}

// start is Start with more lines of configuration.
func start(dir string, at, serial netip.AddrPort, more string,
	command func(string, ...string) *exec.Cmd) (*BMC, error) {
	b := &BMC{}
	path := func(name string) string { return filepath.Join(dir, name) }
	for name, text := range map[string]string{
		"lan.conf": fmt.Sprintf(config, at.Addr(), at.Port(), path("chassis"), serial.Addr(), serial.Port()) + more,
		"setup":    setup(),
		"chassis":  fmt.Sprintf(script, path("socket")),
	} {
		if err := os.WriteFile(path(name), []byte(text), 0o700); err != nil {
			return nil, err
		}
	}
	l, err := net.Listen("unix", path("socket"))
	if err != nil {
		return nil, err
	}
	b.chassis = &http.Server{Handler: b}
	go func() { _ = b.chassis.Serve(l) }()
	b.cmd = command("ipmi_sim", "-c", path("lan.conf"), "-f", path("setup"), "-s", dir)
	if err := b.start(); err != nil {
		return nil, errors.Join(fmt.Errorf("ipmi_sim: %w (test/prepare test installs it)", err), b.chassis.Close())
	}
	return b, nil
}

// start returns once ipmi_sim answers.
func (b *BMC) start() (err error) {
	if b.stdin, err = b.cmd.StdinPipe(); err != nil { // it ends with its input
		return err
	}
	stdout, err := b.cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := b.cmd.Start(); err != nil {
		return err
	}
	out := bufio.NewReader(stdout)
	if said, err := out.ReadString('>'); err != nil { // its prompt
		return fmt.Errorf("%w after %q; %w", err, said, b.cmd.Wait())
	}
	go func() { _, _ = io.Copy(io.Discard, out) }()
	return nil
}

// Close ends the BMC.
func (b *BMC) Close() error {
	_ = b.stdin.Close()
	_ = b.cmd.Process.Kill()
	_ = b.cmd.Wait()
	return b.chassis.Close()
}

// ServeHTTP answers script.
func (b *BMC) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	b.mu.Lock()
	defer b.mu.Unlock()
	words := strings.Split(strings.Trim(r.URL.Path, "/"), "/")
	if words[0] == "get" {
		values := map[string]string{"power": "0", "boot": b.next}
		if b.on {
			values["power"] = "1"
		}
		for _, name := range words[1:] {
			_, _ = fmt.Fprintf(w, "%s:%s\n", name, values[name])
		}
		return
	}
	if len(words) > 2 && words[1] == "identify" {
		b.lamp = strings.Join(words[2:], " ")
		return
	}
	for i := 1; i+1 < len(words); i += 2 {
		switch name, value := words[i], words[i+1]; name {
		case "boot":
			b.next = value
		case "power":
			b.power(value == "1")
		case "reset":
			b.reset()
		case "shutdown":
			b.shutdown()
		}
	}
}

func (b *BMC) reset() {
	if b.Reset == nil {
		b.power(true)
	} else if b.on {
		b.Reset()
	}
}

func (b *BMC) shutdown() {
	if b.Shutdown == nil || !b.on {
		b.power(false)
		return
	}
	halted := b.Shutdown()
	go func() {
		<-halted
		b.mu.Lock()
		defer b.mu.Unlock()
		b.power(false)
	}()
}

// Lamp returns the interval and the flag "force" of the last Chassis Identify, such as "255 1".
func (b *BMC) Lamp() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.lamp
}

func (b *BMC) power(on bool) {
	b.on = on
	if b.Switch != nil {
		b.Switch(on, b.next)
	}
	if on {
		b.next = "none"
	}
}
