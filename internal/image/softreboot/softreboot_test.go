package softreboot

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/internal/lib/rootpath"
	"github.com/samara-hpc/samara/test/fakes/modules"
)

// A tree is the content of files by their names. A content that begins with "-> " makes a link.
type tree map[string]string

func (files tree) write(t *testing.T) fs.FS {
	t.Helper()
	dir := t.TempDir()
	for name, content := range files {
		name = filepath.Join(dir, name)
		err := os.MkdirAll(filepath.Dir(name), 0o755)
		if target, isLink := strings.CutPrefix(content, "-> "); isLink {
			err = errors.Join(err, os.Symlink(target, name))
		} else {
			err = errors.Join(err, os.WriteFile(name, []byte(content), 0o644))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return rootpath.FS(dir)
}

func TestOnlySystemdIsTheInitOfASoftReboot(t *testing.T) {
	for name, c := range map[string]struct {
		files tree
		want  error
	}{
		"systemd 254": {tree{Target: "", "sbin": "-> usr/sbin", "usr/sbin/init": "-> /lib/systemd/systemd"}, nil},
		"systemd 252": {tree{"sbin/init": "-> /lib/systemd/systemd"}, ErrOtherInit},
		"busybox":     {tree{"sbin/init": "-> /bin/busybox"}, ErrOtherInit},

		"a script, although systemd is installed": {tree{Target: "", "sbin/init": "#!/bin/sh"}, ErrOtherInit},
	} {
		if got := CheckInit(c.files.write(t), false); !errors.Is(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
	for init, want := range map[string]error{"": nil, "/sbin/init": nil, "/bin/sh": ErrOtherInit} {
		if got := CheckSetting(init); !errors.Is(got, want) {
			t.Errorf("the setting %q: got %v, want %v", init, got, want)
		}
	}
}

func TestALegacySoftRebootStartsAnySystemd(t *testing.T) {
	const link, systemd = "-> /lib/systemd/systemd", "lib/systemd/systemd"
	for name, c := range map[string]struct {
		files tree
		want  error
	}{
		"systemd 252":       {tree{"sbin/init": link, systemd: ""}, nil},
		"systemd 254":       {tree{"sbin/init": link, systemd: "", Target: ""}, nil},
		"a link to nothing": {tree{"sbin/init": link}, ErrOtherInit},
		"busybox":           {tree{"sbin/init": "-> /bin/busybox", "bin/busybox": ""}, ErrOtherInit},
	} {
		if got := CheckInit(c.files.write(t), true); !errors.Is(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestALoadedModuleIsComparedInEveryLayout(t *testing.T) {
	const dir = "usr/lib/modules/6.12/"
	nvidia := func(file, version string) string {
		return string(modules.File(t, file, "name=nvidia", "version="+version))
	}
	for name, layout := range map[string]func(version string) tree{
		"DKMS": func(v string) tree {
			return tree{dir + "modules.dep": "extra/nvidia.ko.xz:\n", dir + "extra/nvidia.ko.xz": nvidia(".xz", v)}
		},
		"a file with another name": func(v string) tree {
			const file = "updates/dkms/nvidia-current.ko.xz"
			return tree{dir + "modules.dep": file + ":\n", dir + file: nvidia(file, v)}
		},
		"the second of two flavors": func(v string) tree {
			return tree{
				dir + "modules.dep":               "updates/nvidia-current.ko:\nupdates/nvidia-tesla.ko:\n",
				dir + "updates/nvidia-current.ko": nvidia("", "535"),
				dir + "updates/nvidia-tesla.ko":   nvidia("", v),
			}
		},
		"an absolute link in weak-updates": func(v string) tree {
			return tree{
				"lib":                                  "-> usr/lib",
				dir + "modules.dep":                    "weak-updates/nvidia.ko:\n",
				dir + "weak-updates/nvidia.ko":         "-> /lib/modules/6.11/extra/nvidia.ko",
				"usr/lib/modules/6.11/extra/nvidia.ko": nvidia("", v),
			}
		},
		"only /lib/modules": func(v string) tree {
			return tree{"lib/modules/6.12/modules.dep": "nvidia.ko:\n", "lib/modules/6.12/nvidia.ko": nvidia("", v)}
		},
		"an absolute name in modules.dep": func(v string) tree {
			return tree{dir + "modules.dep": "/opt/nvidia.ko:\n", "opt/nvidia.ko": nvidia("", v)}
		},
	} {
		running := layout("550").write(t)
		for version, want := range map[string]string{
			"550": "<nil>",
			"570": "the next image has another kernel module nvidia",
		} {
			got := CompareModules(running, layout(version).write(t), "6.12", []string{"nvidia"})
			if fmt.Sprint(got) != want {
				t.Errorf("%s, from 550 to %s: got %v, want %s", name, version, got, want)
			}
		}
	}
}

func TestOnlyLoadedModulesCountAndEachNeedsAFile(t *testing.T) {
	const dir = "lib/modules/6.12/"
	root := func(zfs string) fs.FS {
		return tree{
			dir + "modules.dep":          "kernel/dm-mod.ko:\nextra/zfs.ko: kernel/dm-mod.ko\nweak-updates/gone.ko:\n",
			dir + "kernel/dm-mod.ko":     "dm",
			dir + "extra/zfs.ko":         string(modules.File(t, "", "name=zfs", "version="+zfs)),
			dir + "weak-updates/gone.ko": "-> /nowhere.ko",
		}.write(t)
	}
	for name, c := range map[string]struct {
		next         fs.FS
		loaded, want string
	}{
		"an unused one differs":      {root("2.3"), "dm_mod", "<nil>"},
		"the next image has none":    {tree{}.write(t), "dm_mod", "the next image: it has no file"},
		"neither image has the file": {root("2.2"), "lustre", "no file of the kernel module lustre"},
		"both links lead nowhere":    {root("2.2"), "gone", "kernel module gone: "},
	} {
		got := CompareModules(root("2.2"), c.next, "6.12", []string{c.loaded})
		if !strings.Contains(fmt.Sprint(got), c.want) {
			t.Errorf("%s: got %v, want %s", name, got, c.want)
		}
	}
}
