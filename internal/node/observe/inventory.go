package observe

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// Bounds on inventories, in bytes.
const (
	maxInventoryText  = 255       // of each name and reason
	maxInventory      = 256 << 10 // about 300 disks with a partition each
	textOverhead      = 24        // of each text: the name of the field, and a share of the numbers beside it
	maxInventoriesOut = 4 << 20   // in one Updates or Page, which the last one may exceed
)

// An Inventory is the block devices that the machine of a node has last reported. It is not part of a boot, since it is
// large and seldom changes. Its slices are shared, and must not be changed.
type Inventory struct {
	Node string    `json:"node"`
	MAC  fleet.MAC `json:"mac"`
	ID   string    `json:"id"` // see fleet.DiskStatus
	Seen time.Time `json:"seen"`

	Found    fleet.DiskInventory `json:"found"`
	TooLarge bool                `json:"too_large,omitempty"` // Found was dropped
}

// An inventory has the number of the change by which this controller observed it, as a warning has.
type inventory struct {
	Inventory
	size   int
	change uint64
}

// Inventory returns the last known disks of a node, and when the node last found them so. The result must not be
// changed. ok is false if they are unknown; seen is set all the same if they were too many to keep. They are
// unknown while the node has reported other disks than this controller has received.
func (j *Journal) Inventory(node string) (found fleet.DiskInventory, seen time.Time, ok bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	have, ok := j.inventories[node]
	if !ok || have.TooLarge {
		return found, have.Seen, false
	}
	seen = have.Seen
	last, lastAt := have.ID, have.Seen
	for _, run := range j.recordOf(node).runs { // an agent looks at each boot
		b := run.Boot
		if b.Disks.Inventory != "" && !b.LastSeen.Before(lastAt) {
			last, lastAt = b.Disks.Inventory, b.LastSeen
		}
		if b.Disks.Inventory == have.ID && startOf(b).After(seen) {
			seen = startOf(b)
		}
	}
	if last != have.ID {
		return found, time.Time{}, false
	}
	return have.Found, seen, true
}

// LacksInventory reports whether the inventory that a report of a node identifies is unknown.
func (j *Journal) LacksInventory(node string, s fleet.DiskStatus) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return s.Inventory != "" && j.inventories[node].ID != printable(s.Inventory)
}

// recordInventory records the disks that came with a report about b, if any did. The caller holds j.mu.
func (j *Journal) recordInventory(b fleet.Boot, found *fleet.DiskInventory, now time.Time) {
	if id := b.Disks.Inventory; found != nil && id != "" && id != j.inventories[b.Node].ID {
		j.inventoryChange = j.nextChange()
		j.setInventory(Inventory{Node: b.Node, MAC: b.MAC, ID: id, Seen: now, Found: *found}, j.inventoryChange)
	}
}

// mergeInventory merges an inventory that another controller received. The caller holds j.mu.
func (j *Journal) mergeInventory(remote Inventory) {
	have, ok := j.inventories[remote.Node]
	if !ok || have.ID != remote.ID && remote.Seen.After(have.Seen) {
		j.setInventory(remote, 0)
	}
}

// setInventory replaces the inventory of a node. The caller holds j.mu.
func (j *Journal) setInventory(i Inventory, change uint64) {
	var c cleaner
	tooLarge := hasTooManyDevices(i.Found) // counted first, since the copy would hold up every boot
	if !tooLarge {
		i.Found = c.inventory(i.Found)
	}
	if tooLarge || c.size > maxInventory { // a plan for a part of the disks would be wrong
		i.Found, i.TooLarge, c.size = fleet.DiskInventory{}, true, 0
	}
	j.inventories[i.Node] = inventory{i, c.size, change}
	j.markInventoryChanged(i.Node)
}

// hasTooManyDevices reports whether an inventory exceeds maxInventory even if all its texts are empty.
func hasTooManyDevices(i fleet.DiskInventory) bool {
	const most, leastTexts = maxInventory / textOverhead, 7 // an array has the fewest
	texts := leastTexts * (len(i.Disks) + len(i.Arrays))
	for at := 0; at < len(i.Disks) && texts <= most; at++ {
		texts += leastTexts*len(i.Disks[at].Partitions) + len(i.Disks[at].IDs)
	}
	return texts > most
}

// freshInventories returns the first inventories that this controller received after a change, and the last change
// that they cover. The caller holds j.mu.
func (j *Journal) freshInventories(after uint64) (fresh []inventory, until uint64) {
	if j.inventoryChange <= after {
		return nil, j.changes
	}
	for _, i := range j.inventories {
		if i.change > after {
			fresh = append(fresh, i)
		}
	}
	slices.SortFunc(fresh, func(a, b inventory) int { return cmp.Compare(a.change, b.change) })
	size := 0
	for at, i := range fresh {
		if size += i.size; size > maxInventoriesOut {
			return fresh[:at+1], i.change
		}
	}
	return fresh, j.changes
}

func cleanDiskStatus(s fleet.DiskStatus) fleet.DiskStatus {
	if !slices.Contains([]fleet.RootMode{fleet.RootOverlay, fleet.RootTmpfs, fleet.RootDisk}, s.Root) {
		s.Root = ""
	}
	s.Inventory, s.Fallback, s.Failure = printable(s.Inventory), cleanText(s.Fallback), cleanText(s.Failure)
	return s
}

// printable returns a short text from a node without what a terminal would interpret.
func printable(s string) string {
	return strings.ReplaceAll(phrase.Printable(phrase.Cut(s, maxInventoryText), '?'), "\ufffd", "?")
}

// A cleaner copies an inventory from a node, so that it is safe to print and to plan with.
type cleaner struct {
	size int // of the copy in JSON, roughly
}

func (c *cleaner) texts(texts ...*string) {
	for _, text := range texts {
		*text = printable(*text)
		c.size += len(*text) + textOverhead
	}
}

func (c *cleaner) inventory(i fleet.DiskInventory) fleet.DiskInventory {
	i.Disks, i.Arrays = slices.Clone(i.Disks), slices.Clone(i.Arrays)
	for at := range i.Disks {
		c.disk(&i.Disks[at])
	}
	for at := range i.Arrays {
		a := &i.Arrays[at]
		c.texts(&a.Name, &a.UUID)
		c.content(&a.Content)
	}
	return i
}

func (c *cleaner) disk(d *fleet.FoundDisk) {
	d.IDs, d.Partitions = slices.Clone(d.IDs), slices.Clone(d.Partitions)
	c.texts(&d.Name, (*string)(&d.Kind), &d.Serial, &d.Model, &d.BusPath, &d.Remote, &d.Failure, &d.Fingerprint)
	c.texts(&d.WWID)
	c.content(&d.Content)
	for at := range d.IDs {
		c.texts(&d.IDs[at])
	}
	isSize := func(n int64) bool { return n >= 0 && n < 1<<60 }
	valid := isSize(d.Size) && d.SectorSize >= 512 && d.SectorSize <= 64<<10
	for at := range d.Partitions {
		p := &d.Partitions[at]
		c.texts(&p.Label, &p.TypeGUID, &p.GUID)
		c.content(&p.Content)
		valid = valid && p.Number > 0 && p.Number <= 1<<16 && isSize(p.Start) && isSize(p.Size)
	}
	if !valid {
		d.Size, d.SectorSize, d.Partitions = max(d.Size, 0), 512, nil
		d.Failure = cmp.Or(d.Failure, "its reported geometry is not valid")
	}
}

func (c *cleaner) content(d *fleet.DiskContent) {
	c.texts(&d.Type, &d.Label, &d.UUID, &d.InUse, &d.Level)
}
