package stage1

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
)

// The machine boots by the card of boot, which needs core, and has another card. core refuses the option bad, and makes
// no interface with the option ib.
func TestRulesGiveWayToTheBootInterface(t *testing.T) {
	const all = "boot core loop other rng"
	for name, c := range map[string]struct{ file, cmdline, want, note string }{
		"no rules":             {want: all},
		"another card":         {cmdline: "rd.driver.blacklist=x,other", want: "boot core loop rng"},
		"dracut's old name":    {cmdline: "rdblacklist=other", want: "boot core loop rng"},
		"by the kernel's list": {cmdline: "module_blacklist=other", want: "boot core loop rng"},
		"what the agent uses":  {cmdline: "modprobe.blacklist=loop,rng", want: "boot core loop other"},
		"harmless options":     {file: "options core a\n", cmdline: "core.b", want: "boot core(a b) loop other rng"},
		"the boot card": {
			cmdline: "modprobe.blacklist=rng,boot,other", want: "boot core loop",
			note: "loaded boot although the kernel argument modprobe.blacklist forbids it",
		},
		"its dependency": {file: "block core /etc/a.conf\n", want: all, note: "loaded boot although /etc/a.conf forbids it"},
		"an alias":       {file: "alias pci:boot off\n", want: all, note: "although an alias in modprobe.d forbids it"},
		"a bad option":   {cmdline: "core.bad", want: all, note: "loaded core without its options bad, which it refuses"},
		"no interface": {
			cmdline: "core.ib loop.a", want: "boot core loop(a) other rng",
			note: "loaded core without options: with them the boot interface did not appear",
		},
	} {
		t.Run(name, func(t *testing.T) {
			set, err := parseModules([]byte("loop /loop\nrng /rng\ncore /core\nboot /boot core\nother /other\n"),
				[]byte("pci:boot boot\npci:other other\npci:rng rng\n"), []byte("loop\n?rng\n"))
			if err != nil {
				t.Fatal(err)
			}
			set.rules.addFile([]byte(c.file))
			set.rules.addCommandLine(c.cmdline)
			loaded := map[string]string{} // with their options
			l := newModuleLoader(set, fleet.MAC{}, slog.New(slog.DiscardHandler))
			l.insert = func(file, options string) error {
				if options == "bad" {
					return unix.EINVAL
				}
				loaded[file[1:]] = strings.TrimSuffix(file[1:]+"("+options+")", "()")
				return nil
			}
			l.remove = func(name string) error {
				if name == "core" && loaded["boot"] != "" {
					return unix.EBUSY
				}
				delete(loaded, name)
				return nil
			}
			l.hasBootInterface = func() bool { return loaded["boot"] != "" && loaded["core"] != "core(ib)" }
			noDevices := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				if err := l.loadAll(t.Context(), noDevices); err != nil {
					t.Fatal(err)
				}
				l.loadFor("pci:rng")
				l.loadFor("pci:boot")
				l.loadFor("pci:other")
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				l.watch(ctx, noDevices)
			})
			if got := strings.Join(slices.Sorted(maps.Values(loaded)), " "); got != c.want {
				t.Errorf("loaded %s, want %s", got, c.want)
			}
			if got := strings.Join(l.notes, "; "); !strings.Contains(got, c.note) || (got == "") != (c.note == "") {
				t.Errorf("got notes %q, want %q", got, c.note)
			}
		})
	}
}

func TestHasInterface(t *testing.T) {
	dir, mac := t.TempDir(), fleet.MAC{2, 0, 0, 0, 0, 1}
	for _, c := range []struct {
		name, address      string
		wantAny, wantByMAC bool
	}{
		{"lo", "00:00:00:00:00:00", false, false},
		{"eth0", "02:00:00:00:00:02", true, false},
		{"eth1", "02:00:00:00:00:01", true, true},
	} {
		file := filepath.Join(dir, c.name, "address")
		err := errors.Join(os.Mkdir(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(c.address+"\n"), 0o644))
		if err != nil {
			t.Fatal(err)
		}
		if some, byMAC := hasInterface(dir, fleet.MAC{}), hasInterface(dir, mac); some != c.wantAny || byMAC != c.wantByMAC {
			t.Errorf("with %s: got %t and %t, want %+v", c.name, some, byMAC, c)
		}
	}
}
