//go:build system

package docs

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/test/lab"
)

// example matches a block of code, and the block with its output.
var example = regexp.MustCompile("(?s)```(sh|python)\n([^`]*)```\n\n```text\n([^`]*)```\n")

// endOfExample is printed after each example.
const endOfExample = "-- end of the example --"

// TestExamplesOfTheAPIWork runs the examples of docs/reference/api.md against a controller, those of each language as
// one program, and compares what each prints with the page.
func TestExamplesOfTheAPIWork(t *testing.T) {
	text, err := os.ReadFile(filepath.Join(root, "docs/reference/api.md"))
	if err != nil {
		t.Fatal(err)
	}
	c := serve(t)
	page := strings.NewReplacer("10.1.0.1", c.Host.Address.String(), "/run/samara/samara.sock", c.Socket).
		Replace(string(text))
	examples := example.FindAllStringSubmatch(page, -1)
	if got, want := 4*len(examples), strings.Count(page, "```"); got != want {
		t.Fatalf("examples have %d of the page's %d fences; each block must be sh or python, or its output", got, want)
	}
	dir := t.TempDir()
	for _, language := range []struct{ name, program, flags, end string }{
		{"sh", "sh", "-ec", "echo '" + endOfExample + "'\n"},
		{"python", "python3", "-c", "print('" + endOfExample + "')\n"},
	} {
		var program string
		var outputs []string
		for _, e := range examples {
			if e[1] == language.name {
				program, outputs = program+e[2]+language.end, append(outputs, e[3])
			}
		}
		cmd := c.Host.Command(language.program, language.flags, program)
		cmd.Dir = dir
		cmd.Env = []string{"PATH=" + filepath.Dir(c.Binary) + ":" + os.Getenv("PATH"), "SAMARA_SOCKET=" + c.Socket}
		out, err := cmd.CombinedOutput()
		if err != nil || len(outputs) == 0 {
			t.Fatalf("%d examples in %s: %v\n%s", len(outputs), language.name, err, out)
		}
		printed := strings.Split(string(out), endOfExample+"\n")
		for i, want := range outputs {
			pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(want), "…", ".*") + "$"
			if !regexp.MustCompile(pattern).MatchString(printed[i]) {
				t.Errorf("example %d in %s printed\n%.2000s\nwant\n%s", i+1, language.name, printed[i], want)
			}
		}
	}
}

// serve starts a controller in a network of its own.
func serve(t *testing.T) *lab.Controller {
	t.Helper()
	if err := lab.Need(); err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	network, err := lab.NewNetwork(lab.TestNetworkName("samara-docs"), false)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := network.Close(); err != nil {
			t.Error(err)
		}
	})
	host, err := network.AddHost(1)
	if err != nil {
		t.Fatal(err)
	}
	c := lab.NewController(host, lab.Binary(t), dir)
	if err := c.Init(t.Context(), "docs", ""); err != nil {
		t.Fatal(err)
	}
	if err := c.Serve(t.Context()); err != nil {
		t.Fatal(err)
	}
	return c
}
