//go:build system

// Package doctor gives a head node real faults, and runs the fixes that samara doctor names for them.
package doctor

import (
	"context"
	"encoding/json"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/internal/monitor/doctor"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/lab/suggested"
)

// A head is a head node in a network of its own, before samara init.
type head struct {
	*lab.Controller
	t   *testing.T
	dir string
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newHead(t *testing.T) *head {
	t.Helper()
	must(t, lab.Need())
	dir := t.TempDir()
	network, err := lab.NewNetwork(lab.TestNetworkName("samara-doctor"), false)
	must(t, err)
	t.Cleanup(func() { must(t, network.Close()) })
	host, err := network.AddHost(1)
	must(t, err)
	return &head{lab.NewController(host, lab.Binary(t), dir), t, dir}
}

// shell runs a line on the head node.
func (h *head) shell(line string) {
	h.t.Helper()
	_, err := h.Host.Output(h.t.Context(), "sh", "-ec", line)
	must(h.t, err)
}

func (h *head) samara(args ...string) string {
	h.t.Helper()
	out, err := h.Run(h.t.Context(), args...)
	must(h.t, err)
	return out
}

func (h *head) suggested(output, command string, values ...string) []string {
	h.t.Helper()
	args, err := suggested.Command(output, command, values...)
	must(h.t, err)
	return args
}

// report runs a command line of the doctor, and checks that its exit status and its findings agree.
func (h *head) report(args ...string) (r doctor.Report) {
	h.t.Helper()
	cmd := h.Command(append(args, "-o", "json")...)
	out, err := cmd.Output()
	if json.Unmarshal(out, &r) != nil {
		h.t.Fatalf("samara %v: %v: %s", args, err, out)
	}
	want := map[doctor.Result]int{doctor.Problem: 1, doctor.Unchecked: 3}[r.Result]
	if got := cmd.ProcessState.ExitCode(); got != want {
		h.t.Errorf("samara %v: exit status %d, want %d for\n%s", args, got, want, out)
	}
	for _, f := range r.Findings {
		if (f.Fix == "") != (f.Result == doctor.OK) {
			h.t.Errorf("%+v: want a fix for each finding, and for nothing else", f)
		}
	}
	return r
}

// finds runs the doctor, and returns the finding of a check that must have a result and contain a text.
func (h *head) finds(check string, result doctor.Result, text string, flags ...string) doctor.Finding {
	h.t.Helper()
	r := h.report(append([]string{"doctor", "--dir", h.Dir}, flags...)...)
	at := slices.IndexFunc(r.Findings, func(f doctor.Finding) bool {
		return f.Check == check && f.Result == result && strings.Contains(f.What, text)
	})
	if at < 0 {
		h.t.Fatalf("want the result %s of %s, with %q; got %+v", result, check, text, r.Findings)
	}
	return r.Findings[at]
}

// isHealthy checks that a report has no finding, except about the clock, which is that of the machine that tests.
func (h *head) isHealthy(r doctor.Report, controller string) {
	h.t.Helper()
	isFinding := func(f doctor.Finding) bool { return f.Result != doctor.OK && f.Check != "clock" }
	if slices.ContainsFunc(r.Findings, isFinding) || !strings.Contains(r.Findings[0].What, controller) {
		h.t.Errorf("want no finding, and %q; got %+v", controller, r.Findings)
	}
}

// files describes all files of the head node.
func (h *head) files() (all string) {
	must(h.t, filepath.WalkDir(h.dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := e.Info()
		if err == nil {
			all += fmt.Sprintln(path, info.Size(), info.Mode(), info.ModTime())
		}
		return err
	}))
	return all
}

// startDnsmasq starts dnsmasq on a host, and waits until it has its ports.
func (h *head) startDnsmasq(on *lab.Host, flags ...string) (p *lab.Process, log func() string) {
	h.t.Helper()
	dir := h.t.TempDir()
	flags = append(flags, "--dhcp-leasefile="+filepath.Join(dir, "leases"))
	p, err := on.StartDnsmasq(netip.AddrPortFrom(on.Address, 53), filepath.Join(dir, "log"), flags...)
	must(h.t, err)
	h.t.Cleanup(p.Kill)
	log = func() string {
		text, err := os.ReadFile(filepath.Join(dir, "log"))
		must(h.t, err)
		return string(text)
	}
	must(h.t, lab.Poll(h.t.Context(), func(context.Context) (bool, string) {
		return strings.Contains(log(), "started"), log()
	}))
	return p, log
}

