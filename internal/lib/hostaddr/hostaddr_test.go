package hostaddr

import (
	"net/netip"
	"slices"
	"testing"

	"golang.org/x/sys/unix"
)

func TestStableAddresses(t *testing.T) {
	const static = unix.IFA_F_PERMANENT
	cases := map[string]struct {
		flags int
		want  bool
	}{
		"10.1.0.1/16":        {static, true},
		"10.1.0.2/16":        {unix.IFA_F_SECONDARY, true},
		"127.0.0.1/8":        {static, false},
		"169.254.0.1/16":     {static, false},
		"::1/128":            {static, false},
		"fe80::1/64":         {static, false},
		"fd77::1/64":         {static | unix.IFA_F_TENTATIVE, true},
		"fd77::2/64":         {static | unix.IFA_F_TENTATIVE | unix.IFA_F_DADFAILED, false},
		"fd77::ff:fe00:1/64": {0, false},
		"fd78::ff:fe00:1/64": {0, true},
		"fd78::1234/64":      {unix.IFA_F_TEMPORARY, false},
	}
	var all []Address
	for text, c := range cases {
		all = append(all, Address{Prefix: netip.MustParsePrefix(text), flags: c.flags})
	}
	for _, a := range all {
		if got, want := slices.Contains(Stable(all), a), cases[a.String()].want; got != want {
			t.Errorf("%s: got %t, want %t", a, got, want)
		}
	}
}
