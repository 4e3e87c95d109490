package bmcsetup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"

	"github.com/samara-hpc/samara/fleet"
)

var (
	setChannelAccess = command{"Set Channel Access", netFnApp, 0x40}                     // 22.22
	getChannelAccess = command{"Get Channel Access", netFnApp, 0x41}                     // 22.23
	getChannelInfo   = command{"Get Channel Info", netFnApp, 0x42}                       // 22.24
	setLAN           = command{"Set LAN Configuration Parameters", netFnTransport, 0x01} // 23.1
	getLAN           = command{"Get LAN Configuration Parameters", netFnTransport, 0x02} // 23.2
)

// The LAN configuration parameters (23.2), and some of their values.
const (
	lanProgress = 0
	lanAddress  = 3
	lanSource   = 4
	lanNetmask  = 6
	lanGateway  = 12
	lanVLAN     = 20

	progressDone    = 0
	progressWriting = 1
	progressCommit  = 2
	sourceStatic    = 1
	vlanEnabled     = 0x80
)

// readLAN returns a parameter of n bytes.
func (b *bmc) readLAN(ctx context.Context, channel, parameter byte, n int) ([]byte, error) {
	return b.readLANSet(ctx, channel, parameter, 0, n)
}

// readLANSet is readLAN for a parameter that has several values.
func (b *bmc) readLANSet(ctx context.Context, channel, parameter, set byte, n int) ([]byte, error) {
	data, err := b.send(ctx, getLAN, 1+n, channel, parameter, set, 0)
	if err != nil {
		return nil, err
	}
	return data[1:], nil // after the parameter's revision
}

// writeLAN sets a parameter and commits it. BMCs need not support the lock or the commit, and a program that died may
// have left the lock, so only the parameter's own result counts.
func (b *bmc) writeLAN(ctx context.Context, parameter byte, value []byte) error {
	_, _ = b.send(ctx, setLAN, 0, b.channel, lanProgress, progressWriting)
	_, err := b.send(ctx, setLAN, 0, append([]byte{b.channel, parameter}, value...)...)
	_, _ = b.send(ctx, setLAN, 0, b.channel, lanProgress, progressCommit)
	_, _ = b.send(ctx, setLAN, 0, b.channel, lanProgress, progressDone)
	return err
}

// lanSetting returns the setting of a parameter. text describes a value, and leaves out its reserved bits.
func (b *bmc) lanSetting(name string, parameter byte, want []byte, text func([]byte) string) setting {
	return setting{
		name: name,
		differs: func(ctx context.Context) (string, error) {
			value, err := b.readLAN(ctx, b.channel, parameter, len(want))
			if err != nil || text(value) == text(want) {
				return "", err
			}
			return text(value), nil
		},
		write: func(ctx context.Context) error { return b.writeLAN(ctx, parameter, want) },
	}
}

func addressText(value []byte) string { return net.IP(value).String() }

func sourceText(value []byte) string {
	return cmp.Or(map[byte]string{sourceStatic: "static", 2: "DHCP"}[value[0]&0x0f], "another source")
}

func vlanText(value []byte) string {
	if value[1]&vlanEnabled == 0 {
		return "no VLAN"
	}
	return fmt.Sprintf("VLAN %d", int(value[1]&0x0f)<<8|int(value[0]))
}

// setNetwork sets the address, netmask, gateway and VLAN of an order. What that does not have stays as it is.
func (b *bmc) setNetwork(ctx context.Context, o fleet.BMCOrder) error {
	var settings []setting
	if o.Address.Is4() {
		netmask := []byte(net.CIDRMask(int(o.Netmask), 32))
		if o.Netmask == 0 { // some BMCs forget the one from DHCP when their address becomes static
			var err error
			if netmask, err = b.readLAN(ctx, b.channel, lanNetmask, 4); err != nil {
				return fmt.Errorf("netmask: %w", err)
			}
		}
		if len(bytes.Trim(netmask, "\x00")) == 0 {
			return errors.New("the BMC has no netmask for its address; set bmc.netmask (--bmc-netmask)")
		}
		settings = append(settings,
			b.lanSetting("address source", lanSource, []byte{sourceStatic}, sourceText),
			b.lanSetting("address", lanAddress, o.Address.AsSlice(), addressText),
			b.lanSetting("netmask", lanNetmask, netmask, addressText))
	}
	if o.Gateway.Is4() {
		settings = append(settings, b.lanSetting("gateway", lanGateway, o.Gateway.AsSlice(), addressText))
	}
	if o.Address6.IsValid() {
		more, err := b.ipv6Settings(ctx, o)
		if err != nil {
			return err
		}
		settings = append(settings, more...)
	}
	if o.VLAN != 0 {
		id := []byte{byte(o.VLAN), vlanEnabled | byte(o.VLAN>>8)}
		settings = append(settings, b.lanSetting("VLAN", lanVLAN, id, vlanText))
	}
	return b.ensure(ctx, settings...)
}

// The fields of Get and Set Channel Access.
const (
	accessStored  = 0x40 // the settings after the BMC's next start
	accessPresent = 0x80

	accessFlags  = 0x38 // alerts and authentication
	accessMode   = 0x07
	accessAlways = 2 // lower modes allow no session while the machine runs
)

// openChannel switches IPMI over LAN on, which many BMCs ship without.
func (b *bmc) openChannel(ctx context.Context) error {
	access := func(which byte) setting {
		var flags byte
		return setting{
			name: "IPMI over LAN",
			differs: func(ctx context.Context) (string, error) {
				data, err := b.send(ctx, getChannelAccess, 2, b.channel, which)
				if err != nil || data[0]&accessMode >= accessAlways {
					return "", err
				}
				flags = data[0] & accessFlags
				return "it switched off", nil
			},
			write: func(ctx context.Context) error {
				_, err := b.send(ctx, setChannelAccess, 0, b.channel, which|flags|accessAlways, which|administrator)
				return err
			},
		}
	}
	return b.ensure(ctx, access(accessStored), access(accessPresent))
}
