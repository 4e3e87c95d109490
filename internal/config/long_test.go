//go:build system && long

package config

import (
	"bytes"
	"testing"
)

func TestParseRefusesMoreThanItsSize(t *testing.T) {
	half := bytes.Repeat([]byte("# comment                              \n"), MaxSize/80)
	_, err := Parse(File{"a", half}, File{"b", half}, File{"c", half})
	want := "c: with it the files have more than 64 MiB; apply them a part at a time"
	if err == nil || err.Error() != want {
		t.Errorf("got %.200v, want %s", err, want)
	}
}
