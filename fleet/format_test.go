package fleet

import (
	"bytes"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"
)

// start2 returns the state of start in a cluster of three controllers.
func start2(t interface {
	Helper()
	Fatalf(string, ...any)
}) State {
	t.Helper()
	s := start(t)
	for i, id := range []string{"head2", "head3"} {
		for _, c := range []Command{AddJoinToken{testToken(id)}, JoinController{Token: id, Proof: testToken(id).Hash, Controller: testController(id, byte(i+2))}} {
			var err error
			if s, err = s.Apply(Entry{Command: c, At: noon}, s.Revision()+1); err != nil {
				t.Fatalf("%s: %v", c.Kind(), err)
			}
		}
	}
	return s
}

var noon = time.Date(2026, 11, 23, 12, 0, 0, 0, time.UTC)

func testToken(id string) JoinToken {
	return JoinToken{ID: id, Hash: Digest{byte(len(id)), id[0]}, Expires: noon.Add(time.Hour)}
}

func testController(id string, host byte) Controller {
	return Controller{ID: id, Address: netip.AddrFrom4([4]byte{10, 1, 0, host}), Ports: DefaultPorts, Key: Digest{host}}
}

// tomorrow is a command of the next format.
type tomorrow struct{}

func (tomorrow) Kind() string { return "test.tomorrow" }

func (tomorrow) apply(s State, _ entryContext) (State, error) { return s, nil }

// TestMixedReleases has controllers of this release and of one that knows one format more in one cluster.
func TestMixedReleases(t *testing.T) {
	const next = Format + 1
	kinds["test.tomorrow"] = commandKind{next, tomorrow{}}
	defer delete(kinds, "test.tomorrow")
	s := start(t)
	if _, err := EncodeEntry(Entry{Command: tomorrow{}}, s.Format()); !errors.Is(err, ErrFormat) || !IsRefusal(err) || !strings.Contains(err.Error(), "samara controller list") {
		t.Errorf("a new command in an old cluster: %v, want ErrFormat and where the versions are shown", err)
	}
	for _, c := range []Command{SetFormat{next}, tomorrow{}, Delete(ObjectNode, "n1")} {
		b, err := EncodeEntry(Entry{Command: c, ID: strings.ReplaceAll(c.Kind(), ".", "-")}, s.Format())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := DecodeEntry(b, Format); !errors.Is(err, ErrUndecodable) || !strings.Contains(err.Error(), "upgrade samara on this controller") {
			t.Errorf("%s read by this release: %v, want ErrUndecodable and what to do", c.Kind(), err)
		}
		e, err := DecodeEntry(b, next)
		if err != nil {
			t.Fatal(err)
		}
		if s, err = s.Apply(e, s.Revision()+1); err != nil || s.Format() != next {
			t.Fatalf("%s: format %d, %v; want %d", c.Kind(), s.Format(), err, next)
		}
	}
	if read := reread(t, s); read.Format() != next {
		t.Errorf("its snapshot has format %d, want %d", read.Format(), next)
	}
	now := s.Hash()
	if s, err := s.Apply(Entry{Command: SetFormat{next}}, s.Revision()); err != nil || s.Hash() != now {
		t.Errorf("raised to where it is: %v, want no change", err)
	}
	if _, err := s.Apply(Entry{Command: SetFormat{Format}}, s.Revision()+1); !errors.Is(err, ErrInvalid) {
		t.Errorf("lowered: %v, want ErrInvalid", err)
	}
}

