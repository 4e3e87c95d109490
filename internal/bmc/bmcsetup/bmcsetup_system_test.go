//go:build system

package bmcsetup

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/bougou/go-ipmi/pkg/handlers"
	"github.com/bougou/go-ipmi/pkg/types"

	"github.com/samara-hpc/samara/test/fakes/ipmi"
	"github.com/samara-hpc/samara/test/fakes/ipmisim"
)

// A hostLink is the system interface of ipmi_sim, as lanserv/README.vm of OpenIPMI describes it.
type hostLink struct {
	net.Conn
	in *bufio.Reader
}

const (
	endOfMessage = 0xa0
	endOfCommand = 0xa1
	escape       = 0xaa
)

func (l hostLink) Send(_ context.Context, netFn, command byte, data []byte) ([]byte, error) {
	message, sum := append([]byte{0, netFn << 2, command}, data...), byte(0)
	for _, c := range message {
		sum -= c
	}
	var frame []byte
	for _, c := range append(message, sum) {
		if c == endOfMessage || c == endOfCommand || c == escape {
			frame, c = append(frame, escape), c|0x10
		}
		frame = append(frame, c)
	}
	if _, err := l.Write(append(frame, endOfMessage)); err != nil {
		return nil, err
	}
	for frame = nil; ; {
		switch c, err := l.in.ReadByte(); {
		case err != nil:
			return nil, err
		case c == endOfMessage:
			return frame[3 : len(frame)-1], nil
		case c == endOfCommand:
			frame = nil
		case c == escape:
			c, _ = l.in.ReadByte() // the next read has the error
			frame = append(frame, c&^0x10)
		default:
			frame = append(frame, c)
		}
	}
}

// startOpenIPMI returns the system interface of an ipmi_sim, and its address on the LAN.
func startOpenIPMI(t *testing.T) (Conn, netip.AddrPort) {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	udp, err := net.ListenPacket("udp4", "127.0.0.1:0")
	must(err)
	tcp, err := net.Listen("tcp4", "127.0.0.1:0")
	must(err)
	lan, host := udp.LocalAddr().(*net.UDPAddr).AddrPort(), tcp.Addr().(*net.TCPAddr).AddrPort()
	must(udp.Close())
	must(tcp.Close())
	sim, err := ipmisim.StartWithHost(t.TempDir(), lan, host, exec.Command)
	must(err)
	t.Cleanup(func() { _ = sim.Close() })
	conn, err := net.Dial("tcp4", host.String())
	must(err)
	t.Cleanup(func() { _ = conn.Close() })
	return hostLink{conn, bufio.NewReader(conn)}, lan
}

func TestIPMIToolFindsTheOrderInOpenIPMI(t *testing.T) {
	conn, lan := startOpenIPMI(t)
	order := fullOrder()
	ipmitool := func(user, password, command string) (string, error) {
		args := fmt.Sprintf("-I lanplus -C 3 -H %s -p %d -U %s -P %s %s", lan.Addr(), lan.Port(), user, password, command)
		out, err := exec.CommandContext(t.Context(), "ipmitool", strings.Fields(args)...).CombinedOutput()
		return string(out), err
	}
	if got, err := Apply(t.Context(), conn, order); err != nil || got.Channel != 1 {
		t.Fatalf("got %+v, %v; want channel 1", got, err)
	}
	for command, want := range map[string]string{
		"lan print 1": `(?s)Source +: Static.*IP Address +: 10.9.0.170\n.*Mask +: 255.255.240.0\n` +
			`.*Default Gateway IP +: 10.9.0.1\n.*VLAN ID +: 300\n`,
		"-c user list 1": `\n2,admin,.*ADMINISTRATOR\n3,operator,.*OPERATOR\n4,samara,true,true,true,ADMINISTRATOR\n`,
	} {
		if got, err := ipmitool("samara", string(order.Password), command); !regexp.MustCompile(want).MatchString(got) {
			t.Errorf("ipmitool %s: %v\n%s\nwant %s", command, err, got, want)
		}
	}

	// ipmi_sim confirms any password, so it gets one each time.
	order.User = "operator"
	if got, err := Apply(t.Context(), conn, order); err != nil || !slices.Contains(got.Changed, "privilege") ||
		slices.Contains(got.Changed, "address") {
		t.Errorf("with a user that the BMC has: changed %q, %v", got.Changed, err)
	}
	for password, valid := range map[string]bool{"secret": false, string(order.Password): true} {
		if out, err := ipmitool("operator", password, "mc info"); (err == nil) != valid {
			t.Errorf("login with %s: %v, %s; want success: %t", password, err, out, valid)
		}
	}
}

