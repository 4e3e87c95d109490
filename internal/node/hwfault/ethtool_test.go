package hwfault

import (
	"errors"
	"slices"
	"testing"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// The kernel validates the request, and the loopback device keeps no count.
func TestTheKernelAnswersTheRequestForLinkLosses(t *testing.T) {
	for device, want := range map[string]error{"lo": nil, "no-such-device": unix.ENODEV} {
		if got, err := readLinkLosses(device); got != noCount || !errors.Is(err, want) {
			t.Errorf("%s: got %d and %v, want no count and %v", device, got, err, want)
		}
	}
}

func TestLinkLossesAreReadFromAReply(t *testing.T) {
	head := []byte{unix.ETHTOOL_MSG_LINKSTATE_GET_REPLY, unix.ETHTOOL_GENL_VERSION, 0, 0}
	link := nl.NewRtAttr(unix.ETHTOOL_A_LINKSTATE_LINK, []byte{1}).Serialize()
	count := nl.NewRtAttr(unix.ETHTOOL_A_LINKSTATE_EXT_DOWN_CNT, nl.Uint32Attr(70000)).Serialize()
	for name, c := range map[string]struct {
		reply []byte
		want  int
	}{
		"with a count": {slices.Concat(head, link, count), 70000},
		"without one":  {slices.Concat(head, link), noCount},
		"cut off":      {slices.Concat(head, link, count[:6]), noCount},
		"empty":        {nil, noCount},
	} {
		if got := parseLinkLosses([][]byte{c.reply}); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}
