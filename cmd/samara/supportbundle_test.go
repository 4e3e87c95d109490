package main

import (
	"bytes"
	"compress/gzip"
	"io"
	"maps"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/monitor/redact"
)

// bundleSources has the function whose result is each JSON file of a bundle, by its name in supportbundle.go.
func bundleSources() map[string]any {
	return map[string]any{
		"client.json":           func() map[string]string { return nil },
		"host/doctor.json":      (*app).diagnose,
		"status.json":           (*api.Client).Status,
		"cluster.json":          api.GetCluster.Get,
		"configuration.json":    (*api.Client).Configuration,
		"history.json":          (*api.Client).History,
		"images.json":           api.ListImages.Get,
		"rollouts.json":         api.ListRollouts.Get,
		"operations.json":       (*api.Client).Operations,
		"maintenance.json":      api.ListMaintenance.Get,
		"unknown-machines.json": api.ListUnknown.Get,
		"webhooks.json":         api.ListWebhooks.Get,
		"sso.json":              api.GetSSO.Get,
		"kubernetes.json":       api.GetKubernetes.Get,
		"events.json":           (*api.Client).Events,
		"nodes.json":            (*api.Client).Nodes,
		"/bmc.json":             api.RecordBMCs.Call,
		"explain.json":          api.ExplainNode.Get,
		"disks.json":            (*api.Client).NodeDisks,
		"timeline.json":         api.ListBoots.Get,
		".json":                 (*api.Client).Logs,
	}
}

// textFields has the fields that can hold text, as "package.Type Field", and whether each is marked for redaction.
type textFields map[string]bool

// add adds the fields that JSON shows of a type and of all types in it.
func (all textFields) add(typ reflect.Type, seen map[reflect.Type]bool) {
	if typ = elementOf(typ); typ.Kind() != reflect.Struct || seen[typ] {
		return
	}
	seen[typ] = true
	for f := range typ.Fields() {
		if !f.IsExported() && !f.Anonymous || f.Tag.Get("json") == "-" {
			continue
		}
		if f.Tag.Get("values") != "" || f.Tag.Get("redact") == "none" {
			continue // its text may be published
		}
		element := elementOf(f.Type)
		if slices.Contains([]reflect.Kind{reflect.String, reflect.Slice, reflect.Interface}, element.Kind()) {
			all[typ.String()+" "+f.Name] = f.Tag.Get("redact") == "command" || element == reflect.TypeFor[fleet.Secret]()
		}
		all.add(element, seen)
	}
}

// elementOf returns what pointers, lists and maps lead to. A slice of bytes is an element.
func elementOf(typ reflect.Type) reflect.Type {
	for slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map}, typ.Kind()) {
		if typ.Kind() == reflect.Slice && typ.Elem().Kind() == reflect.Uint8 {
			break
		}
		typ = typ.Elem()
	}
	return typ
}

func TestEveryTextInASupportBundleIsClassified(t *testing.T) {
	const list = "testdata/bundle-fields.list"
	read := func(name string) string {
		content, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		return string(content)
	}
	shown, searched, listed := textFields{}, textFields{}, map[string]bool{}
	for _, match := range regexp.MustCompile(`"([^"]*\.json)"`).FindAllStringSubmatch(read("supportbundle.go"), -1) {
		source, ok := bundleSources()[match[1]]
		if !ok {
			t.Fatalf("the bundle has the file %s; add it to bundleSources", match[1])
		}
		shown.add(reflect.TypeOf(source).Out(0), map[reflect.Type]bool{})
	}
	for _, object := range redact.Objects(fleet.State{}) {
		searched.add(reflect.TypeOf(object), map[reflect.Type]bool{})
	}
	for line := range strings.Lines(read(list)) {
		if words := strings.Fields(line); len(words) > 0 && words[0] != "#" {
			for _, field := range words[1:] {
				listed[words[0]+" "+field] = true
			}
		}
	}
	for _, field := range slices.Sorted(maps.Keys(shown)) {
		switch marked := shown[field]; {
		case marked && !searched[field]:
			t.Errorf("%s is marked, but redact.Objects does not return what has it", field)
		case !marked && !listed[field]:
			t.Errorf(`%s is not classified: give it the type fleet.Secret or the tag redact:"command"; `+
				`if it may be published, give a setting the tag redact:"none", and add any other field to %s`, field, list)
		case !marked:
			delete(listed, field)
		}
	}
	for field := range listed {
		t.Errorf("%s is marked or in no bundle; remove it from %s", field, list)
	}
}

func TestNoFileOfASupportBundleControlsATerminal(t *testing.T) {
	files := []redact.File{
		{Name: "console.log", Content: "one\x1b[2J\r\n\ttwo\u202e"}, {Name: "bmc.json", Content: "\"\u009b\u202e\""},
	}
	var archive bytes.Buffer
	if err := writeArchive(&archive, "bundle", time.Time{}, files); err != nil {
		t.Fatal(err)
	}
	plain, err := gzip.NewReader(&archive)
	if err != nil {
		t.Fatal(err)
	}
	got, err := io.ReadAll(plain)
	for _, want := range []string{"one\ufffd[2J\n\ttwo\ufffd", `"\u009b\u202e"`} {
		if err != nil || !bytes.Contains(got, []byte(want)) {
			t.Errorf("got %q, %v; want %q in it", bytes.ReplaceAll(got, []byte{0}, nil), err, want)
		}
	}
}
