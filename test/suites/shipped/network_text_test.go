//go:build system

package shipped

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rules"
	"github.com/samara-hpc/samara/internal/overlay"
)

// interfaceTexts are the text fields of everyInterface, each with a valid value that has %s for the hostile text.
var interfaceTexts = map[string]string{
	"spare.device":               "z%s",
	"vms.device":                 "%sz",
	"spare.type":                 "ethernet%s",
	"spare.tags.type":            "%sethernet",
	"spare.tags.DNS1":            "10.6.0.2%s",
	"default.tags.DNS2":          "fe80::3%%%s",
	"spare.tags.dns_other":       "10.6.0.3%s",
	"named.tags.DNSSEARCH":       "z%s",
	"default.tags.route1":        "10.9.0.0/16%s,10.1.0.252",
	"default.tags.route2":        "fd09::/64,fd00::2%s",
	"default.tags.route3":        "10.8.0.0/16,10.1.0.252,7%s",
	"fabric.tags.hwaddr":         fabricAddress + "%s",
	"port1.tags.master":          "bond0%s",
	"storage.tags.parent_device": "z%s",
	"storage.tags.vlan_id":       "42%s",
	"lacp.tags.mode":             "802.3ad%s",
	"lacp.tags.lacp_rate":        "fast%s",
	"lacp.tags.xmit_hash_policy": "%slayer2",
	"backup.tags.miimon":         "50%s",
	"backup.tags.updelay":        "200%s",
	"backup.tags.downdelay":      "%s150",
	"backup.tags.primary":        "eno3%s",
}

// networkWord is what stays one value in the files of all network services, with quotes around it or without.
var networkWord = regexp.MustCompile(`[\w.:/+-]+`)

// A value is refused, or differs from a harmless one only by words that the files have whole.
func TestTextOfInterfacesIsRefusedOrStaysInItsField(t *testing.T) {
	t.Parallel()
	r := overlay.NewRenderer()
	base := wired(t, slices.Concat(everyInterface, []string{ // and what version 1 does not derive
		"named type=vlan tags.vlan_id=902 tags.parent_device=bond1", "fabric type=infiniband", "backup tags.primary=eno3",
	})...)
	base.nodes[0].SystemOverlays = append(base.nodes[0].SystemOverlays, "~ssh.host_keys")
	// render returns the files as one text, and false if the value is refused.
	render := func(version int, field, value string) (string, bool) {
		c, n := base, base.nodes[0]
		if n.Set("interfaces."+field, value) != nil {
			return "", false
		}
		c.nodes = []fleet.Node{n}
		state, err := c.state(version)
		if err != nil || rules.Violations(state) != nil {
			return "", false
		}
		files, err := c.render(r, state, n.Name, smallImage)
		if err != nil {
			t.Fatalf("%s %q is accepted at version %d, but: %v", field, value, version, err)
		}
		var all strings.Builder
		for _, f := range files {
			all.Write(f.Content)
		}
		return all.String(), true
	}
	// syntax returns the files without their words, and without what separates the items of lists.
	items := regexp.MustCompile(`W(?:(?:[ ;]|, |", ")W)*`)
	syntax := func(files string) string {
		return items.ReplaceAllString(networkWord.ReplaceAllString(files, "W"), "W")
	}
	for field, form := range interfaceTexts {
		for version := 1; version <= fleet.OverlayVersion; version++ {
			harmless, ok := render(version, field, strings.TrimSuffix(fmt.Sprintf(form, ""), "%"))
			if !ok {
				t.Errorf("%s: version %d refuses the harmless value", field, version)
				continue
			}
			unset := ""
			if field == "spare.tags.type" || field == "spare.tags.dns_other" {
				unset, _ = render(version, field, "")
			}
			for _, text := range hostileTexts() {
				value := fmt.Sprintf(form, text)
				files, ok := render(version, field, value)
				if !ok || files == unset { // refused, or free text that no overlay reads
					continue
				}
				if syntax(files) != syntax(harmless) {
					t.Errorf("%s %q at version %d changes the syntax of the files:\n%s", field, value, version, files)
				}
				words := networkWord.FindAllString(files, -1)
				for _, item := range strings.FieldsFunc(value, func(r rune) bool { return strings.ContainsRune(" ,;", r) }) {
					if !slices.Contains(words, item) && !strings.Contains(form, item) {
						t.Errorf("%s %q at version %d: the files lack the word %q", field, value, version, item)
					}
				}
			}
		}
	}
}
