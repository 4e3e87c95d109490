package main

import (
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/fieldtag"
)

// maxPlainList is how many commands or flags a help may list without headings.
const maxPlainList = 10

func TestLongListsHaveHeadings(t *testing.T) {
	all := allCommands(t)
	all[0].InitDefaultHelpCmd()
	for _, c := range all {
		checkHeadings(t, c, commandHeadings(c), commandSections(c), (*cobra.Command).Name)
		checkHeadings(t, c, flagHeadings(c), flagSections(c), func(f *pflag.Flag) string { return "--" + f.Name })
	}
}

// checkHeadings requires that a list is short, or that all of it is under headings.
func checkHeadings[T any](
	t *testing.T, c *cobra.Command, headings []heading, all []helpSection[T], name func(T) string,
) {
	t.Helper()
	for _, s := range all {
		named := slices.ContainsFunc(headings, func(h heading) bool { return h.title == s.title })
		if !named && (headings != nil || len(s.items) > maxPlainList) {
			t.Errorf("%s: %s have no heading; give a setting the tag heading, and add anything else in help.go",
				c.CommandPath(), mapSlice(s.items, name))
		}
	}
}

// A pattern of an earlier heading must not take a setting away from the heading in its tag.
func TestSettingsStandUnderTheHeadingsInTheirTags(t *testing.T) {
	keys := fieldtag.ByPath("heading")
	name := func(f fieldFlag) string { return f.name }
	for _, s := range sortUnder(fieldHeadings(), "", fieldsOf(fleet.ObjectNode), name) {
		for _, f := range s.items {
			if got, want := keys[f.Path], keys[s.items[0].Path]; got != want || got == "" {
				t.Errorf("%s has heading:%q, and stands under %q", f.Path, got, s.title)
			}
		}
	}
}

func TestHeadingsNameOnlyWhatExists(t *testing.T) {
	matched := map[string]bool{} // by title and pattern
	note := func(headings []heading, name string) {
		for _, h := range headings {
			for pattern := range strings.FieldsSeq(h.names) {
				matches, err := path.Match(pattern, name)
				key := h.title + ": " + pattern
				matched[key] = matched[key] || matches && err == nil
			}
		}
	}
	all := allCommands(t)
	all[0].InitDefaultHelpCmd()
	for _, c := range all {
		c.InitDefaultHelpFlag()
		for _, sub := range c.Commands() {
			note(commandHeadings(c), sub.Name())
		}
		headings := flagHeadings(c)
		c.Flags().VisitAll(func(f *pflag.Flag) { note(headings, f.Name) })
	}
	for key, ok := range matched {
		if !ok {
			t.Errorf("%s matches nothing", key)
		}
	}
}

func TestCommandsWorkBelowNodeToo(t *testing.T) {
	_, e := fakeCluster(t)
	mustRun(t, e, "node add n1 --bmc-address 10.2.0.1")
	for line, want := range map[string]string{
		"reboot n1 --dry-run":    "plan: reboot n1",
		"power off n1 --dry-run": "plan: off n1",
		"power off n1":           "power off n1 (1 node): not confirmed",
		"explain n1":             "obstacle",
		"console n9":             "n9",
		"ssh n9 -- true":         "n9",
	} {
		short, long := runLine(t, e, line), runLine(t, e, "node "+line)
		if long != short || !strings.Contains(long.out+long.stderr, want) {
			t.Errorf("samara node %s: got %+v, want %+v with %q", line, long, short, want)
		}
	}
}

func TestTheHelpOfSettingsFitsTwoScreensAndShowsAllOnRequest(t *testing.T) {
	_, e := fakeCluster(t)
	for _, c := range allCommands(t) {
		if c.Flags().Lookup("kernel-arg") == nil {
			continue
		}
		command := strings.TrimPrefix(c.CommandPath(), "samara ")
		short, all := runLine(t, e, command+" --help").out, runLine(t, e, command+" --help-all").out
		lines := slices.Collect(strings.Lines(short))
		isWide := func(line string) bool { return len([]rune(line)) > len("\n")+80 }
		if len(lines) > 48 || slices.ContainsFunc(lines, isWide) || !strings.Contains(short, "--help-all") {
			t.Errorf("%s: want at most 48 lines of 80 columns that name --help-all, got %d:\n%s", command, len(lines), short)
		}
		c.Flags().VisitAll(func(f *pflag.Flag) {
			if !f.Hidden && !strings.Contains(all, "--"+f.Name+" ") {
				t.Errorf("%s --help-all lacks --%s", command, f.Name)
			}
		})
	}
}

func TestTheHelpShowsSwitchesWithoutAValue(t *testing.T) {
	all := allCommands(t)
	all[0].PersistentFlags().Bool("global-switch", false, "a switch that all commands inherit")
	for _, c := range all {
		c.InitDefaultHelpFlag()
		if usage := c.UsageString(); strings.Contains(usage, "[=true|false]") {
			t.Errorf("%s: got a switch with a value in:\n%s", c.CommandPath(), usage)
		}
	}
}
