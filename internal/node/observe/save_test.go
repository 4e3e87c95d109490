package observe

import (
	"bytes"
	"compress/gzip"
	"encoding/gob"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

var testSource = Source{Cluster: "c1", Revision: 7}

// saved returns all of a journal as it is saved.
func saved(t testing.TB, j *Journal) *bytes.Buffer {
	t.Helper()
	file := new(bytes.Buffer)
	if err := j.SaveAll(file, testSource); err != nil {
		t.Fatal(err)
	}
	return file
}

// appendChanges adds the changes of a journal to its file, and returns their size.
func appendChanges(t testing.TB, j *Journal, file *bytes.Buffer) int {
	t.Helper()
	before := file.Len()
	if err := j.SaveChanges(file, testSource); err != nil {
		t.Fatal(err)
	}
	return file.Len() - before
}

// loaded returns the journal of the process that follows that of j.
func loaded(t testing.TB, j *Journal, file *bytes.Buffer) *Journal {
	t.Helper()
	next := New(j.nodeOf, j.now)
	if rev, err := next.Load(bytes.NewReader(file.Bytes()), testSource.Cluster); err != nil || rev != 7 {
		t.Fatalf("load: got revision %d, %v; want 7", rev, err)
	}
	return next
}

// contents returns what a journal has about a node and unknown machines, as JSON.
func contents(t *testing.T, j *Journal, node string) string {
	t.Helper()
	all := []any{j.Boots(node), j.WarningsOf(node), j.UnknownMachines(), j.AgentFailed(node)}
	text, err := json.MarshalIndent(all, "", "\t")
	if err != nil {
		t.Fatal(err)
	}
	return string(text) + "\n"
}

// bootUp records a whole boot of the machine with that MAC, and returns its last report.
func bootUp(j *Journal, now *time.Time, mac fleet.MAC, id string) fleet.Report {
	r := fleet.Report{BootID: id, Image: fleet.ImageRef{Name: "debian", Version: 2}, BootMode: fleet.BootUEFI, CA: "ca"}
	r.Health = fleet.HealthReport{Hardware: fleet.Hardware{CPUs: 64, MemoryGiB: 512}, Compared: true}
	r.Swarm = fleet.SwarmReport{Blob: fleet.Digest{1}, Have: 1 << 30, Complete: true}
	r.Files.System = fleet.FilesVersion{ID: "files", Revision: 5}
	for _, p := range fleet.Phases()[1:] {
		if *now = now.Add(time.Second + time.Duration(mac[5])*7919); p.Order() < fleet.PhaseAgent.Order() {
			j.RecordPhase(mac, p, "UEFI x86-64")
		} else {
			age := time.Duration(fleet.PhaseReady.Order()-p.Order()) * time.Second
			r.Phases = append(r.Phases, fleet.PhaseReport{Phase: p, Age: age})
		}
	}
	node, _ := j.nodeOf(mac)
	j.RecordReport(node, mac, r)
	return r
}

// history returns a journal with something of each kind, and a file that was saved after each change of it.
func history(t *testing.T) (*Journal, *time.Time, *bytes.Buffer) {
	j, now := newJournal()
	file := saved(t, j)
	var r fleet.Report
	for _, change := range []func(){
		func() { j.RecordPower(testMAC, *now, "memory") },
		func() { j.RecordPhase(testMAC, fleet.PhaseInitramfs, "") },
		func() { j.RecordTransferProgress(testMAC) },
		func() { r = bootUp(j, now, testMAC, "b1") },
		func() {
			r.Faults = []fleet.Fault{{Kind: fleet.FaultMount, Name: "/home", Reason: "not mounted"}}
			r.Swarm.BannedPeers = []netip.Addr{netip.MustParseAddr("10.0.0.9")}
			j.RecordReport("n1", testMAC, r)
		},
		func() { j.RecordReport("n1", testMAC, r) },
		func() { j.RecordWarning(fleet.Warning{MAC: testMAC, Phase: fleet.PhaseDHCP, Reason: "no loader"}) },
		func() { j.RecordUnknown(fleet.UnknownMachine{MAC: fleet.MAC{2}, From: "eth0"}) },
		func() { j.RecordPhase(testMAC, fleet.PhaseDHCP, "") },
		func() { j.RecordReport("n1", testMAC, r) }, // of a boot that is not the newest
	} {
		*now = now.Add(time.Minute)
		change()
		appendChanges(t, j, file)
		if got, want := contents(t, loaded(t, j, file), "n1"), contents(t, j, "n1"); got != want {
			t.Fatalf("after a restart: got %s, want %s", got, want)
		}
	}
	return j, now, file
}

func TestEachChangeOutlastsARestart(t *testing.T) {
	j, _, _ := history(t)
	if got, want := contents(t, loaded(t, j, saved(t, j)), "n1"), contents(t, j, "n1"); got != want {
		t.Errorf("from a file that was written anew: got %s, want %s", got, want)
	}
}

func TestTheEvidenceOfUsersOutlastsARestart(t *testing.T) {
	for name, has := range map[string]*bool{"none": new(false), "some": new(true), "not reported": nil} {
		j, now := newJournal()
		r := bootUp(j, now, testMAC, "b1")
		r.UserProcesses = has
		j.RecordReport("n1", testMAC, r)
		if got, want := contents(t, loaded(t, j, saved(t, j)), "n1"), contents(t, j, "n1"); got != want {
			t.Errorf("%s: got %s, want %s", name, got, want)
		}
	}
}

// The sample is the file of history. It must stay as it is, since releases have stored such files.
func TestAFileOfVersion1Opens(t *testing.T) {
	file, err := os.ReadFile("testdata/observations-1")
	if err != nil {
		t.Fatal(err)
	}
	j, _, _ := history(t)
	if got, want := contents(t, loaded(t, j, bytes.NewBuffer(file)), "n1"), contents(t, j, "n1"); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestARepeatedReportIsNoNews(t *testing.T) {
	j, now := newJournal()
	other := New(j.nodeOf, j.now)
	r := bootUp(j, now, testMAC, "b1")
	for _, pause := range []time.Duration{time.Minute, time.Hour} {
		other.Merge(j.updates(0, direct))
		saved(t, j)
		saved(t, other)
		*now = now.Add(pause)
		r.Swarm.Uploaded++
		j.RecordReport("n1", testMAC, r)
		other.Merge(j.updates(0, direct))
		if want := pause > fleet.SilentAfter; j.HasNews() != want || other.HasNews() != want {
			t.Errorf("a report after %s: got news %t and %t, want %t", pause, j.HasNews(), other.HasNews(), want)
		}
	}
}

func TestLoadKeepsWhatComesBeforeDamage(t *testing.T) {
	j, now := newJournal()
	bootUp(j, now, testMAC, "b1")
	file := saved(t, j)
	first := file.Len()
	bootUp(j, now, testMAC, "b2")
	appendChanges(t, j, file)
	whole := file.Bytes()
	flipped := func(at int) []byte { b := bytes.Clone(whole); b[at] ^= 0x10; return b }
	for name, c := range map[string]struct {
		file    []byte
		cluster string
		want    string
	}{
		"cut short":          {whole[:len(whole)-1], "c1", "b1"},
		"zeros at the end":   {append(bytes.Clone(whole), make([]byte, 4096)...), "c1", "b2"},
		"a bit of a change":  {flipped(first + 500), "c1", "b1"},
		"a bit of the start": {flipped(500), "c1", ""},
		"another version":    {flipped(len(fileHeader) - 2), "c1", ""},
		"empty":              {nil, "c1", ""},
		"of another cluster": {whole, "c2", ""},
	} {
		next := New(j.nodeOf, j.now)
		if _, err := next.Load(bytes.NewReader(c.file), c.cluster); err == nil || next.Present("n1").ID != c.want {
			t.Errorf("%s: got the boot %q, %v; want %q and an error", name, next.Present("n1").ID, err, c.want)
		}
	}
}

func TestAClockThatWasSetBackRevivesNoNode(t *testing.T) {
	j, now := newJournal()
	bootUp(j, now, testMAC, "b1")
	*now = now.Add(time.Hour)
	file := saved(t, j)
	*now = now.Add(-24 * time.Hour)
	if age := now.Sub(loaded(t, j, file).Present("n1").LastSeen); age != time.Hour {
		t.Errorf("the last report is %s old, want an hour", age)
	}
}

func TestTimesOfReportsAreConvertedWithTheOthers(t *testing.T) {
	at := time.Unix(1e9, 0)
	b := batch{Reports: []savedReport{{At: at}}}
	b.eachTime(func(at *time.Time) { *at = at.Add(time.Hour) })
	if moved := b.Reports[0].At.Sub(at); moved != time.Hour {
		t.Errorf("the time of a report has moved by %s, want an hour", moved)
	}
}

func TestLoadedTimesHaveMonotonicReadings(t *testing.T) {
	j := newPair().a
	j.RecordReport("n1", mac1, compared("b1", "a"))
	Updates{Boots: loaded(t, j, saved(t, j)).Boots("n1")}.eachTime(func(at *time.Time) {
		if at.String() == at.Round(0).String() {
			t.Errorf("%s has no monotonic reading", at)
		}
	})
}

// crowd returns a journal in which that many nodes have booted so often, and a function that makes all report again.
func crowd(nodes, boots int) (j *Journal, report func()) {
	j, now := newJournal()
	j.nodeOf = func(m fleet.MAC) (string, bool) { return fmt.Sprint("n", int(m[4])<<8|int(m[5])), true }
	macOf := func(i int) fleet.MAC { return fleet.MAC{2, 0, 0, 0, byte(i >> 8), byte(i)} }
	last := make([]fleet.Report, nodes)
	for n := range nodes * boots {
		last[n/boots] = bootUp(j, now, macOf(n/boots), fmt.Sprintf("%032x", uint64(n)*0x9e3779b97f4a7c15))
	}
	report = func() {
		for i, r := range last {
			*now = now.Add(time.Duration(i%997) * time.Microsecond)
			j.RecordReport(fmt.Sprint("n", i), macOf(i), r)
		}
	}
	report()
	return j, report
}

func TestReportsAddFewBytes(t *testing.T) {
	const nodes = 2*nodesPerBatch + 1
	j, report := crowd(nodes, 1)
	file := saved(t, j)
	overhead := 3 * appendChanges(t, j, file) // each of the three batches describes its types
	report()
	if size := appendChanges(t, j, file) - overhead; size > 18*nodes {
		t.Errorf("a report of each of %d nodes adds %d bytes", nodes, size)
	}
	next := loaded(t, j, file)
	for node := range j.Latest() {
		if got, want := contents(t, next, node), contents(t, j, node); got != want {
			t.Fatalf("got %s, want %s", got, want)
		}
	}
}

func BenchmarkSaveAndLoad(b *testing.B) {
	const nodes = 50_000
	j, report := crowd(nodes, maxBootsPerNode)
	file := saved(b, j)
	b.Run("all", func(b *testing.B) {
		for b.Loop() {
			b.ReportMetric(float64(saved(b, j).Len())/nodes, "bytes/node")
		}
	})
	b.Run("load", func(b *testing.B) {
		for b.Loop() {
			loaded(b, j, file)
		}
	})
	b.Run("reports", func(b *testing.B) {
		for b.Loop() {
			b.StopTimer()
			report()
			b.StartTimer()
			b.ReportMetric(float64(appendChanges(b, j, new(bytes.Buffer)))/nodes, "bytes/node")
		}
	})
}

func TestWhatIsNewsForTheFile(t *testing.T) {
	stranger := func(mac byte) fleet.UnknownMachine { return fleet.UnknownMachine{MAC: fleet.MAC{mac}} }
	report := func(j *Journal) { j.RecordReport("n1", testMAC, running("b1", time.Hour)) }
	for name, c := range map[string]struct {
		change func(*Journal)
		want   bool
	}{
		"a new machine": {
			func(j *Journal) { j.RecordUnknown(stranger(2)); j.RecordUnknown(stranger(1)) }, true,
		},
		"a known machine": {func(j *Journal) { j.RecordUnknown(stranger(1)) }, false},
		"a new one of another": {
			func(j *Journal) { j.Merge(Updates{Unknown: []fleet.UnknownMachine{stranger(2), stranger(1)}}) }, true,
		},
		"a known one of another": {
			func(j *Journal) { j.Merge(Updates{Unknown: []fleet.UnknownMachine{stranger(1)}}) }, false,
		},
		"a report after its miss": {report, true},
	} {
		j, _ := probed()
		j.RecordUnknown(stranger(1))
		j.RecordProbe("n1", "b1", ProbeMissed)
		file := saved(t, j)
		if c.change(j); j.HasNews() != c.want || !loaded(t, j, file).HasNews() {
			t.Errorf("%s: want news: %t, and news after a start", name, c.want)
		}
	}
}

func TestFailedWriteIsAnError(t *testing.T) {
	j, _ := probed()
	r, w := io.Pipe()
	if err := r.Close(); err != nil {
		t.Fatal(err)
	}
	if j.SaveAll(w, testSource) == nil || j.SaveChanges(w, testSource) == nil {
		t.Error("a save to a closed pipe has succeeded")
	}
}

func TestWallClockThatWasSetWhileAControllerRanChangesNoAge(t *testing.T) {
	// A difference below clockStep is noise, and no step of the clock.
	for step, want := range map[time.Duration]time.Duration{time.Hour: 0, clockStep: 0, clockStep - 1: clockStep - 1} {
		j, now := probed()
		b := j.batchOf([]string{"n1"}, j.unsaved)
		b.Wall = b.Wall.Add(step)
		file := fileOf(t, b)
		*now = now.Add(step + time.Minute)
		if age := now.Sub(loaded(t, j, file).Boots("n1")[0].LastSeen); age != time.Minute+want {
			t.Errorf("after a step of %s: the last report is %s old, want %s", step, age, time.Minute+want)
		}
	}
}

func TestRoutineReportHidesNoEarlierChangeFromTheFile(t *testing.T) {
	j, now := newJournal()
	r := running("b1", time.Hour)
	r.Prefetch.Store = fleet.PrefetchToRAM
	j.RecordReport("n1", testMAC, r)
	file := saved(t, j)
	*now = now.Add(fleet.SilentAfter)
	r.Uptime, r.Prefetch.Swarm.Peers = r.Uptime+fleet.SilentAfter, 1
	if j.RecordReport("n1", testMAC, r); j.HasNews() {
		t.Error("the peers of a prefetch are news")
	}
	r.Failure = "new"
	j.RecordReport("n1", testMAC, r)
	j.RecordReport("n1", testMAC, r)
	j.Merge(Updates{Unknown: []fleet.UnknownMachine{{MAC: fleet.MAC{9}}}})
	appendChanges(t, j, file)
	if got, want := contents(t, loaded(t, j, file), "n1"), contents(t, j, "n1"); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestDamageIsNamed(t *testing.T) {
	j, _ := probed()
	whole := saved(t, j).Bytes()
	for want, file := range map[string][]byte{
		"batch 2: gzip: invalid header": append(bytes.Clone(whole), make([]byte, 99)...),
		"batch 1: unexpected EOF":       whole[:len(whole)-1],
	} {
		if _, err := New(j.nodeOf, j.now).Load(bytes.NewReader(file), testSource.Cluster); fmt.Sprint(err) != want {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestChangesAreSavedWithoutWhatHasNotChanged(t *testing.T) {
	j, _ := probed()
	j.RecordUnknown(fleet.UnknownMachine{})
	j.RecordReport("n1", testMAC, running("b1", time.Hour))
	saved(t, j)
	j.RecordReport("n1", testMAC, running("b1", time.Hour))
	changes := j.unsaved
	j.unsaved = nothingUnsaved()
	routine := j.batchOf([]string{"n1"}, changes)
	j.RecordReport("n1", testMAC, running("b2", time.Second)) // during the save
	during := j.batchOf([]string{"n1"}, changes)
	if len(routine.Reports) != 1 || len(routine.Nodes)+len(routine.Unknown) > 0 || len(during.Nodes) != 1 {
		t.Errorf("got %+v, want only a report; and after another boot %+v, want the node", routine, during)
	}
}

func TestSavedReportOfAnEarlierReleaseRenewsItsLastBoot(t *testing.T) {
	j, now := newJournal()
	b := fleet.Boot{ID: "b1", Node: "n1", MAC: testMAC, LastSeen: now.Add(-time.Hour)}
	file := fileOf(t,
		batch{Nodes: []savedNode{{Name: "n1", Boots: []savedBoot{{b}}}}},
		batch{Saved: *now, Wall: *now, Reports: []savedReport{{Node: "n1", At: *now}, {Node: "unknown"}}})
	if got := loaded(t, j, file).Boots("n1")[0].LastSeen; !got.Equal(*now) {
		t.Errorf("it was last seen at %s, want %s", got, now)
	}
}

// fileOf returns a saved journal with some batches.
func fileOf(t *testing.T, batches ...batch) *bytes.Buffer {
	file := bytes.NewBufferString(fileHeader)
	for _, b := range batches {
		b.Source = testSource
		z := gzip.NewWriter(file)
		if err := errors.Join(gob.NewEncoder(z).Encode(b), z.Close()); err != nil {
			t.Fatal(err)
		}
	}
	return file
}
