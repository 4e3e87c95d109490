// Package nodetable reads nodes from hosts files and from tables: CSV files and Excel workbooks.
package nodetable

import (
	"fmt"

	"github.com/samara-hpc/samara/internal/config"
)

// An Inventory is what a file has of nodes.
type Inventory struct {
	Nodes    []Node
	Columns  []Column           // of a table
	Warnings config.ParseErrors // what was left out, converted or guessed
}

// A Node is what a file has of one node.
type Node struct {
	Name     string
	Position config.Position
	Fields   []Field
}

// A Field is a field and its value, as fleet.Node.Set takes them.
type Field struct{ Path, Value string }

// warnings keeps the first warning of each kind and counts the others, since a file repeats them for every node.
type warnings struct {
	first config.ParseErrors
	more  []int
	index map[string]int // by kind
}

func (w *warnings) add(kind string, at config.Position, format string, args ...any) {
	if i, ok := w.index[kind]; ok {
		w.more[i]++
		return
	}
	if w.index == nil {
		w.index = map[string]int{}
	}
	w.index[kind], w.more = len(w.first), append(w.more, 0)
	w.first = append(w.first, config.ParseError{Position: at, Message: fmt.Sprintf(format, args...)})
}

// addEach adds a warning that is not combined with those of other places.
func (w *warnings) addEach(at config.Position, format string, args ...any) {
	w.add(at.String()+format, at, format, args...)
}

func (w *warnings) list() (all config.ParseErrors) {
	for i, one := range w.first {
		if w.more[i] > 0 {
			one.Message += fmt.Sprintf(" (and %d more like it)", w.more[i])
		}
		all = append(all, one)
	}
	return all
}

// errorAt returns an error about one place of a file.
func errorAt(at config.Position, format string, args ...any) error {
	return config.ParseErrors{{Position: at, Message: fmt.Sprintf(format, args...)}}
}