func TestHealthyHeadHasNoFindingAndStaysUnchanged(t *testing.T) {
	h := newHead(t)
	unchanged := func(controller string, args ...string) {
		t.Helper()
		before := h.files()
		if h.isHealthy(h.report(args...), controller); h.files() != before {
			t.Errorf("the files were\n%s\nand are now\n%s", before, h.files())
		}
	}
	unchanged("has no cluster yet", "doctor", "--dir", h.Dir)
	created, err := h.Command("init", "--dir", h.Dir, "--name", "hall", "--id", "head1",
		"--address", "10.77.0.1", "--subnet", "10.77.0.0/24", "--port-boot", "8601").CombinedOutput()
	must(t, err)
	unchanged("head1 of cluster hall is not running", h.suggested(string(created), "samara doctor --dir", h.Dir)...)
	must(t, h.Serve(t.Context()))
	h.isHealthy(h.report(h.suggested(string(created), "samara doctor")...), "head1 of cluster hall is running")
	h.finds("ports", doctor.Unchecked, "samara (process", "--socket", h.Socket+".other")
	h.samara("cluster", "set", "--controller-time", "on")
	h.finds("clock", doctor.Warning, "its time server does not answer")
}

func TestAControllerThatCannotWorkIsAProblem(t *testing.T) {
	h := newHead(t)
	must(t, h.Init(t.Context(), "hall", ""))
	must(t, h.Serve(t.Context()))
	must(t, h.Process().Stop())
	h.shell(h.finds("controller", doctor.Problem, "does not answer", "--timeout", "1s").Command)
	h.finds("controller", doctor.OK, "is running")
	h.Kill()
	must(t, os.RemoveAll(filepath.Join(h.Dir, "raft")))
	h.finds("controller", doctor.Problem, "has lost the cluster's state")
	must(t, os.Mkdir(filepath.Join(h.Dir, "raft"), 0o700))
	h.finds("controller", doctor.Problem, "has lost the cluster's state")
}

func TestFaultsAreFoundAndTheirFixesWork(t *testing.T) {
	h := newHead(t)
	dnsmasq, _ := h.startDnsmasq(h.Host, "--dhcp-range=10.77.0.100,10.77.0.110")
	h.shell(h.finds("ports", doctor.Problem, "holds 67/udp (DHCP), 53/udp (DNS), 53/tcp (DNS)").Command)
	<-dnsmasq.Done()
	virtual := filepath.Join(t.TempDir(), "libvirt/dnsmasq/default.conf")
	h.shell("install -D /dev/null " + virtual)
	dnsmasq, _ = h.startDnsmasq(h.Host, "--conf-file="+virtual)
	if fix := h.finds("ports", doctor.Warning, "dnsmasq").Fix; !strings.Contains(fix, "virsh net-destroy default;") {
		t.Errorf("the fix for libvirt's dnsmasq is %q", fix)
	}
	dnsmasq.Kill()
	<-dnsmasq.Done()
	stub, err := h.Host.Listen(netip.MustParseAddrPort("127.0.0.53:53"))
	must(t, err)
	defer func() { must(t, stub.Close()) }()
	h.finds("ports", doctor.OK, "")

	h.shell("ip link set eth0 down")
	h.finds("dhcp", doctor.Unchecked, "has no link", "--dhcp")
	h.shell(h.finds("address", doctor.Problem, "is down").Command)
	h.shell("until ip link show eth0 | grep -q 'state UP'; do sleep 0.05; done; ip address add 192.0.2.1/24 dev eth0")
	elsewhere, err := h.Host.Listen(netip.MustParseAddrPort("192.0.2.1:7601"))
	must(t, err)
	defer func() { must(t, elsewhere.Close()) }()
	h.finds("ports", doctor.Unchecked, "which interface")
	fix := h.finds("address", doctor.Unchecked, "which interface").Fix
	h.isHealthy(h.report(h.suggested(fix, "samara doctor --address ADDRESS", "ADDRESS=10.77.0.1", "--dir", h.Dir)...), "")
	h.finds("address", doctor.Problem, "10.77.0.9", "--address", "10.77.0.9")

	loaders := t.TempDir()
	h.finds("loaders", doctor.Problem, "undionly.kpxe", "--loader-dir", loaders)
	h.shell("cp /usr/lib/ipxe/undionly.kpxe /usr/lib/ipxe/snponly.efi " + loaders)
	h.finds("loaders", doctor.OK, "", "--loader-dir", loaders)

	small := filepath.Join(h.dir, "small")
	_, err = h.Host.Network.AddDisk(small, 16<<20)
	must(t, err)
	h.finds("disk", doctor.Problem, "free in "+small, "--dir", filepath.Join(small, "samara"))

	out, _ := h.Host.Command("env", "PATH=/none", h.Binary, "doctor", "--socket", h.Socket, "--dir", h.Dir).Output()
	if !strings.Contains(string(out), "mksquashfs is missing") {
		t.Errorf("without mksquashfs:\n%s", out)
	}
}

func TestWhatNeedsRootIsNotPassedWithoutIt(t *testing.T) {
	h := newHead(t)
	cmd := h.Host.Command("setpriv", "--bounding-set=-all",
		h.Binary, "doctor", "--dhcp", "--socket", h.Socket, "--dir", h.Dir)
	out, _ := cmd.Output()
	if got := cmd.ProcessState.ExitCode(); got != 3 || !strings.Contains(string(out), "UNCHECKED  firewall") ||
		!strings.Contains(string(out), "UNCHECKED  dhcp") {
		t.Errorf("exit status %d, want 3 and two checks that have not run:\n%s", got, out)
	}
}
