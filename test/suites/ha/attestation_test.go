//go:build system

package ha

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/tpm"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/test/fakes/signed"
	"github.com/samara-hpc/samara/test/fakes/swtpm"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/swarmlab"
)

// fetch returns a file of the controller's boot port.
func (h *head) fetch(t *testing.T, m *lab.Host, path string) []byte {
	t.Helper()
	firmware := http.Client{Transport: &http.Transport{DialContext: m.Dialer(false), DisableKeepAlives: true}}
	resp, err := firmware.Get(fmt.Sprintf("http://%s:%d%s", h.Host.Address, fleet.DefaultPorts.Boot, path))
	must(t, err)
	defer resp.Body.Close()
	file, err := io.ReadAll(resp.Body)
	must(t, err)
	return file
}

// A replayer sends the quote of another session.
type replayer struct{ *tpm.Prover }

func (r replayer) Evidence(*tls.ConnectionState) tpm.Evidence { return r.Quote(make([]byte, 32)) }

// attest enrolls a machine with its TPM, which it then switches off.
func attest(t *testing.T, m *lab.Host, script []byte, d *swtpm.Device, replays bool) (e lab.Enrollment, err error) {
	t.Helper()
	honest, err := tpm.Prepare(d)
	must(t, err)
	defer func() { must(t, honest.Close()) }()
	prover := lab.Prover(honest)
	if replays {
		prover = replayer{honest}
	}
	eventually(t, "the controller to see the lease", func() (bool, string) {
		_, err = m.RequestLease(t.Context())
		must(t, err)
		e, err = lab.Attest(t.Context(), m.Dialer(true), string(script), m.MAC, prover)
		return !errors.Is(err, fleet.ErrNoLease), fmt.Sprint(err)
	})
	return e, err
}

// bootWithTPM boots a machine by iPXE, with a version of its firmware.
func (h *head) bootWithTPM(t *testing.T, m *lab.Host, chip swtpm.Chip, firmware string) lab.Enrollment {
	t.Helper()
	device := chip.On(t, []swtpm.Event{signed.Measure(0, "", firmware)})
	e, err := attest(t, m, h.fetch(t, m, "/boot/"+m.MAC), device, false)
	must(t, err)
	return e
}

// keepRunning has the machine of the problem report a boot until the test ends.
func (x *trial) keepRunning(t *testing.T, e lab.Enrollment) {
	var running sync.WaitGroup
	running.Go(func() { (&machine{fault: sound}).run(t.Context(), e) })
	t.Cleanup(running.Wait)
}

func post(ctx context.Context, e lab.Enrollment, path string, body, answer any) error {
	agent := client.New(e.Config)
	defer agent.Close()
	return agent.Call(ctx, client.Request{Method: http.MethodPost, Path: path, Body: body, Idempotent: true}, answer)
}

// A custody is a cluster whose nodes have TPMs. The suite e2e has real firmware and loaders measure their boots.
type custody struct {
	*site
	at       *head
	machines []*lab.Host // of n1 and n2
	chip     swtpm.Chip  // of n1
	vendor   string      // the file with its CA
}

// An attempt is a boot of n1, unless it has another machine.
type attempt struct {
	machine *lab.Host
	chip    swtpm.Chip
	tamper  signed.Tampering
	replays bool
}

func (c *custody) boot(t *testing.T, a attempt) (lab.Enrollment, error) {
	t.Helper()
	m := cmp.Or(a.machine, c.machines[0])
	script := c.at.fetch(t, m, "/stale/secure/"+m.MAC+"/x86_64/boot.cfg")
	events := signed.Boot(t, script)
	if a.tamper != nil {
		events = a.tamper(events)
	}
	e, err := attest(t, m, script, cmp.Or(a.chip, c.chip).On(t, events), a.replays)
	if err == nil {
		c.report(t, e)
	}
	return e, err
}

func (c *custody) report(t *testing.T, e lab.Enrollment) {
	t.Helper()
	r := soundReport(e.Manifest)
	r.Phases, r.SecureBoot = append(r.Phases, fleet.PhaseReport{Phase: fleet.PhaseManifest}), fleet.SecureBootOn
	must(t, post(t.Context(), e, fleet.AgentReportPath, r, new(fleet.ReportResponse)))
}

