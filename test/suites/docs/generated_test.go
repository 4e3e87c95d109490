//go:build system

package docs

import (
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

// generatorCommands matches the commands that download the description and generate a client from it.
var generatorCommands = regexp.MustCompile(`    curl .*\n    go tool oapi-codegen .*\n`)

// TestAGeneratedClientListsNodes generates a client from a controller's whole OpenAPI description, with the commands
// in docs/reference/api.md.
func TestAGeneratedClientListsNodes(t *testing.T) {
	page, err := os.ReadFile(filepath.Join(root, "docs/reference/api.md"))
	if err != nil {
		t.Fatal(err)
	}
	commands := generatorCommands.FindString(string(page))
	if commands == "" {
		t.Fatalf("api.md has no commands that match %s", generatorCommands)
	}
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(filepath.Join(root, "test/tools/oapi-codegen"))); err != nil {
		t.Fatal(err)
	}
	run := func(cmd *exec.Cmd) string {
		t.Helper()
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", cmd, err, out)
		}
		return string(out)
	}
	c := serve(t)
	run(c.Command("node", "add", "n[1-3]"))
	run(c.Command("user", "add", "mia", "--role", "viewer", "--dir", "mia"))

	// Go runs outside the controller's network, because it may have to download modules.
	commands = strings.ReplaceAll(commands, "/run/samara/samara.sock", c.Socket)
	run(exec.CommandContext(t.Context(), "sh", "-ec", commands))
	program := filepath.Join(dir, "list-nodes")
	run(exec.CommandContext(t.Context(), "go", "build", "-buildvcs=false", "-o", program))

	url := "https://" + netip.AddrPortFrom(c.Host.Address, fleet.DefaultPorts.Control).String()
	if got, want := run(c.Host.Command(program, url, "mia")), "n1\nn2\nn3\n"; got != want {
		t.Errorf("the generated client printed %q, want %q", got, want)
	}
}
