package main

import (
	"regexp"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// filesystemDevice returns the device of a filesystem. As in wwctl, a plain name is the label of its partition.
func filesystemDevice(name string) string {
	if name == "" || strings.ContainsAny(name, "/=") {
		return name
	}
	return fleet.ByPartLabel + name
}

// valueList matches a term of a disk selector, and the words without a key that follow it.
var valueList = regexp.MustCompile(`(?:serial|model|path)!?=[^,]+(?:,[^,=]+)+(?:,|$)`)

// checkSelectorList refuses a disk selector that is invalid because it has commas between the values of a term.
func checkSelectorList(flag, selector string) error {
	list := strings.TrimSuffix(valueList.FindString(selector), ",")
	if _, err := fleet.ParseDiskSelector(selector); err == nil || list == "" {
		return nil
	}
	return usagef("--%s: invalid disk selector %q: commas separate terms; for either value, write %s",
		flag, selector, phrase.ShellWord(strings.ReplaceAll(list, ",", "|")))
}
