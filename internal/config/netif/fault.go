package netif

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// A Severity says what follows from a Fault.
type Severity int

// The severities.
const (
	Warning Severity = iota // a setting has no effect yet; the change is accepted
	Doubt                   // the change is refused, but a node that has the value still gets its files
	Fatal                   // the change is refused, and no file can be made of the value
)

// A Fault is a wrong or missing value.
type Fault struct {
	Field    string // its path, as fleet.Node.Set takes it
	Reason   string // quotes the value and says what is wanted
	Severity Severity

	service string // the one overlay that it is a fault for; "" for all that read the field
}

// AllFaults returns what is wrong for any overlay.
func (c *Config) AllFaults() []Fault { return c.faults }

// String returns "interfaces.data.tags.vlan_id: REASON".
func (f Fault) String() string { return f.Field + ": " + f.Reason }

// Faults returns the faults in the values that an overlay reads. An overlay of a site counts as reading all of them.
func (c *Config) Faults(overlay string) (faults []Fault) {
	for _, f := range c.faults {
		_, field, _ := strings.Cut(strings.TrimPrefix(f.Field, "interfaces."), ".")
		reads := true
		switch overlay {
		case "issue":
			reads = false // it shows what is right
		case "resolv":
			reads = strings.HasPrefix(strings.ToUpper(field), "TAGS.DNS")
		case "udev.netname", "systemd.netname":
			reads = field == "device" || field == "tags.hwaddr"
		}
		if reads && (f.service == "" || f.service == overlay) {
			faults = append(faults, f)
		}
	}
	return faults
}

// add adds a fault, unless the field has one that is as severe.
func (p *parser) add(l *Link, f Fault) {
	f.Field = "interfaces." + l.Name + "." + f.Field
	covers := func(o Fault) bool { return o.Field == f.Field && o.Severity >= f.Severity && o.service == "" }
	if !slices.ContainsFunc(p.faults, covers) {
		p.faults = append(p.faults, f)
	}
}

func (p *parser) fail(l *Link, field, format string, args ...any) {
	p.add(l, Fault{Field: field, Reason: fmt.Sprintf(format, args...), Severity: Fatal})
}

func (p *parser) doubt(l *Link, field, format string, args ...any) {
	p.add(l, Fault{Field: field, Reason: fmt.Sprintf(format, args...), Severity: Doubt})
}

func (p *parser) warn(l *Link, field, format string, args ...any) {
	p.add(l, Fault{Field: field, Reason: fmt.Sprintf(format, args...), Severity: Warning})
}

// derived notes that a field gets a value which is not written there. The templates of overlay version 1 would not see
// that value, so there it is a fault.
func (p *parser) derived(l *Link, field, value string) {
	if p.state.OverlayVersion() == 1 {
		p.doubt(l, field, "set it to %q: overlay version 1, which this cluster has, does not derive that", value)
	}
}

// needsVersion3 refuses what the templates of earlier overlay versions do not configure.
func (p *parser) needsVersion3(l *Link, field, what string) {
	if version := p.state.OverlayVersion(); version < 3 {
		p.doubt(l, field, "%s, which overlay version %d does not configure; run samara overlay upgrade", what, version)
	}
}

// tagField returns the path of a tag below its interface.
func tagField(name string) string {
	if strings.Contains(name, ".") {
		name = strconv.Quote(name)
	}
	return "tags." + name
}

// checkServices notes what ifupdown and wicked cannot configure. Both find a device only by its name.
func (p *parser) checkServices(l *Link) {
	refuse := func(service, format string, args ...any) {
		p.add(l, Fault{"device", fmt.Sprintf(format, args...), Doubt, service})
	}
	byAgent := l.Boot && len(l.Addresses) < 2 && len(l.Routes)+len(l.VLANs) == 0 && l.Master == nil
	if l.Device == "" && l.used() && l.MAC != nil && !byAgent {
		for _, service := range []string{"ifupdown", "wicked"} {
			refuse(service, "the overlay %s cannot find interface %q by its MAC address; set its device", service, l.Name)
		}
	}
	if l.Kind == VLAN && l.Parent != nil && l.Parent.Device != "" && strings.Contains(l.Device, ".") {
		if want := l.Parent.Device + "." + strconv.Itoa(l.VLAN); l.Device != want {
			refuse("ifupdown", "ifupdown takes parent and ID from the name %q; want %s, or a name without a dot", l.Device, want)
		}
	}
}

// knownTags are the tags that overlays read, but for the numbers of name servers and routes.
var knownTags = slices.Concat(bondTags, []string{
	"master", "vlan_id", "parent_device", "pkey", "hwaddr", "DNSSEARCH", "DNS", "route",
})

// checkTagNames finds misspelt tags. Other tags are free text for a site's templates, so a tag counts as misspelt only
// if the similar one is not set and could have this value.
func (p *parser) checkTagNames(l *Link) {
	if len(l.from.Tags) == 0 {
		return
	}
	for _, name := range slices.Sorted(maps.Keys(l.from.Tags)) {
		value := l.tag(name)
		if value == "" || slices.Contains(knownTags, name) || roleOf(name, value) != freeText {
			continue
		}
		stem := strings.TrimRight(name, "0123456789")
		near := phrase.Nearest(stem, knownTags)
		if name == "vlan" {
			near = "vlan_id"
		}
		if meant := near + name[len(stem):]; near != "" && l.tag(meant) == "" && p.couldBe(l, near, value) &&
			(stem == name || near == "DNS" || near == "route") {
			p.doubt(l, tagField(name), "no overlay of Samara reads the tag %q; did you mean %s?", name, meant)
		}
	}
}

// couldBe reports whether a known tag of a link could have a value.
func (p *parser) couldBe(l *Link, tag, value string) bool {
	switch tag {
	case "master":
		master := p.find(value)
		return l.Master == nil && master != nil && (master.Kind == Bond || master.Kind == Bridge)
	case "vlan_id":
		_, ok := parseVLAN(value)
		return ok && (l.Kind == VLAN || l.from.Type == "" && l.MAC == nil && l.from.Device == "")
	case "parent_device":
		return l.Kind == VLAN
	case "pkey":
		_, ok := parsePKey(value)
		return ok && l.Kind == InfiniBand
	case "hwaddr":
		return l.Kind == InfiniBand && strings.Count(value, ":") == infiniBandOctets-1
	case "DNSSEARCH":
		return true
	case "DNS":
		_, err := netip.ParseAddr(value)
		return err == nil
	case "route":
		_, err := parseRoute(value)
		return err == nil
	case "mode":
		_, ok := choose(value, bondModes)
		return l.Kind == Bond && (ok || phrase.Nearest(value, bondModes) != "")
	}
	return l.Kind == Bond
}
