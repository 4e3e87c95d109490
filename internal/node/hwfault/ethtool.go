package hwfault

import (
	"fmt"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// noCount stands for the losses of a link that nothing counts.
const noCount = -1

// readLinkLosses returns how often an Ethernet device has lost its physical link, or noCount. The carrier's count in
// sysfs is no substitute: mlx5 drops the carrier whenever it rebuilds its queues, as for another MTU or ring size.
//
// It sends LINKSTATE_GET (Documentation/networking/ethtool-netlink.rst). The reply has the count only if the request
// asks for statistics, and if the driver keeps one. A kernel without that count refuses the request.
func readLinkLosses(device string) (int, error) {
	family, err := netlink.GenlFamilyGet(unix.ETHTOOL_GENL_NAME)
	if err != nil {
		return noCount, fmt.Errorf("find the netlink family of ethtool: %w", err)
	}
	header := nl.NewRtAttr(unix.ETHTOOL_A_LINKSTATE_HEADER|unix.NLA_F_NESTED, nil)
	header.AddRtAttr(unix.ETHTOOL_A_HEADER_DEV_NAME, nl.ZeroTerminated(device))
	header.AddRtAttr(unix.ETHTOOL_A_HEADER_FLAGS, nl.Uint32Attr(unix.ETHTOOL_FLAG_STATS))
	request := nl.NewNetlinkRequest(int(family.ID), 0)
	request.AddRawData([]byte{unix.ETHTOOL_MSG_LINKSTATE_GET, unix.ETHTOOL_GENL_VERSION, 0, 0}) // struct genlmsghdr
	request.AddRawData(header.Serialize())
	replies, err := request.Execute(unix.NETLINK_GENERIC, family.ID)
	if err != nil {
		return noCount, fmt.Errorf("read the link state of %s: %w", device, err)
	}
	return parseLinkLosses(replies), nil
}

// parseLinkLosses returns the count in the replies to LINKSTATE_GET, or noCount.
func parseLinkLosses(replies [][]byte) int {
	for _, reply := range replies {
		attributes, _ := nl.ParseRouteAttr(reply[min(len(reply), nl.SizeofGenlmsg):]) // a malformed reply has none
		for _, a := range attributes {
			if a.Attr.Type == unix.ETHTOOL_A_LINKSTATE_EXT_DOWN_CNT && len(a.Value) == 4 {
				return int(nl.NativeEndian().Uint32(a.Value))
			}
		}
	}
	return noCount
}
