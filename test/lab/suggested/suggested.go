// Package suggested lets tests run the commands that the product suggests.
package suggested

import (
	"fmt"
	"slices"
	"strings"
)

// Command returns the arguments of a command "samara ..." that output suggests. Of values, "PLACEHOLDER=value" replaces a word of the
// command, and others are further arguments.
func Command(output, command string, values ...string) ([]string, error) {
	if !strings.Contains(output, command) {
		return nil, fmt.Errorf("%q does not suggest %q", output, command)
	}
	words := strings.Fields(command)[1:]
	for i, word := range words {
		words[i] = strings.Trim(word, "'") // as a shell does
	}
	for _, v := range values {
		name, value, _ := strings.Cut(v, "=")
		if at := slices.Index(words, name); at >= 0 {
			words[at] = value
		} else {
			words = append(words, v)
		}
	}
	return words, nil
}
