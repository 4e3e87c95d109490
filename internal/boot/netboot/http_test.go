package netboot

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/tftp"
	"github.com/samara-hpc/samara/test/suites/settings"
)

// web serves the routes of a server with that configuration over loopback TCP.
func web(t *testing.T, c Config) (*Server, string) {
	t.Helper()
	s := open(t, c)
	h := httptest.NewServer(s.handler())
	t.Cleanup(h.Close)
	t.Cleanup(http.DefaultClient.CloseIdleConnections)
	return s, h.URL
}

func do(t *testing.T, method, url string, header ...string) (*http.Response, string, error) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i+1 < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return resp, string(body), err
}

func TestScriptRoute(t *testing.T) {
	three := testState(t, 3)
	ofThree := func(live ...int) func(*Config) {
		return func(c *Config) {
			c.State = func() fleet.State { return three }
			all := controllersAt([4]byte{10, 1, 0, 1}, 3)
			c.Live = func() (cs []fleet.Controller) {
				for _, i := range live {
					cs = append(cs, all[i-1])
				}
				return cs
			}
		}
	}
	broken := errors.New("blob 040000000000: /var/lib/x is corrupt at byte 4096")
	without := func(b byte, err error) func(fleet.Digest) (Blob, error) {
		return func(d fleet.Digest) (Blob, error) {
			if d[0] == b {
				return nil, err
			}
			return memory(d)
		}
	}
	const missing = "image debian:1: blob 040000000000"
	type scriptCase struct {
		change func(*Config)
		path   string // behind /boot/
		want   []string
		not    []string
		saw    string
	}
	cases := map[string]scriptCase{
		"node":                   {nil, nodeMAC.String(), []string{"#!ipxe\n", "image debian:1", bootsImage, "samara.ctl=127.0.0.1:7600 "}, nil, `52:54:00:00:00:01 script debian:1`},
		"node, with hyphens":     {nil, "52-54-00-00-00-01", []string{bootsImage}, nil, `52:54:00:00:00:01 script debian:1`},
		"fallback controllers":   {ofThree(1, 2, 3), nodeMAC.String(), []string{"samara.ctl=127.0.0.1:7600,10.1.0.3:7600,10.1.0.2:7600 ", "|| kernel --timeout 10000 --name vmlinuz http://10.1.0.2:7601/"}, []string{"10.1.0.1:"}, `52:54:00:00:00:01 script debian:1`},
		"one controller is dead": {ofThree(1, 2), nodeMAC.String(), []string{"samara.ctl=127.0.0.1:7600,10.1.0.2:7600,10.1.0.3:7600 ", "|| kernel --timeout 10000 --name vmlinuz http://10.1.0.2:7601/"}, []string{"10.1.0.3:7601"}, `52:54:00:00:00:01 script debian:1`},
		"alone, it seems":        {ofThree(), nodeMAC.String(), []string{"samara.ctl=127.0.0.1:7600,10.1.0.3:7600,10.1.0.2:7600 ", "|| kernel --timeout 10000 --name vmlinuz http://10.1.0.2:7601/"}, nil, `52:54:00:00:00:01 script debian:1`},
		"unknown machine":        {nil, unknownMAC.String(), []string{"#!ipxe\n", "52:54:00:00:00:63 is the MAC address of no node of cluster test", "samara node add"}, []string{"samara.image"}, "unknown 52:54:00:00:00:63 from http 127.0.0.1"},
		"blob is not here":       {func(c *Config) { c.Blob = without(4, fs.ErrNotExist) }, nodeMAC.String(), []string{missing, "goto retry"}, []string{"samara.image"}, nodeMAC.String() + " no script: node n1: " + missing + ": file does not exist"},
		"blob is corrupt":        {func(c *Config) { c.Blob = without(4, broken) }, nodeMAC.String(), []string{"is corrupt at byte 4096", "goto retry"}, []string{"samara.image"}, nodeMAC.String() + " no script: node n1: " + missing + ": " + broken.Error()},
		"blob may be elsewhere":  {func(c *Config) { c.State, c.Blob = func() fleet.State { return three }, without(4, fs.ErrNotExist) }, nodeMAC.String(), []string{"\nkernel --timeout 10000 --name vmlinuz http://10.1.0.3:7601/", "|| kernel --timeout 10000 --name vmlinuz http://127.0.0.1:"}, nil, `52:54:00:00:00:01 script debian:1`},

		"node without an image": {
			nil, bareMAC.String(),
			[]string{"#!ipxe\n", "node n2 cannot boot: image not found: it has none", "goto retry"},
			[]string{"samara.image"},
			bareMAC.String() + " no script: node n2 cannot boot: image not found: it has none; " +
				"samara node set n2 --image NAME (a setting)",
		},
	}
	off := false
	external, _ := three.Node("n1")
	external.Netboot = &off
	left, err := three.Apply(fleet.Entry{Command: fleet.Put(external)}, three.Revision()+1)
	if err != nil {
		t.Fatal(err)
	}
	cases["another server boots it"] = scriptCase{func(c *Config) { c.State = func() fleet.State { return left } }, nodeMAC.String(),
		[]string{"node n1 is left to another boot server; to boot it from here: samara node set n1 --netboot", "\nreboot\n"}, []string{"samara.image", "goto"}, ""}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			w := newRecorder()
			config := testConfig(t, w)
			if c.change != nil {
				c.change(&config)
			}
			s, url := web(t, config)
			asked := addressRequest{address: netip.MustParseAddr("127.0.0.1"), boots: true}
			s.machines.byMAC[nodeMAC] = &machine{requested4: asked}
			resp, body, err := do(t, http.MethodGet, url+"/boot/"+c.path)
			if err != nil || resp.StatusCode != http.StatusOK || resp.Header.Get("Cache-Control") != "no-store" {
				t.Fatalf("got %s, %v, %v", resp.Status, resp.Header, err)
			}
			for _, want := range c.want {
				if !strings.Contains(body, want) {
					t.Errorf("want %q in:\n%s", want, body)
				}
			}
			for _, not := range c.not {
				if strings.Contains(body, not) {
					t.Errorf("want no %q in:\n%s", not, body)
				}
			}
			w.await(t, c.saw)
		})
	}
}

