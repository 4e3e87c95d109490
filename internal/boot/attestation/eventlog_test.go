package attestation

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/grub"
	"github.com/samara-hpc/samara/internal/boot/tpm"
	"github.com/samara-hpc/samara/test/fakes/signed"
	"github.com/samara-hpc/samara/test/fakes/swtpm"
)

var noon = time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC)

func apply(t testing.TB, s fleet.State, c fleet.Command) fleet.State {
	t.Helper()
	s, err := s.Apply(fleet.Entry{Command: c, At: noon}, s.Revision()+1)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// newMachine returns the machine of a node that requires attestation.
func newMachine(t testing.TB) machine {
	key := make(fleet.Secret, 32)
	head := fleet.Controller{ID: "head", Address: netip.MustParseAddr("10.1.0.1"), Ports: fleet.DefaultPorts}
	s := apply(t, fleet.State{}, fleet.InitCluster{Cluster: fleet.Cluster{
		Name: "test", ID: "42", CA: key, CAKey: key, MeshKey: key, IDKey: key, Controllers: []fleet.Controller{head},
	}})
	n := fleet.Node{Name: "n1", Settings: fleet.Settings{
		SecureBoot: new(true), Attestation: fleet.AttestationRequire,
		Interfaces: []fleet.Interface{{Name: "default", MAC: fleet.MAC{2, 0, 0, 0, 0, 1}}},
	}}
	return machine{apply(t, s, fleet.Put(n, fleet.Node{Name: "n2"})), noon, n, fleet.ImageRef{Name: "rocky", Version: 1}}
}

// boot returns the events of a sound boot of the machine.
func (m machine) boot(t testing.TB) []swtpm.Event {
	ticket := Ticket{
		MAC: m.node.Interfaces[0].MAC, At: m.now, Image: m.image,
		Boot:   grub.Boot{Devices: []string{"(a)", "(b)"}, Kernel: "/k", Initramfs: "/i", Args: []string{"quiet", "a=b c"}},
		Kernel: fleet.Digest{1}, Initramfs: []fleet.Digest{{2}},
		Programs: Programs{
			Shim: fleet.Digest{3}, GRUB: fleet.Digest{4}, MokManager: fleet.Digest{5}, Kernel: fleet.Digest{6},
		},
	}
	sealed, err := ticket.Seal(m.state)
	if err != nil {
		t.Fatal(err)
	}
	return signed.Boot(t, ticket.Boot.Script(sealed))
}

// evidenceOf returns the log of events, and the registers that they lead to.
func evidenceOf(events []swtpm.Event) tpm.Evidence {
	e := tpm.Evidence{EventLog: swtpm.Log(events)}
	for _, v := range events {
		e.PCRs[v.PCR] = sha256.Sum256(append(e.PCRs[v.PCR][:], v.Digest[:]...))
	}
	return e
}

func wantError(t *testing.T, what string, err error, want string) {
	t.Helper()
	if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("%s: got %v, want %q", what, err, want)
	}
}

// realLogs returns the files in testdata by name. They are from QEMU with EDK II, swtpm, the GRUB that each names and
// Debian's kernel, as lab.SignedRoot prints them. Each line is an event of PCR 4, 7, 8 or 9: register, SHA-256, and
// data if it is text.
func realLogs(t testing.TB) map[string]string {
	logs := map[string]string{}
	files, _ := filepath.Glob("testdata/*.log")
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		logs[file] = string(text)
	}
	if len(logs) == 0 {
		t.Fatal("no logs in testdata")
	}
	return logs
}

// parseEvents reads such lines. A command without a valid digest gets that of its text.
func parseEvents(text string) (events []swtpm.Event) {
	for line := range strings.Lines(text) {
		var e swtpm.Event
		var digest string
		if _, err := fmt.Sscanf(line, "%1d %s %q", &e.PCR, &digest, &e.Data); err != nil {
			continue
		}
		if e.Digest.UnmarshalText([]byte(digest)) != nil {
			e = signed.Command(e.Data)
		}
		events = append(events, e)
	}
	return events
}

// anyTicket opens a ticket of another cluster.
func anyTicket(sealed string) (t Ticket, err error) {
	b, _ := base64.RawURLEncoding.DecodeString(sealed)
	err = json.Unmarshal(b[min(sha256.Size, len(b)):], &t)
	return t, err
}

// This also fails if the text of the boot script changes, which controllers of other releases must recognize.
func TestRealBootsAreVerified(t *testing.T) {
	for name, log := range realLogs(t) {
		if programs, err := checkBoot(evidenceOf(parseEvents(log)), anyTicket); err != nil || programs != 0 {
			t.Errorf("%s: got %d unknown programs and %v, want neither", name, programs, err)
		}
	}
}

