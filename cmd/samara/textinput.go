package main

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/internal/config/publickeys"
	"github.com/samara-hpc/samara/internal/lib/textfile"
)

// maxKeyFile leaves room for fleet.MaxAuthorizedKeys keys of the largest size.
const maxKeyFile = 4 << 20

// readSSHKeys returns the public keys in files, as lines of authorized_keys. It is never nil.
func readSSHKeys(cmd *cobra.Command, files []string) ([]string, error) {
	all := []string{}
	for _, name := range files {
		text, err := textfile.Load(name, maxKeyFile)
		if err != nil {
			return nil, usagef("--ssh-key: %w", err)
		}
		keys, warnings, err := publickeys.Parse(text.Content)
		if err != nil {
			return nil, usagef("--ssh-key %s: %w", name, err)
		}
		if err := warnOfFile(cmd, name, append(warnings, text.Note)...); err != nil {
			return nil, err
		}
		all = append(all, keys...)
	}
	return all, nil
}

// readPipedLine returns the first line of a standard input that is no terminal, without blanks around it.
func readPipedLine(cmd *cobra.Command) (string, error) {
	text, err := interruptible(cmd.Context(), func() (textfile.Text, error) {
		return textfile.ReadLine(cmd.InOrStdin(), 4*maxAnswer) // in UTF-32
	})
	switch {
	case errors.Is(err, io.EOF):
		return "", errors.New("no answer: end of input")
	case err != nil:
		return "", fmt.Errorf("standard input: %w", err)
	}
	return strings.TrimSpace(text.Content), warnOfFile(cmd, "standard input", text.Note)
}

// warnOfFile prints the warnings about a file that are not empty.
func warnOfFile(cmd *cobra.Command, name string, warnings ...string) error {
	warnings = slices.DeleteFunc(warnings, isBlank)
	return printWarnings(cmd, mapSlice(warnings, func(w string) string { return name + ": " + w })...)
}

// linesOf returns the lines of arguments. A list that $(cat FILE) makes into arguments has the file's byte order
// mark and line ends. An empty argument stays, since it is an error to the command.
func linesOf(args []string) (lines []string) {
	for _, arg := range args {
		text, err := textfile.Decode([]byte(arg))
		if err != nil || text.Note != "" || text.Content == arg && !strings.Contains(arg, "\n") {
			lines = append(lines, arg)
			continue
		}
		for line := range strings.Lines(text.Content) {
			if line = strings.TrimSpace(line); line != "" {
				lines = append(lines, line)
			}
		}
	}
	if len(lines) == 0 {
		return args // and not an empty selection, which some commands take for all nodes
	}
	return lines
}
