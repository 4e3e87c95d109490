//go:build system

package install

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

const checkout = "../../.."

// try runs a program in dir and returns what it printed. The program does not inherit the settings of a calling make.
func try(dir, program string, args ...string) (string, error) {
	cmd := exec.Command(program, args...)
	cmd.Dir = dir
	cmd.Env = slices.DeleteFunc(cmd.Environ(), func(setting string) bool {
		name, _, _ := strings.Cut(setting, "=")
		return slices.Contains([]string{"MAKEFLAGS", "MAKELEVEL", "PREFIX", "DESTDIR", "VERSION"}, name)
	})
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func run(t *testing.T, dir, program string, args ...string) string {
	t.Helper()
	out, err := try(dir, program, args...)
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", program, strings.Join(args, " "), err, out)
	}
	return out
}

func read(t *testing.T, path ...string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(path...))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

// unpackSources returns a copy of the checkout as a source archive has it, without .git and with nothing built.
// Its path has a space.
func unpackSources(t *testing.T) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "samara sources")
	run(t, checkout, "bash", "-euo", "pipefail", "-c", `mkdir "$0"
		git -c safe.directory="$PWD" ls-files -z --cached --others --exclude-standard |
			tar --create --null --ignore-failed-read --files-from=- | tar --extract --directory="$0"`, dir)
	return dir
}

// withoutGo returns a setting of PATH with the system's programs except Go, as root has it under sudo.
func withoutGo(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	run(t, dir, "sh", "-ec", "ln -s /usr/bin/* .; rm -f go")
	return "PATH=" + dir
}

// TestSources builds once, with plain Go. TestInstalledSamaraBootsANode has the whole of make install.
func TestSources(t *testing.T) {
	t.Parallel()
	sources, path := unpackSources(t), withoutGo(t)
	t.Run("make install without Go says what to do", func(t *testing.T) {
		out, err := try(sources, "env", path, "make", "install", "DESTDIR="+t.TempDir())
		if err == nil || !strings.Contains(out, "Go is not in PATH") {
			t.Errorf("got %v, %q; want an error that asks for Go", err, out)
		}
	})

	run(t, sources, "env", "GOBIN="+filepath.Join(sources, "bin"), "go", "install", "-ldflags=-s -w", "./cmd/samara")
	t.Run("go install gives a client whose serve names make install", func(t *testing.T) {
		run(t, sources, "bin/samara", "init", "--dir", filepath.Join(t.TempDir(), "head"), "--id", "head", "--name", "hall",
			"--address", "10.1.0.1", "--subnet", "10.1.0.0/24")
		out, err := try(sources, "bin/samara", "serve", "--dir", t.TempDir())
		if err == nil || !strings.Contains(out, "make install") {
			t.Errorf("serve: got %v, %q; want an error that names make install", err, out)
		}
	})

	// make takes that binary for up to date.
	runMake := func(t *testing.T, args ...string) string {
		t.Helper()
		return run(t, sources, "env", append([]string{path, "make", "--assume-old=bin/samara"}, args...)...)
	}
	t.Run("DESTDIR gets the files of the packages", func(t *testing.T) {
		stage := filepath.Join(t.TempDir(), "a stage")
		out := runMake(t, "install", "PREFIX=/usr", "DESTDIR="+stage)
		for _, step := range []string{"squashfs-tools", "ipxe", "systemd-sysusers", "daemon-reload", "samara init"} {
			if !strings.Contains(out, step) {
				t.Errorf("make install does not mention %s:\n%s", step, out)
			}
		}
		checkFilesOfPackages(t, stage)

		settings := filepath.Join(stage, "etc/samara/serve.env")
		write(t, settings, "mine")
		runMake(t, "install", "PREFIX=/usr", "DESTDIR="+stage)
		runMake(t, "uninstall", "PREFIX=/usr", "DESTDIR="+stage)
		if left := run(t, stage, "find", ".", "-type", "f"); left != "./etc/samara/serve.env\n" {
			t.Errorf("make uninstall leaves:\n%swant only the settings", left)
		}
		if got := read(t, settings); got != "mine" {
			t.Errorf("the settings are %q after installing again and uninstalling, want them unchanged", got)
		}
	})
	t.Run("the default prefix is /usr/local", func(t *testing.T) {
		stage := t.TempDir()
		runMake(t, "install", "DESTDIR="+stage)
		unit := read(t, stage, "usr/local/lib/systemd/system/samara.service")
		if !strings.Contains(unit, "\nExecStart=/usr/local/bin/samara serve") {
			t.Errorf("the unit does not start /usr/local/bin/samara:\n%s", unit)
		}
	})
	t.Run("systemd finds the program below an unusual prefix", func(t *testing.T) {
		prefix := filepath.Join(t.TempDir(), "R&D 100%")
		runMake(t, "install", "PREFIX="+prefix)
		run(t, prefix, "systemd-analyze", "verify", "--man=no", "lib/systemd/system/samara.service")
	})
	t.Run("a relative prefix is refused", func(t *testing.T) {
		out, err := try(sources, "make", "--assume-old=bin/samara", "install", "PREFIX=here")
		if err == nil || !strings.Contains(out, "not an absolute path") {
			t.Errorf("got %v, %q; want an error that asks for an absolute path", err, out)
		}
	})
}

// checkFilesOfPackages requires below root every file that the rpm has, with the same contents.
func checkFilesOfPackages(t *testing.T, root string) {
	t.Helper()
	var spec struct {
		Contents []struct{ Src, Dst, Packager string }
	}
	err := yaml.Unmarshal([]byte(read(t, checkout, "packaging/nfpm.yaml")), &spec)
	if err != nil || len(spec.Contents) == 0 {
		t.Fatalf("packaging/nfpm.yaml: %d files, %v", len(spec.Contents), err)
	}
	for _, file := range spec.Contents {
		if file.Packager == "deb" {
			continue
		}
		if _, err := os.Stat(filepath.Join(root, file.Dst)); err != nil {
			t.Errorf("make install lacks a file of the packages: %v", err)
		} else if strings.HasPrefix(file.Src, "packaging/") && read(t, root, file.Dst) != read(t, checkout, file.Src) {
			t.Errorf("%s differs from %s", file.Dst, file.Src)
		}
	}
}
