package bmcsetup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
)

const (
	lastChannel = 0x0b // the highest channel that can be a LAN (6.1)
	mediumLAN   = 0x04 // 802.3 (6.5)
)

// A lanChannel is a network port of a BMC, or the BMC's USB link to its host. IPMI does not tell the two apart.
type lanChannel struct {
	number  byte
	address netip.Addr
	bits    int // the length of its netmask, or 0 if that is not known
}

// lanChannels returns the LAN channels, the lowest first. There is at least one.
func (b *bmc) lanChannels(ctx context.Context) (all []lanChannel, _ error) {
	var restricted error
	for number := byte(1); number <= lastChannel; number++ {
		info, err := b.send(ctx, getChannelInfo, 2, number)
		if err == nil && info[1]&0x7f != mediumLAN {
			continue
		}
		var address []byte
		if err == nil {
			address, err = b.readLAN(ctx, number, lanAddress, 4)
		}
		if errors.Is(err, codeRestricted) {
			restricted = err
		}
		if isRefusal(err) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("channel %d: %w", number, err)
		}
		netmask, _ := b.readLAN(ctx, number, lanNetmask, 4) // setNetwork reports this error, if the channel is chosen
		bits, _ := net.IPMask(netmask).Size()
		all = append(all, lanChannel{number, netip.AddrFrom4([4]byte(address)), bits})
	}
	if len(all) == 0 {
		return nil, cmp.Or(restricted, errors.New("the BMC has no LAN channel"))
	}
	return all, nil
}

// nvidiaHostLink is the address of the USB link in NVIDIA's OpenBMC (00-bmc-hostusb0.network). It lies in subnets that
// many sites use. Other BMCs give that link a link-local address.
const nvidiaHostLink = "10.0.1.1"

// chooseChannel returns the channel that an order names, else the one that has its address, else the lowest one with
// an address in its subnet, else the lowest one. For an order without an address, any subnet counts.
func chooseChannel(all []lanChannel, o fleet.BMCOrder) (byte, error) {
	if o.Channel != 0 {
		var found []string
		for _, c := range all {
			if int(c.number) == o.Channel {
				return c.number, nil
			}
			found = append(found, fmt.Sprintf("%d (%s)", c.number, c.address))
		}
		return 0, fmt.Errorf("the BMC has no LAN channel %d, only %s; correct or unset bmc.channel (--bmc-channel)",
			o.Channel, strings.Join(found, ", "))
	}
	at := slices.IndexFunc(all, func(c lanChannel) bool { return c.address == o.Address })
	if at < 0 {
		at = slices.IndexFunc(all, func(c lanChannel) bool {
			subnet := netip.PrefixFrom(o.Address, cmp.Or(int(o.Netmask), c.bits))
			isConnected := c.address.IsGlobalUnicast() && c.address.String() != nvidiaHostLink
			return isConnected && (!o.Address.IsValid() || subnet.Contains(c.address))
		})
	}
	return all[max(at, 0)].number, nil
}

// checkAddressIsUnique returns an error if the BMC has an address on another channel than the chosen one too.
func checkAddressIsUnique(all []lanChannel, chosen byte, address netip.Addr) error {
	for _, c := range all {
		if c.number != chosen && c.address == address {
			return fmt.Errorf("channel %d has the address %s too; on the node, give it another one: "+
				"ipmitool lan set %[1]d ipaddr ADDRESS", c.number, address)
		}
	}
	return nil
}
