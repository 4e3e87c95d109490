package ipxe

import (
	"errors"
	"flag"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/bootline"
)

var update = flag.Bool("update", false, "write the golden scripts anew")

var testMAC = fleet.MAC{0x52, 0x54, 0, 0, 0, 1}

func controllers(n int) []fleet.Controller {
	var all []fleet.Controller
	for i := range n {
		all = append(all, fleet.Controller{ID: "c", Address: netip.AddrFrom4([4]byte{10, 1, 0, byte(i + 1)}), Ports: fleet.DefaultPorts})
	}
	return all
}

func testBoot(n int) Boot {
	return Boot{
		Plan: fleet.BootPlan{
			Node:      fleet.Node{Name: "n1", Settings: fleet.Settings{KernelArgs: []string{"console=ttyS0,115200", "quiet", "--", "foo=a|b;c#d"}}},
			Interface: fleet.Interface{Name: "default", MAC: testMAC, IP: netip.MustParseAddr("10.1.0.11")},
			Image:     "debian",
			Version: fleet.ImageVersion{
				Number: 3, Arch: "amd64", KernelRelease: "6.1.0-21-amd64",
				Kernel: fleet.Blob{Digest: fleet.Digest{0xaa}, Size: 1}, Initramfs: fleet.Blob{Digest: fleet.Digest{0xbb}, Size: 1},
			},
		},
		FileServers: controllers(n), AgentControllers: controllers(n), Pin: strings.Repeat("0123456789abcdef", 4), Now: time.Unix(1_700_000_000, 0),
	}
}

const wantArgs = "initrd=initrd.img samara.ctl=10.1.0.1:7600,10.1.0.2:7600 " +
	"samara.ca=0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef samara.image=debian:3 samara.http=10.1.0.1:7601 samara.time=1700000000 " +
	"BOOTIF=01-52-54-00-00-00-01 console=ttyS0,115200 quiet -- foo=a|b;c#d"

func mustScript(t testing.TB, b Boot) []byte {
	t.Helper()
	s, err := b.Script()
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestGoldenScripts(t *testing.T) {
	arm := testBoot(1)
	arm.Plan.Version.Arch = "arm64"
	for name, got := range map[string][]byte{
		"boot":       mustScript(t, testBoot(1)),
		"boot-three": mustScript(t, testBoot(3)),
		"boot-arm64": mustScript(t, arm),
		"unknown":    Unknown(testMAC, "demo", controllers(2)),
		"discovered": Discovered(testMAC, "demo", controllers(2)),
		"refusal":    Refusal(testMAC, `node n1: image not found: it has none; samara node set n1 --image NAME`, controllers(1)),
		"autoexec":   Autoexec(controllers(2)),
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join("testdata", name+".ipxe")
			if *update {
				if err := os.WriteFile(path, got, 0o644); err != nil {
					t.Fatal(err)
				}
			}
			want, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(string(want), string(got)); diff != "" {
				t.Errorf("differs from %s (-want +got), go test -update writes it anew:\n%s", path, diff)
			}
		})
	}
}

