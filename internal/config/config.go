package config

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/lib/textfile"
)

// MaxSize bounds the bytes of all files of one Parse together.
const MaxSize = 64 << 20

// A File is one file of YAML documents.
type File struct {
	Name string // as messages call it
	Data []byte
}

// Text decodes the file, however it was saved. The error is ParseErrors.
func (f File) Text() (textfile.Text, error) {
	text, err := textfile.Decode(f.Data)
	if e, ok := errors.AsType[*textfile.Error](err); ok {
		return text, ParseErrors{{Position: Position{f.Name, e.Line, 1}, Message: e.Cause}}
	}
	return text, err
}

// Documents are the objects that files define, sorted by hostlist.Compare. Parts of an object that have names, such as
// interfaces, are sorted by name.
type Documents struct {
	Nodes    []fleet.Node
	Profiles []fleet.Profile
	Networks []fleet.Network
	Cluster  *fleet.ClusterSettings // nil: the files have no section for it

	Warnings ParseErrors // such as keys of Warewulf that have no effect here, each at its first place

	locations map[fleet.Ref]*location // the nodes of a range share one
}

// Edit returns the change that puts all objects of d.
func (d Documents) Edit() fleet.Edit {
	puts := slices.Concat(fleet.Put(d.Profiles...).Puts, fleet.Put(d.Networks...).Puts)
	if d.Cluster != nil {
		puts = append(puts, fleet.Object{Cluster: d.Cluster})
	}
	return fleet.Edit{Puts: append(puts, fleet.Put(d.Nodes...).Puts...)}
}

func (d *Documents) sort() {
	slices.SortFunc(d.Nodes, func(a, b fleet.Node) int { return hostlist.Compare(a.Name, b.Name) })
	slices.SortFunc(d.Profiles, func(a, b fleet.Profile) int { return hostlist.Compare(a.Name, b.Name) })
	slices.SortFunc(d.Networks, func(a, b fleet.Network) int { return hostlist.Compare(a.Name, b.Name) })
}

// A Position is a place in a file. Lines and columns count from 1, columns in characters.
type Position struct {
	File         string
	Line, Column int // 0: the file as a whole
}

// String returns FILE:LINE:COLUMN.
func (p Position) String() string {
	if p.Line == 0 {
		return p.File
	}
	return p.File + ":" + strconv.Itoa(p.Line) + ":" + strconv.Itoa(p.Column)
}

// A location is where an object and its fields are defined.
type location struct {
	position Position
	fields   []fieldPosition // in the order of the file
}

// A fieldPosition is where a field is defined, in the file of its object.
type fieldPosition struct {
	pattern      string    // the field's path
	names        [2]string // in the place of each "*"; no path has more of them
	line, column int32
}

// path returns the field's path with the names in it.
func (f fieldPosition) path() string {
	return fleet.FieldPath(fleet.Field{Path: f.pattern}, f.names[:]...)
}

// Where returns where a field of an object is defined; path is as in Node.Values, such as "interfaces.default.mac". If the
// field is not defined, it returns the position of the nearest field above it, or of the object. It returns false if the
// object is not defined, or d was not returned by Parse.
func (d Documents) Where(kind, name, path string) (Position, bool) {
	object, ok := d.locations[fleet.Ref{Kind: kind, Name: name}]
	if !ok {
		return Position{}, false
	}
	for path != "" {
		for _, f := range object.fields {
			if at := f.path(); at == path || strings.HasPrefix(at, path+".") {
				return Position{object.position.File, int(f.line), int(f.column)}, true
			}
		}
		path = path[:max(0, strings.LastIndexByte(path, '.'))]
	}
	return object.position, true
}

// maxErrors bounds the errors that one Parse looks for.
const maxErrors = 100

// A ParseError is one error in a file.
type ParseError struct {
	Position
	Field      string // the key, as the file spells it: "nodes.n1.network devices.default.ipaddr"; "" for none
	Message    string // what is wrong, and what is wanted
	Suggestion string // what was probably meant; "" if nothing is similar

	file int // the index of the file
}

// String returns one line: FILE:LINE:COLUMN: FIELD: MESSAGE; did you mean SUGGESTION?
func (e ParseError) String() string {
	var b strings.Builder
	b.WriteString(e.Position.String())
	for _, part := range []string{e.Field, e.Message} {
		if part != "" {
			b.WriteString(": " + part)
		}
	}
	if e.Suggestion != "" {
		fmt.Fprintf(&b, "; did you mean %s?", e.Suggestion)
	}
	return b.String()
}

// ParseErrors are the errors in files, in the order of files and lines; at most maxErrors and one for the rest.
type ParseErrors []ParseError

// Error returns a line for each error.
func (e ParseErrors) Error() string {
	lines := make([]string, len(e))
	for i := range e {
		lines[i] = e[i].String()
	}
	return strings.Join(lines, "\n")
}

// Is makes ParseErrors a fleet.ErrInvalid.
func (e ParseErrors) Is(target error) bool { return target == fleet.ErrInvalid }

func (e *ParseErrors) add(one ParseError) {
	switch n := len(*e); {
	case n < maxErrors:
		*e = append(*e, one)
	case n == maxErrors:
		*e = append(*e, ParseError{Position: Position{File: one.File}, Message: fmt.Sprintf("there are more errors; fix these %d first", maxErrors), file: math.MaxInt})
	}
}

// full reports that further errors would be dropped.
func (e ParseErrors) full() bool { return len(e) > maxErrors }

func (e ParseErrors) sorted() ParseErrors {
	slices.SortStableFunc(e, func(a, b ParseError) int {
		return cmp.Or(cmp.Compare(a.file, b.file), cmp.Compare(a.Line, b.Line), cmp.Compare(a.Column, b.Column))
	})
	return e
}
