package netif

import (
	"cmp"
	"iter"
	"slices"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// BondOptions are the options of a bond. Values and limits are those of drivers/net/bonding/bond_options.c in Linux.
// Zero values are the kernel's defaults.
type BondOptions struct {
	Mode                       string
	MIIMon, UpDelay, DownDelay int // in milliseconds
	LACPRate, HashPolicy       string
	Primary                    *Link // a member with a device
}

var bondTags = []string{"mode", "miimon", "updelay", "downdelay", "lacp_rate", "xmit_hash_policy", "primary"}

// The words of options, by their numbers in the kernel. systemd-networkd lacks the hash policy vlan+srcmac.
var (
	bondModes = []string{
		"balance-rr", "active-backup", "balance-xor", "broadcast", "802.3ad", "balance-tlb", "balance-alb",
	}
	lacpRates    = []string{"slow", "fast"}
	hashPolicies = []string{"layer2", "layer3+4", "layer2+3", "encap2+3", "encap3+4"}
)

// All yields the options that are set, with the kernel's names and words.
func (b BondOptions) All() iter.Seq2[string, string] {
	return func(yield func(string, string) bool) {
		primary := ""
		if b.Primary != nil {
			primary = b.Primary.Device
		}
		for i, value := range []string{
			b.Mode, strconv.Itoa(b.MIIMon), strconv.Itoa(b.UpDelay), strconv.Itoa(b.DownDelay),
			b.LACPRate, b.HashPolicy, primary,
		} {
			set := value != "" && (value != "0" || bondTags[i] == "miimon")
			if set && !yield(bondTags[i], value) {
				return
			}
		}
	}
}

// choose returns the word that a text is, or whose number it is.
func choose(text string, words []string) (string, bool) {
	if n, err := strconv.ParseUint(text, 10, 8); err == nil && int(n) < len(words) {
		return words[n], true
	}
	return text, slices.Contains(words, text)
}

func (p *parser) parseBond(l *Link) {
	b := BondOptions{
		Mode:       p.word(l, "mode", bondModes),
		MIIMon:     p.milliseconds(l, "miimon", 100), // without it a bond does not notice that a link is down
		UpDelay:    p.milliseconds(l, "updelay", 0),
		DownDelay:  p.milliseconds(l, "downdelay", 0),
		LACPRate:   p.word(l, "lacp_rate", lacpRates),
		HashPolicy: p.word(l, "xmit_hash_policy", hashPolicies),
	}
	if l.tag("mode") == "" && slices.ContainsFunc(l.Members, func(m *Link) bool { return m.tag("master") == "" }) {
		b.Mode = "802.3ad" // that of all bonds in Warewulf 4.5, whose ports have no tag
	}
	mode := cmp.Or(b.Mode, bondModes[0])
	if mode != "802.3ad" {
		if b.LACPRate == "fast" {
			p.doubt(l, "tags.lacp_rate", "%q needs the mode 802.3ad, and the bond has %s", l.tag("lacp_rate"), mode)
		}
		b.LACPRate = ""
	}
	if b.MIIMon == 0 && (b.UpDelay > 0 || b.DownDelay > 0) {
		p.fail(l, "tags.miimon", "%q switches off the monitor that updelay and downdelay need; want 100", l.tag("miimon"))
	}
	if mode != "active-backup" && slices.ContainsFunc(l.Members, func(m *Link) bool { return m.Kind == InfiniBand }) {
		p.doubt(l, "tags.mode", "%q does not work with InfiniBand ports; want active-backup", mode)
	}
	if name := l.tag("primary"); name != "" {
		b.Primary = p.primaryPort(l, mode, name)
	}
	l.Bond = b
}

// word returns the value of a tag that has one of some words; "" if it is not set.
func (p *parser) word(l *Link, tag string, words []string) string {
	text := l.tag(tag)
	word, ok := choose(text, words)
	if ok || text == "" {
		return word
	}
	hint := phrase.Hint(text, words)
	if strings.EqualFold(text, "lacp") && tag == "mode" {
		hint = "; did you mean 802.3ad?"
	}
	p.fail(l, "tags."+tag, "%.80q is none of %s%s", text, strings.Join(words, ", "), hint)
	return ""
}

func (p *parser) milliseconds(l *Link, tag string, unset int) int {
	text := l.tag(tag)
	if text == "" {
		return unset
	}
	n, err := strconv.ParseUint(text, 10, 31)
	if err != nil {
		p.fail(l, "tags."+tag, "%.80q is no number of milliseconds; want one such as 100", text)
		return unset
	}
	return int(n)
}

// primaryPort returns the member that a bond prefers. While a bond has less than two, that one may be still to come.
func (p *parser) primaryPort(l *Link, mode, name string) *Link {
	const field = "tags.primary"
	port := p.find(name)
	switch {
	case !slices.Contains([]string{"active-backup", "balance-tlb", "balance-alb"}, mode):
		p.doubt(l, field, "%.80q needs the mode active-backup, balance-tlb or balance-alb, and the bond has %s", name, mode)
	case (port == nil || port.Master != l) && len(l.Members) < 2 && (port != nil || isDevice(name)):
		p.warn(l, field, "%q has no effect until it is a port of the bond", name)
	case port == nil || port.Master != l:
		hint := phrase.Hint(name, namesOf(l.Members, func(*Link) bool { return true }))
		p.fail(l, field, "%.80q is no port of the bond; want an interface that has it as its master%s", name, hint)
	case port.Device == "":
		p.fail(l, field, "%q has no device, by which the kernel knows the primary port; set one", name)
	default:
		if name != port.Device {
			p.derived(l, field, port.Device)
		}
		return port
	}
	return nil
}
