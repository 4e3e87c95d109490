package nodestate

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
)

// Deaths belong together if no more than deathGap passed between the last reports of their nodes. That is longer than
// the interval of reports.
const deathGap = 45 * time.Second

// manyDeaths is how many nodes must die together to be one critical problem. Two suffice if they were at least half of
// the running nodes, or the last ones of their rack or switch.
const manyDeaths = 8

// findMassDeaths splits the conditions of dead nodes into those that died alone, and those that died with many others.
// Each group is compared with the nodes that have outlived it, so that later deaths do not change its meaning.
func (o Observations) findMassDeaths(lost []Condition) (alone, together []Condition) {
	seen := func(c Condition) time.Duration { return o.latest[c.Node].LastSeenStamp }
	lost = slices.Clone(lost)
	slices.SortStableFunc(lost, func(a, b Condition) int { return cmp.Compare(seen(a), seen(b)) })
	var running census
	var uncounted []string // the nodes that have outlived the next group, and are not in running yet
	if len(lost) > 1 {
		uncounted = o.survivors(lost, seen(lost[0]))
	}
	for len(lost) > 0 {
		first := len(lost) - 1
		for first > 0 && seen(lost[first])-seen(lost[first-1]) <= deathGap {
			first--
		}
		var names []string
		for _, c := range lost[first:] {
			names = append(names, c.Node)
		}
		pattern := ""
		if len(names) > 1 {
			var dead census
			o.count(&dead, names)
			o.count(&running, uncounted)
			pattern, uncounted = describeMassDeath(dead, running), nil
		}
		for _, c := range lost[first:] {
			if pattern == "" {
				alone = append(alone, c)
			} else {
				together = append(together, Condition{c.Node, LostTogether, c.Since, OwnReason(c.Node, pattern)})
			}
		}
		lost, uncounted = lost[:first], append(uncounted, names...)
	}
	slices.SortFunc(alone, func(a, b Condition) int { return cmp.Compare(a.Node, b.Node) })
	return alone, together
}

// The traits that nodes can have in common, and that can make them die together.
const (
	traitRack = iota
	traitSwitch
	traitNetwork
	traitImage
	traits
)

// A census counts nodes, and for each trait how many of them have each value.
type census struct {
	nodes  int
	values [traits]map[string]int
}

// survivors returns the nodes beside the lost ones that run or boot, or that still ran well after a stamp.
func (o Observations) survivors(lost []Condition, since time.Duration) (names []string) {
	isLost := map[string]bool{}
	for _, c := range lost {
		isLost[c.Node] = true
	}
	for name, b := range o.latest {
		if !isLost[name] && (b.Restarting || !b.IsSilent(o.now) || b.LastSeenStamp-since > deathGap) {
			names = append(names, name)
		}
	}
	return names
}

// count adds nodes to a census.
func (o Observations) count(c *census, names []string) {
	if c.nodes == 0 {
		c.values = [traits]map[string]int{{}, {}, {}, {}}
	}
	for n := range Resolve(o.state, names) {
		b := o.latest[n.Name]
		i, _ := n.Interface(b.MAC)
		network, _ := o.state.NetworkOfInterface(i)
		c.nodes++
		c.values[traitRack][n.Rack]++
		c.values[traitSwitch][switchOf(n.SwitchPort)]++
		c.values[traitNetwork][network.Name]++
		c.values[traitImage][b.Image.String()]++
	}
}

// switchOf returns the switch in a value of switch_port, or "". A MAC address as its name may have colons.
func switchOf(port string) string {
	const macLength = len("00:00:5e:00:53:01")
	if mac, err := fleet.ParseMAC(port[:min(len(port), macLength)]); err == nil {
		return mac.String()
	}
	if name, _, found := strings.Cut(port, ":"); found {
		return strings.ToLower(name)
	}
	return ""
}

// maxShared is how many racks, or values of another trait, the description of a mass death names.
const maxShared = 4

// describeMassDeath returns the pattern of a reason that names what dead nodes have in common, or "" if they are too
// few. It leaves out what most of the running nodes have too, since that explains nothing.
func describeMassDeath(dead, running census) string {
	many := dead.nodes >= manyDeaths || dead.nodes >= running.nodes
	text := Names + " stopped at the same time"
	if running.nodes == 0 {
		return text + "; no other node was left running"
	}
	for trait, words := range [traits]string{"are in rack", "are on switch", "are on network", "ran"} {
		var values []string
		var covered, survivors int
		for v, n := range dead.values[trait] {
			if v != "" && n > 1 { // a single node may have died by itself
				values, covered, survivors = append(values, v), covered+n, survivors+running.values[trait][v]
			}
		}
		compared := running.nodes
		if trait == traitImage {
			compared -= running.values[trait][""] // those still boot
		}
		if 4*covered < 3*dead.nodes || len(values) > maxShared || 2*survivors > compared || compared == 0 {
			continue
		}
		share := "all"
		if covered < dead.nodes {
			share = "most"
		}
		slices.SortFunc(values, hostlist.Compare)
		text += "; " + share + " " + words + " " + strings.Join(values, " or ")
		many = many || survivors == 0 && trait <= traitSwitch
	}
	if !many {
		return ""
	}
	return text
}
