package main

import (
	"bytes"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/samara-hpc/samara/initramfs"
)

func TestAgents(t *testing.T) {
	var packed bytes.Buffer
	if err := (initramfs.Programs{Init: []byte("\x7fELF"), Agent: []byte("\x7fELF")}).Pack(&packed); err != nil {
		t.Fatal(err)
	}
	files := fstest.MapFS{
		"agent/amd64.packed":   {Data: packed.Bytes()},
		"agent/riscv64.packed": {Data: packed.Bytes()[:packed.Len()-1]},
	}
	if b, err := readAgent(files, "amd64"); err != nil || string(b.Init) != "\x7fELF" || string(b.Agent) != "\x7fELF" {
		t.Errorf("agent for amd64: %q, %v", b, err)
	}
	for _, arch := range []string{"arm64", "riscv64"} {
		if _, err := readAgent(files, arch); err == nil || !strings.Contains(err.Error(), "make build") {
			t.Errorf("agent for %s, absent or torn: %v, want an error that names make build", arch, err)
		}
	}
}

func TestServeWithoutAgentsNamesMakeInstall(t *testing.T) {
	e := hostEnvironment()
	e.hasAgents = hasAgents(fstest.MapFS{"agent/README.md": {}})
	var stdout, stderr strings.Builder
	status := run(t.Context(), e, []string{"serve", "--dir", t.TempDir()}, nil, &stdout, &stderr)
	if status != exitInvalid || !strings.Contains(stderr.String(), "make install") {
		t.Errorf("serve: status %d, %q; want %d and the advice to run make install", status, &stderr, exitInvalid)
	}
}
