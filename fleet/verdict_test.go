package fleet

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
)

// probes take the place of each value of an entry in turn. The list is frozen, like the verdicts on it.
var probes = map[string][]any{
	"string": {
		"", "a", "A", "7", "a b", "a\nb", "a\tb", "a:b", "a,b", "a=b", "a.b", "a_b", "-a", "~a", "a/b", "a$b", `a"b`, "é",
		"/", "/a", "/a/", "/a b", "/../a", "/a.ww", "n1", "head1", "debian:1", "1h", "0777", "4755", "ib0", "eth0.7",
		"vlan", "bond", "swap", "10.1.0.1", "10.1.0.0", "10.1.0.77", "10.1.0.255", "10.9.0.9", "127.0.0.1", "fd00::7",
		"10.1.0.0/16", "10.9.0.0/31", "fd00::/64", "02:00:00:00:00:77", "01:00:00:00:00:77", "2000-01-01T00:00:00Z",
		"2100-01-01T00:00:00Z", "YWJj", strings.Repeat("a", 16), strings.Repeat("a", 64), strings.Repeat("a", 65),
		strings.Repeat("a", 300), strings.Repeat("a", 5000),
	},
	"float64": {-1, 0, 1, 2, 33, 67, 129, 4095, 65536, 1 << 31, 1 << 45},
	"bool":    {false, true},
}

// vary replaces a JSON value, by way of set, with null and with each probe, and calls try with its path each time. Then
// it does the same for the values within.
func vary(path string, value any, set func(any), try func(path string)) {
	for _, probe := range append([]any{nil}, probes[fmt.Sprintf("%T", value)]...) {
		set(probe)
		try(path)
	}
	set(value)
	switch v := value.(type) {
	case map[string]any:
		for _, key := range slices.Sorted(maps.Keys(v)) {
			vary(path+"."+key, v[key], func(to any) { v[key] = to }, try)
		}
	case []any:
		for at := range v {
			vary(fmt.Sprintf("%s.%d", path, at), v[at], func(to any) { v[at] = to }, try)
		}
	}
}

// verdictOn returns the state after a command in JSON, and a letter: "+" if it is accepted, "?" if it cannot be
// decoded, and otherwise the first one of the refusal's code.
func verdictOn(s State, format int, kind string, command []byte) (State, string, error) {
	head := fmt.Sprintf(`{"format":%d,"kind":%q,"at":"2026-11-23T12:00:00Z","author":"root"}`, format, kind)
	e, err := DecodeEntry(append([]byte(head), command...), Format)
	if err != nil {
		return s, "?", err
	}
	if s, err = s.Apply(e, s.Revision()+1); err != nil {
		return s, newOutcome("", 0, err).Reason[:1], err
	}
	return s, "+", nil
}

// hashWithoutDraft is State.Hash without the draft in the snapshot's head, which is itself a digest of the verdicts.
func hashWithoutDraft(t *testing.T, s State) Digest {
	draft := draftOf(s.Format(), Drafts)
	if draft == "" {
		return s.Hash()
	}
	var b bytes.Buffer
	if _, err := s.WriteTo(&b); err != nil {
		t.Fatal(err)
	}
	return sha256.Sum256(bytes.Replace(b.Bytes(), fmt.Appendf(nil, `,"draft":%q`, draft), nil, 1))
}

// verdicts applies the log of a format, and all variations of each entry at that entry's place. It returns a line for
// each value: its path, the verdicts on its variations, and a digest of the states that they lead to.
func verdicts(t *testing.T, format int) (lines []string, seen map[string]bool) {
	t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("testdata/formats/%d.log.json", format))
	if err != nil {
		t.Fatalf("%v; write a log that uses what the format brings, after the example of 1.log.json", err)
	}
	var log []struct {
		Kind    string
		Command any
	}
	if err := json.Unmarshal(text, &log); err != nil {
		t.Fatal(err)
	}
	var s State
	seen = map[string]bool{}
	for at, e := range log {
		apply := func() (State, string, error) {
			command, err := json.Marshal(e.Command)
			if err != nil {
				t.Fatal(err)
			}
			return verdictOn(s, format, e.Kind, command)
		}
		var paths []string
		letters, digests := map[string]string{}, map[string]Digest{}
		vary(fmt.Sprintf("%d:%s:", at+1, e.Kind), e.Command, func(to any) { e.Command = to }, func(path string) {
			if letters[path] == "" {
				paths = append(paths, path)
			}
			next, letter, err := apply()
			if letters[path] += letter; err == nil {
				digests[path] = sha256.Sum256([]byte(digests[path].String() + hashWithoutDraft(t, next).String()))
			}
		})
		for _, path := range paths {
			digest := digests[path]
			lines = append(lines, fmt.Sprintf("%s %s %x", path, letters[path], digest[:4]))
		}
		if s, _, err = apply(); err != nil {
			t.Fatalf("entry %d of format %d, %s: %v", at+1, format, e.Kind, err)
		}
		seen[e.Kind] = true
	}
	return lines, seen
}

// checkVerdicts compares the verdicts of each format with its record. Replicas of several releases apply one log, and
// each release replays the logs of those before it. They fork if Apply accepts, refuses or stores anything otherwise.
func checkVerdicts(t *testing.T) {
	for format := 1; format <= Format; format++ {
		got, seen := verdicts(t, format)
		for name, kind := range kinds {
			if kind.since == format && !seen[name] {
				t.Errorf("the log of format %d has no %s", format, name)
			}
		}
		want := recorded(t, format, "verdicts", got)
		if len(got) != len(want) {
			t.Fatalf("format %d: %d values in its log, and verdicts on %d; %s",
				format, len(got), len(want), howToChange(t, format))
		}
		for at := range got {
			if got[at] != want[at] {
				t.Fatalf("Apply has changed for format %d; a stricter rule belongs in internal/change/rules; "+
					"%s\n got %s\nwant %s", format, howToChange(t, format), got[at], want[at])
			}
		}
	}
}
