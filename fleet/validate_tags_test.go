package fleet

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"
)

// flatten returns the fields and all fields below them, by path.
func (fields structFields) flatten() map[string]structField {
	all := map[string]structField{}
	for _, f := range fields {
		all[f.Path] = f
		maps.Copy(all, f.group.flatten())
	}
	return all
}

// A misspelled rule, or one on a type that it does not apply to, would accept every value.
func TestRulesInTagsAreKnown(t *testing.T) {
	textRule := regexp.MustCompile(`^(name|label|word|path|text|command|duration=[1-9][0-9]*[smh])$`)
	numberRule := regexp.MustCompile(`^(count|port)$`)
	for path, f := range settingFields.flatten() {
		isText := f.Kind == KindList || f.Kind == KindText && !f.Secret && !strings.HasSuffix(path, "*")
		isKnown := isText && textRule.MatchString(f.rule) || f.Kind == KindNumber && numberRule.MatchString(f.rule)
		if f.rule != "" && !isKnown {
			t.Errorf("%s: check:%q is no rule for its type; see Field", path, f.rule)
		}
		if len(f.words) == 1 || len(f.words) > 0 && !isText {
			t.Errorf("%s: values %q, want at least two, on a text or a list", path, f.words)
		}
	}
}

func TestLimitsInTagsAreThoseOfTheConstants(t *testing.T) {
	fields := settingFields.flatten()
	for path, want := range map[string]int{
		"interfaces.*":         MaxInterfaces,
		"interfaces.*.tags.*":  MaxTags,
		"bmc.tags.*":           MaxTags,
		"tags.*":               MaxTags,
		"resources.*":          MaxResources,
		"checks.*":             MaxChecks,
		"disks.*":              MaxDisks,
		"disks.*.partitions.*": MaxPartitions,
		"filesystems.*":        MaxFilesystems,
		"raid.*":               maxRAIDs,
		"system_overlays":      MaxOverlays,
		"runtime_overlays":     MaxOverlays,
		"groups":               MaxGroups,
	} {
		if got := fields[path].maxItems; got != want {
			t.Errorf("%s: at most %d items, want %d", path, got, want)
		}
	}
	for timeout, want := range map[time.Duration]error{MaxCheckTimeout: nil, MaxCheckTimeout + 1: ErrInvalid} {
		if err := (Settings{CheckTimeout: timeout.String()}).check(); !errors.Is(err, want) {
			t.Errorf("check_timeout %s: got %v, want %v", timeout, err, want)
		}
	}
}

func TestTagsAloneValidateAField(t *testing.T) {
	type port struct {
		Name string `json:"name"`
		Baud int    `json:"baud" check:"count" doc:"speed"`
	}
	type sample struct {
		Modes []string `json:"modes" values:"a,b,c" max:"2" field:"negatable" doc:"modes"`
		Ports []port   `json:"ports"`
	}
	fields := fieldsOf(reflect.TypeFor[sample](), Field{})
	for want, given := range map[string]sample{
		"<nil>": {Modes: []string{"a", "~c"}, Ports: []port{{"com1", 9600}}},
		`modes: invalid value "d": want a, b or c`: {Modes: []string{"a", "d"}},
		"modes: invalid modes: 3, at most 2":       {Modes: []string{"a", "b", "c"}},
		"ports.com1.baud: invalid number -1":       {Ports: []port{{"com1", -1}}},
	} {
		if got := fmt.Sprint(fields.check(reflect.ValueOf(given))); !strings.HasPrefix(got, want) {
			t.Errorf("%+v: got %s, want %s", given, got, want)
		}
	}
}