// shows waits until a command prints a text, whatever its line breaks and its exit status.
func (c *custody) shows(t *testing.T, want string, args ...string) (r result) {
	t.Helper()
	eventually(t, fmt.Sprintf("samara %v to show %q", args, want), func() (bool, string) {
		r = c.at.run(t, args...)
		r.out = strings.Join(strings.Fields(r.out+" "+r.stderr), " ")
		return strings.Contains(r.out, want), r.out
	})
	return r
}

func TestOnlyTheEnrolledTPMWithTheSentBootGetsACertificate(t *testing.T) {
	c := &custody{site: newSite(t, "samara-ha-tpm")}
	c.chip, c.vendor = swtpm.Manufacture(t)
	c.at, _ = leaderOf(t, c.form(t, 3)...)
	for _, stage := range []func(*testing.T){c.setUp, c.vendors, c.attacks, c.standing, c.newBoard, c.noQuorum} {
		stage(t)
	}
}

func (c *custody) setUp(t *testing.T) {
	root, bare := t.TempDir(), filepath.Join(c.dir, "bare.tar")
	must(t, swarmlab.WriteRootfs(bare, 1<<10, 0))
	c.shows(t, "Secure Boot: no signed shim", "image", "import", bare, "rocky")
	c.at.samara(t, "profile", "add", "compute", "--image", "rocky")
	rack, err := c.network.AddRack(1)
	must(t, err)
	for i := 1; i <= 2; i++ {
		m, err := rack.AddNode(i)
		must(t, err)
		c.machines = append(c.machines, m)
		c.at.samara(t, "node", "add", fmt.Sprint("n", i), "--mac", m.MAC, "--ip", m.Address.String(), "--profile", "compute")
	}
	c.shows(t, "require without secure_boot", "profile", "set", "compute", "--attestation", "require")
	c.shows(t, "n[1-2] cannot boot rocky:1 with secure_boot: no signed shim", "profile", "set", "compute", "--secure-boot")
	if r := c.shows(t, "secure_boot: no signed shim", "explain", "n1"); !strings.Contains(r.out, "boots no") {
		t.Errorf("got %v, want that it does not boot", r)
	}
	c.shows(t, "n[1-2] cannot boot rocky:1 with secure_boot: no signed shim", "status")
	c.shows(t, "GRUB cannot pass on", "node", "set", "n1", "--kernel-arg", `memo="it's"`)

	c.at.execute(t, "tar", "-xf", bare, "-C", root)
	dir := filepath.Join(root, "boot/efi/EFI/rocky")
	must(t, os.MkdirAll(dir, 0o700))
	for _, name := range []string{"shimx64.efi", "grubx64.efi"} {
		must(t, os.WriteFile(filepath.Join(dir, name), signed.Program(t, "amd64", "Rocky", name+" blksize"), 0o700))
	}
	c.shows(t, "n[1-2] may not boot rocky:2 with secure_boot: its kernel is not signed", "image", "import", root, "rocky")
	c.shows(t, `/boot/efi/EFI/rocky/grubx64.efi, signed by "Rocky"`, "explain", "n1")
	c.shows(t, "/x86_64/boot.cfg", "explain", "n1")
	const refusal = "node n1 cannot boot rocky:1 with secure_boot: no signed shim"
	if r := c.shows(t, refusal, "rollout", "start", "rocky:1", "n1", "--yes"); r.status == 0 {
		t.Errorf("a rollout to an image without loaders: got %v, want a refusal", r)
	}

	bios, switchOff := context.WithCancel(t.Context())
	go lab.Heartbeat(bios, time.Second, func() {
		_, _ = c.machines[1].RequestLease(bios, dhcpv4.WithOption(dhcpv4.OptClassIdentifier("PXEClient:Arch:00000")))
	})
	problem := c.shows(t, "has secure_boot, and boots with BIOS", "status")
	switchOff()
	c.at.samara(t, c.at.suggested(t, problem, "samara node set n2 --secure-boot=false")...)
	c.shows(t, "/boot/"+c.machines[1].MAC, "explain", "n2")
	c.at.samara(t, "node", "unset", "n2", "--secure-boot")
	for _, section := range []string{"Switch it on", "Switch attestation on"} {
		_, err = c.at.RunPage("how-to/trusted-boot.md#"+section, t.Logf)
		must(t, err)
	}
}