// TestOnlyMachinesThatBootAreRecorded has a user fetch the script of a node that did not ask for an address at the user's, or was up
// since.
func TestOnlyMachinesThatBootAreRecorded(t *testing.T) {
	here, elsewhere := netip.MustParseAddr("127.0.0.1"), netip.MustParseAddr("10.1.0.11")
	for name, c := range map[string]struct {
		method string
		asked  machine
	}{
		"no DHCP request":    {http.MethodGet, machine{}},
		"at another address": {http.MethodGet, machine{requested4: addressRequest{address: elsewhere, boots: true}}},
		"not by firmware":    {http.MethodGet, machine{requested4: addressRequest{address: here}}},
		"the size alone":     {http.MethodHead, machine{requested4: addressRequest{address: here, boots: true}}},
	} {
		w := newRecorder()
		s, url := web(t, testConfig(t, w))
		s.machines.byMAC[nodeMAC] = &c.asked
		if resp, _, err := do(t, c.method, url+"/boot/"+nodeMAC.String()); err != nil || resp.StatusCode != http.StatusOK || w.all() != "" {
			t.Errorf("%s: got %s, %v, and observed %q", name, resp.Status, err, w.all())
		}
	}
}

// TestNodesAreSentTheKernelThatTheyAskFor has an image whose default kernel this controller does not even hold.
func TestNodesAreSentTheKernelThatTheyAskFor(t *testing.T) {
	s := testState(t, 1)
	v := fleet.ImageVersion{Root: blobOf(1, kernel), Torrent: blobOf(2, kernel), Kernel: blobOf(5, kernel), Initramfs: blobOf(6, initrd), Arch: "amd64", KernelRelease: "6.12",
		Kernels: []fleet.Kernel{{Name: "5.14", Kernel: blobOf(3, kernel), Initramfs: blobOf(4, initrd)}}}
	cluster, _ := s.Cluster()
	n, _ := s.Node("n1")
	n.KernelVersion = "5.14"
	for _, c := range []fleet.Command{fleet.AddImageVersion{Image: "debian", Version: v, Holders: []string{cluster.Controllers[0].ID}},
		fleet.Edit{Puts: []fleet.Object{{Node: &n}}}} {
		var err error
		if s, err = s.Apply(fleet.Entry{Command: c}, s.Revision()+1); err != nil {
			t.Fatal(err)
		}
	}
	c := testConfig(t, newRecorder())
	c.State = func() fleet.State { return s }
	_, url := web(t, c)
	_, script, err := do(t, http.MethodGet, url+"/boot/"+nodeMAC.String())
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []fleet.Blob{v.Kernels[0].Kernel, v.Kernels[0].Initramfs} {
		resp, _, err := do(t, http.MethodGet, url+"/blob/"+want.Digest.String())
		if err != nil || resp.StatusCode != http.StatusOK || !strings.Contains(script, want.Digest.String()) {
			t.Errorf("blob %s: %s, %v; want it to be served and in the script:\n%s", want.Digest.Short(), resp.Status, err, script)
		}
	}
	release, _, _ := strings.Cut(script[strings.Index(script, ", kernel ")+len(", kernel "):], "\n")
	settings.Observe(t, n, "kernel_version", release)
}