func TestUnreleasedDataIsRecognised(t *testing.T) {
	for what, entry := range map[string]string{
		"an entry":            `{"kind":"node.delete","at":"2026-11-23T12:00:00Z","who":"root","body":{"names":["n1"]}}`,
		"of a kind that went": `{"kind":"node.paint","at":"2026-11-23T12:00:00Z","who":"root","body":{}}`,
		"of the new fields":   `{"kind":"node.delete","at":"2026-11-23T12:00:00Z","body":{"names":["n1"]}}`,
	} {
		_, err := DecodeEntry([]byte(entry), Format)
		if !errors.Is(err, errUnreleased) || !errors.Is(err, ErrUndecodable) ||
			!strings.Contains(err.Error(), "samara restore") {
			t.Errorf("%s: %v, want errUnreleased and what to do", what, err)
		}
	}
	if _, err := ReadState(strings.NewReader(`{"samara":"state","format":5}` + "\n")); !errors.Is(err, errUnreleased) || !errors.Is(err, ErrSnapshot) {
		t.Errorf("a snapshot: %v, want errUnreleased", err)
	}
}

func TestAClusterBeginsInTheFormatOfItsRelease(t *testing.T) {
	cluster := testCluster()
	cluster.Format = Format + 1
	b, err := EncodeEntry(Entry{Command: InitCluster{Cluster: cluster}, ID: "init"}, State{}.Format())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := DecodeEntry(b, Format); !errors.Is(err, ErrUndecodable) {
		t.Errorf("read by an older release: %v, want ErrUndecodable", err)
	}
	e, err := DecodeEntry(b, Format+1)
	if err != nil {
		t.Fatal(err)
	}
	s, err := State{}.Apply(e, 1)
	if err != nil || s.Format() != Format+1 {
		t.Errorf("format %d, %v; want %d", s.Format(), err, Format+1)
	}
	if _, ok := s.Outcome("init"); !ok {
		t.Error("the first outcome is not remembered")
	}
	cluster.Controllers = append(cluster.Controllers, cluster.Controllers[0])
	if _, err := (State{}).Apply(Entry{Command: InitCluster{Cluster: cluster}}, 1); !errors.Is(err, ErrInvalid) {
		t.Errorf("one controller twice: %v, want ErrInvalid", err)
	}
}

func TestEntriesAreChecked(t *testing.T) {
	for _, id := range []string{"a b", "a\n", "é", strings.Repeat("a", MaxID+1)} {
		if _, err := EncodeEntry(Entry{Command: Delete(ObjectNode, "n1"), ID: id}, Format); !errors.Is(err, ErrInvalid) {
			t.Errorf("id %q: %v, want ErrInvalid", id, err)
		}
	}
	for what, b := range map[string]string{
		"an id with a blank":     `"kind":"node.delete","id":"a b"}{"names":["n1"]}`,
		"a long id":              `"kind":"node.delete","id":"` + strings.Repeat("a", MaxID+1) + `"}{"names":["n1"]}`,
		"a condition on a blob":  `"kind":"node.delete","if":[{"kind":"blob","name":"a","revision":1}]}{"names":["n1"]}`,
		"too many conditions":    `"kind":"node.delete","if":[` + strings.Repeat(`{"kind":"cluster","revision":1},`, MaxConditions) + `{"kind":"cluster","revision":1}]}{}`,
		"a condition's new word": `"kind":"node.delete","if":[{"kind":"cluster","revision":1,"not":true}]}{}`,
	} {
		if _, err := DecodeEntry([]byte(`{"format":1,`+b), Format); !errors.Is(err, ErrUndecodable) || errors.Is(err, errUnreleased) {
			t.Errorf("%s: %v, want ErrUndecodable", what, err)
		}
	}
}

