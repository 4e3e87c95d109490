//go:build system && long

package upgrade

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/rogpeppe/go-internal/diff"
	"github.com/rogpeppe/go-internal/txtar"
	"go.yaml.in/yaml/v3"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/lab/jsondiff"
	"github.com/samara-hpc/samara/test/suites/swarmlab"
)

// TestScriptsGetWhatAReleaseGave runs the corpus on three copies of a cluster that a release has created: with the
// release, with this version, and with the release's command line and a controller of this version.
func TestScriptsGetWhatAReleaseGave(t *testing.T) {
	must(t, lab.Need())
	eachRelease(t, func(t *testing.T, r release) {
		current, released := lab.Binary(t), r.binary(t)
		commands, files := loadCorpus(t)
		commands = slices.DeleteFunc(commands, func(c command) bool { return !slices.Contains(c.releases, r) })
		origin := newHead(t, "origin", released)
		must(t, origin.Init(t.Context(), "hall", ""))
		before := newShell(t, "before", origin.Dir, released, released, files)
		after := newShell(t, "after", origin.Dir, current, current, files)
		mixed := newShell(t, "mixed", origin.Dir, current, released, files)
		// A controller refuses some commands until all nodes have had time to report. This one has started last.
		must(t, mixed.controller.WaitStatus(t.Context(), func(s api.Status) bool { return s.Uptime > fleet.ReportsWithin }))
		for _, c := range commands {
			var want, got, gotMixed outcome
			var running sync.WaitGroup
			running.Go(func() { want = before.run(c) })
			running.Go(func() { got = after.run(c) })
			running.Go(func() { gotMixed = mixed.run(c) })
			running.Wait()

			fail := func(format string, args ...any) {
				t.Errorf("%s:%d: %s\n%s", corpusFile, c.line, c.shell, fmt.Sprintf(format, args...))
			}
			if got.status != c.status {
				fail("got exit status %d, want %d; stderr: %s", got.status, c.status, got.stderr)
			}
			difference, err := c.compare(want, got)
			if err != nil {
				fail("%v", err)
			}
			if title, accepted := c.exceptions[r.commit]; accepted {
				if difference == "" {
					fail("no longer differs from the release; remove the exception %q", title)
				}
				continue
			}
			if difference != "" {
				fail("differs from the release: %s", difference)
			} else if difference, err := c.compare(want, gotMixed); difference != "" || err != nil {
				fail("with the release's command line, differs from the release: %s (error: %v)", difference, err)
			}
		}
		t.Logf("compared %d commands", len(commands))
	})
}

// newHead returns a controller that is alone in a network. All such controllers have the same name and address.
func newHead(t *testing.T, name, binary string) *lab.Controller {
	t.Helper()
	network, dir := newNetwork(t, "scripts-"+name)
	host, err := network.AddHost(1)
	must(t, err)
	return lab.NewController(host, binary, dir)
}

// A shell runs commands on the host of a controller.
type shell struct {
	controller *lab.Controller
	dir        string // the working directory, with the files of the corpus and bin/samara
}

// newShell starts the program controller with a copy of the directory state. The shell's samara is the program client.
func newShell(t *testing.T, name, state, controller, client string, files []txtar.File) shell {
	t.Helper()
	s := shell{controller: newHead(t, name, controller), dir: t.TempDir()}
	must(t, exec.Command("cp", "-a", state, s.controller.Dir).Run())
	must(t, s.controller.Serve(t.Context()))
	must(t, txtar.Write(&txtar.Archive{Files: files}, s.dir))
	must(t, swarmlab.WriteRootfs(filepath.Join(s.dir, "root.tar"), 1024, 1))
	must(t, swarmlab.WriteRootfs(filepath.Join(s.dir, "newer.tar"), 1024, 2))
	must(t, os.Mkdir(filepath.Join(s.dir, "bin"), 0o755))
	must(t, os.Symlink(client, filepath.Join(s.dir, "bin/samara")))
	return s
}

// An outcome is what a script gets from a command. The status is -1 if the command did not run to its end.
type outcome struct {
	status         int
	stdout, stderr []byte
}

func (s shell) run(c command) outcome {
	var stdout, stderr bytes.Buffer
	cmd := s.controller.Host.Command("bash", "-o", "pipefail", "-c", c.shell)
	cmd.Dir, cmd.Stdout, cmd.Stderr = s.dir, &stdout, &stderr
	cmd.Env = []string{
		"PATH=" + filepath.Join(s.dir, "bin") + ":" + os.Getenv("PATH"),
		"HOME=" + s.dir,
		"SAMARA_SOCKET=" + s.controller.Socket,
	}
	if err := cmd.Run(); err != nil {
		stderr.WriteString(err.Error())
	}
	text := bytes.ReplaceAll(stdout.Bytes(), []byte(s.dir), []byte("DIR"))
	text = times.ReplaceAll(text, []byte("TIME"))
	return outcome{status: cmd.ProcessState.ExitCode(), stdout: text, stderr: stderr.Bytes()}
}

// times matches the times of RFC 3339 and ages such as "1.3s ago", which differ between two runs of a command.
var times = regexp.MustCompile(`\d{4}-\d\d-\d\dT[\d:.]+(Z|[+-]\d\d:\d\d)|\d[\d.hms]* ago`)

// compare describes how an outcome differs from that of a release, or returns "". The error means that the output
// cannot be compared as the corpus says.
func (c command) compare(want, got outcome) (string, error) {
	if got.status != want.status {
		return fmt.Sprintf("got exit status %d, want %d; got the stderr %q, the release %q",
			got.status, want.status, got.stderr, want.stderr), nil
	}
	if c.output == "-" {
		return "", nil
	}
	if len(want.stdout) == 0 && len(got.stdout) == 0 {
		return "", fmt.Errorf("there is no output to compare as %s", c.output)
	}
	if c.output == "text" {
		return string(diff.Diff("release", want.stdout, "this version", got.stdout)), nil
	}
	wantData, err := c.decode(want.stdout)
	if err != nil {
		return "", fmt.Errorf("output of the release: %w", err)
	}
	gotData, err := c.decode(got.stdout)
	if err != nil {
		return "", fmt.Errorf("output of this version: %w", err)
	}
	return strings.Join(jsondiff.Differences(wantData, gotData), "\n"), nil
}

// decode returns the data in the JSON or YAML output of the command.
func (c command) decode(text []byte) (data any, err error) {
	if c.output == "json" {
		data, err = jsondiff.Decode(text)
	} else {
		err = yaml.Unmarshal(text, &data)
	}
	return c.mask(data, false), err
}

// messageFields have sentences for people, which a release may reword.
var messageFields = []string{"error", "cause", "warnings", "message", "fix"}

// mask replaces the values in messageFields and in the command's varying fields by their types. varies is set within
// such a field.
func (c command) mask(data any, varies bool) any {
	switch data := data.(type) {
	case map[string]any:
		for key, value := range data {
			data[key] = c.mask(value, varies || slices.Contains(c.varying, key) || slices.Contains(messageFields, key))
		}
	case []any:
		for i, item := range data {
			data[i] = c.mask(item, varies)
		}
	default:
		if varies {
			return fmt.Sprintf("%T", data)
		}
	}
	return data
}
