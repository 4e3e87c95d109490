package bootnet

import (
	"fmt"
	"net"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv6"
	"github.com/insomniacslk/dhcp/iana"

	"github.com/samara-hpc/samara/fleet"
)

// A wire6 is a client's socket in virtual time, with servers that answer at once.
type wire6 struct {
	net.PacketConn
	serve    func(m *dhcpv6.Message) []*dhcpv6.Message
	began    time.Time
	deadline time.Time
	answers  []*dhcpv6.Message
	sent     []string
}

func (w *wire6) SetReadDeadline(t time.Time) error {
	w.deadline = t
	return nil
}

func (w *wire6) WriteTo(b []byte, _ net.Addr) (int, error) {
	m, err := dhcpv6.MessageFromBytes(b)
	if err == nil {
		w.sent = append(w.sent, fmt.Sprint(m.MessageType, " ", time.Since(w.began).Truncate(time.Second)))
		w.answers = append(w.answers, w.serve(m)...)
	}
	return len(b), err
}

func (w *wire6) ReadFrom(b []byte) (int, net.Addr, error) {
	if len(w.answers) == 0 {
		time.Sleep(time.Until(w.deadline))
		return 0, nil, os.ErrDeadlineExceeded
	}
	m := w.answers[0]
	w.answers = w.answers[1:]
	return copy(b, m.ToBytes()), &net.UDPAddr{IP: net.ParseIP("fe80::1")}, nil
}

// A server6 gives the address fd77::NUMBER.
type server6 struct{ number, preference byte }

func (s server6) id() dhcpv6.DUID {
	return &dhcpv6.DUIDLL{HWType: iana.HWTypeEthernet, LinkLayerAddr: net.HardwareAddr{2, 0, 0, 0, 0, s.number}}
}

func (s server6) answer(m *dhcpv6.Message) *dhcpv6.Message {
	answer := &dhcpv6.Message{MessageType: dhcpv6.MessageTypeReply, TransactionID: m.TransactionID}
	if m.MessageType == dhcpv6.MessageTypeSolicit {
		answer.MessageType = dhcpv6.MessageTypeAdvertise
	}
	address := dhcpv6.OptIAAddress{IPv6Addr: net.IP{0xfd, 0x77, 15: s.number}, ValidLifetime: time.Hour}
	for _, modify := range []dhcpv6.Modifier{
		dhcpv6.WithClientID(m.Options.ClientID()), dhcpv6.WithServerID(s.id()), dhcpv6.WithPreference(s.preference),
		dhcpv6.WithIANA(address), dhcpv6.WithDNS(net.ParseIP("fd77::53")), dhcpv6.WithDomainSearchList("example.org"),
	} {
		modify(answer)
	}
	return answer
}

// serving returns servers that all advertise, and of which the one that a Request names replies.
func serving(servers ...server6) func(*dhcpv6.Message) []*dhcpv6.Message {
	return func(m *dhcpv6.Message) (answers []*dhcpv6.Message) {
		for _, s := range servers {
			if named := m.Options.ServerID(); named == nil || named.Equal(s.id()) {
				answers = append(answers, s.answer(m))
			}
		}
		return answers
	}
}

func TestDHCPv6ChoosesAServer(t *testing.T) {
	controller, standby := server6{1, 255}, server6{2, 255}
	// dying advertises once. Afterwards next serves.
	dying := func(next func(*dhcpv6.Message) []*dhcpv6.Message) func(*dhcpv6.Message) []*dhcpv6.Message {
		dead := false
		return func(m *dhcpv6.Message) []*dhcpv6.Message {
			if dead {
				return next(m)
			}
			dead = true
			return serving(controller)(m)
		}
	}
	standsIn := func(m *dhcpv6.Message) []*dhcpv6.Message {
		if m.Options.ElapsedTime() == 0 {
			return nil
		}
		return []*dhcpv6.Message{standby.answer(m)}
	}
	for name, c := range map[string]struct {
		serve func(*dhcpv6.Message) []*dhcpv6.Message
		want  string
		sent  []string
	}{
		"a controller at once":   {serving(server6{3, 9}, controller), "fd77::1", []string{"SOLICIT 0s", "REQUEST 0s"}},
		"the best of the others": {serving(server6{3, 0}, server6{4, 9}), "fd77::4", []string{"SOLICIT 0s", "REQUEST 1s"}},
		"another in its name":    {dying(standsIn), "fd77::2", []string{"SOLICIT 0s", "REQUEST 0s", "REQUEST 1s"}},
		"another from the start": {
			dying(serving(standby)), "fd77::2",
			[]string{"SOLICIT 0s", "REQUEST 0s", "REQUEST 1s", "REQUEST 3s", "SOLICIT 7s", "REQUEST 7s"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := &wire6{serve: c.serve, began: time.Now()}
				l, err := dhcp6Client{conn: w}.exchange()
				if err != nil || l.Prefix.Addr().String() != c.want || !slices.Equal(w.sent, c.sent) {
					t.Errorf("got %s, %v after %q; want %s after %q", l.Prefix, err, w.sent, c.want, c.sent)
				}
			})
		})
	}
}

func TestDHCPv6GivesUpWithoutAnAddress(t *testing.T) {
	address := func(m *dhcpv6.Message) *dhcpv6.OptIAAddress { return m.Options.OneIANA().Options.OneAddress() }
	for name, spoil := range map[string]func(*dhcpv6.Message){
		"another transaction": func(m *dhcpv6.Message) { m.TransactionID[0]++ },
		"another client":      func(m *dhcpv6.Message) { m.UpdateOption(dhcpv6.OptClientID(server6{9, 0}.id())) },
		"no server":           func(m *dhcpv6.Message) { m.Options.Del(dhcpv6.OptionServerID) },
		"no address":          func(m *dhcpv6.Message) { m.Options.Del(dhcpv6.OptionIANA) },
		"a group address":     func(m *dhcpv6.Message) { address(m).IPv6Addr = net.IPv6linklocalallnodes },
		"no lifetime":         func(m *dhcpv6.Message) { address(m).ValidLifetime = 0 },
		"never a Reply":       func(m *dhcpv6.Message) { m.MessageType = dhcpv6.MessageTypeAdvertise },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := &wire6{serve: func(m *dhcpv6.Message) []*dhcpv6.Message {
					answer := server6{1, 255}.answer(m)
					spoil(answer)
					return []*dhcpv6.Message{answer}
				}}
				if l, err := (dhcp6Client{conn: w}).exchange(); err == nil {
					t.Errorf("got %s, want an error", l.Prefix)
				}
			})
		})
	}
}

func FuzzParseOffer(f *testing.F) {
	asked := dhcp6Client{mac: fleet.MAC{2, 0, 0, 0, 0, 7}}.newMessage(dhcpv6.MessageTypeSolicit)
	asked.TransactionID = dhcpv6.TransactionID{1, 2, 3}
	f.Add(server6{1, 255}.answer(asked).ToBytes())
	f.Fuzz(func(t *testing.T, packet []byte) {
		o, ok := parseOffer(packet[:min(len(packet), maxDHCP6Size)], asked)
		if a := o.lease.Prefix.Addr(); ok && (!a.Is6() || !a.IsGlobalUnicast() || len(o.server.ToBytes()) == 0) {
			t.Errorf("accepts the address %s of the server %s", a, o.server)
		}
	})
}