func TestScriptRunsToItsOutcome(t *testing.T) {
	never := func(string) bool { return false }
	always := func(string) bool { return true }
	first := func(url string) bool { return strings.Contains(url, "//10.1.0.1:") }
	blobs := func(url string) bool { return strings.Contains(url, "/blob/") }
	arm := testBoot(2)
	arm.Plan.Version.Arch = "arm64"
	const script1, script2 = "chain http://10.1.0.1:7601/boot/52-54-00-00-00-01", "chain http://10.1.0.2:7601/boot/52-54-00-00-00-01"
	cases := map[string]struct {
		script []byte
		arch   string
		fails  func(string) bool
		want   string
		says   string
	}{
		"all is well":                     {mustScript(t, testBoot(2)), "x86_64", never, "boot", "image debian:3"},
		"BIOS":                            {mustScript(t, testBoot(2)), "i386", never, "boot", ""},
		"first controller is dead":        {mustScript(t, testBoot(2)), "x86_64", first, "boot", ""},
		"no kernel anywhere":              {mustScript(t, testBoot(2)), "x86_64", blobs, script1, "could not be started"},
		"the kernel does not start":       {mustScript(t, testBoot(2)), "x86_64", func(s string) bool { return s == "boot" }, script1, "could not be started"},
		"every controller is dead":        {mustScript(t, testBoot(2)), "x86_64", always, "reboot", "trying again"},
		"image for another processor":     {mustScript(t, testBoot(2)), "arm64", first, script2 + "?arch=arm64", ""},
		"nobody has the script for arm64": {mustScript(t, testBoot(2)), "arm64", always, "reboot", "this iPXE is for arm64"},
		"arm64":                           {mustScript(t, arm), "arm64", never, "boot", ""},
		"arm64 image, another processor":  {mustScript(t, arm), "x86_64", never, script1 + "?arch=amd64", ""},
		"nobody has the script for amd64": {mustScript(t, arm), "x86_64", always, "reboot", "this iPXE is for x86_64"},
		"unknown machine":                 {Unknown(testMAC, "demo", controllers(2)), "x86_64", first, script2, "52:54:00:00:00:01 is the MAC address of no node of cluster demo"},
		"unknown machine, nobody answers": {Unknown(testMAC, "demo", controllers(2)), "x86_64", always, "reboot", ""},
		"refusal":                         {Refusal(testMAC, "it has no image", controllers(2)), "x86_64", never, script1, "it has no image"},
		"forwarded":                       {Forward(testMAC, controllers(1), mustScript(t, testBoot(2))), "x86_64", never, script1, ""},
		"forwarded to a dead controller":  {Forward(testMAC, controllers(1), mustScript(t, testBoot(2))), "x86_64", first, "boot", "image debian:3"},
		"autoexec":                        {Autoexec(controllers(2)), "x86_64", first, script2, ""},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			m := newMachine(t, c.arch, c.fails)
			m.run(c.script)
			if m.outcome != c.want {
				t.Errorf("got outcome %q, want %q; it fetched %q", m.outcome, c.want, m.fetched)
			}
			if !strings.Contains(strings.Join(m.printed, "\n"), c.says) {
				t.Errorf("got %q on the console, want %q among it", m.printed, c.says)
			}
		})
	}
}

func TestEveryControllerIsTriedForEachFile(t *testing.T) {
	tried := map[string]int{} // "boot" among them
	m := newMachine(t, "x86_64", func(url string) bool {
		tried[url]++
		return strings.Contains(url, "/blob/aa") && !strings.Contains(url, "//10.1.0.3:") || strings.Contains(url, "//10.1.0.1:")
	})
	m.run(mustScript(t, testBoot(3)))
	if m.outcome != "boot" || len(tried) != 6 {
		t.Errorf("got outcome %q after %v", m.outcome, tried)
	}
}

func TestCommandLineNamesAsManyControllersAsFit(t *testing.T) {
	b := testBoot(1)
	b.AgentControllers = controllers(8)
	for args, want := range map[int]int{0: 8, 18: 3, 19: 0} {
		b.Plan.Node.KernelArgs = slices.Repeat([]string{strings.Repeat("x", 99)}, args)
		line, err := bootline.Boot(b).CommandLine()
		_, rest, _ := strings.Cut(line, "samara.ctl=")
		list, _, _ := strings.Cut(rest, " ")
		if got := strings.Count(list, ":"); got != want || (err == nil) != (want > 0) || len(line) > bootline.MaxLength {
			t.Errorf("%d long arguments: %d controllers in %d characters, %v; want %d", args, got, len(line), err, want)
		}
	}
}

func TestKernelReceivesItsCommandLine(t *testing.T) {
	m := newMachine(t, "x86_64", func(string) bool { return false })
	m.run(mustScript(t, testBoot(2)))
	if got := m.images["vmlinuz"]; got != wantArgs {
		t.Errorf("got  %q\nwant %q", got, wantArgs)
	}
	if _, ok := m.images["initrd.img"]; !ok {
		t.Errorf("got images %v, want initrd.img among them", m.images)
	}
}