func TestOpenIPMIIsFoundToLackIPv6(t *testing.T) {
	conn, _ := startOpenIPMI(t)
	if got, err := Apply(t.Context(), conn, ipv6Order()); !errors.Is(err, errNoIPv6) || got.Channel != 1 {
		t.Errorf("got %+v, %v; want channel 1 and %v", got, err, errNoIPv6)
	}
}

// lan6 runs commands of "ipmitool lan6" on the LAN parameters of b, and returns the output of the last one.
func lan6(t *testing.T, b *fakeBMC, commands ...string) (out []byte) {
	t.Helper()
	conn, err := net.ListenUDP("udp6", &net.UDPAddr{IP: net.IPv6loopback})
	if err != nil {
		t.Fatal(err)
	}
	var mu sync.Mutex
	server, err := ipmi.StartWith(conn, "", func(r *handlers.Registry) {
		for theirs, c := range map[types.Command]command{
			types.CommandGetLanConfigParam: getLAN, types.CommandSetLanConfigParam: setLAN,
		} {
			r.RegisterFunc(theirs, func(ctx context.Context, _ *handlers.HandlerContext, data []byte) (
				[]byte, types.CompletionCode, error) {
				mu.Lock()
				defer mu.Unlock()
				response, err := b.Send(ctx, c.netFn, c.value, slices.Clone(data))
				return response[1:], types.CompletionCode(response[0]), err
			})
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	for _, c := range commands {
		args := fmt.Sprintf("-I lanplus -C %d -H ::1 -p %d -U admin -P secret lan6 %s",
			server.Model.Suites[0], server.Address.Port(), c)
		if out, err = exec.CommandContext(t.Context(), "ipmitool", strings.Fields(args)...).CombinedOutput(); err != nil {
			t.Fatalf("ipmitool lan6 %s: %v\n%s", c, err, out)
		}
	}
	mu.Lock()
	defer mu.Unlock()
	return out
}

// ipmi_sim has no IPv6 parameters, so ipmitool reads and writes those of the fake.
func TestIPMIToolAgreesOnTheIPv6Parameters(t *testing.T) {
	ours, theirs := newFakeBMC6(), newFakeBMC6()
	if _, err := Apply(t.Context(), ours, ipv6Order()); err != nil {
		t.Fatal(err)
	}
	for parameter, want := range map[string]string{
		"enables":       `Enables: both\n`,
		"static_addr 0": `Enabled: +yes\n +Address: +fd09::7/112\n +Status: +active\n`,
		"rtr_cfg":       `static router address: +yes\n.*dynamic router address: +no\n`,
		"static_rtr 1":  `Address: +fe80::1\n.*\n +Prefix: +::/0\n`,
	} {
		if got := lan6(t, ours, "print 2 "+parameter); !regexp.MustCompile(want).Match(got) {
			t.Errorf("ipmitool lan6 print 2 %s:\n%s\nwant %s", parameter, got, want)
		}
	}
	lan6(t, theirs, "set 2 enables both", "set 2 static_addr 0 enable fd09::7 112", "set 2 rtr_cfg static",
		"set 2 static_rtr 1 fe80::1 00:00:00:00:00:00 :: 0")
	if got, err := Apply(t.Context(), theirs, ipv6Order()); err != nil || got.Changed != nil {
		t.Errorf("after ipmitool has set the same: changed %q, %v", got.Changed, err)
	}
}
