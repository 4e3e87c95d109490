package main

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

// TestEveryWordOfWwctlWorksOrGetsAHint goes through all commands and flags of wwctl.
func TestEveryWordOfWwctlWorksOrGetsAHint(t *testing.T) {
	list, err := os.ReadFile("testdata/wwctl.list")
	if err != nil {
		t.Fatal(err)
	}
	root := newRoot(scriptEnvironment())
	for line := range strings.Lines(string(list)) {
		if strings.HasPrefix(line, "#") {
			continue
		}
		command, flags, _ := strings.Cut(line, ":")
		for _, flag := range append(strings.Fields(flags), "") {
			if accepts(root, command, flag) {
				continue
			}
			var stdout, stderr strings.Builder
			args := strings.Fields(command + " " + flag)
			status := run(t.Context(), scriptEnvironment(), args, strings.NewReader(""), &stdout, &stderr)
			isPrinted := func(h wwctlHint) bool { return strings.HasSuffix(stderr.String(), "; "+h.advice+"\n") }
			if status != exitInvalid || stdout.Len() > 0 || !slices.ContainsFunc(wwctlHints(), isPrinted) {
				t.Errorf("%s: got status %d, %q and %q; want only a hint", args, status, &stdout, &stderr)
			}
		}
	}
}

// TestNoHintNamesAFlagThatWorks keeps the table, and so the reference, true when a command gains a flag.
func TestNoHintNamesAFlagThatWorks(t *testing.T) {
	root := newRoot(scriptEnvironment())
	for _, h := range wwctlHints() {
		for command := range strings.SplitSeq(h.commands, ",") {
			for flag := range strings.FieldsSeq(h.flags) {
				if accepts(root, command, flag) {
					t.Errorf("%s accepts %s, which has the hint %q", command, flag, h.advice)
				}
			}
		}
	}
}

// accepts reports whether Samara has a command with a flag, which may be "".
func accepts(root *cobra.Command, command, flag string) bool {
	c, _, err := root.Find(strings.Fields(command))
	if err != nil || c.HasSubCommands() {
		return false
	}
	c.InheritedFlags() // adds them to c.Flags
	if name, isLong := strings.CutPrefix(flag, "--"); isLong {
		return c.Flags().Lookup(name) != nil
	}
	return flag == "" || c.Flags().ShorthandLookup(flag[1:]) != nil
}