func TestOnlyNodesThatUseTheirDisksAskForTheDrivers(t *testing.T) {
	s := testState(t, 1)
	n, _ := s.Node("n1")
	n.Scratch = "nvme"
	disks := []fleet.WipeDisk{{Serial: "S1"}}
	wipe := fleet.OrderWipe{ID: "0123456789abcdef", Nodes: []fleet.NodeWipe{{Node: "n1", Disks: disks}}}
	for _, then := range []struct {
		command fleet.Command
		want    bool
	}{
		{fleet.Put(n), false},
		{wipe, true},
		{fleet.CancelWipe{Nodes: []string{"n1"}}, false},
		{fleet.EnableDisks{Enabled: true}, true},
	} {
		next, err := s.Apply(fleet.Entry{Command: then.command, At: time.Now()}, s.Revision()+1)
		if s = next; err != nil {
			t.Fatal(err)
		}
		c := testConfig(t, newRecorder())
		c.State = func() fleet.State { return next }
		_, url := web(t, c)
		_, script, err := do(t, http.MethodGet, url+"/boot/"+nodeMAC.String())
		if err != nil || strings.Contains(script, "&disks=yes") != then.want {
			t.Errorf("after %s: got %v and\n%s", then.command.Kind(), err, script)
		}
	}
}

func TestBlobRoute(t *testing.T) {
	name := blobOf(3, nil).Digest.String()
	sent := `52:54:00:00:00:04 kernel blob ` + name[:12] + ", 0.1 MB"
	gone := "52:54:00:00:00:04 no kernel: node n4 asks for the kernel of an image that was deleted meanwhile; restart it"
	for test, c := range map[string]struct {
		method, path string
		header       []string
		status       int
		body         string
		saw          string
	}{
		"whole":              {"GET", "/blob/" + name, nil, 200, string(kernel), sent},
		"first part":         {"GET", "/blob/" + name, []string{"Range", "bytes=0-99"}, 206, string(kernel[:100]), ""},
		"the rest":           {"GET", "/blob/" + name, []string{"Range", "bytes=100-"}, 206, string(kernel[100:]), sent},
		"if range holds":     {"GET", "/blob/" + name, []string{"Range", "bytes=8-15", "If-Range", `"` + name + `"`}, 206, "kernel--", ""},
		"beyond the end":     {"GET", "/blob/" + name, []string{"Range", "bytes=9999999-"}, 416, "", ""},
		"already had":        {"GET", "/blob/" + name, []string{"If-None-Match", `"` + name + `"`}, 304, "", ""},
		"head":               {"HEAD", "/blob/" + name, nil, 200, "", ""},
		"a root file system": {"GET", "/blob/" + blobOf(1, nil).Digest.String(), nil, 404, "", gone},
		"no blob":            {"GET", "/blob/" + blobOf(9, nil).Digest.String(), nil, 404, "", gone},
		"no digest":          {"GET", "/blob/xyz", nil, 400, "", ""},
		"posted":             {"POST", "/blob/" + name, nil, 405, "", ""},
	} {
		for where, memory := range map[string]int64{"memory": 1 << 40, "store": 0} {
			t.Run(test+" from the "+where, func(t *testing.T) {
				w := newRecorder()
				s, url := web(t, testConfig(t, w))
				s.cache.available = func() int64 { return memory }
				// The machine at loopback is the one that asked for its script from there.
				s.machines.scriptSent(localMAC, addressOf("127.0.0.1:1"))
				resp, body, err := do(t, c.method, url+c.path, c.header...)
				if err != nil || resp.StatusCode != c.status {
					t.Fatalf("got %s, %v; want %d", resp.Status, err, c.status)
				}
				if (c.status == 200 || c.status == 206) && body != c.body {
					t.Errorf("got %d bytes, want %d", len(body), len(c.body))
				}
				if c.status < 300 && (resp.Header.Get("ETag") != `"`+name+`"` || !strings.Contains(resp.Header.Get("Cache-Control"), "immutable")) {
					t.Errorf("got headers %v", resp.Header)
				}
				w.await(t, c.saw)
			})
		}
	}
}