func TestChangesOfRealBootsAreFound(t *testing.T) {
	// As shim 15.6 has measured it after mokutil --disable-validation.
	const noValidation = `7 85771835c3c01bf8de944c224083904bdab4fb357da9e793c9afab1f20b5c630 ""`
	for name, log := range realLogs(t) {
		sent, _ := anyTicket(regexp.MustCompile(`samara_ticket=([\w-]+)`).FindStringSubmatch(log)[1])
		other := func(d fleet.Digest) string {
			return strings.ReplaceAll(log, " "+d.String(), " "+fleet.Digest{1}.String())
		}
		for want, changed := range map[string]string{
			"the initramfs is not":      other(sent.Initramfs[len(sent.Initramfs)-1]),
			"shim or GRUB is not":       other(sent.Programs.GRUB),
			"started after GRUB":        other(sent.Programs.Kernel),
			"shim checks no signatures": log + noValidation,
		} {
			_, err := checkBoot(evidenceOf(parseEvents(changed)), anyTicket)
			wantError(t, name, err, want)
		}
	}
}

// asEnterpriseLinux8 turns events into those of its GRUB (rhboot/grub2, branch rhel-8-main).
func asEnterpriseLinux8(events []swtpm.Event) (changed []swtpm.Event) {
	for _, e := range events {
		if text, ok := strings.CutPrefix(e.Data, "grub_cmd: "); ok {
			e = signed.Measure(8, "grub_cmd "+text, text)
		}
		if !slices.Contains([]string{"entry", "script"}, e.Data) {
			changed = append(changed, e)
		}
	}
	return changed
}

func TestEveryEventIsAccountedFor(t *testing.T) {
	before, replace, command := signed.Before, signed.Replace, signed.Command
	file, program := signed.Measure(9, "boot.cfg", "evil"), signed.Measure(4, "Returning from EFI Application", "MZ")
	resigned := signed.Measure(9, "boot.cfg", "the kernel with another checksum")
	queued := []swtpm.Event{
		signed.Measure(9, "wait", string(grub.Wait("it's 7", 2, []string{"(a)", "(b)"}))),
		command("set samara_servers=(a) (b)"), command("echo Samara: it's 7"), command("sleep 2"), command("continue 2"),
	}
	on := newMachine(t).boot(t)[1]
	type all = []signed.Tampering
	for what, c := range map[string]struct {
		changes  all
		programs int
		want     string
	}{
		"a sound boot":           {},
		"Enterprise Linux 8":     {changes: all{asEnterpriseLinux8}},
		"that on arm64":          {changes: all{asEnterpriseLinux8, replace("kernel file")}},
		"rounds in the queue":    {changes: all{before("script", slices.Concat(queued, queued)...)}},
		"a second configuration": {changes: all{before("kernel file", file)}},
		"MokManager ran":         {changes: all{before("GRUB", swtpm.Event{PCR: 4, Digest: fleet.Digest{5}})}},
		"a program before shim":  {changes: all{before("shim", program)}, programs: 1},
		"a program after GRUB":   {changes: all{before("kernel program", program)}, want: "started after GRUB"},
		"another shim":           {changes: all{replace("shim", program)}, want: "shim or GRUB is not"},
		"another GRUB":           {changes: all{replace("GRUB", program)}, want: "shim or GRUB is not"},
		"another kernel":         {changes: all{replace("kernel file", file)}, want: "the kernel is not"},
		"another initramfs":      {changes: all{replace("initramfs", file)}, want: "the initramfs is not"},
		"no initramfs":           {changes: all{before("grub_cmd: initrd", command("boot"))}, want: "without its initramfs"},
		"another argument":       {changes: all{signed.AddArgument("rdinit=/bin/sh")}, want: `"rdinit=/bin/sh" was added`},
		"a missing argument":     {changes: all{replace("kernel_cmdline", command("(a)/k quiet"))}, want: "is missing"},
		"another command":        {changes: all{before("grub_cmd: boot", command("! acpi /x"))}, want: `ran "! acpi /x"`},
		"no ticket":              {changes: all{replace("grub_cmd: set")}, want: "no boot script"},
		"Secure Boot is off":     {changes: all{replace("SecureBoot")}, want: "Secure Boot is off"},

		"Secure Boot is claimed later": {changes: all{replace("SecureBoot"), before("shim", on)}, want: "Secure Boot is off"},
		"a controller fails": {
			changes: all{before("grub_cmd: linux", command("linux (b)/k"), signed.Measure(9, "404", ""))}},
		"shim starts the kernel": {
			changes: all{before("GRUB", swtpm.Event{PCR: 4, Digest: fleet.Digest{6}})}, want: "GRUB is not"},
		"two initramfs": {
			changes: all{replace("grub_cmd: initrd", command("initrd (a)/i /x"))}, want: "initramfs is not"},
		"a kernel named echo": {
			changes: all{before("grub_cmd: boot", command("linux echo x"))}, want: "no controller sent"},
		"a command with a false text": {
			changes: all{before("grub_cmd: boot", signed.Measure(8, "grub_cmd: echo", "acpi /x"))}, want: "not what the TPM"},
		"an initramfs appends the right one": {changes: all{before("initramfs", file)}, want: "a file that no controller"},
		"it appends kernel and initramfs": {
			changes: all{replace("script", resigned, file)}, want: "a file that no controller"},
		"it does so where only shim measures the kernel": {
			changes: all{asEnterpriseLinux8, replace("kernel file", file)}, want: "a file that no controller"},
		"nothing measures the kernel": {
			changes: all{asEnterpriseLinux8, replace("kernel file"), replace("kernel program")}, want: "the kernel is not"},
		"it does so on Enterprise Linux 8": {
			changes: all{asEnterpriseLinux8, before("kernel file", resigned, file)}, want: "a file that no controller"},
	} {
		m := newMachine(t)
		events := m.boot(t)
		for _, change := range c.changes {
			events = change(events)
		}
		programs, err := checkBoot(evidenceOf(events), m.ticket)
		if wantError(t, what, err, c.want); programs != c.programs {
			t.Errorf("%s: got %d unknown programs, want %d", what, programs, c.programs)
		}
	}
}

