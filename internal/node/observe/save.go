package observe

import (
	"bufio"
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// A saved journal is the line fileHeader and a series of batches, of which later ones replace the records of earlier
// ones. Each batch is a gzip member (RFC 1952), which gives it an end and a checksum, with one value of encoding/gob.
// Gob matches fields by name: fields may be added, and a change of a name or a type needs another version.
const fileHeader = "samara observations 1\n"

const (
	nodesPerBatch = 200       // copied while the journal is locked
	maxBatchSize  = 128 << 20 // bytes before compression; the longest texts and inventories of nodes need 105 MB
)

// clockStep is the least difference between the wall clock and the monotonic clock that means that the former was set.
const clockStep = time.Second

// A Source is the state whose nodes a saved journal is about.
type Source struct {
	Cluster  string // its ID
	Revision fleet.Revision
}

// A batch is a part of a saved journal. Its times are by the wall clock as it was when the process started, so that the
// batches of a file agree with each other if the clock is set.
type batch struct {
	Source Source
	Saved  time.Time
	Wall   time.Time // Saved, by the wall clock as it was then
	Clock  Stamp     // at Saved

	Watched   time.Time // see grace
	GraceUsed time.Duration

	Nodes   []savedNode
	Reports []savedReport
	Unknown []fleet.UnknownMachine // all of them, or none if they have not changed

	Inventories []Inventory // that have changed; one without an ID was forgotten
}

// A savedNode is all that is known of a node. It is empty if the node was forgotten.
type savedNode struct {
	Name     string
	Facts    Facts
	Boots    []savedBoot // in place of Facts, in the files of releases up to format 9
	Warnings []fleet.Warning

	// Unused has the ids of the boots whose UserProcesses is false, since gob decodes a pointer to false as nil.
	Unused []string
}

type savedBoot struct {
	Boot fleet.Boot
}

// A savedReport is a report about a node's newest run that had no news.
type savedReport struct {
	Node  string
	At    time.Time
	Heard Stamp
}

// unsaved is what has changed in a journal since it was last saved.
type unsaved struct {
	nodes   map[string]bool // true: the whole record; false: only the time of the last report
	unknown bool
	news    bool // there is more than repeated reports and requests

	inventories map[string]bool // by node
}

func nothingUnsaved() unsaved {
	return unsaved{nodes: map[string]bool{}, inventories: map[string]bool{}}
}

// markInventoryChanged makes the next Save write the record of a node with its inventory. The caller holds j.mu.
func (j *Journal) markInventoryChanged(node string) {
	j.markChanged(node)
	j.unsaved.inventories[node] = true
}

// markChanged makes the next Save write the record of a node. The caller holds j.mu.
func (j *Journal) markChanged(node string) {
	j.unsaved.nodes[node], j.unsaved.news = true, true
}

// markReported makes the next Save write what a report has changed of a node's run. The caller holds j.mu.
func (j *Journal) markReported(r *record, before Run) {
	if j.unsaved.nodes[r.node] {
		return // all of its facts are to be written already
	}
	routine := func(b fleet.Boot) fleet.Boot {
		b = cloneBoot(b)
		visitBootTimes(func(t *time.Time) { *t = time.Time{} }, &b) // each conversion moves them a little
		b.Swarm.Uploaded, b.Swarm.Peers, b.Swarm.Allowlist = 0, 0, ""
		b.Prefetch.Swarm.Uploaded, b.Prefetch.Swarm.Peers = 0, 0
		return b
	}
	newest := r.runs[len(r.runs)-1].Boot
	wasSilent := newest.LastSeen.Sub(before.Boot.LastSeen) > fleet.SilentAfter
	if n := len(r.sightings); n > 0 && r.sightings[n-1].Stamp > before.Heard { // such as a missed probe
		wasSilent = true
	}
	if wasSilent || !reflect.DeepEqual(routine(before.Boot), routine(newest)) {
		j.markChanged(r.node)
	} else {
		j.unsaved.nodes[r.node] = false
	}
}

// HasNews reports whether more than the times of reports has changed since the journal was last saved.
func (j *Journal) HasNews() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.unsaved.news
}

