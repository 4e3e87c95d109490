// Package spew replaces davecgh/go-spew in the agent's binary. anacrolix/torrent calls it only for its status page and
// for web seeds, and no node uses either.
package spew

import (
	"fmt"
	"io"
	"os"
)

// ConfigState has no settings here.
type ConfigState struct{}

// NewDefaultConfig returns a ConfigState.
func NewDefaultConfig() *ConfigState { return nil }

// Fdump writes values with the names of their fields.
func Fdump(w io.Writer, values ...any) { _, _ = fmt.Fprintf(w, "%+v\n", values) }

// Fdump is the function Fdump.
func (*ConfigState) Fdump(w io.Writer, values ...any) { Fdump(w, values...) }

// Dump is Fdump to standard output.
func (*ConfigState) Dump(values ...any) { Fdump(os.Stdout, values...) }