func (c *custody) vendors(t *testing.T) {
	c.shows(t, "CN=swtpm-localca", "cluster", "tpm-cas", c.vendor)
	if _, err := c.boot(t, attempt{chip: swtpm.Chip(t.TempDir())}); !errors.Is(err, fleet.ErrForbidden) {
		t.Fatalf("a TPM without a certificate: got %v, want a refusal", err)
	}
	problem := c.shows(t, "n1: gets no certificate: its TPM has no certificate of its vendor", "status")
	c.shows(t, "result refused", c.at.suggested(t, problem, "samara node attest n1")...)
	_, err := c.boot(t, attempt{})
	must(t, err)
	c.shows(t, "certified by swtpm-localca", "node", "attest", "n1")
	c.shows(t, "n1 on verified ready", "node", "list", "--secure-boot")
	if got := c.at.samara(t, "node", "list", "&attested!=verified", "-o", "name"); strings.TrimSpace(got) != "n2" {
		t.Errorf("got %q as the nodes that are not verified, want n2", got)
	}
	c.shows(t, "want one of verified", "node", "list", "&attested=yes")

	var history []struct{ Revision fleet.Revision }
	must(t, c.at.Ask(t.Context(), &history, "history"))
	before := fmt.Sprint(max(history[0].Revision, history[len(history)-1].Revision))
	c.shows(t, "no CAs", "cluster", "tpm-cas", "--clear")
	c.at.samara(t, "node", "delete", "n2", "--yes")
	c.shows(t, "no TPM is restored for node n2", "rollback", before, "--dry-run")
	warned := c.shows(t, "the CAs of TPMs have changed since", "rollback", before)
	c.shows(t, "no CAs", c.at.suggested(t, warned, "samara cluster tpm-cas")...)
}

func (c *custody) attacks(t *testing.T) {
	attacks := map[string]attempt{
		"another machine asks":         {chip: swtpm.Chip(t.TempDir())},
		"the initramfs is not the one": {tamper: signed.Replace("initramfs", signed.Measure(9, "initramfs", "evil"))},
		`"rdinit=/bin/sh" was added`:   {tamper: signed.AddArgument("rdinit=/bin/sh")},
		"its quote is replayed":        {replays: true},
	}
	running, err := c.boot(t, attempt{})
	must(t, err)
	for reason, a := range attacks {
		e, err := c.boot(t, a)
		if !errors.Is(err, fleet.ErrForbidden) || e.Certificate != nil || e.Manifest.Node != "" {
			t.Errorf("%s: got %v and %+v, want only a refusal", reason, err, e.EnrollResponse)
		}
		err = post(t.Context(), e, fleet.AgentFilesPath, fleet.FilesRequest{}, nil)
		if !errors.Is(err, fleet.ErrNotTrusted) {
			t.Errorf("%s: got %v for its files, want a refusal", reason, err)
		}
		c.shows(t, reason, "status")
		c.report(t, running) // the node keeps its certificate
		if a.chip != "" {
			c.shows(t, "is in a second machine", "node", "attest", "n1", "--accept-tpm", "--yes")
		}
	}
	if _, err := c.at.enroll(t.Context(), c.machines[0]); !errors.Is(err, fleet.ErrForbidden) {
		t.Errorf("a machine that asks without evidence: got %v, want a refusal", err)
	}
	c.at.samara(t, "profile", "set", "compute", "--attestation", "log")
	for reason, a := range attacks {
		_, err := c.boot(t, a)
		must(t, err)
		c.shows(t, reason, "status")
		if r := c.shows(t, "result failed", "node", "attest", "n1"); r.status != 1 {
			t.Errorf("%s: got %v, want the exit status 1", reason, r)
		}
	}
}

