package cmdline

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/samara-hpc/samara/fleet"
)

var (
	testPin = strings.Repeat("ab", 32)
	compare = cmpopts.EquateComparable(netip.AddrPort{}, netip.Addr{}, netip.Prefix{})
)

func TestParseCmdline(t *testing.T) {
	good := "samara.ctl=10.0.0.1:7600,10.0.0.2:7600 samara.ca=" + testPin + " samara.image=debian:3 "
	base := Args{
		Controllers: []netip.AddrPort{netip.MustParseAddrPort("10.0.0.1:7600"), netip.MustParseAddrPort("10.0.0.2:7600")},
		Pin:         testPin, Image: fleet.ImageRef{Name: "debian", Version: 3},
	}
	with := func(change func(*Args)) Args {
		c := base
		change(&c)
		return c
	}
	mac := fleet.MAC{0x52, 0x54, 0, 0x12, 0x34, 0x56}
	for name, tc := range map[string]struct {
		text    string
		want    Args
		problem string // in the error; "" for none
	}{
		"what Samara writes":          {good + "BOOTIF=01-52-54-00-12-34-56\n", with(func(c *Args) { c.BootMAC = mac }), ""},
		"boot service and time":       {good + "samara.http=10.0.0.1:7601 samara.time=1700000000", with(func(c *Args) { c.HTTP, c.Time = netip.MustParseAddrPort("10.0.0.1:7601"), time.Unix(1700000000, 0) }), ""},
		"BOOTIF without a type":       {good + "BOOTIF=52:54:00:12:34:56", with(func(c *Args) { c.BootMAC = mac }), ""},
		"init and rescue":             {good + "init=/usr/bin/x samara.rescue quiet", with(func(c *Args) { c.Init, c.Rescue = "/usr/bin/x", true }), ""},
		"the last counts":             {good + "samara.image=a:1 samara.image=b:2", with(func(c *Args) { c.Image = fleet.ImageRef{Name: "b", Version: 2} }), ""},
		"a quoted argument":           {good + `init="/a b"`, with(func(c *Args) { c.Init = "/a b" }), ""},
		"a pin in upper case":         {good + "samara.ca=" + strings.ToUpper(testPin), base, ""},
		"a controller twice":          {good + "samara.ctl=10.0.0.1:7600,10.0.0.1:7600", with(func(c *Args) { c.Controllers = base.Controllers[:1] }), ""},
		"an InfiniBand BOOTIF":        {good + "BOOTIF=20-52-54-00-12-34-56", base, "BOOTIF"},
		"nothing at all":              {"", Args{}, "missing or invalid samara.ca; missing or invalid samara.ctl; missing or invalid samara.image"},
		"a controller without a port": {"samara.rescue samara.ctl=10.0.0.1 samara.image=debian:3 samara.ca=" + testPin, Args{Pin: testPin, Image: fleet.ImageRef{Name: "debian", Version: 3}, Rescue: true}, "want IP:PORT"},
		"an image without a version":  {"samara.image=debian", Args{}, "want NAME:VERSION"},
		"a short pin":                 {"samara.ca=abcd", Args{}, "64 hexadecimal"},
		"too many controllers":        {"samara.ctl=" + strings.Repeat("10.0.0.1:1,", 20) + "10.0.0.1:1", Args{}, "at most 16"},

		"an IPv6 network": {
			good + "samara.subnet=fd00::/64 samara.gateway=fe80::1 samara.mtu=9000",
			with(func(c *Args) {
				c.Subnet, c.Gateway, c.MTU = netip.MustParsePrefix("fd00::/64"), netip.MustParseAddr("fe80::1"), 9000
			}), "",
		},
		"links": {
			good + "samara.links=bond:b:mode=802.3ad,vlan:b.7:7,bridge:br",
			with(func(c *Args) {
				c.Links = []Link{{Bond, "b", 0, []string{"mode=802.3ad"}}, {VLAN, "b.7", 7, nil}, {Bridge, "br", 0, nil}}
			}), "",
		},
		"a VLAN without an ID": {good + "samara.links=vlan:v", base, "vlan:NAME:ID"},
		"a reserved VLAN":      {good + "samara.links=vlan:v:4095", base, "1 to 4094"},
		"a path as an option":  {good + "samara.links=bond:b:../mtu=1", base, "KIND:NAME"},

		"names of the boot port": {
			good + "samara.ifname=eno1,eno2", with(func(c *Args) { c.BootNames = []string{"eno1", "eno2"} }), "",
		},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := Parse(tc.text)
			if diff := cmp.Diff(tc.want, got, compare); diff != "" {
				t.Errorf("Parse(%q): %s", tc.text, diff)
			}
			if (err == nil) != (tc.problem == "") || err != nil && !strings.Contains(err.Error(), tc.problem) {
				t.Errorf("Parse(%q): error %v, want one with %q", tc.text, err, tc.problem)
			}
		})
	}
}

func FuzzParseCmdline(f *testing.F) {
	f.Add("samara.ctl=10.0.0.1:7600 samara.ca=" + testPin + " samara.image=t:1 BOOTIF=01-52-54-00-12-34-56 init=\"a b\"")
	f.Add("samara.links=bond:b:mode=4,vlan:v:7,bridge:br samara.subnet=fd00::/64 samara.gateway=fe80::1")
	f.Add("\"\"\" = == samara.ctl=,,")
	f.Fuzz(func(t *testing.T, text string) {
		c, err := Parse(text)
		if err == nil && (len(c.Controllers) == 0 || len(c.Controllers) > maxAddresses || len(c.Pin) != 64 || c.Image.Version == 0) {
			t.Errorf("Parse(%q) accepts %+v", text, c)
		}
		if err != nil && strings.Contains(err.Error(), "\n") && !strings.Contains(text, "\n") {
			t.Errorf("Parse(%q): error of several lines: %v", text, err)
		}
	})
}

func TestSplitArgs(t *testing.T) {
	for text, want := range map[string][]string{
		"":                   nil,
		"  a\tb\n":           {"a", "b"},
		`a="b c" d`:          {"a=b c", "d"},
		`"a b=c d" e`:        {"a b=c d", "e"},
		`a "" b`:             {"a", "", "b"},
		`unclosed="a b`:      {"unclosed=a b"},
		"mod.opt=1 -- -s -x": {"mod.opt=1", "--", "-s", "-x"},
	} {
		if got := Split(text); !slices.Equal(got, want) {
			t.Errorf("Split(%q) = %q, want %q", text, got, want)
		}
	}
}