func TestWhatCannotBeSaidIsRefused(t *testing.T) {
	for name, change := range map[string]func(*Boot){
		"no controller":              func(b *Boot) { b.FileServers = nil },
		"short pin":                  func(b *Boot) { b.Pin = "abc" },
		"pin that is no number":      func(b *Boot) { b.Pin = strings.Repeat("g", 64) },
		"argument that is a comment": func(b *Boot) { b.Plan.Node.KernelArgs = []string{"#x"} },
		"argument that is ||":        func(b *Boot) { b.Plan.Node.KernelArgs = []string{"||"} },
		"argument that is &&":        func(b *Boot) { b.Plan.Node.KernelArgs = []string{"&&"} },
		"argument that is ;":         func(b *Boot) { b.Plan.Node.KernelArgs = []string{";"} },
		"argument with a line break": func(b *Boot) { b.Plan.Node.KernelArgs = []string{"a\nboot"} },
		"argument with a setting":    func(b *Boot) { b.Plan.Node.KernelArgs = []string{"a=${net0/mac}"} },
		"empty argument":             func(b *Boot) { b.Plan.Node.KernelArgs = []string{""} },
		"too many arguments":         func(b *Boot) { b.Plan.Node.KernelArgs = slices.Repeat([]string{strings.Repeat("x", 99)}, 20) },
	} {
		t.Run(name, func(t *testing.T) {
			b := testBoot(1)
			change(&b)
			script, err := b.Script()
			if !errors.Is(err, fleet.ErrInvalid) || script != nil {
				t.Errorf("got %q, %v; want ErrInvalid", script, err)
			}
		})
	}
}

func TestLargestCommandLineFits(t *testing.T) {
	b := testBoot(20)
	b.Plan.Image = strings.Repeat("i", 63)
	b.Plan.Node.KernelArgs = slices.Repeat([]string{strings.Repeat("x", 99)}, 13) // what fleet allows
	mustScript(t, b)
}

func TestMachinesDoNotRetryTogether(t *testing.T) {
	waits := map[string]bool{}
	for i := range 100 {
		s := string(Refusal(fleet.MAC{0x52, 0x54, 0, 0, 0, byte(i)}, "x", controllers(1)))
		_, after, _ := strings.Cut(s, "\nsleep ")
		wait, _, _ := strings.Cut(after, " ")
		waits[wait] = true
	}
	if len(waits) < 10 {
		t.Errorf("100 machines share %d waits, want at least 10", len(waits))
	}
}

// FuzzRefusal holds for any reason: it stays one line of the console, and the machine goes on to ask again.
func FuzzRefusal(f *testing.F) {
	for _, s := range []string{"", "plain", "a || boot", "${uuid}", "#", "x\n:again\nreboot", "--help", ";", "a ; reboot", "é\x00\x7f", "\\", "- -"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, reason string) {
		m := newMachine(t, "x86_64", func(string) bool { return false })
		script := Refusal(testMAC, reason, controllers(1))
		m.run(script)
		if m.outcome != "chain http://10.1.0.1:7601/boot/52-54-00-00-00-01" || len(m.printed) != 3 {
			t.Errorf("reason %q: outcome %q, console %q, script:\n%s", reason, m.outcome, m.printed, script)
		}
	})
}

var specialArguments = []string{
	"memmap=4G$12G", `dyndbg="file x.c +p"`, `dyndbg="file x.c +p ; file y.c  +p # why"`, `a=" || b && \"`,
	"ds=nocloud;s=http://10.1.0.1/?a&b",
}

func TestKernelReceivesSpecialCharacters(t *testing.T) {
	b := testBoot(1)
	b.Plan.Node.KernelArgs = specialArguments
	m := newMachine(t, "x86_64", func(string) bool { return false })
	m.run(mustScript(t, b))
	line, err := bootline.Boot(b).CommandLine() // which kexec gets
	got := m.images["vmlinuz"]
	if err != nil || got != line || !strings.HasSuffix(got, strings.Join(specialArguments, " ")) {
		t.Errorf("by iPXE: %s\nby kexec: %s, %v", got, line, err)
	}
}

