package fleet

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// Format is the newest format of log entries and snapshots that this release reads and writes. Each cluster has a
// format that all of its controllers read, State.Format, which rises when a change first needs a newer one.
//
// Whatever an entry can hold has the format that brought it, which is 1 unless it says otherwise:
//
//   - A kind of command has it in the table kinds.
//   - A field has the tag since:"2". It must be left out of JSON while it is not set.
//   - A new word for an older field, or for the items of a list, is in that field's tag: since:"disk=2,nfs=3".
//   - Any other new value, such as a wider range, is reported by the type that holds it: see formatted.
//   - What is new only together with the state is reported by Entry.FormatIn.
//
// The newest format stays open for changes until a release freezes it. CONTRIBUTING.md has the rules.
const Format = 19

// Drafts names the content that each format from 18 on has in this program: the format and a digest of its records in
// testdata/formats, with blanks between formats. A format has another draft after each change, and keeps the one with
// which it was frozen. Entries and snapshots have the draft of their format.
//
// This line is written by: go test ./fleet -run Recorded -record
const Drafts = "18-c042443e 19-f6937a7d"

// ErrDraft means that another program gives another content to a format than this one.
var ErrDraft = errors.New("a format changes between development versions until a release freezes it")

// draftOf returns the draft of a format in a list such as Drafts, or "".
func draftOf(format int, drafts string) string {
	prefix := strconv.Itoa(format) + "-"
	for draft := range strings.FieldsSeq(drafts) {
		if strings.HasPrefix(draft, prefix) {
			return draft
		}
	}
	return ""
}

// CheckDraft returns an error that wraps ErrDraft if the drafts of another program, or of what that wrote, name another
// one for a format than Drafts does. The text continues a sentence whose subject is that program or its data.
func CheckDraft(format int, drafts string) error {
	if theirs, ours := draftOf(format, drafts), draftOf(format, Drafts); theirs != "" && ours != "" && theirs != ours {
		return fmt.Errorf("has format %d as draft %.20s, and this samara as draft %s: %w", format, theirs, ours, ErrDraft)
	}
	return nil
}

// draftAdvice is the remedy for data of another draft.
const draftAdvice = "install the version that wrote it on this controller; to move the cluster to this version, " +
	"run samara backup FILE --blobs with that version, and samara restore FILE with this one"

// A formatted value reports the format that it needs for a reason that tags cannot express.
type formatted interface {
	format() int
}

// A formattedFields is a struct that reports such a format for one of its fields.
type formattedFields interface {
	fieldFormat() formatUse
}

// A formatRaiser is a command that raises the cluster's format. Its entry is written in the new format, so that a
// controller that does not read that format stops at it.
type formatRaiser interface {
	raisesTo() int
}

// Format returns the oldest format that has everything that e uses. feature names what needs that format: a kind of
// command, a field such as "node.bmc.port", or a field and its value.
func (e Entry) Format() (format int, feature string) {
	kind := e.Command.Kind()
	newest := formatUse{kinds[kind].since, kind}
	for _, part := range []any{e.Command, e.If} {
		newest = newest.or(formatOf(reflect.ValueOf(part)))
	}
	return newest.format, cmp.Or(strings.TrimPrefix(newest.feature, "puts."), kind)
}

// checkFormat returns an error that wraps ErrFormat if e uses something that a format does not have.
func (e Entry) checkFormat(format int) error {
	need, feature := kinds[e.Command.Kind()].since, e.Command.Kind()
	if format < Format { // otherwise no field is newer, and none has to be looked at
		need, feature = e.Format()
	}
	if need <= format {
		return nil
	}
	return fmt.Errorf("%s %w: it is of format %d, this cluster is at %d; "+
		"first upgrade samara on every controller, whose versions samara controller list shows",
		feature, ErrFormat, need, format)
}

// A formatUse is a format and the path of something that needs it. The zero value needs none.
type formatUse struct {
	format  int
	feature string
}

// or returns the use of the newer format, and u if both have the same.
func (u formatUse) or(other formatUse) formatUse {
	if other.format > u.format {
		return other
	}
	return u
}