func TestATicketIsForOneNodeImageClusterAndHour(t *testing.T) {
	key := fleet.Secret(strings.Repeat("k", 32))
	rotate := func(m *machine) {
		m.state = apply(t, m.state, fleet.RotateKeys{CA: key, OldCA: key, CAKey: key, MeshKey: key})
	}
	for want, change := range map[string]func(*machine){
		"":                   rotate,
		"no boot script":     func(m *machine) { rotate(m); m.state = apply(t, m.state, fleet.RemoveOldKeys{}) },
		"of another node":    func(m *machine) { m.node, _ = m.state.Node("n2") },
		"node or image":      func(m *machine) { m.image.Version++ },
		"older than an hour": func(m *machine) { m.now = noon.Add(61 * time.Minute) },
	} {
		m := newMachine(t)
		e := evidenceOf(m.boot(t))
		change(&m)
		_, err := checkBoot(e, m.ticket)
		wantError(t, "a ticket", err, want)
	}
}

func TestDamagedLogsAreRefusedWithTheNextStep(t *testing.T) {
	m := newMachine(t)
	e := evidenceOf(m.boot(t))
	manyAlgorithms := slices.Clone(e.EventLog)
	manyAlgorithms[algorithmsOffset+2] = 1
	logs := [][]byte{manyAlgorithms, append(slices.Clone(e.EventLog), make([]byte, tpm.MaxEventLog)...)}
	for size := range e.EventLog {
		logs = append(logs, e.EventLog[:size])
	}
	for _, e.EventLog = range logs {
		_, err := checkBoot(e, m.ticket)
		wantError(t, fmt.Sprintf("a log of %d bytes", len(e.EventLog)), err, "update the firmware")
	}
}

func wantShort(t *testing.T, err error) {
	if text := fmt.Sprint(err); len(text) > 3000 || strings.ContainsAny(text, "\n\x1b") {
		t.Errorf("the reason is no short line: %q", text)
	}
}

func FuzzEventLog(f *testing.F) {
	m := newMachine(f)
	sound := evidenceOf(m.boot(f))
	f.Add(sound.EventLog)
	f.Fuzz(func(t *testing.T, log []byte) {
		_, err := checkBoot(tpm.Evidence{EventLog: log, PCRs: sound.PCRs}, m.ticket)
		wantShort(t, err)
	})
}

// FuzzEvents has the registers follow the events, as a machine can make its own TPM do.
func FuzzEvents(f *testing.F) {
	m := newMachine(f)
	events := m.boot(f)
	f.Add(`8 - "(a)/k \"x"`+"\n"+`8 - "continue 2"`+"\n"+`8 - "set samara_ticket=AAAA"`, uint8(10))
	for _, log := range realLogs(f) {
		f.Add(log, uint8(12))
	}
	f.Fuzz(func(t *testing.T, inserted string, at uint8) {
		more := parseEvents(inserted)
		_, err := checkBoot(evidenceOf(slices.Insert(slices.Clone(events), int(at)%len(events), more...)), m.ticket)
		wantShort(t, err)
	})
}

func FuzzVoucher(f *testing.F) {
	m, a := newMachine(f), fleet.Attestation{TPM: fleet.Digest{1}}
	f.Add(voucher(m.state, a, noon))
	f.Fuzz(func(t *testing.T, sealed string) {
		if m.checkVoucher(sealed, fleet.Attestation{TPM: fleet.Digest{2}}) == nil {
			t.Errorf("%q is a voucher for another TPM", sealed)
		}
	})
}
