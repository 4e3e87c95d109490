package bootagent

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/bootagent/step"
	"github.com/samara-hpc/samara/fleet"
)

func TestAnotherInitIsUpOnlyOnceItSleeps(t *testing.T) {
	start := func(script string) int {
		c := exec.CommandContext(t.Context(), "sh", "-c", script)
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Wait() }) // It is killed when the test ends.
		return c.Process.Pid
	}
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	if err := waitUntilAsleep(ctx, start("while :; do :; done")); err == nil {
		t.Error("an init that has never waited counts as up")
	}
	ctx, cancel = context.WithTimeout(t.Context(), noSystemdAfter/2)
	defer cancel()
	if err := waitUntilAsleep(ctx, start("exec sleep 600")); err != nil {
		t.Errorf("an init that sleeps: %v", err)
	}
}

func TestConfiguredInitHasNoFallback(t *testing.T) {
	root := tree(t, map[string]string{
		"sbin": "->usr/sbin", "usr/sbin/init": "->/lib/real", "lib/real": "", "opt/first": "", "opt/data": "", "opt/dir/": "",
		"opt/gone": "->/lib/gone", "opt/loop": "->loop", "opt/out": "->/../../lib/real",
	})
	for _, program := range []string{"lib/real", "opt/first"} {
		if err := os.Chmod(filepath.Join(root, program), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for name, c := range map[string]struct{ line, node, want, err string }{
		"nobody names one":              {"", "", "/sbin/init", ""},
		"the node does":                 {"", "/opt/first", "/opt/first", ""},
		"the command line does":         {"/opt/first", "", "/opt/first", ""},
		"both do":                       {"/sbin/init", "/opt/first", "/sbin/init", ""},
		"through links":                 {"", "/opt/out", "/opt/out", ""},
		"there is no such file":         {"", "/opt/second", "", "image: no init: none of /opt/second is a program; it is version 3 of debian: to run its /sbin/init: samara node unset n7 --init"},
		"there is none, by the line":    {"/opt/second", "/opt/first", "", "correct init= in the node's kernel arguments"},
		"it is a directory":             {"", "/opt/dir", "", "none of /opt/dir is a program"},
		"it cannot be executed":         {"", "/opt/data", "", "none of /opt/data is a program"},
		"it is a link to nowhere":       {"", "/opt/gone", "", "none of /opt/gone is a program"},
		"it is a link to itself":        {"", "/opt/loop", "", "none of /opt/loop is a program"},
		"a path that is not in its way": {"", "/opt/first/x", "", "none of /opt/first/x is a program"},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := chooseInit(root, c.line, fleet.Manifest{Node: "n7", Image: "debian", Version: 3, Init: c.node})
			if got != c.want || (err == nil) != (c.err == "") || err != nil && !strings.Contains(err.Error(), c.err) {
				t.Errorf("got %q, %v; want %q, %q", got, err, c.want, c.err)
			}
			if never := (step.PermanentError{}); (c.err != "") != errors.As(err, &never) {
				t.Errorf("%v: want a permanent error, so that the machine reboots with the configuration of then", err)
			}
		})
	}
	_, err := chooseInit(tree(t, map[string]string{"etc/": ""}), "", fleet.Manifest{Image: "debian", Version: 3})
	if err == nil || !strings.Contains(err.Error(), "none of /sbin/init, /etc/init, /bin/init, /bin/sh is a program; it is version 3 of debian: boot a version of the image that has one") {
		t.Errorf("an image without any: %v", err)
	}
}

func TestASlowBootNamesOnlyTheJobsThatRun(t *testing.T) {
	tooMany := strings.Repeat("7 a.mount start running\n", maxNamedUnits+1)
	for list, want := range map[string]string{
		"":                 "",
		"No jobs running.": "",
		"  1 multi-user.target start waiting\n" +
			" 97 slurmd.service    start running\n" +
			"112 home.mount        start running\n": "home.mount slurmd.service",
		tooMany: strings.Repeat("a.mount ", maxNamedUnits) + "and more",
	} {
		if got := nameUnits(parseRunningJobs(list)); got != want {
			t.Errorf("the jobs %q: got %q, want %q", list, got, want)
		}
	}
}
