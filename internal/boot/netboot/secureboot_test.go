package netboot

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/netip"
	"regexp"
	"strings"
	"testing"

	"github.com/insomniacslk/dhcp/dhcpv4"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/attestation"
	"github.com/samara-hpc/samara/internal/boot/dhcp"
	"github.com/samara-hpc/samara/internal/boot/grub"
	"github.com/samara-hpc/samara/internal/boot/tftp"
	"github.com/samara-hpc/samara/internal/image/secureboot"
)

const (
	secureDir = "secure/52-54-00-00-00-01/x86_64/"
	withHTTP  = "\r\nUser-Agent: GRUB"
)

var secureAddress = netip.MustParseAddr("10.1.0.11")

// secureConfig gives n1 Secure Boot, with a GRUB that has that content.
func secureConfig(t testing.TB, w *recorder, loader string) Config {
	c := testConfig(t, w)
	n, _ := c.State().Node("n1")
	n.SecureBoot, n.Attestation = new(true), fleet.AttestationLog
	state, err := c.State().Apply(fleet.Entry{Command: fleet.Put(n)}, c.State().Revision()+1)
	if err != nil {
		t.Fatal(err)
	}
	c.State = func() fleet.State { return state }
	c.Chain = func(context.Context, string, fleet.ImageVersion) (chain secureboot.Chain, _ error) {
		chain.Shim.Data, chain.GRUB.Data, chain.MokManager.Data = []byte("a shim"), []byte(loader), []byte("a manager")
		return chain, nil
	}
	return c
}

// byTFTP returns the file that n1 gets, or the error.
func byTFTP(t *testing.T, s *Server, name string) string {
	f, err := s.openTFTP(t.Context(), secureAddress, name)
	if err != nil {
		return err.Error()
	}
	data, err := io.ReadAll(f.Content)
	f.Done(tftp.Transfer{Bytes: int64(len(data)), Err: err})
	return string(data)
}

func TestShimAndGRUBFindTheirFiles(t *testing.T) {
	w := newRecorder()
	s := open(t, secureConfig(t, w, withHTTP))
	for name, want := range map[string]string{
		secureDir + "shimx64.efi\xff":                     "a shim",
		"secure/any/x86_64/shimx64.efi":                   "a shim",
		secureDir + "/grubx64.efi":                        withHTTP,
		secureDir + `\grub.efi`:                           withHTTP,
		secureDir + "\xc2Onboard":                         withHTTP,
		"grubx64.efi":                                     withHTTP,
		"other/grubx64.efi":                               "does not exist",
		secureDir + "mmx64.efi":                           "a manager",
		secureDir + "grub.cfg":                            "samara_servers=(http,127.0.0.1:",
		"/EFI/rocky/grub.cfg":                             "samara_servers=(http,127.0.0.1:",
		"/grub/grub.cfg":                                  " (tftp,127.0.0.1)'",
		"/secure/52:54:00:00:00:01/x86_64/boot.cfg":       "for samara_server in '(tftp,127.0.0.1)'",
		"/secure/52:54:00:00:00:01/arm64/boot.cfg":        "cannot boot",
		"/secure/" + labMAC.String() + "/x86_64/boot.cfg": "without the setting",
		"/blob/" + blobOf(3, kernel).Digest.String():      string(kernel),
		"/blob/" + blobOf(1, kernel).Digest.String():      "no image boots with it",
		grub.StartDir + variant{}.path(blobOf(4, initrd)): grub.Start,
		grub.StartDir + variant{}.path(blobOf(9, initrd)): "does not exist",
		secureDir + "revocations_sbat.efi":                "does not exist",
		secureDir + "grub.cfg-01-52-54-00-00-00-01":       "does not exist",
	} {
		if got := byTFTP(t, s, name); !strings.Contains(got, want) {
			t.Errorf("%q: got %.600q, want %.100q", name, got, want)
		}
	}
	if strings.Contains(w.all(), "which no controller has") {
		t.Errorf("optional files cause warnings: %s", w.all())
	}
}

func TestHTTPBootNeedsAGRUBWithHTTP(t *testing.T) {
	for loader, want := range map[string]string{withHTTP: "a shim", "Debian 12": "set its firmware to PXE boot"} {
		s, url := web(t, secureConfig(t, newRecorder(), loader))
		resp, got, err := do(t, "GET", url+"/"+secureDir+"/shimx64.efi")
		if err != nil || !strings.Contains(got, want) || resp.Request.Response != nil {
			t.Errorf("got %q, %v; want %q without a redirect", got, err, want)
		}
		if entry := byTFTP(t, s, "/grub/grub.cfg"); strings.Contains(entry, "(http,") != (loader == withHTTP) {
			t.Errorf("the GRUB %q gets:\n%s", loader, entry)
		}
	}
}