// SaveAll writes the whole journal, as Load reads it. Only one goroutine at a time may save a journal.
func (j *Journal) SaveAll(w io.Writer, of Source) error {
	if _, err := io.WriteString(w, fileHeader); err != nil {
		return err
	}
	j.mu.Lock()
	j.unsaved.nodes, j.unsaved.unknown = map[string]bool{}, true
	for _, node := range j.nodes() {
		j.markInventoryChanged(node)
	}
	j.mu.Unlock()
	return j.SaveChanges(w, of)
}

// SaveChanges writes what has changed since the journal was last saved, to be appended to what was written then. After
// an error the next one must be SaveAll.
func (j *Journal) SaveChanges(w io.Writer, of Source) error {
	j.mu.Lock()
	changes := j.unsaved
	j.unsaved = nothingUnsaved()
	j.mu.Unlock()
	names := slices.Sorted(maps.Keys(changes.nodes)) // neighbours are alike, and compress well
	z, _ := gzip.NewWriterLevel(w, gzip.BestSpeed)   // the level is valid
	for {
		n := min(len(names), nodesPerBatch)
		b := j.batchOf(names[:n], changes)
		b.Source = of
		z.Reset(w)
		if err := errors.Join(gob.NewEncoder(z).Encode(b), z.Close()); err != nil {
			return err
		}
		if names, changes.unknown = names[n:], false; len(names) == 0 {
			return nil
		}
	}
}

// batchOf copies the changes of some nodes.
func (j *Journal) batchOf(nodes []string, changes unsaved) batch {
	j.mu.Lock()
	defer j.mu.Unlock()
	now := j.now()
	b := batch{Saved: now, Wall: now, Clock: j.clock.read(now)}
	b.Watched, b.GraceUsed = j.grace.at(now)
	b.Watched = cmp.Or(b.Watched, j.grace.started)
	for _, node := range nodes {
		r := j.recordOf(node)
		if !changes.nodes[node] && !j.unsaved.nodes[node] { // else the newest run may be another one
			newest := &r.runs[len(r.runs)-1]
			b.Reports = append(b.Reports, savedReport{node, newest.Boot.LastSeen, newest.Heard})
			continue
		}
		n := savedNode{Name: node}
		n.Facts.addAll(r, anyOrigin)
		for _, run := range n.Facts.Runs {
			if has := run.Boot.UserProcesses; has != nil && !*has {
				n.Unused = append(n.Unused, run.Boot.ID)
			}
		}
		for _, w := range j.warnings[node] {
			n.Warnings = append(n.Warnings, w.Warning)
		}
		b.Nodes = append(b.Nodes, n)
		if changes.inventories[node] {
			i := j.inventories[node].Inventory
			i.Node = node
			b.Inventories = append(b.Inventories, i)
		}
	}
	if changes.unknown {
		b.Unknown = j.allUnknown()
	}
	b.eachTime(byClockOf(j.grace.started))
	return b
}

// byClockOf returns a function that converts a time to the wall clock as it was at ref.
func byClockOf(ref time.Time) func(*time.Time) {
	return func(t *time.Time) {
		if wall := ref.Round(0).Add(t.Sub(ref)); wall.Sub(t.Round(0)).Abs() >= clockStep {
			*t = wall
		}
	}
}

// eachTime calls visit with each time of b that is not zero, except Wall.
func (b *batch) eachTime(visit func(*time.Time)) {
	visitTimes(visit, &b.Saved, &b.Watched)
	for _, n := range b.Nodes {
		for i := range n.Boots {
			visitBootTimes(visit, &n.Boots[i].Boot)
		}
		Updates{Facts: n.Facts, Warnings: n.Warnings}.eachTime(visit)
	}
	for i := range b.Reports {
		visitTimes(visit, &b.Reports[i].At)
	}
	Updates{Unknown: b.Unknown, Inventories: b.Inventories}.eachTime(visit)
}

