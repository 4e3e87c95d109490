package inventory

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/bios"
	"github.com/samara-hpc/samara/internal/bmc/hwinventory"
	"github.com/samara-hpc/samara/internal/node/agentreport"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// A site is a store for the nodes n1, n2 and so on, which have the profile compute and Redfish BMCs.
type site struct {
	*Store
	t     *testing.T
	state fleet.State
	time  time.Time
	nodes []string
	boot  fleet.Boot // of every node
}

func newSite(t *testing.T, size int) *site {
	s := &site{t: t, time: time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)}
	var nodes []fleet.Node
	for i := 1; i <= size; i++ {
		n := fleet.Node{Name: fmt.Sprint("n", i), Profiles: []string{"compute"}}
		n.Interfaces = []fleet.Interface{{Name: "default", MAC: fleet.MAC{0x52, 0x54, 0, 0, byte(i >> 8), byte(i)}}}
		n.BMC = fleet.BMC{Driver: fleet.BMCRedfish, Address: netip.AddrFrom4([4]byte{10, 9, byte(i >> 8), byte(i)})}
		n.BMC.Password = fleet.Secret("hunter2")
		nodes, s.nodes = append(nodes, n), append(s.nodes, n.Name)
	}
	s.state = statetest.Cluster(t, fleet.Put(fleet.Profile{Name: "compute"}), fleet.Put(nodes...))
	s.Store = s.anotherStore()
	return s
}

func (s *site) anotherStore() *Store {
	return NewStore(func() fleet.State { return s.state }, func() time.Time { return s.time })
}

func (s *site) setBaseline(baseline fleet.Settings) {
	s.state = statetest.Apply(s.t, s.state, fleet.Put(fleet.Profile{Name: "compute", Settings: baseline}))
}

// partsOf returns the usual parts of a node, with serial numbers of its own.
func partsOf(node string) []fleet.Part {
	return []fleet.Part{
		{Kind: fleet.PartSystem, Vendor: "Acme", Model: "R1", Serial: "S-" + node},
		{Kind: fleet.PartBIOS, Firmware: "2.3.5"},
		{Kind: fleet.PartCPU, Slot: "0", Model: "Fast 9", Firmware: "0x2b", Size: "8 cores, 16 threads"},
		{Kind: fleet.PartDIMM, Slot: "A1", Model: "M1", Serial: "A-" + node, Size: "64 GiB"},
		{Kind: fleet.PartDIMM, Slot: "A2", Model: "M1", Serial: "B-" + node, Size: "64 GiB"},
		{Kind: fleet.PartAdapter, Slot: "0000:3b:00.0", Model: "15b3:1021", Firmware: "28.1", Link: "x16"},
		{Kind: fleet.PartDisk, Slot: "bay1", Model: "D1", Serial: "D-" + node, Firmware: "1.0"},
	}
}

// The indexes in the result of partsOf.
const (
	system = iota
	biosPart
	cpu
	dimmA1
	dimmA2
	adapter
	disk
)

type partsEdit func([]fleet.Part) []fleet.Part

func same(parts []fleet.Part) []fleet.Part { return parts }

func with(at int, edit func(*fleet.Part)) partsEdit {
	return func(parts []fleet.Part) []fleet.Part {
		edit(&parts[at])
		return parts
	}
}

func without(at int) partsEdit {
	return func(parts []fleet.Part) []fleet.Part { return slices.Delete(parts, at, at+1) }
}

func oldBIOS() partsEdit { return with(biosPart, func(p *fleet.Part) { p.Firmware = "2.1.7" }) }

func (s *site) agentFinds(node string, edit partsEdit) []Change {
	parts := edit(partsOf(node))
	return s.RecordAgent(node, fleet.Parts{ID: newShared(parts).id, Parts: parts})
}

func hardwareOf(node string) hwinventory.Hardware {
	parts := append(partsOf(node),
		fleet.Part{Kind: fleet.PartBMC, Firmware: "7.00"},
		fleet.Part{Kind: fleet.PartFirmware, Slot: "NIC.1", Model: "ConnectX-7", Firmware: "28.1"})
	return hwinventory.Hardware{
		Parts:    parts,
		Settings: map[string]string{"SMT": "On", "Odd": "of " + node, "MemSize": "128", "SecureBoot": "On", "Note": ""},
		Registry: bios.Registry{"MemSize": {ReadOnly: true}},
	}
}