func TestSnapshotsSayTheirFormat(t *testing.T) {
	var b bytes.Buffer
	if _, err := start2(t).WriteTo(&b); err != nil {
		t.Fatal(err)
	}
	head, rest, _ := strings.Cut(b.String(), "\n")
	if want := `{"samara":"snapshot","format":1}`; head != want {
		t.Errorf("head %s, want %s", head, want)
	}
	for what, c := range map[string]struct{ snapshot, text string }{
		"of a newer release":          {fmt.Sprintf(`{"samara":"snapshot","format":%d}`, Format+1) + "\n" + `{"rollout":{}}` + rest, "install the release that wrote it"},
		"of another thing":            {`{"samara":"backup","format":1}` + "\n" + rest, "not that of a snapshot"},
		"whose format is another":     {`{"samara":"snapshot","format":1}` + "\n" + strings.Replace(rest, `"revision"`, `"format":2,"revision"`, 1), "its cluster 2"},
		"without a line's end":        {strings.Repeat("x", 1<<16), "not that of a snapshot"},
		"with an unknown reason":      {strings.Replace(b.String(), `{"end"`, `{"outcome":{"id":"a","revision":1,"reason":"whim"}}`+"\n"+`{"end"`, 1), "whim"},
		"with one outcome twice":      {strings.Replace(b.String(), `{"end"`, strings.Repeat(`{"outcome":{"id":"a","revision":1}}`+"\n", 2)+`{"end"`, 1), "two outcomes"},
		"with a token without a name": {strings.Replace(b.String(), `{"end"`, `{"token":{"id":"","hash":"","expires":"2026-11-23T12:00:00Z"}}`+"\n"+`{"end"`, 1), "token id"},
	} {
		if _, err := ReadState(strings.NewReader(c.snapshot)); !errors.Is(err, ErrSnapshot) || !strings.Contains(err.Error(), c.text) {
			t.Errorf("a snapshot %s: %v, want ErrSnapshot and %q", what, err, c.text)
		}
	}
}

// A wide value needs a later format if it is large.
type wide int

func (w wide) format() int { return int(w) / 100 }

type laterPart struct {
	Old  string `json:"old,omitempty"`
	Baud int    `json:"baud,omitempty" since:"7"`
}

type laterFields struct {
	Names []string `json:"names,omitempty" since:"5,dns=6"`
	Root  RootMode `json:"root,omitempty" since:"disk=8,nfs=9"`
}

// A laterCommand is of format 1, with fields and values of later ones.
type laterCommand struct {
	Edit
	Later laterFields          `json:"later,omitzero"`
	Parts []*laterPart         `json:"parts,omitempty"`
	ByKey map[string]laterPart `json:"by_key,omitempty"`
	Flag  *bool                `json:"flag,omitempty" since:"4"`
	Size  wide                 `json:"size,omitempty"`
}

func TestAnEntryNeedsTheNewestFormatThatItUses(t *testing.T) {
	for want, c := range map[string]laterCommand{
		"1 config.edit":     {Parts: []*laterPart{nil, {Old: "x"}}, Later: laterFields{[]string{}, RootTmpfs}, Size: 100},
		"3 size":            {Size: 300},
		"4 flag":            {Flag: new(false)},
		"5 later.names":     {Later: laterFields{Names: []string{"hosts"}}},
		"6 later.names=dns": {Later: laterFields{Names: []string{"hosts", "dns"}}},
		"7 parts.baud":      {Parts: []*laterPart{{Old: "x"}, {Baud: 9600}}, Flag: new(true)},
		"7 by_key.baud":     {ByKey: map[string]laterPart{"a": {}, "b": {Baud: 9600}}},
		"9 later.root=nfs":  {Later: laterFields{Root: "nfs"}, Parts: []*laterPart{{Baud: 9600}}},
	} {
		for _, command := range []Command{c, &c} {
			if format, feature := (Entry{Command: command}).Format(); fmt.Sprint(format, " ", feature) != want {
				t.Errorf("%+v: format %d for %q, want %s", c, format, feature, want)
			}
		}
	}
}

func TestAFormatThatOnlyAValueNeedsIsNamedAfterItsCommand(t *testing.T) {
	format, feature := Entry{Command: SetOverlayVersion{Version: 3}}.Format()
	if format != 3 || feature != "overlay.version" {
		t.Errorf("got format %d for %q, want 3 for overlay.version", format, feature)
	}
}

