package fleet

import (
	"cmp"
	"fmt"
	"os"
	"reflect"
	"strings"
	"testing"
)

// samplesOf returns the values of a plain setting that the newest format brings, as text: each new word, or else one
// valid value. It returns none for maps and for parts such as bmc.
func samplesOf(f structField) (samples []string) {
	tag := reflect.TypeFor[Settings]().FieldByIndex(f.index).Tag
	since, words := parseSince(tag)
	for _, word := range words {
		if word.format == Format {
			samples = append(samples, word.feature)
		}
	}
	switch {
	case since != Format || f.group != nil || strings.HasSuffix(f.Path, "*"):
		return samples
	case len(f.words) > 0:
		return f.words
	}
	suggested, _, _ := strings.Cut(tag.Get("suggest"), ",")
	return []string{cmp.Or(suggested, map[FieldKind]string{KindBool: "true", KindNumber: "1"}[f.Kind], "word")}
}

// checkSamples requires that the log of the open format uses each new plain setting, so that the verdicts on it are
// recorded. With -record it adds the entries that are missing. test/suites/releases/record finds them by the name of
// their profile.
func checkSamples(t *testing.T) {
	if isFrozen(t, Format) {
		return
	}
	name := fmt.Sprintf("testdata/formats/%d.log.json", Format)
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	var missing string
	for _, f := range settingFields {
		for _, value := range samplesOf(f) {
			p := Profile{Name: "samples"}
			if err := cmp.Or(p.Set(f.Path, value), p.check()); err != nil {
				t.Fatalf("%v; give the setting a valid value in the tag suggest", err)
			}
			entry := fmt.Sprintf(`{"kind": "config.edit", "command": {"puts": [{"profile": %s}]}}`, encoded(t, p))
			if !strings.Contains(string(text), entry) {
				missing += ",\n" + entry
			}
		}
	}
	if missing == "" {
		return
	}
	if !*record {
		t.Fatalf("%s lacks these entries; %s%s", name, howToChange(t, Format), missing[1:])
	}
	if err := os.WriteFile(name, []byte(strings.TrimRight(string(text), "]\n")+missing+"\n]\n"), 0o644); err != nil {
		t.Fatal(err)
	}
}
