package fleet

import (
	"crypto/sha256"
	"encoding"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

var record = flag.Bool("record", false, "write the records of an open format in testdata/formats, and its draft")

const (
	recordCommand = "go test ./fleet -run Recorded -record"
	firstDrafted  = 18 // the first format that has drafts
)

// isFrozen reports whether a release has frozen a format. It does so by storing a cluster in that format.
func isFrozen(t *testing.T, format int) bool {
	t.Helper()
	_, err := os.Stat(fmt.Sprintf("../test/suites/releases/testdata/format%d", format))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		t.Fatal(err)
	}
	return err == nil || format < Format
}

// howToChange returns what a developer does about a difference from the records of a format.
func howToChange(t *testing.T, format int) string {
	t.Helper()
	if isFrozen(t, format) {
		return "that format is frozen, and what is new belongs in an open one: see CONTRIBUTING.md"
	}
	return "that format is open, so if you mean to change it, run: " + recordCommand
}

// recorded returns the lines of a format's file in testdata/formats. With -record it first writes the file, unless the
// format is frozen.
func recorded(t *testing.T, format int, suffix string, lines []string) []string {
	t.Helper()
	name := fmt.Sprintf("testdata/formats/%d.%s", format, suffix)
	if *record && !isFrozen(t, format) {
		if err := os.WriteFile(name, []byte(strings.Join(lines, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatalf("%v; for a new format: %s", err, recordCommand)
	}
	return strings.Split(strings.TrimSuffix(string(text), "\n"), "\n")
}

// A pathLister lists the JSON paths and the words of log entries and snapshots.
type pathLister struct {
	t     *testing.T
	words map[string][]string // by the name of a type, or by TYPE.FIELD
	lines map[int][]string    // by the format that brought them
}

var sinceTag = regexp.MustCompile(`^(([^,=]+=)?[1-9][0-9]*(,|$))*$`)

// list adds the paths of a type, which a format has brought.
func (l pathLister) list(path string, t reflect.Type, format int) {
	switch {
	case t.Kind() == reflect.Pointer:
		l.list(path, t.Elem(), format)
	case t.Implements(reflect.TypeFor[json.Marshaler]()), t.Implements(reflect.TypeFor[encoding.TextMarshaler]()):
		l.lines[format] = append(l.lines[format], path+" "+t.Name())
	case t == reflect.TypeFor[Settings]() && path != "settings": // which stand in many places, and are listed once
		l.lines[format] = append(l.lines[format], path+" settings")
	case t == reflect.TypeFor[[]byte]():
		l.lines[format] = append(l.lines[format], path+" bytes")
	case t.Kind() == reflect.Slice:
		l.list(path+"[]", t.Elem(), format)
	case t.Kind() == reflect.Map:
		l.list(path+".*", t.Elem(), format)
	case t.Kind() == reflect.Struct:
		for f := range t.Fields() {
			l.listField(path, t, f, format)
		}
	default:
		l.lines[format] = append(l.lines[format], path+" "+t.Kind().String())
	}
}

func (l pathLister) listField(path string, in reflect.Type, f reflect.StructField, above int) {
	name, omit, _ := strings.Cut(f.Tag.Get("json"), ",")
	switch {
	case name == "-" || !f.IsExported():
		return
	case name != "":
		path += "." + name
	case !f.Anonymous:
		l.t.Errorf("%s.%s has no name in JSON", in.Name(), f.Name)
	}
	if tag := f.Tag.Get("since"); !sinceTag.MatchString(tag) {
		l.t.Errorf(`%s.%s: since:%q, want since:"FORMAT" or since:"WORD=FORMAT,..."`, in.Name(), f.Name, tag)
	}
	since, newer := parseSince(f.Tag)
	kind := f.Type.Kind()
	omitted := omit == "omitzero" || omit == "omitempty" && kind != reflect.Struct && kind != reflect.Array
	if since > above && !omitted {
		l.t.Errorf("%s.%s is written even if it is not set, which stops older controllers: add omitzero", in.Name(), f.Name)
	}
	since = max(since, above)
	l.list(path, f.Type, since)

	words := map[string]int{}
	of := f.Type
	if kind == reflect.Slice {
		of = of.Elem()
	}
	known := slices.Concat(l.words[of.Name()], l.words[in.Name()+"."+f.Name])
	if values, ok := f.Tag.Lookup("values"); ok {
		valid := strings.Split(values, ",")
		if slices.ContainsFunc(known, func(word string) bool { return !slices.Contains(valid, word) }) {
			l.t.Errorf("%s.%s: values:%q, want all of its constants %q", in.Name(), f.Name, values, known)
		}
		known = valid
	}
	for _, word := range known {
		words[word] = since
	}
	for _, word := range newer {
		words[word.feature] = max(since, word.format)
	}
	for word, format := range words {
		l.lines[format] = append(l.lines[format], path+" = "+word)
	}
}

// constantWords returns the string constants of this package, by their types. Those without a type are listed under
// TYPE.FIELD if their block's comment is "Values of TYPE.FIELD.".
func constantWords(t *testing.T) map[string][]string {
	t.Helper()
	words := map[string][]string{}
	names, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range slices.DeleteFunc(names, func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		for _, d := range file.Decls {
			if block, ok := d.(*ast.GenDecl); ok && block.Tok == token.CONST {
				addWords(words, block)
			}
		}
	}
	return words
}

func addWords(words map[string][]string, block *ast.GenDecl) {
	for _, spec := range block.Specs {
		constant := spec.(*ast.ValueSpec)
		of, known := strings.CutPrefix(strings.TrimSuffix(block.Doc.Text(), ".\n"), "Values of ")
		if name, ok := constant.Type.(*ast.Ident); ok {
			of, known = name.Name, true
		}
		for _, value := range constant.Values {
			if literal, ok := value.(*ast.BasicLit); ok && known && literal.Kind == token.STRING {
				if word, _ := strconv.Unquote(literal.Value); word != "" { // "" is the absence of a word
					words[of] = append(words[of], word)
				}
			}
		}
	}
}

// checkPaths compares the fields, words and kinds of commands of each format with its record. One that an older
// controller does not know would stop it, or fork it.
func checkPaths(t *testing.T) {
	l := pathLister{t: t, words: constantWords(t), lines: map[int][]string{}}
	shipped := AllShippedOverlays()
	l.words["Settings.SystemOverlays"], l.words["Settings.RuntimeOverlays"] = shipped, shipped
	l.list("settings", reflect.TypeFor[Settings](), 1)
	l.list("entry", reflect.TypeFor[entryHead](), 1)
	l.list("snapshot", reflect.TypeFor[snapshotHead](), 1)
	l.list("snapshot", reflect.TypeFor[snapshotRecord](), 1)
	for name, kind := range kinds {
		l.lines[kind.since] = append(l.lines[kind.since], "entry.kind = "+name)
		l.list(name+":", reflect.TypeOf(kind.make()), kind.since)
	}
	for _, code := range codes {
		if code.refusal { // the outcomes of a snapshot have these, and a release refuses one that it does not know
			l.lines[1] = append(l.lines[1], "snapshot.outcome.reason = "+code.name)
		}
	}
	if newest := slices.Max(slices.Collect(maps.Keys(l.lines))); newest > Format {
		t.Fatalf("%q is of format %d: raise the constant Format", l.lines[newest][0], newest)
	}
	for format := 1; format <= Format; format++ {
		got := slices.Sorted(slices.Values(l.lines[format]))
		want := recorded(t, format, "paths", got)
		for _, line := range got {
			if !slices.Contains(want, line) {
				t.Errorf("format %d does not have %q; %s", format, line, howToChange(t, format))
			}
		}
		for _, line := range want {
			if !slices.Contains(got, line) {
				t.Errorf("format %d has %q, and this release could not read it; %s", format, line, howToChange(t, format))
			}
		}
	}
}

// checkDrafts compares Drafts with the digests of the records, so that no format changes without getting another draft.
func checkDrafts(t *testing.T) {
	var drafts []string
	for format := firstDrafted; format <= Format; format++ {
		digest := sha256.New()
		for _, suffix := range []string{"paths", "verdicts"} {
			text, err := os.ReadFile(fmt.Sprintf("testdata/formats/%d.%s", format, suffix))
			if err != nil {
				t.Fatal(err)
			}
			digest.Write(text)
		}
		draft := fmt.Sprintf("%d-%x", format, digest.Sum(nil)[:4])
		drafts = append(drafts, draft)
		if got := draftOf(format, Drafts); got != draft && (!*record || isFrozen(t, format)) {
			t.Fatalf("Drafts has %q, and the records give %q; %s", got, draft, howToChange(t, format))
		}
	}
	if !*record {
		return
	}
	source, err := os.ReadFile("format.go")
	if err == nil {
		line := fmt.Appendf(nil, "const Drafts = %q", strings.Join(drafts, " "))
		err = os.WriteFile("format.go", regexp.MustCompile(`(?m)^const Drafts = .*`).ReplaceAll(source, line), 0o644)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestEachFormatIsRecorded(t *testing.T) {
	t.Run("paths", checkPaths)
	t.Run("samples", checkSamples)
	t.Run("verdicts", checkVerdicts)
	t.Run("drafts", checkDrafts) // last, since -record rewrites what it reads
}