// formatOf returns the newest format that something in v needs.
func formatOf(v reflect.Value) (newest formatUse) {
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		if v.IsNil() {
			return newest
		}
		return formatOf(v.Elem())
	case reflect.Slice, reflect.Array:
		for i := 0; i < v.Len() && v.Type().Elem().Kind() != reflect.Uint8; i++ {
			newest = newest.or(formatOf(v.Index(i)))
		}
	case reflect.Map:
		for _, item := range v.Seq2() {
			newest = newest.or(formatOf(item))
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if value := v.Field(i); value.CanInterface() && !value.IsZero() {
				newest = newest.or(formatOfField(v.Type().Field(i), value))
			}
		}
	}
	if v.Type().Implements(reflect.TypeFor[formatted]()) {
		newest = newest.or(formatUse{format: v.Interface().(formatted).format()})
	}
	if v.Type().Implements(reflect.TypeFor[formattedFields]()) {
		newest = newest.or(v.Interface().(formattedFields).fieldFormat())
	}
	return newest
}

// formatOfField returns the newest format that a field of a struct needs. Its value v is not zero.
func formatOfField(f reflect.StructField, v reflect.Value) formatUse {
	name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
	if k := v.Kind(); options == "omitempty" && (k == reflect.Slice || k == reflect.Map) && v.Len() == 0 {
		return formatUse{}
	}
	since, words := parseSince(f.Tag)
	newest := formatUse{since, name}
	for _, word := range words {
		if hasWord(v, word.feature) {
			newest = newest.or(formatUse{word.format, name + "=" + word.feature})
		}
	}
	if below := formatOf(v); below.format > newest.format {
		return formatUse{below.format, strings.Trim(name+"."+below.feature, ".")}
	}
	return newest
}

// parseSince returns the format of a field, 0 if its tag has none, and the formats of its newer words.
func parseSince(tag reflect.StructTag) (field int, words []formatUse) {
	for item := range strings.FieldsFuncSeq(tag.Get("since"), func(r rune) bool { return r == ',' }) {
		word, number, isWord := strings.Cut(item, "=")
		if !isWord {
			number = word
		}
		format, _ := strconv.Atoi(number) // the test of the formats' records finds a malformed tag
		if isWord {
			words = append(words, formatUse{format, word})
		} else {
			field = format
		}
	}
	return field, words
}

// hasWord reports whether v, a string or a list or map of strings, is or has that word.
func hasWord(v reflect.Value, word string) bool {
	if v.Kind() != reflect.Slice && v.Kind() != reflect.Map {
		return v.String() == word
	}
	for _, item := range v.Seq2() {
		if item.String() == word {
			return true
		}
	}
	return false
}

// fieldFormat returns the newest format that allowed a value of s which earlier ones refused. It ignores invalid
// values, so that a mistake does not raise the cluster's format.
func (s Settings) fieldFormat() formatUse {
	switch {
	case slices.Contains(s.Zeros, "rack_max_starting"):
		return formatUse{operationsFormat, "rack_max_starting"}
	case s.Root == RootDisk:
		return formatUse{disksFormat, "root=disk"}
	case s.hasDiskSelector():
		return formatUse{disksFormat, "disks"}
	case slices.ContainsFunc(s.KernelArgs, isSpecialArg) && checkKernelArgs(s.KernelArgs) == nil:
		return formatUse{specialArgsFormat, "kernel_args"}
	}
	return formatUse{}
}

// widened returns the fieldFormat of a node, profile or network.
func (o Object) widened() formatUse {
	switch {
	case o.Network != nil:
		return o.Network.fieldFormat()
	case o.Node != nil:
		return o.Node.fieldFormat()
	case o.Profile != nil:
		return o.Profile.fieldFormat()
	}
	return formatUse{}
}

// checkOldFormat refuses what earlier releases refused, in an entry that one of them wrote.
func (e *editor) checkOldFormat(o Object) error {
	if e.oldFormat == 0 || o.widened().format <= e.oldFormat {
		return nil
	}
	field, _, _ := strings.Cut(o.widened().feature, "=")
	return inField(field, fmt.Errorf("%w value until every controller is upgraded", ErrInvalid))
}