func TestCorruptBlobIsCutOff(t *testing.T) {
	for name, until := range map[string]int64{"at its first byte": 0, "in the middle": 40_000} {
		t.Run(name, func(t *testing.T) {
			var log bytes.Buffer
			w := newRecorder()
			c := testConfig(t, w)
			c.Logger = slog.New(slog.NewTextHandler(&log, nil))
			c.Blob = func(fleet.Digest) (Blob, error) {
				return &memoryBlob{bytes.NewReader(kernel), until, errors.New("the file is corrupt; samara image import it again")}, nil
			}
			s := open(t, c)
			h := httptest.NewServer(s.handler())
			s.machines.scriptSent(localMAC, addressOf("127.0.0.1:1"))
			_, body, err := do(t, http.MethodGet, h.URL+"/blob/"+blobOf(3, nil).Digest.String())
			h.Close() // the handler has ended, and said what it has to say
			if !errors.Is(err, io.ErrUnexpectedEOF) {
				t.Errorf("got error %v with %d bytes, want an unexpected end", err, len(body))
			}
			if !bytes.HasPrefix(kernel, []byte(body)) || int64(len(body)) > until {
				t.Errorf("got %d bytes that are not the blob's first", len(body))
			}
			if !strings.Contains(log.String(), "samara image import it again") {
				t.Errorf("the log does not say why:\n%s", log.String())
			}
			if got := s.Counters().HTTPFailed; got != 1 || !strings.HasPrefix(w.all(), "52:54:00:00:00:04 no kernel: node n4 does not get its kernel from controller c1") {
				t.Errorf("%d failures counted, want 1; observed %q", got, w.all())
			}
		})
	}
}

func TestLoaderRoute(t *testing.T) {
	for name, c := range map[string]struct {
		path   string
		status int
		body   string
		kind   string
		saw    string
	}{
		"UEFI":      {"snponly.efi", 200, string(debianFiles()["snponly.efi"]), "application/efi", `52:54:00:00:00:04 loader snponly.efi by HTTP`},
		"BIOS":      {"undionly.kpxe", 200, "bios loader", "application/octet-stream", `52:54:00:00:00:04 loader undionly.kpxe by HTTP`},
		"autoexec":  {"autoexec.ipxe", 200, "", "text/plain; charset=utf-8", ""},
		"not there": {"snponly-arm64.efi", 404, "", "text/plain; charset=utf-8", `52:54:00:00:00:04 no loader: node n4 asks by HTTP for the loader "snponly-arm64.efi", which this controller does not have`},
		"a path":    {"..%2f..%2fetc%2fpasswd", 404, "", "text/plain; charset=utf-8", `52:54:00:00:00:04 no loader: node n4 asks by HTTP for the loader "../../etc/passwd", which this controller does not have`},
	} {
		t.Run(name, func(t *testing.T) {
			w := newRecorder()
			s, url := web(t, testConfig(t, w))
			s.machines.scriptSent(localMAC, addressOf("127.0.0.1:1"))
			s.machines.byMAC[localMAC].boot.reached = fleet.PhaseDHCP.Order()
			resp, body, err := do(t, http.MethodGet, url+"/loader/"+c.path)
			if err != nil || resp.StatusCode != c.status || resp.Header.Get("Content-Type") != c.kind {
				t.Fatalf("got %s, %s, %v", resp.Status, resp.Header.Get("Content-Type"), err)
			}
			if c.body != "" && body != c.body {
				t.Errorf("got %q", body)
			}
			w.await(t, c.saw)
		})
	}
}

// FuzzRoutes holds for any request line: no panic, no boot script but a node's, no blob but a bootable one.
func FuzzRoutes(f *testing.F) {
	for _, path := range []string{"/boot/" + nodeMAC.String(), "/boot/52-54-00-00-00-01", "/boot/", "/blob/" + blobOf(1, nil).Digest.String(),
		"/blob/../blob/x", "/loader/snponly.efi", "/loader/%2e%2e/x", "/announce?x", "//", "/boot/%00", "*"} {
		f.Add("GET", path, "bytes=0-1")
		f.Add("HEAD", path, "bytes=-5,0-0,9-")
	}
	s := open(f, testConfig(f, newRecorder()))
	h := s.handler()
	root := "/blob/" + blobOf(1, nil).Digest.String()
	f.Fuzz(func(t *testing.T, method, path, ranges string) {
		req, err := http.NewRequestWithContext(t.Context(), method, "http://x"+path, nil)
		if err != nil {
			return
		}
		req.RemoteAddr = "10.1.0.11:1"
		req.Header.Set("Range", ranges)
		rec := httptest.NewRecorder()
		h.ServeHTTP(rec, req)
		body := rec.Body.String()
		if strings.Contains(body, bootsImage) && !strings.HasPrefix(req.URL.Path, "/boot/52") {
			t.Errorf("%s %q got a boot script", method, path)
		}
		if req.URL.Path == root && rec.Code == http.StatusOK {
			t.Errorf("%s %q got an image's root", method, path)
		}
	})
}