func (c *custody) standing(t *testing.T) {
	reboot := func(e lab.Enrollment) (next fleet.NextBoot, soft lab.Enrollment, err error) {
		image := fleet.ImageRef{Name: e.Manifest.Image, Version: e.Manifest.Version}
		kexec := fleet.NextBootRequest{Image: image, Method: fleet.MethodKexec}
		r := fleet.EnrollRequest{MAC: e.Manifest.MAC, BootID: identity.NewID(), Image: image}
		must(t, post(t.Context(), e, fleet.AgentNextPath, kexec, &next))
		key, keyPEM, err := identity.NewKey()
		must(t, err)
		r.CSR, err = identity.NewRequest(key)
		must(t, err)
		soft.Config = e.Config
		soft.Config.Certificate = func() (*tls.Certificate, error) {
			pair, err := tls.X509KeyPair(soft.Certificate, keyPEM)
			return &pair, err
		}
		err = post(t.Context(), e, fleet.AgentReenrollPath, r, &soft.EnrollResponse)
		return next, soft, err
	}
	c.shows(t, "node n1 last ran with Secure Boot on", "node", "set", "n1", "--secure-boot=false")
	c.shows(t, "it last ran with Secure Boot on", "explain", "n1")
	unmeasured := c.at.bootWithTPM(t, c.machines[0], c.chip, "1")
	c.at.samara(t, "node", "set", "n1", "--secure-boot")
	if next, _, _ := reboot(unmeasured); next.Kexec {
		t.Errorf("after a boot by iPXE: got %+v, want a boot by the firmware", next)
	}
	e, err := c.boot(t, attempt{replays: true})
	must(t, err)
	if next, _, _ := reboot(e); next.Kexec || next.NeedsFirmware == "" {
		t.Errorf("after a failed attestation with log: got %+v, want a boot by the firmware", next)
	}
	e, err = c.boot(t, attempt{replays: true})
	must(t, err)
	c.at.samara(t, "profile", "set", "compute", "--attestation", "require")
	if next, _, err := reboot(e); next.Kexec || next.NeedsFirmware == "" || !errors.Is(err, fleet.ErrForbidden) {
		t.Errorf("after a failed attestation: got %+v and %v, want only a boot by the firmware", next, err)
	}
	c.shows(t, "next boot by the firmware", "node", "attest", "n1")

	e, err = c.boot(t, attempt{tamper: signed.Replace("firmware", signed.Measure(0, "firmware", "version 2"))})
	must(t, err)
	next, soft, err := reboot(e)
	if err != nil || !next.Kexec {
		t.Fatalf("after a verified boot: got %+v and %v, want a kexec and a soft reboot", next, err)
	}
	c.report(t, soft)
	c.shows(t, "a soft reboot has kept them firmware changed: the board's firmware", "node", "attest", "n1")
	_, err = c.at.RunPage("how-to/trusted-boot.md#Accept a firmware update", t.Logf)
	must(t, err)
	c.shows(t, "firmware unchanged", "node", "attest", "n1")

	if _, err := c.boot(t, attempt{tamper: signed.Before("shim", signed.Measure(4, "", "MZ"))}); err == nil {
		t.Fatal("a program before shim is not refused")
	}
	problem := c.shows(t, "1 unknown EFI programs ran before shim", "status")
	c.at.samara(t, c.at.suggested(t, problem, "samara node attest n1 --accept-firmware")...)
	if r := c.at.run(t, "node", "attest", "n1"); r.status != 0 {
		t.Errorf("after the program was accepted: got %v, want no refusal", r)
	}
}

func (c *custody) newBoard(t *testing.T) {
	c.shows(t, "no other TPM has asked", "node", "attest", "n1", "--accept-tpm", "--yes")
	old := c.chip
	c.chip = swtpm.Chip(t.TempDir())
	if _, err := c.boot(t, attempt{}); !errors.Is(err, fleet.ErrForbidden) {
		t.Fatalf("the new board: got %v, want a refusal", err)
	}
	_, err := c.at.RunPage("how-to/trusted-boot.md#Accept a replaced board", t.Logf)
	must(t, err)
	if _, err := c.boot(t, attempt{chip: old}); !errors.Is(err, fleet.ErrForbidden) {
		t.Errorf("the old board: got %v, want a refusal", err)
	}
	if _, err := c.boot(t, attempt{machine: c.machines[1]}); !errors.Is(err, fleet.ErrForbidden) {
		t.Fatalf("the board of n1 in n2: got %v, want a refusal", err)
	}
	c.shows(t, "stays enrolled for node n1, too", "node", "attest", "n2", "--accept-tpm", "--dry-run")
}

func (c *custody) noQuorum(t *testing.T) {
	for _, h := range c.heads {
		if h != c.at {
			h.Kill()
		}
	}
	_, err := c.boot(t, attempt{})
	must(t, err)
	_, err = c.boot(t, attempt{machine: c.machines[1], chip: swtpm.Chip(t.TempDir())})
	if !errors.Is(err, fleet.ErrUnavailable) {
		t.Errorf("a first enrollment: got %v, want it to wait", err)
	}
	c.shows(t, "n2: gets no certificate: the first enrollment of its TPM needs a quorum", "status")
	c.shows(t, "n1 require on verified", "node", "attest")
}