// inDraft returns an encoded entry or a snapshot of the newest format as if another draft had written it.
func inDraft(t *testing.T, data []byte, draft string) []byte {
	t.Helper()
	ours := []byte(draftOf(Format, Drafts))
	if len(ours) == 0 || !bytes.Contains(data, ours) {
		t.Fatalf("%.100q does not have the draft %q", data, ours)
	}
	return bytes.Replace(data, ours, []byte(draft), 1)
}

func TestDataOfAnotherDraftIsRefused(t *testing.T) {
	other := fmt.Sprint(Format, "-other")
	encoded := func(c Command, format int) []byte {
		b, err := EncodeEntry(Entry{Command: c}, format)
		if err != nil {
			t.Fatal(err)
		}
		return inDraft(t, b, other)
	}
	decode := func(b []byte) error {
		_, err := DecodeEntry(b, Format)
		return err
	}
	state, cluster := mustApply(t, start(t), SetFormat{Format}), testCluster()
	cluster.Format = Format
	var written bytes.Buffer
	if _, err := state.WriteTo(&written); err != nil {
		t.Fatal(err)
	}
	snapshot := inDraft(t, written.Bytes(), other)
	_, readErr := ReadState(bytes.NewReader(snapshot))
	wider := bytes.Replace(snapshot, []byte(`{"cluster":{`), []byte(`{"cluster":{"colour":"red",`), 1)
	_, convertErr := ConvertState(bytes.NewReader(wider))
	edit := encoded(Delete(ObjectNode, "n1"), Format)
	newKind := bytes.Replace(edit, []byte("config.edit"), []byte("node.paint"), 1)

	for what, c := range map[string]struct {
		err, want error
		advice    string
	}{
		"the first entry":           {decode(encoded(InitCluster{Cluster: cluster}, 1)), ErrUndecodable, "samara backup"},
		"the rise of the format":    {decode(encoded(SetFormat{Format}, 1)), ErrUndecodable, "samara backup"},
		"an entry with nothing new": {decode(edit), ErrUndecodable, "samara backup"},
		"an unknown command":        {decode(newKind), ErrUndecodable, "samara backup"},
		"a snapshot":                {readErr, ErrSnapshot, "samara backup"},
		"a backup with a new field": {convertErr, ErrSnapshot, "restore it with the version that wrote it"},
	} {
		for _, text := range []string{other, draftOf(Format, Drafts), c.advice} {
			if !errors.Is(c.err, c.want) || !errors.Is(c.err, ErrDraft) || !strings.Contains(c.err.Error(), text) {
				t.Errorf("%s: got %v, want %v, ErrDraft and %q", what, c.err, c.want, text)
			}
		}
	}
	if got, err := ConvertState(bytes.NewReader(snapshot)); err != nil || got.Hash() != state.Hash() {
		t.Errorf("convert a snapshot with known fields: got the hash %s and %v, want %s", got.Hash(), err, state.Hash())
	}
}

// The releases refuse unknown fields, so what is written in their formats must have no draft.
func TestOnlyTheDraftOfTheFormatInUseCounts(t *testing.T) {
	const released = firstDrafted - 1
	entry, err := EncodeEntry(Entry{Command: Delete(ObjectNode, "n1")}, released)
	data := bytes.NewBuffer(entry)
	_, writeErr := mustApply(t, start(t), SetFormat{released}).WriteTo(data)
	if err := errors.Join(err, writeErr); err != nil || strings.Contains(data.String(), "draft") {
		t.Errorf("format %d: got %v and %s, want no draft", released, err, data)
	}
	other, later := fmt.Sprint(Format, "-other"), fmt.Sprint(" ", Format+1, "-later")
	for what, c := range map[string]struct {
		format int
		drafts string
		want   error
	}{
		"the same version":                  {Format, Drafts, nil},
		"a later one that kept the draft":   {Format, Drafts + later, nil},
		"a later one that froze another":    {Format, other + later, ErrDraft},
		"another draft, in a frozen format": {released, other, nil},
		"a format that begins like another": {1, other, nil},
	} {
		if err := CheckDraft(c.format, c.drafts); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", what, err, c.want)
		}
	}
}