// What a node is not served for goes to the observer, since nobody reads the log of every controller.
func TestDHCPRequestsOfNodesThatAreNotServedAreReported(t *testing.T) {
	type change func(*dhcpv4.DHCPv4)
	option := func(code uint8, value ...byte) change {
		return func(p *dhcpv4.DHCPv4) { p.Options[code] = value }
	}
	arch := func(n byte) change { return option(93, 0, n) }
	system := func(p *dhcpv4.DHCPv4) { delete(p.Options, 60); delete(p.Options, 93) }
	rival := func(p *dhcpv4.DHCPv4) {
		p.Options[54], p.Options[50] = []byte{10, 1, 0, 99}, []byte{10, 1, 0, 200}
	}
	const another = "node n1 takes its address from another DHCP server, 10.1.0.99; switch that server off on network boot, or, if it is to give the addresses there: samara network set boot --dhcp proxy"
	for name, c := range map[string]struct {
		kind    dhcpv4.MessageType
		changes []change
		phase   fleet.Phase
		want    string // the beginning
	}{
		"arm64 without a loader":             {dhcpv4.MessageTypeDiscover, []change{arch(11)}, fleet.PhaseDHCP, "node n1 boots with UEFI arm64, for which this controller has no loader"},
		"32-bit UEFI":                        {dhcpv4.MessageTypeDiscover, []change{arch(6)}, fleet.PhaseDHCP, "node n1 boots with 32-bit UEFI"},
		"firmware that nobody knows":         {dhcpv4.MessageTypeDiscover, []change{arch(200)}, fleet.PhaseDHCP, "node n1 boots with firmware of type 200"},
		"by a relay of another network":      {dhcpv4.MessageTypeDiscover, []change{option(82, 5, 4, 10, 2, 0, 254, 19, 0)}, fleet.PhaseDHCP, "node n1 asks from network lab"},
		"the address is in use":              {dhcpv4.MessageTypeDecline, nil, fleet.PhaseNetwork, "node n1 found another machine at its address 10.1.0.11"},
		"firmware takes another's offer":     {dhcpv4.MessageTypeRequest, []change{rival}, fleet.PhaseNetwork, another},
		"the image's client takes another's": {dhcpv4.MessageTypeRequest, []change{rival, system}, fleet.PhaseNetwork, another},
	} {
		t.Run(name, func(t *testing.T) {
			w := newRecorder()
			s := run(t, testConfig(t, w))
			p := relayed(c.kind, nodeMAC, 0)
			for _, change := range c.changes {
				change(p)
			}
			newClient(t, portOf(s.dhcpListener)).send(p.ToBytes())
			select {
			case <-w.news:
			case <-time.After(time.Minute):
			}
			if want := fmt.Sprintf("%s no %s: %s", nodeMAC, c.phase, c.want); !strings.HasPrefix(w.all(), want) {
				t.Errorf("observed %q, want %q", w.all(), want)
			}
			if firmware := strings.Contains(c.want, "boots with"); firmware == strings.HasSuffix(w.all(), " (a setting)") {
				t.Errorf("observed %q; want the revision unless the firmware is at fault", w.all())
			}
		})
	}
}

func TestMadeUpServersDoNotFillTheLog(t *testing.T) {
	var log bytes.Buffer
	c := testConfig(t, newRecorder())
	c.Logger = slog.New(slog.NewTextHandler(&log, nil))
	s := open(t, c)
	log.Reset()
	for i := range byte(5) {
		p := relayed(dhcpv4.MessageTypeRequest, nodeMAC, 0)
		p.Options[54], p.TransactionID = []byte{10, 9, 0, i}, dhcpv4.TransactionID{i}
		d := &datagram{packetInfo: packetInfo{listener: s.dhcpListener, source: netip.MustParseAddrPort("127.0.0.1:68")}}
		d.n = copy(d.buf[:], p.ToBytes())
		s.handle(d)
	}
	if got := strings.Count(log.String(), "\n"); got != 1 {
		t.Errorf("%d lines for one node, want 1:\n%s", got, &log)
	}
}

