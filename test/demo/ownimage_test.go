//go:build system && long

package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/test/lab"
)

// TestMain lets this program stand in for the demo's forwarder to the dashboard.
func TestMain(m *testing.M) {
	if len(os.Args) == 3 && os.Args[1] == "forward" {
		main()
		return
	}
	os.Exit(m.Run())
}

func TestDemoBootsAnImageOrSaysWhyNot(t *testing.T) {
	binary := lab.Binary(t)
	debian, err := lab.Rootfs(t.Context(), lab.CacheDir(), t.Logf)
	if err != nil {
		t.Fatal(err)
	}
	small, err := lab.SmallRootfs(t.Context(), debian)
	if err != nil {
		t.Fatal(err)
	}
	const copySmall, unpackDebian = `cp -a "$0"/. .; `, `tar -xf "$1"; `
	variant := func(script string) string {
		dir := t.TempDir()
		c := exec.Command("sh", "-ec", script, small.Dir, debian)
		c.Dir = dir
		if out, err := c.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", script, err, out)
		}
		return dir
	}
	out := filepath.Join(t.TempDir(), "out")
	demo := func(args ...string) string {
		var text strings.Builder
		args = append(args, "--samara", binary, "--out", out, "--network", "samara-demo-test")
		if err := run(t.Context(), args, &text); err != nil {
			return text.String() + "demo: " + err.Error()
		}
		return text.String()
	}
	defer demo("down")

	// Each run replaces the demo that the one before has left.
	for _, c := range []struct {
		source string
		want   []string
	}{
		{variant(copySmall + "rm -r boot"), []string{"there is no kernel", "demo: the image cannot be imported"}},
		{
			variant(copySmall + `rm sbin/init; printf '#!/bin/sh\nexit 7\n' >sbin/init; chmod +x sbin/init`),
			[]string{"demo: the image does not boot", "Attempted to kill init", "support-bundle"},
		},
		{
			variant(unpackDebian + `cd etc/systemd/system
				printf '[Service]\nType=oneshot\nExecStart=/bin/sleep infinity\n' >hangs.service
				ln -s ../hangs.service multi-user.target.wants/`),
			[]string{"demo: the image does not boot: systemd still waits for hangs.service."},
		},
		{small.Dir, []string{"n1 is ready", "$ samara node timeline n1", "Try next"}},
	} {
		text := demo("up", "--image", c.source, "--import-flags", "--compression zstd")
		for _, want := range c.want {
			if !strings.Contains(text, want) {
				t.Errorf("the demo of %s does not say %q:\n%s", c.source, want, text)
			}
		}
	}
}