func (s *site) bmcAnswers(node string, found hwinventory.Hardware, err error) []Change {
	n, _ := s.state.Resolve(node)
	return s.RecordBMC(NewRequest(n, s.Machine(node), s.boot, hwinventory.Everything), found, err)
}

func (s *site) readAll() {
	for _, node := range s.nodes {
		s.agentFinds(node, same)
		s.bmcAnswers(node, hardwareOf(node), nil)
	}
}

func (s *site) outliers() (texts []string) {
	for _, m := range FindOutliers(s.nodes, s.Machine).Models {
		for _, o := range m.Outliers {
			texts = append(texts, o.Text)
		}
	}
	return texts
}

func textsOf(changes []Change) (texts []string) {
	for _, c := range changes {
		texts = append(texts, c.Text)
	}
	return texts
}

func TestOutliersAreNamedOnceAndNothingElse(t *testing.T) {
	both := func(edit partsEdit) func(*site) {
		return func(s *site) {
			found := hardwareOf("n2")
			found.Parts = edit(found.Parts)
			s.agentFinds("n2", edit)
			s.bmcAnswers("n2", found, nil)
		}
	}
	for name, c := range map[string]struct {
		plant func(*site)
		want  []string
	}{
		"none":     {plant: func(*site) {}},
		"old BIOS": {both(oldBIOS()), []string{"n2: BIOS 2.1.7, the other 9 have 2.3.5"}},
		"no DIMM":  {both(without(dimmA2)), []string{"n2: DIMM A2 is missing, the other 9 have 64 GiB"}},
		"no disk":  {both(without(disk)), []string{"n2: disk bay1 is missing, the other 9 have D1"}},
		"smaller DIMMs": {both(func(p []fleet.Part) []fleet.Part {
			p[dimmA1].Size, p[dimmA2].Size = "32 GiB", "32 GiB"
			return p
		}), []string{"n2: DIMM A1, A2 is 32 GiB, the other 9 have 64 GiB"}},
		"another maker's DIMM": {plant: both(with(dimmA1, func(p *fleet.Part) { p.Model = "M2" }))},
		"no driver":            {plant: both(with(adapter, func(p *fleet.Part) { p.Firmware = "" }))},
		"another model": {plant: both(func(p []fleet.Part) []fleet.Part {
			p[system].Model = "R2"
			return oldBIOS()(p)
		})},
		"narrow link": {both(with(adapter, func(p *fleet.Part) { p.Link = "x8 of x16" })),
			[]string{"n2: link of adapter 0000:3b:00.0 is x8 of x16, the other 9 have x16"}},
		"another disk, with its own firmware": {
			both(with(disk, func(p *fleet.Part) { p.Model, p.Firmware = "D2", "7" })),
			[]string{"n2: disk bay1 is D2, the other 9 have D1"}},
		"firmware that the BMC also lists": {both(func(p []fleet.Part) []fleet.Part {
			for i := range p {
				p[i].Firmware = strings.Replace(p[i].Firmware, "28.1", "27.0", 1)
			}
			return p
		}), []string{"n2: firmware of adapter 0000:3b:00.0 is 27.0, the other 9 have 28.1"}},
		"a setting, and one that cannot be written": {func(s *site) {
			found := hardwareOf("n2")
			found.Settings["SMT"], found.Settings["MemSize"] = "Off", "64"
			s.bmcAnswers("n2", found, nil)
		}, []string{"n2: BIOS setting SMT is Off, the other 9 have On"}},
		"a machine that has never booted": {func(s *site) {
			s.machines["n2"].Agent = Reading{}
			found := hardwareOf("n2")
			found.Parts = oldBIOS()(found.Parts)
			s.bmcAnswers("n2", found, nil)
		}, []string{"n2: BIOS 2.1.7, the other 9 have 2.3.5"}},
		"a BMC that was read only in part": {plant: func(s *site) {
			delete(s.machines, "n2")
			found := hwinventory.Hardware{
				Parts:          partsOf("n2")[:dimmA1],
				UnreadKinds:    fleet.PartKinds()[5:],
				UnreadSettings: true,
			}
			s.bmcAnswers("n2", found, nil)
		}},
	} {
		s := newSite(t, 10)
		s.readAll()
		if c.plant(s); !slices.Equal(s.outliers(), c.want) {
			t.Errorf("%s: got %q, want %q", name, s.outliers(), c.want)
		}
	}
}

