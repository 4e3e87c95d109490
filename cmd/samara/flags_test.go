package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

// TestEveryFieldHasAFlag checks the commands against the table of fields.
func TestEveryFieldHasAFlag(t *testing.T) {
	root := newRoot(hostEnvironment())
	for _, kind := range []string{fleet.ObjectNode, fleet.ObjectProfile} {
		fields := fieldsOf(kind)
		if len(fields) < 50 {
			t.Errorf("%s has %d fields, want all of them", kind, len(fields))
		}
		for _, verb := range []string{"add", "set", "copy", "unset"} {
			cmd, _, err := root.Find([]string{kind, verb})
			if err != nil {
				t.Fatal(err)
			}
			for _, f := range fields {
				if flag := cmd.Flags().Lookup(f.name); flag == nil || flag.Hidden {
					t.Errorf("samara %s %s shows no --%s for %s", kind, verb, f.name, f.Path)
				}
			}
			if hasMAC := cmd.Flags().Lookup("hwaddr") != nil; hasMAC != (kind == fleet.ObjectNode) {
				t.Errorf("samara %s %s --hwaddr: %t", kind, verb, hasMAC)
			}
		}
	}
}

// TestFlagsOfWarewulf checks that scripts for wwctl find its flags.
func TestFlagsOfWarewulf(t *testing.T) {
	c, _, err := newRoot(hostEnvironment()).Find([]string{"node", "set"})
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range strings.Fields(`asset profile comment cluster image runtime-overlays system-overlays init root primarynet ipmiuser ipmipass ipmiaddr
		ipmigateway ipminetmask ipmiport ipmiinterface ipmiescapechar ipmiwrite ipmitemplate kernelversion kernelargs type onboot netdev hwaddr ipaddr netmask
		gateway ipaddr6 prefixlen6 gateway6 mtu diskwipe partnumber partsize parttype partwipe partcreate fsformat fspath fswipe tagdel ipmitagdel nettagdel
		netdel diskdel partdel fsdel tagadd ipmitagadd nettagadd netname diskname partname fsname`) {
		if c.Flags().Lookup(name) == nil {
			t.Errorf("samara node set has no --%s", name)
		}
	}
	for short, name := range map[string]string{"P": "profile", "c": "cluster", "R": "runtime-overlays", "O": "system-overlays", "i": "init", "p": "primarynet",
		"A": "kernelargs", "T": "type", "N": "netdev", "H": "hwaddr", "I": "ipaddr", "M": "netmask", "G": "gateway"} {
		if f := c.Flags().ShorthandLookup(short); f == nil || f != c.Flags().Lookup(name) {
			t.Errorf("-%s is %v, want --%s", short, f, name)
		}
	}
}

// TestProductShowsOneSpelling looks for the earlier names of flags in all help texts and messages.
func TestProductShowsOneSpelling(t *testing.T) {
	old := oldSpellings()
	for _, f := range fieldsOf(fleet.ObjectNode) {
		old[f.splitting] = f.name
	}
	flag := regexp.MustCompile(`--([a-z][a-z0-9-]*)`)
	readFiles(t, "../..", func(name string, text []byte) {
		if strings.Contains(name, "/test/") || !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
			return
		}
		for line := range strings.Lines(string(text)) {
			for _, m := range flag.FindAllStringSubmatch(line, -1) {
				if old[m[1]] != "" && !strings.HasPrefix(strings.TrimSpace(line), "//") {
					t.Errorf("%s names %s, want --%s", name, m[0], old[m[1]])
				}
			}
		}
	})
}