func TestALaggingControllerSendsGRUBOnAndIsItsLastResort(t *testing.T) {
	c := secureConfig(t, newRecorder(), "")
	c.Ahead = func(fleet.Revision) []fleet.Controller { return controllersAt([4]byte{10, 1, 0, 2}, 1) }
	s := open(t, c)
	for name, want := range map[string]string{
		secureDir + grub.ScriptFile:            "samara_servers=(tftp,10.1.0.2) (tftp,127.0.0.1)/stale",
		"stale/" + secureDir + grub.ScriptFile: "if linux",
	} {
		if got := byTFTP(t, s, name); !strings.Contains(got, want) {
			t.Errorf("%s lacks %q:\n%s", name, want, got)
		}
	}
}

func TestDHCPOffersShimToUEFI(t *testing.T) {
	for _, c := range []struct {
		class string
		chain error
		want  string
	}{
		{"PXEClient:Arch:00007", nil, secureDir + "shimx64.efi"},
		{"HTTPClient:Arch:00016", nil, "http://10.1.0.1:7601/" + secureDir + "shimx64.efi"},
		{"PXEClient:Arch:00007", context.DeadlineExceeded, secureDir + "shimx64.efi"},
		{"PXEClient:Arch:00007", errors.New("no shim"), "node n1 cannot boot debian:1 with secure_boot: no shim"},
		{"PXEClient:Arch:00000", nil, "node n1 has secure_boot, and boots with BIOS"},
	} {
		config := secureConfig(t, newRecorder(), "")
		config.Chain = func(context.Context, string, fleet.ImageVersion) (secureboot.Chain, error) {
			return secureboot.Chain{}, c.chain
		}
		r, _ := dhcpv4.NewDiscovery(nodeMAC[:], dhcpv4.WithOption(dhcpv4.OptClassIdentifier(c.class)))
		parsed, _ := dhcp.Parse4(r.ToBytes())
		_, d := dhcp.Answer(parsed, dhcp.Context{
			State: config.State(), Server: netip.MustParseAddr("10.1.0.1"), BootPort: 7601, Shim: open(t, config).shimFor,
		})
		if got := d.BootFile + d.Reason; !strings.HasPrefix(got, c.want) {
			t.Errorf("%s: got %q, want %q", c.class, got, c.want)
		}
	}
}

func TestAKernelThatIsSignedOnlyWhenPackedIsSentSo(t *testing.T) {
	c := secureConfig(t, newRecorder(), "")
	state := withARM(t, c.State())
	c.State = func() fleet.State { return state }
	c.Chain = func(context.Context, string, fleet.ImageVersion) (secureboot.Chain, error) {
		return secureboot.Chain{Kernel: secureboot.Program{Data: []byte("zboot")}}, nil
	}
	s := open(t, c)
	script := byTFTP(t, s, "secure/any/arm64/boot.cfg")
	if got := byTFTP(t, s, regexp.MustCompile(`/blob/[^']*`).FindString(script)); got != "zboot" {
		t.Errorf("got %.100q, want the packed kernel of:\n%s", got, script)
	}
}

func FuzzNamesOfGRUB(f *testing.F) {
	s := open(f, secureConfig(f, newRecorder(), withHTTP))
	f.Add("stale/" + secureDir + "boot.cfg")
	f.Add("/blob/" + blobOf(4, initrd).Digest.String() + "/agent-net")
	f.Fuzz(func(t *testing.T, name string) {
		if got := byTFTP(t, s, name); got == "" {
			t.Errorf("%q: got neither a file nor an error", name)
		}
	})
}

func TestAnAgentsEchoOfARefusalIsNoSecondWarning(t *testing.T) {
	w := newRecorder()
	_, url := web(t, secureConfig(t, w, ""))
	_, refusal := attestation.Absent(fleet.Node{Name: "n1"})
	for _, report := range []string{"enroll: " + refusal.Error(), "enroll: timeout"} {
		resp, err := http.Post(url+"/boot/"+nodeMAC.String(), "text/plain", strings.NewReader(report))
		if err != nil {
			t.Fatal(err)
		}
		_ = resp.Body.Close()
	}
	if got := w.all(); strings.Contains(got, "evidence") || !strings.Contains(got, "timeout") {
		t.Errorf("got the warnings %s, want only the timeout", got)
	}
}
