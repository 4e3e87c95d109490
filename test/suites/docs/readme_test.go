//go:build system

package docs

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestCommandsOfTheREADMEPrintWhatItShows runs the README's terminal session against a controller.
func TestCommandsOfTheREADMEPrintWhatItShows(t *testing.T) {
	page, err := os.ReadFile(filepath.Join(root, "README.md"))
	if err != nil {
		t.Fatal(err)
	}
	_, session, _ := strings.Cut(string(page), "```console\n$ ")
	session, _, found := strings.Cut(session, "```")
	if !found {
		t.Fatal("README.md has no terminal session")
	}
	c := serve(t)
	for step := range strings.SplitSeq(strings.ReplaceAll(session, "10.1.0.", "10.77.0."), "$ ") {
		command, want, _ := strings.Cut(step, "\n")
		cmd := c.Host.Command("sh", "-ec", command)
		cmd.Env = []string{"PATH=" + filepath.Dir(c.Binary) + ":" + os.Getenv("PATH"), "SAMARA_SOCKET=" + c.Socket}
		if got, err := cmd.CombinedOutput(); err != nil || string(got) != want {
			t.Errorf("%s: %v; it printed\n%s\nwant\n%s", command, err, got, want)
		}
	}
}