// FuzzKernelArgument holds for any argument: it is refused, or the kernel receives it unchanged.
func FuzzKernelArgument(f *testing.F) {
	for _, s := range []string{"quiet", "#", "||", "a||b", "${x}", "a b", "\n", "--help", "-", "=", "\x80"} {
		f.Add(s)
	}
	for _, s := range specialArguments {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, arg string) {
		b := testBoot(1)
		b.Plan.Node.KernelArgs = []string{arg, "last"}
		script, err := b.Script()
		if err != nil {
			return
		}
		m := newMachine(t, "x86_64", func(string) bool { return false })
		m.run(script)
		if got := m.images["vmlinuz"]; m.outcome != "boot" || !strings.HasSuffix(got, " BOOTIF=01-52-54-00-00-00-01 "+arg+" last") {
			t.Errorf("argument %q: outcome %q, command line %q", arg, m.outcome, got)
		}
	})
}

func TestMachineWhoseAgentDidNotStartGetsWholeInitramfs(t *testing.T) {
	for want, change := range map[string]func(*Boot){
		"?card=${netX/busid:hexhyp}": func(*Boot) {},
		"":                           func(b *Boot) { b.WholeInitramfs = true },
		" ":                          func(b *Boot) { b.Plan.Node.KernelArgs = append(b.Plan.Node.KernelArgs, "samara.rescue") },

		"?card=${netX/busid:hexhyp}&disks=yes": func(b *Boot) { b.DiskDrivers = true },
	} {
		b := testBoot(1)
		change(&b)
		script, err := b.Script()
		if err != nil {
			t.Fatal(err)
		}
		if line := b.Plan.Version.Initramfs.Digest.String() + strings.TrimSpace(want) + " ||"; !strings.Contains(string(script), line) {
			t.Errorf("no %q in\n%s", line, script)
		}
	}
}

func TestTheAgentIsLeftOutOnlyIfTheKernelLearnsWhoHasIt(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*Boot)
		want   bool
	}{
		"a node has it":          {func(*Boot) {}, true},
		"none does":              {func(b *Boot) { b.Peers = nil }, false},
		"the boot before failed": {func(b *Boot) { b.WholeInitramfs = true }, false},
		"the command line is full": {func(b *Boot) {
			line, _ := bootline.Boot(*b).CommandLine()
			b.Plan.Node.KernelArgs = append(b.Plan.Node.KernelArgs, strings.Repeat("x", bootline.MaxLength-len(line)-1))
		}, false},
	} {
		b := testBoot(1)
		b.Peers = []netip.AddrPort{netip.MustParseAddrPort("10.1.0.7:7602")}
		c.change(&b)
		script, err := b.Script()
		for _, text := range []string{"&agent=no ", " samara.peers=10.1.0.7:7602 samara.fallback="} {
			if err != nil || strings.Contains(string(script), text) != c.want {
				t.Errorf("%s: %v; want %q: %t, in\n%s", name, err, text, c.want, script)
			}
		}
	}
}

func TestAutoexecOutlastsSpanningTree(t *testing.T) {
	for name, c := range map[string]struct {
		lease           string // of the firmware
		blocked, within int
	}{
		"a fast link":                  {"10.1.0.11", 0, 0},
		"a fast link, without a lease": {"", 0, 0},
		"a slow link":                  {"10.1.0.11", 50, 53},
		"a slow link, without a lease": {"", 50, 70},
	} {
		m := newMachine(t, "x86_64", func(string) bool { return false })
		m.closed, m.blocked = true, c.blocked
		m.settings["ip"], m.settings["net1/ip"], m.settings["net1/mac"] = c.lease, c.lease, testMAC.String()
		if m.run(Autoexec(controllers(2))); !strings.HasPrefix(m.outcome, "chain ") || m.now > c.within {
			t.Errorf("%s: got %q after %d s, want the machine's script within %d s", name, m.outcome, m.now, c.within)
		}
	}
}
