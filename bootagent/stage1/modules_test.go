package stage1

import (
	"context"
	"errors"
	"log/slog"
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

const (
	testModules = `virtio /m/virtio.ko
virtio_ring /m/virtio_ring.ko virtio
failover /m/failover.ko
virtio_net /m/virtio_net.ko virtio virtio_ring failover
realtek /m/realtek.ko
r8169 /m/r8169.ko ?realtek
virtio_pci /m/virtio_pci.ko virtio virtio_ring
loop /m/loop.ko
`
	testAliases = `virtio:d00000001v* virtio_net
pci:v00001AF4d*sv*sd*bc*sc*i* virtio_pci
pci:v000010ECd00008168sv*sd*bc*sc*i* r8169
usb:v[0-9]* nothere
fs-overlay overlay
`
)

func testSet(t *testing.T) moduleSet {
	t.Helper()
	s, err := parseModules([]byte(testModules), []byte(testAliases), []byte("loop\n"))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestModuleOrder(t *testing.T) {
	s := testSet(t)
	for name, want := range map[string]string{
		"virtio_net": "virtio virtio_ring failover virtio_net",
		"r8169":      "?realtek r8169",
		"loop":       "loop",
		"builtin":    "",
	} {
		var got []string
		for _, l := range s.loadOrder(name) {
			if l.optional {
				l.name = "?" + l.name
			}
			got = append(got, l.name)
		}
		if text := strings.Join(got, " "); text != want {
			t.Errorf("order(%q) = %q, want %q", name, text, want)
		}
	}
}

func TestModuleMatch(t *testing.T) {
	s := testSet(t)
	for modalias, want := range map[string][]string{
		"virtio:d00000001v00001AF4":                             {"virtio_net"},
		"virtio:d00000002v00001AF4":                             nil,
		"pci:v00001AF4d00001000sv00001AF4sd00000001bc02sc00i00": {"virtio_pci"},
		"pci:v000010ECd00008168sv00001043sd00008677bc02sc00i00": {"r8169"},
		"usb:v1": {"nothere"},
		"":       nil,
		"[":      nil,
	} {
		if got := s.match(modalias); !slices.Equal(got, want) {
			t.Errorf("match(%q) = %q, want %q", modalias, got, want)
		}
	}
}

func TestDevicesOfACPIGetTheirDrivers(t *testing.T) {
	s, err := parseModules(nil, []byte("acpi*:MSFT0101:* tpm_tis\n"), nil)
	if got := s.match("acpi:NTC0702:MSFT0101:"); err != nil || !slices.Equal(got, []string{"tpm_tis"}) {
		t.Errorf("got %q, %v; want tpm_tis", got, err)
	}
}

func TestParseModulesRefuses(t *testing.T) {
	for name, tc := range map[string]struct{ modules, aliases, want string }{
		"a module without a file": {"loop\n", "", "modules line 1"},
		"a relative file":         {"a /a\nloop m/loop.ko\n", "", "modules line 2"},
		"a broken pattern":        {"", "pci:[ x\n", "modules.alias line 1"},
		"an alias of nothing":     {"", "pci:x\n", "modules.alias line 1"},
		"an endless line":         {strings.Repeat("x", maxModuleLine+1), "", "too long"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := parseModules([]byte(tc.modules), []byte(tc.aliases), nil)
			if err == nil || !strings.Contains(err.Error(), tc.want) {
				t.Errorf("got %v, want an error with %q", err, tc.want)
			}
		})
	}
}

func FuzzParseModules(f *testing.F) {
	f.Add([]byte(testModules), []byte(testAliases), "virtio:d00000001v00001AF4")
	f.Add([]byte("a /a ?b\nb /b a\n"), []byte("*:* a\n[^-]:\\* b\n"), "x:y")
	f.Fuzz(func(t *testing.T, modules, aliases []byte, modalias string) {
		s, err := parseModules(modules, aliases, []byte("a\n"))
		if err != nil {
			return
		}
		for _, name := range s.match(modalias) {
			for _, l := range s.loadOrder(name) {
				if !filepath.IsAbs(l.file) {
					t.Errorf("order(%q) loads %q", name, l.file)
				}
			}
		}
	})
}

// Loading the driver of a bus can add devices, and a driver that fails does not stop the others.
func TestNewDevicesGetTheirModules(t *testing.T) {
	sysfs := t.TempDir()
	device := func(name, modalias string) {
		dir := filepath.Join(sysfs, name)
		if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(filepath.Join(dir, "modalias"), []byte(modalias+"\n"), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	device("pci/devices/0", "pci:v00001AF4d00001000sv0sd0bc02sc00i00")
	device("pci/devices/2", "unknown:thing")
	set := testSet(t)
	synctest.Test(t, func(t *testing.T) {
		p := newModuleLoader(set, fleet.MAC{}, slog.New(slog.DiscardHandler))
		var loaded []string
		p.insert = func(file, _ string) error {
			loaded = append(loaded, file)
			switch file {
			case "/m/virtio_pci.ko":
				device("virtio/devices/virtio0", "virtio:d00000001v00001AF4")
			case "/m/realtek.ko":
				return errors.New("no firmware")
			}
			return nil
		}
		if err := p.loadAll(t.Context(), sysfs); err != nil {
			t.Fatal(err)
		}
		if !slices.Contains(loaded, "/m/virtio_net.ko") {
			t.Errorf("loaded %q at once, want virtio_net among them", loaded)
		}
		time.AfterFunc(3*time.Second, func() { device("pci/devices/1", "pci:v000010ECd00008168sv0sd0bc02sc00i00") })
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		p.watch(ctx, sysfs)
		want := []string{"/m/loop.ko", "/m/virtio.ko", "/m/virtio_ring.ko", "/m/virtio_pci.ko", "/m/failover.ko", "/m/virtio_net.ko", "/m/realtek.ko", "/m/r8169.ko"}
		slices.Sort(loaded)
		slices.Sort(want)
		if !slices.Equal(loaded, want) {
			t.Errorf("loaded %q, want %q", loaded, want)
		}
		if got := p.loaded(); got != len(want)-1 {
			t.Errorf("loaded() is %d, want %d", got, len(want)-1)
		}
	})
}

func TestReadModuleSetWithoutModules(t *testing.T) {
	s, err := readModuleSet(filepath.Join(t.TempDir(), "missing"))
	if err != nil || len(s.modules) != 0 {
		t.Errorf("got %v, %v, want an empty set", s, err)
	}
}

func TestTheKernelsOwnDriverReplacesOneThatItRefuses(t *testing.T) {
	const modules = `compat /vendor/compat
fw /vendor/fw compat
core /vendor/core compat fw
tls /own/tls
core.own /own/core tls compat fw
fw.own /own/fw
`
	const own = "/own/fw /own/tls /own/core(a)"
	for what, c := range map[string]struct {
		refusal    error
		want, note string
	}{
		"an enrolled key": {want: "/vendor/compat /vendor/fw /vendor/core(a)"},
		"an unknown key":  {unix.EKEYREJECTED, own, "core: the vendor's key is not enrolled"},
		"lockdown":        {unix.EPERM, own, "core: the vendor's key is not enrolled"},
		"another fault":   {unix.ENOEXEC, own, "loaded the kernel's own core: the vendor's does not load"},
		"another card":    {refusal: errLeftOut},
	} {
		set, err := parseModules([]byte(modules), []byte("pci:card core\n"), nil)
		if err != nil {
			t.Fatal(err)
		}
		set.rules.addCommandLine("core.a")
		var loaded []string
		l := newModuleLoader(set, fleet.MAC{}, slog.New(slog.DiscardHandler))
		l.insert = func(file, options string) error {
			if strings.HasPrefix(file, "/vendor/") && c.refusal != nil {
				return c.refusal
			}
			loaded = append(loaded, strings.TrimSuffix(file+"("+options+")", "()"))
			return nil
		}
		l.loadFor("pci:card")
		got, notes := strings.Join(loaded, " "), strings.Join(l.notes, "; ")
		if got != c.want || !strings.Contains(notes, c.note) || (notes == "") != (c.note == "") {
			t.Errorf("%s: got %q with the notes %q, want %q with %q", what, got, notes, c.want, c.note)
		}
	}
}