func TestAnotherDHCPServerIsRightOnAProxyNetwork(t *testing.T) {
	w := newRecorder()
	s := open(t, testConfig(t, w))
	p := relayed(dhcpv4.MessageTypeRequest, labMAC, 0)
	p.Options[54], p.Options[50] = []byte{10, 2, 0, 99}, []byte{10, 2, 0, 13}
	d := &datagram{packetInfo: packetInfo{listener: s.dhcpListener, source: netip.MustParseAddrPort("127.0.0.1:68")}}
	d.n = copy(d.buf[:], p.ToBytes())
	s.handle(d)
	if w.all() != "" {
		t.Errorf("observed %q", w.all())
	}
}

func TestTFTPThatBreaksOffAgainAndAgainIsReported(t *testing.T) {
	node := netip.MustParseAddrPort("10.1.0.11:2000")
	for name, c := range map[string]struct {
		err   error
		times int
		ip    netip.AddrPort
		want  string
	}{
		"probes for the size": {errors.New("aborted"), maxBrokenTransfers, node, ""},
		"again and again": {errors.New("timeout"), maxBrokenTransfers + 1, node,
			"node n1 does not receive snponly.efi by TFTP: the transfer breaks off again and again (timeout)"},
		"no such file":          {fs.ErrNotExist, 1, node, `node n1 asks by TFTP for "x.efi", which no controller has`},
		"a machine of nobody's": {fs.ErrNotExist, 1, netip.MustParseAddrPort("10.1.0.77:2000"), ""},
	} {
		w := newRecorder()
		s := open(t, testConfig(t, w))
		s.machines.byMAC[nodeMAC] = &machine{boot: &boot{reached: fleet.PhaseDHCP.Order()}}
		ask := func(outcome error) {
			name := map[bool]string{true: "x.efi", false: snpLoader}[errors.Is(outcome, fs.ErrNotExist)]
			if f, err := s.openTFTP(t.Context(), c.ip.Addr(), name); err == nil {
				f.Done(tftp.Transfer{Err: outcome})
			}
		}
		for range c.times {
			ask(c.err)
		}
		if got := w.all(); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s: observed %q, want %q", name, got, c.want)
		}
		s.machines.phaseReached(nodeMAC, fleet.PhaseLoader, "")
		before := w.all()
		if ask(fs.ErrNotExist); w.all() != before {
			t.Errorf("%s: a machine that has its loader is reported: %q", name, w.all())
		}
	}
}

func TestAnAgentWithoutACertificateCanSayWhy(t *testing.T) {
	for name, c := range map[string]struct {
		mac, from, text string
		status          int
		want            string
	}{
		"from its address":         {nodeMAC.String(), "10.1.0.11:999", "enroll: controller 10.1.0.1:7600: does not answer", 200, "no manifest: its agent reports, unverified: enroll: controller 10.1.0.1:7600: does not answer"},
		"another server's address": {nodeMAC.String(), "10.1.0.200:999", "x", 200, "no manifest"},
		"from another node":        {nodeMAC.String(), "10.1.0.12:999", "n1 is broken", 403, ""},
		"of no node":               {unknownMAC.String(), "10.1.0.200:999", "x", 403, ""},
		"of no machine":            {"x", "10.1.0.200:999", "x", 400, ""},
		"too long":                 {nodeMAC.String(), "10.1.0.11:999", strings.Repeat("x", fleet.MaxReportText+1), 400, ""},
	} {
		w := newRecorder()
		s := open(t, testConfig(t, w))
		r := httptest.NewRequest(http.MethodPost, "/boot/"+c.mac, strings.NewReader(c.text))
		r.RemoteAddr = c.from
		answer := httptest.NewRecorder()
		s.handler().ServeHTTP(answer, r)
		if got := w.all(); answer.Code != c.status || !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s: status %d, observed %q; want %d, %q", name, answer.Code, got, c.status, c.want)
		}
	}
}

func TestTransfersReportProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		moves := 0
		w := httptest.NewRecorder()
		transfer := &responseWriter{ResponseWriter: w, control: http.NewResponseController(w), onProgress: func() { moves++ }}
		for range 60 {
			if _, err := fmt.Fprint(transfer, "a part"); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
		}
		if moves != 5 {
			t.Errorf("a transfer of a minute was reported %d times, want 5", moves)
		}
	})
}