// Load fills a new journal with one that was saved for a cluster, and returns the revision that it is about. If it
// returns an error, the journal has what came before the damage.
func (j *Journal) Load(r io.Reader, cluster string) (fleet.Revision, error) {
	all, err := readBatches(bufio.NewReader(r), cluster)
	j.mu.Lock()
	defer j.mu.Unlock()
	now := j.now()
	shift := all.Wall.Sub(all.Saved)
	if shift.Abs() < clockStep {
		shift = 0
	}
	shift = min(shift, now.Sub(all.Saved)) // the clock may have been set back since
	// The times get monotonic readings, so that their age stays right when the clock is set.
	all.eachTime(func(t *time.Time) { *t = now.Add(t.Sub(now) + shift) })
	j.grace = grace{started: now, watched: all.Watched, used: all.GraceUsed}
	j.unsaved.news = true // this start
	if all.Clock != 0 {
		j.clock = resumeClock(all.Clock, all.Saved)
	}
	for _, n := range all.Nodes {
		j.loadFacts(n.Name, n.Facts)
		for _, b := range n.Boots {
			j.mergeBoot(b.Boot, "")
		}
		for _, w := range n.Warnings {
			j.setWarning(warning{Warning: w})
		}
	}
	for _, m := range all.Unknown {
		j.mergeUnknown(m)
	}
	for _, i := range all.Inventories {
		j.setInventory(i, 0)
	}
	return all.Source.Revision, err
}

// loadFacts adds the saved facts of a node, which are no change. The caller holds j.mu.
func (j *Journal) loadFacts(node string, saved Facts) {
	r := j.recordOf(node)
	for _, run := range saved.Runs {
		r.addRun(heldRun{Run: run})
	}
	for _, s := range saved.Sightings {
		r.addSighting(heldSighting{Sighting: s})
	}
	if len(r.runs)+len(r.sightings) > 0 {
		j.records[node] = r
	}
}

// readBatches returns the sum of the batches before the end or the first error.
func readBatches(r *bufio.Reader, cluster string) (all batch, err error) {
	if line, _ := r.Peek(len(fileHeader)); string(line) != fileHeader {
		return all, fmt.Errorf("it begins with %q, want %q", line, fileHeader)
	}
	_, _ = r.Discard(len(fileHeader)) // they are in the buffer
	nodes, inventories := map[string]savedNode{}, map[string]Inventory{}
	defer func() {
		maps.DeleteFunc(inventories, func(_ string, i Inventory) bool { return i.ID == "" })
		all.Nodes, all.Inventories = slices.Collect(maps.Values(nodes)), slices.Collect(maps.Values(inventories))
	}()
	var z gzip.Reader
	var data bytes.Buffer
	for number := 1; ; number++ {
		if _, err := r.Peek(1); errors.Is(err, io.EOF) {
			return all, nil
		}
		b, err := readBatch(r, &z, &data)
		if err != nil {
			return all, fmt.Errorf("batch %d: %w", number, err)
		}
		if b.Source.Cluster != cluster {
			return all, fmt.Errorf("it belongs to the cluster with the ID %.40q", b.Source.Cluster)
		}
		for _, n := range b.Nodes {
			for i, run := range n.Facts.Runs {
				if slices.Contains(n.Unused, run.Boot.ID) {
					n.Facts.Runs[i].Boot.UserProcesses = new(false)
				}
			}
			nodes[n.Name] = n
		}
		for _, i := range b.Inventories {
			inventories[i.Node] = i
		}
		for _, report := range b.Reports {
			if runs := nodes[report.Node].Facts.Runs; len(runs) > 0 {
				runs[len(runs)-1].Boot.LastSeen, runs[len(runs)-1].Heard = report.At, report.Heard
			} else if boots := nodes[report.Node].Boots; len(boots) > 0 {
				boots[len(boots)-1].Boot.LastSeen = report.At
			}
		}
		if len(b.Unknown) == 0 {
			b.Unknown = all.Unknown
		}
		all, all.Reports = b, nil
	}
}

// readBatch reads one batch, with z and data as buffers. It decodes nothing before the checksum is verified.
func readBatch(r *bufio.Reader, z *gzip.Reader, data *bytes.Buffer) (b batch, err error) {
	if err := z.Reset(r); err != nil {
		return b, err
	}
	z.Multistream(false)
	data.Reset()
	if _, err := data.ReadFrom(io.LimitReader(z, maxBatchSize)); err != nil {
		return b, err
	}
	err = gob.NewDecoder(data).Decode(&b)
	return b, err
}