func TestChangesOfAMachine(t *testing.T) {
	for name, c := range map[string]struct {
		edit partsEdit
		want []string
	}{
		"serial number": {with(dimmA1, func(p *fleet.Part) { p.Serial = "new" }),
			[]string{"DIMM A1 was replaced: M1 (serial A-n1) by M1 (serial new)"}},
		"last disk": {without(disk), []string{"disk bay1 was removed: D1 (serial D-n1)"}},
		"firmware":  {oldBIOS(), []string{"BIOS changed from 2.3.5 to 2.1.7"}},
		"new GPU": {func(p []fleet.Part) []fleet.Part {
			return append(p, fleet.Part{Kind: fleet.PartGPU, Slot: "1", Model: "G"})
		}, []string{"GPU 1 was added: G"}},
		"another slot": {edit: with(disk, func(p *fleet.Part) { p.Slot = "bay2" })},
		"no driver":    {edit: with(adapter, func(p *fleet.Part) { p.Firmware = "" })},
	} {
		s := newSite(t, 1)
		if first := append(s.agentFinds("n1", same), s.bmcAnswers("n1", hardwareOf("n1"), nil)...); first != nil {
			t.Fatalf("first readings have the changes %v", first)
		}
		found := hardwareOf("n1")
		found.Parts = c.edit(found.Parts)
		got := textsOf(append(s.agentFinds("n1", c.edit), s.bmcAnswers("n1", found, nil)...))
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestFirmwareIsFoundByAnEarlierName(t *testing.T) {
	for name, c := range map[string]struct {
		stored, found, version string
		want                   string // the status by the stored baseline, and the changes
	}{
		"a random number":        {"CPLD_4711", "CPLD", "1", "matches []"},
		"a number of one digit":  {"CPLD", "CPLD_7", "1", "matches []"},
		"a hash":                 {"0a1b2c3d", "Host image", "1", "matches []"},
		"a hash of digits":       {"Software Inventory", "Host image", "1", "matches []"},
		"an update":              {"CPLD_4711", "CPLD", "2", "differs [firmware CPLD changed from 1 to 2]"},
		"another index":          {"GPU_0", "GPU_1", "1", "unchecked [firmware GPU_0 was removed"},
		"a hash of other things": {"0a1b2c3d", "Host image", "2", "unchecked [firmware 0a1b2c3d was removed"},
	} {
		s := newSite(t, 1)
		read := func(name, version string) []Change {
			part := fleet.Part{Kind: fleet.PartFirmware, Slot: name, Model: name, Firmware: version}
			return s.bmcAnswers("n1", hwinventory.Hardware{Parts: []fleet.Part{part}}, nil)
		}
		s.setBaseline(fleet.Settings{Firmware: map[string]string{c.stored: "1"}})
		read(c.stored, "1")
		changes := read(c.found, c.version)
		got := fmt.Sprint(s.Assess().StatusOf("n1"), " ", textsOf(changes))
		if parts := s.Machine("n1").Parts(); !strings.HasPrefix(got, c.want) || len(parts) != 1 {
			t.Errorf("%s: got %s with the parts %v, want %s", name, got, parts, c.want)
		}
	}
}

func TestABaselineFromABMCWithoutSettingsKeepsThoseOfTheProfile(t *testing.T) {
	s := newSite(t, 1)
	s.bmcAnswers("n1", hwinventory.Hardware{Parts: partsOf("n1")}, nil)
	s.setBaseline(fleet.Settings{BIOS: map[string]string{"SMT": "On"}})
	edit, warnings, err := CopyBaseline(s.state, "n1", "compute", s.Machine)
	if err != nil || len(warnings) != 1 || edit.Puts[0].Profile.BIOS["SMT"] != "On" {
		t.Errorf("got %+v, %q, %v; want SMT and a warning", edit, warnings, err)
	}
	if got := s.Assess().Differences["n1"].String(); !strings.HasSuffix(got, "offers no BIOS settings by Redfish") {
		t.Errorf("the node differs by %s", got)
	}
}

func TestDrivesBehindARAIDControllerComeFromTheBMC(t *testing.T) {
	s := newSite(t, 1)
	s.agentFinds("n1", with(disk, func(p *fleet.Part) { p.Model = "RAID volume" }))
	withSecondDrive := func(serial string) []Change {
		found := hardwareOf("n1")
		found.Parts = append(found.Parts, fleet.Part{Kind: fleet.PartDisk, Slot: "bay2", Model: "D1", Serial: serial})
		return s.bmcAnswers("n1", found, nil)
	}
	withSecondDrive("old")
	want := []string{"disk bay2 was replaced: D1 (serial old) by D1 (serial new)"}
	if got := textsOf(withSecondDrive("new")); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestWhatABMCCannotReadIsNotRemoved(t *testing.T) {
	s := newSite(t, 1)
	s.bmcAnswers("n1", hardwareOf("n1"), nil)
	want := s.Machine("n1").Parts()
	off := hardwareOf("n1")
	off.Parts, off.Off = without(disk)(off.Parts), true
	changes := slices.Concat(
		s.bmcAnswers("n1", off, nil),
		s.bmcAnswers("n1", hwinventory.Hardware{UnreadKinds: fleet.PartKinds(), UnreadSettings: true, Failure: "503"}, nil),
		s.bmcAnswers("n1", hwinventory.Hardware{}, errors.New("hunter2 is wrong")))
	m := s.Machine("n1")
	if changes != nil || !slices.Equal(m.Parts(), want) || m.Settings()["SMT"] != "On" {
		t.Errorf("got the changes %v, the parts %v and the settings %v", changes, m.Parts(), m.Settings())
	}
	if got := m.View("n1").BMCFailure; got != "*** is wrong" {
		t.Errorf("the failure is %q, want it without the password", got)
	}
}

func TestAMachineThatIsAlwaysOffShowsItsUpdates(t *testing.T) {
	s := newSite(t, 1)
	found := hardwareOf("n1")
	found.Off = true
	s.bmcAnswers("n1", found, nil)
	found.Parts[disk].Firmware = "1.1"
	found.Parts = append(found.Parts, fleet.Part{Kind: fleet.PartGPU, Slot: "1"}) // it may have been there before
	want := []string{"firmware of disk bay1 changed from 1.0 to 1.1"}
	if got := textsOf(s.bmcAnswers("n1", found, nil)); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestANodeCannotFloodTheStore(t *testing.T) {
	s := newSite(t, 1)
	changes := 0
	for i := range 100 {
		changes += len(s.agentFinds("n1", with(disk, func(p *fleet.Part) { p.Serial = fmt.Sprint(i) })))
	}
	if changes >= partsBurst || s.wantsParts("n1", "new") {
		t.Errorf("100 lists made %d changes, and the store wants more: %t", changes, s.wantsParts("n1", "new"))
	}
	s.time = s.time.Add(partsInterval)
	huge := fleet.Part{Kind: fleet.PartDisk, Serial: "a\nb\x1b" + strings.Repeat("x", 1000)}
	s.RecordAgent("n1", fleet.Parts{ID: "huge", Parts: slices.Repeat([]fleet.Part{huge}, 5000)})
	parts := s.Machine("n1").Parts()
	if len(parts) != fleet.MaxParts || len(parts[0].Serial) > fleet.MaxPartText || parts[0] != parts[1] ||
		!strings.HasPrefix(parts[0].Serial, "a b x") {
		t.Errorf("got %d parts, the first of which is %q", len(parts), parts[0])
	}
}

func copyAll(from, to *Store) {
	for batch, next := from.Since(0); len(batch.Readings) > 0; batch, next = from.Since(next) {
		to.Merge(batch)
	}
}

func TestStoresAgreeWhateverTheirClocks(t *testing.T) {
	s := newSite(t, 2*batchSize+1)
	s.readAll()
	first, second := s.Store, s.anotherStore()
	copyAll(first, second)
	s.Store, s.time = second, s.time.Add(-24*time.Hour)
	s.agentFinds("n7", oldBIOS())
	copyAll(first, second)
	copyAll(second, first)
	var file bytes.Buffer
	loaded, foreign := s.anotherStore(), s.anotherStore()
	if err := first.Save(&file, "id"); err != nil {
		t.Fatal(err)
	}
	text := file.String()
	if err := errors.Join(loaded.Load(&file, "id"), foreign.Load(strings.NewReader(text), "other")); err != nil {
		t.Fatal(err)
	}
	for name, store := range map[string]*Store{"first": first, "second": second, "loaded": loaded} {
		s.Store = store
		want := []string{"n7: BIOS 2.1.7, the other 400 have 2.3.5"}
		if got := s.outliers(); !slices.Equal(got, want) || store.Machine("n401").View("").Serial != "S-n401" {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
	if len(foreign.machines) > 0 || len(loaded.pools.parts) != 3 {
		t.Errorf("another cluster has %d machines; this one has %d lists of parts, want 3",
			len(foreign.machines), len(loaded.pools.parts))
	}
}

func FuzzLoad(f *testing.F) {
	f.Add(`{"cluster":"id","readings":[{"node":"n1","source":"bmc","number":1,"serials":"a\nb","parts":"p"}],` +
		`"parts":{"p":{"parts":[{"kind":"system","model":"R1"}]}}}`)
	f.Fuzz(func(t *testing.T, text string) {
		s := NewStore(func() fleet.State { return fleet.State{} }, time.Now)
		_ = s.Load(strings.NewReader(text), "id") // it keeps what comes before an error
		nodes := slices.Collect(maps.Keys(s.machines))
		found := FindOutliers(nodes, s.Machine)
		compared := len(found.Unknown)
		for _, m := range found.Models {
			compared += m.Machines
		}
		if compared != len(nodes) {
			t.Errorf("%d of %d machines were compared", compared, len(nodes))
		}
	})
}

func TestReadingsFollowTheirNodes(t *testing.T) {
	s := newSite(t, 3)
	s.readAll()
	renamed, _ := s.state.Node("n1")
	renamed.Name = "x1"
	ipmi, _ := s.state.Node("n3")
	ipmi.BMC.Driver = fleet.BMCLANPlus
	edit := fleet.Put(renamed, ipmi)
	edit.Deletes = []fleet.Ref{{Kind: fleet.ObjectNode, Name: "n1"}, {Kind: fleet.ObjectNode, Name: "n2"}}
	s.state = statetest.Apply(t, s.state, edit)
	s.Follow()
	if got := slices.Sorted(maps.Keys(s.machines)); !slices.Equal(got, []string{"n3", "x1"}) {
		t.Errorf("the store has %q", got)
	}
	if x1, n3 := s.Machine("x1").View(""), s.Machine("n3").View(""); x1.Serial != "S-n1" || x1.BMCVersion == "" ||
		n3.Serial != "S-n3" || n3.BMCVersion != "" {
		t.Errorf("x1 is %+v, and n3 is %+v", x1, n3)
	}
}

func TestABMCIsReadOnlyForAReason(t *testing.T) {
	fails := func(err error, later time.Duration) func(*site) {
		return func(s *site) {
			s.time = s.time.Add(2 * surveyInterval)
			s.bmcAnswers("n1", hwinventory.Hardware{}, err)
			s.time = s.time.Add(later)
		}
	}
	smt := fleet.Settings{BIOS: map[string]string{"SMT": "On"}}
	for name, c := range map[string]struct {
		baseline             fleet.Settings
		then                 func(*site)
		everything, settings bool
	}{
		"none":                   {baseline: smt, then: func(s *site) { s.time = s.time.Add(time.Hour) }},
		"a day":                  {then: func(s *site) { s.time = s.time.Add(25 * time.Hour) }, everything: true},
		"other parts":            {then: func(s *site) { s.agentFinds("n1", oldBIOS()) }, everything: true},
		"a boot":                 {then: func(s *site) { s.boot.ID = "b2" }},
		"a boot with a baseline": {baseline: smt, then: func(s *site) { s.boot.ID = "b2" }, settings: true},
		"a recent failure":       {baseline: smt, then: fails(errors.New("timeout"), time.Minute)},
		"an old failure":         {smt, fails(errors.New("timeout"), time.Hour), true, true},
		"a wrong password": {baseline: smt, then: func(s *site) {
			fails(bmc.ErrRejected, time.Hour)(s)
			s.boot.ID = "b2"
		}},
		"a new user": {then: func(s *site) {
			fails(bmc.ErrRejected, time.Minute)(s)
			s.setBaseline(fleet.Settings{BMC: fleet.BMC{User: "root"}})
		}, everything: true},
	} {
		s := newSite(t, 1)
		s.setBaseline(c.baseline)
		s.readAll()
		c.then(s)
		n, _ := s.state.Resolve("n1")
		isDue := func(scope hwinventory.Scope) bool {
			return s.Machine("n1").IsDue(n, func(string) fleet.Boot { return s.boot }, scope, s.time)
		}
		if isDue(hwinventory.Everything) != c.everything || isDue(hwinventory.BIOSOnly) != c.settings {
			t.Errorf("%s: everything is due: %t; the settings: %t",
				name, isDue(hwinventory.Everything), isDue(hwinventory.BIOSOnly))
		}
	}
}

func TestACopiedBaselineMatchesAndLeavesOutWhatItMust(t *testing.T) {
	s := newSite(t, 2)
	s.readAll()
	s.agentFinds("n1", func(p []fleet.Part) []fleet.Part {
		return append(p, fleet.Part{Kind: fleet.PartDisk, Slot: "bay2", Model: "D1", Firmware: "1.1"})
	})
	edit, warnings, err := CopyBaseline(s.state, "n1", "compute", s.Machine)
	if err != nil || len(warnings) != 1 || !strings.HasSuffix(warnings[0], ": D1") {
		t.Fatalf("got %q, %v, want a warning about D1", warnings, err)
	}
	s.state = statetest.Apply(t, s.state, edit)
	p, _ := s.state.Profile("compute")
	firmware := map[string]string{"bios": "2.3.5", "bmc": "7.00", "15b3:1021": "28.1", "ConnectX-7": "28.1"}
	if !maps.Equal(p.Firmware, firmware) || !maps.Equal(p.BIOS, map[string]string{"SMT": "On", "Odd": "of n1"}) {
		t.Errorf("the profile has %v and %v", p.Firmware, p.BIOS)
	}
	a := s.Assess()
	got := a.Differences["n2"].String()
	if a.StatusOf("n1") != Matches || got != "BIOS setting Odd is of n2 instead of of n1" {
		t.Errorf("n1 %s; n2: %s", a.StatusOf("n1"), got)
	}
}

func TestACopyWarnsOfOtherModelsInItsProfile(t *testing.T) {
	s := newSite(t, 4) // n4 is never read.
	s.agentFinds("n1", same)
	s.bmcAnswers("n1", hardwareOf("n1"), nil)
	s.agentFinds("n2", same)
	s.agentFinds("n3", func(p []fleet.Part) []fleet.Part {
		p[system].Model = "R2"
		return p
	})
	_, warnings, err := CopyBaseline(s.state, "n1", "compute", s.Machine)
	if err != nil || len(warnings) != 1 || !strings.Contains(warnings[0], "another model than n1: n3;") {
		t.Errorf("got %q, %v, want a warning about n3", warnings, err)
	}
}

func TestWhatCannotBeComparedDoesNotMatch(t *testing.T) {
	s := newSite(t, 2)
	s.agentFinds("n1", same)
	s.bmcAnswers("n1", hardwareOf("n1"), nil)
	s.setBaseline(fleet.Settings{BIOS: map[string]string{"smt": "On"}})
	for node, want := range map[string]string{
		"n1": "BIOS setting smt cannot be checked: the BIOS has none of that name (did you mean SMT?)",
		"n2": "BIOS setting smt cannot be checked: the BMC has not been read yet",
	} {
		if got := s.Assess().Differences[node]; got.Status() != Unchecked || got.String() != want {
			t.Errorf("%s is %s: %s", node, got.Status(), got)
		}
	}
}

// verdict returns the answer to a report of a node that has reached a phase.
func (s *site) verdict(node string, phase fleet.Phase, mismatch bool) fleet.BaselineVerdict {
	s.Assess()
	x := &agentreport.Exchange{State: s.state, Boot: s.boot}
	x.Node, _ = s.state.Node(node)
	x.Boot.Phases = []fleet.PhaseEvent{{Phase: phase}}
	x.Report.Health = fleet.HealthReport{Parts: s.Machine(node).Agent.PartsID, Mismatch: mismatch}
	x.Answer.Health = s.state.HealthPolicyOf(x.Node)
	s.AnswerReport(x)
	return x.Answer.Baseline
}

func TestQuarantineSparesRunningNodesIfManyDiffer(t *testing.T) {
	s := newSite(t, 20)
	s.readAll()
	s.setBaseline(fleet.Settings{Firmware: map[string]string{"bios": "2.3.5"}, OnMismatch: fleet.FaultsQuarantine})
	expect := func(when, node string, phase fleet.Phase, mismatch, want bool) {
		t.Helper()
		if got := s.verdict(node, phase, mismatch); (got.Failure != "") != want || got.Provisional {
			t.Errorf("%s: the verdict on %s is %+v", when, node, got)
		}
	}
	s.agentFinds("n1", oldBIOS())
	s.agentFinds("n2", oldBIOS())
	expect("a tenth differs", "n1", fleet.PhaseReady, false, true)
	expect("a tenth differs", "n3", fleet.PhaseReady, false, false)
	s.agentFinds("n3", oldBIOS())
	expect("more differ", "n3", fleet.PhaseReady, false, false)
	expect("more differ, and it boots", "n3", fleet.PhaseBooted, false, true)
	expect("more differ, and it is quarantined", "n1", fleet.PhaseReady, true, true)
	s.agentFinds("n1", same)
	expect("it is corrected", "n1", fleet.PhaseReady, true, false)
}

func TestTheFirstMachinesThatAreReadAreNotTheFew(t *testing.T) {
	s := newSite(t, 20)
	s.setBaseline(fleet.Settings{BIOS: map[string]string{"SMT": "Off"}, OnMismatch: fleet.FaultsQuarantine})
	s.bmcAnswers("n1", hardwareOf("n1"), nil)
	if got := s.verdict("n1", fleet.PhaseReady, false); got.Failure != "" || s.Assess().StatusOf("n1") != Differs {
		t.Errorf("n1 %s, and has the verdict %+v", s.Assess().StatusOf("n1"), got)
	}
}

func TestAMistypedNameSelectsNothing(t *testing.T) {
	s := newSite(t, 1)
	s.readAll()
	for field, want := range map[string]error{
		"found.bios.SMT": nil, "found.bios.STM": fleet.ErrNotFound,
		"found.firmware.bmc": nil, "found.firmware.bcm": fleet.ErrNotFound,
	} {
		if _, err := s.Observed(field, "On"); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", field, err, want)
		}
	}
}

func TestVerdictIsProvisionalUntilTheBMCWasReadInThisBoot(t *testing.T) {
	s := newSite(t, 1)
	s.setBaseline(fleet.Settings{BIOS: map[string]string{"SMT": "On"}, OnMismatch: fleet.FaultsQuarantine})
	s.readAll()
	s.boot.ID = "b2"
	if got := s.verdict("n1", fleet.PhaseBooted, false); !got.Provisional {
		t.Errorf("before the reading: %+v", got)
	}
	found := hardwareOf("n1")
	found.Settings["SMT"] = "Off"
	changes := textsOf(s.bmcAnswers("n1", found, nil))
	got := s.verdict("n1", fleet.PhaseBooted, false)
	if got.Provisional || !strings.Contains(got.Failure, "SMT is Off instead of On") ||
		!slices.Equal(changes, []string{"BIOS setting SMT changed from On to Off"}) {
		t.Errorf("after it: %+v, with the changes %q", got, changes)
	}
}
