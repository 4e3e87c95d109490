// Package shell lets a real shell read the commands that messages advise.
package shell

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

// Hostile is a text that runs a command or falls apart, unless it is quoted properly.
const Hostile = "a';touch ran;'\"$(touch ran)`touch ran` *\\"

// Words returns the words into which a shell, such as sh or bash, splits a line. It fails the test if the line is
// wrong or runs the command that Hostile has.
func Words(t *testing.T, shell, line string) []string {
	t.Helper()
	c := exec.CommandContext(t.Context(), shell, "-c", `printf '%s\000' `+line)
	c.Dir = t.TempDir()
	out, err := c.CombinedOutput()
	if made, _ := os.ReadDir(c.Dir); err != nil || len(made) > 0 {
		t.Fatalf("%s reads %s: error %v, output %q, new files %v", shell, line, err, out, made)
	}
	return strings.Split(strings.TrimSuffix(string(out), "\x00"), "\x00")
}
