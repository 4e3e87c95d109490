//go:build system

// Package head tests a head node: the real samara in a network of its own, asked through its command line and by clients
// that are not ours. It needs root, and the packages that test/prepare installs.
package head

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/lab/suggested"
)

const prefix = "samara-head"

// A head is a controller in a network of its own, and a tar file to import as the image debian.
type head struct {
	*lab.Controller
	dir, tar string
}

func newHead(t *testing.T) *head {
	t.Helper()
	if err := lab.Need(); err != nil {
		t.Fatalf("%v (test/prepare test does it)", err)
	}
	dir := t.TempDir() // first, so that it is removed after the controller that writes to it has ended
	network, err := lab.NewNetwork(lab.TestNetworkName(prefix), false)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := network.Close(); err != nil {
			t.Error(err)
		}
	})
	ssh, err := lab.NewSSH(network, dir)
	if err != nil {
		t.Fatal(err)
	}
	host, err := network.AddHost(1)
	if err != nil {
		t.Fatal(err)
	}
	h := &head{dir: dir, Controller: lab.NewController(host, lab.Binary(t), dir)}
	h.Flags = []string{"--keep-blobs", "1s"} // so that what is collected can be waited for
	if err := h.Init(t.Context(), "head", ssh.PublicKey()); err != nil {
		t.Fatal(err)
	}
	h.serve(t)
	return h
}

// smallRoot returns the directory of a root filesystem that is imported in a second or two.
func smallRoot(t *testing.T) string {
	t.Helper()
	tar, err := lab.Rootfs(t.Context(), lab.CacheDir(), t.Logf)
	if err != nil {
		t.Fatal(err)
	}
	small, err := lab.SmallRootfs(t.Context(), tar)
	if err != nil {
		t.Fatal(err)
	}
	return small.Dir
}

func (h *head) serve(t *testing.T) {
	t.Helper()
	if err := h.Serve(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// samara runs the command line and returns its result.
func (h *head) samara(t *testing.T, args ...string) string {
	t.Helper()
	out, err := h.Run(t.Context(), args...)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// refused runs the command line and checks its exit status and what it says.
func (h *head) refused(t *testing.T, status int, says string, args ...string) {
	t.Helper()
	cmd := h.Command(args...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	err := cmd.Run()
	if got := cmd.ProcessState.ExitCode(); got != status || !strings.Contains(stderr.String(), says) {
		t.Errorf("samara %v: exit status %d (%v), %q; want %d and %q", args, got, err, stderr.String(), status, says)
	}
}

// blobs returns the names of all files of the blob store, those being written included.
func (h *head) blobs(t *testing.T) []string {
	t.Helper()
	var files []string
	err := filepath.WalkDir(filepath.Join(h.Dir, "blobs"), func(path string, e os.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			files = append(files, path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// kill ends samara serve as a power failure would, and starts it again.
func (h *head) killAndServe(t *testing.T) {
	t.Helper()
	h.Process().Kill()
	<-h.Process().Done()
	h.serve(t)
}

// eventually waits until ok, which says what it saw.
func eventually(t *testing.T, what string, ok func() (bool, string)) {
	t.Helper()
	if err := lab.PollLasting(t.Context(), func(context.Context) (bool, string) { return ok() }); err != nil {
		t.Fatalf("%s: %v", what, err)
	}
}

// A stage is a part of a test that needs those before it.
type stage struct {
	name string
	run  func(*testing.T)
}

func runStages(t *testing.T, stages []stage) {
	for _, s := range stages {
		if !t.Run(s.name, s.run) {
			t.FailNow()
		}
	}
}

func TestAHeadNode(t *testing.T) {
	h := newHead(t)
	h.tar = filepath.Join(h.dir, "small.tar")
	if out, err := exec.Command("tar", "-cf", h.tar, "-C", smallRoot(t), ".").CombinedOutput(); err != nil {
		t.Fatalf("tar: %v: %s", err, out)
	}
	runStages(t, []stage{
		{"what was acknowledged survives kills", h.survivesKills},
		{"every recorded route is served", h.servesAllRoutes},
		{"an image is imported from a stream", h.imports},
		{"only the node's machine enrolls", h.enrolls},
		{"a damaged key is reported", h.damagedKey},
		{"remote users ask with a certificate", h.remoteUsers},
		{"a second controller finds the ports in use", h.portsInUse},
		{"an image in use stays", h.inUse},
		{"a command changes a file of an image", h.changesFile},
		{"a rollout that is paused waits for a person", h.rollouts},
		{"what no version names is removed", h.collects},
		{"overlays give nodes their files", h.overlays},
		{"a viewer's dry run reveals no secret", h.viewers},
		{"a BMC switches a machine", h.power},
		{"a machine boots when its BMC switches it on", h.powerBoots},
		{"a BMC has the console of a machine", h.console},
	})
}

func (h *head) survivesKills(t *testing.T) {
	var want []string
	for round := range 4 {
		for i := range 5 {
			name := fmt.Sprintf("k%d-%d", round, i)
			h.samara(t, "node", "add", name)
			want = append(want, name)
		}
		h.killAndServe(t)
		if got := strings.Fields(h.samara(t, "node", "list", "-o", "name")); !slices.Equal(got, want) {
			t.Fatalf("after kill %d: nodes %v, want %v", round+1, got, want)
		}
	}
	h.samara(t, "node", "delete", "k[0-3]-[0-4]", "--yes")
}

func (h *head) imports(t *testing.T) {
	in, err := os.Open(h.tar)
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	cmd := h.Command("image", "import", "-", "debian")
	cmd.Stdin = in
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if !strings.Contains(string(out), "added image debian:1") {
		t.Errorf("import says %q", out)
	}
	if files := h.blobs(t); len(files) != 11 {
		t.Errorf("%d files in the blob store, want four blobs, their sums, two lists and an index: %v",
			len(files), files)
	}
}

func (h *head) image(t *testing.T) fleet.ImageVersion {
	t.Helper()
	v, err := h.Image(t.Context(), "debian")
	if err != nil {
		t.Fatal(err)
	}
	return v
}

// enrolls has the machine of a node ask for its manifest, and another user of that machine, a neighbour and a stranger try the same.
func (h *head) enrolls(t *testing.T) {
	add := func(number int) *lab.Host {
		host, err := h.Host.Network.AddHost(number)
		if err != nil {
			t.Fatal(err)
		}
		return host
	}
	n1, neighbour := add(2), add(3)
	h.samara(t, "node", "add", "n1", "--mac", n1.MAC, "--ip", n1.Address.String(), "--image", "debian")
	script := h.get(t, "http://10.77.0.1:7601/boot/"+n1.MAC)
	rejects := func(what string, want error, from lab.Dialer) {
		t.Helper()
		if answer, err := lab.Enroll(t.Context(), from, script, n1.MAC); !errors.Is(err, want) {
			t.Errorf("%s: got a certificate of %q, %v; want %v", what, answer.Manifest.Node, err, want)
		}
	}
	rejects("before the machine sent a DHCP request", fleet.ErrNoLease, n1.Dialer(true))
	if _, err := n1.RequestLease(t.Context()); err != nil {
		t.Fatal(err)
	}
	rejects("another user of the machine", fleet.ErrForbidden, n1.Dialer(false))
	rejects("a user of a neighbour", fleet.ErrForbidden, neighbour.Dialer(false))
	rejects("root of a neighbour", fleet.ErrNoLease, neighbour.Dialer(true))
	for range 2 { // an answer that was lost can be had again
		answer, err := n1.Enroll(t.Context(), script, n1.MAC)
		if m := answer.Manifest; err != nil || m.Node != "n1" || m.Root != h.image(t).Root || m.Address.String() != "10.77.0.2/24" {
			t.Errorf("manifest: %v, %+v", err, m)
		}
	}
	const stranger = "http://10.77.0.1:7601/boot/02:77:00:00:00:99"
	script = h.get(t, stranger)
	if strings.Contains(script, "samara.image") {
		t.Errorf("an unknown machine got a boot script:\n%s", script)
	}
	h.try(t, script, "samara node add NAME --mac 02:77:00:00:00:99 --ip ADDRESS --image IMAGE", "NAME=late", "ADDRESS=10.77.0.9", "IMAGE=debian")
	if script := h.get(t, stranger); !strings.Contains(script, "samara.image") {
		t.Errorf("a machine that was added as its screen says gets no boot script:\n%s", script)
	}
	h.samara(t, "node", "delete", "late", "-y")
}

func (h *head) damagedKey(t *testing.T) {
	file := filepath.Join(h.Dir, "keys", "seal.key")
	good, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	bad := slices.Clone(good)
	bad[3] ^= 1
	for _, c := range []struct {
		key      []byte
		reported bool
	}{{bad, true}, {bad[:7], true}, {good, false}} {
		if err := os.WriteFile(file, c.key, 0o600); err != nil {
			t.Fatal(err)
		}
		h.killAndServe(t)
		if out := h.samara(t, "status"); strings.Contains(out, "cannot use the cluster's keys") != c.reported {
			t.Errorf("with a key of %d bytes, want it reported %t:\n%s", len(c.key), c.reported, out)
		}
	}
}

func (h *head) get(t *testing.T, url string) string {
	t.Helper()
	resp, err := h.client(&http.Transport{}).Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// client returns an HTTP client inside the network.
func (h *head) client(tr *http.Transport) *http.Client {
	tr.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		return h.Host.Network.Dial(ctx, network, address)
	}
	tr.DisableKeepAlives = true
	return &http.Client{Transport: tr, Timeout: 30 * time.Second}
}

// remoteUsers uses the certificate that init made, and one of another cluster.
func (h *head) remoteUsers(t *testing.T) {
	ask := func(identity string, args ...string) (string, error) {
		return h.Host.Network.Output(t.Context(), h.Binary, append(args, "--server", "10.77.0.1:7600", "--identity", identity)...)
	}
	ours := filepath.Join(h.Dir, "admin")
	if out, err := ask(ours, "node", "set", "n1", "--rack", "r1"); err != nil || !strings.Contains(out, "r1") {
		t.Errorf("with our certificate: %q, %v", out, err)
	}
	if out := h.samara(t, "node", "show", "n1"); !strings.Contains(out, "r1") {
		t.Errorf("the change did not arrive:\n%s", out)
	}
	foreign := filepath.Join(h.dir, "foreign")
	h.samara(t, "init", "--dir", foreign, "--name", "foreign", "--id", "head9", "--address", "10.77.0.1", "--subnet", "10.77.0.0/24")
	if out, err := ask(filepath.Join(foreign, "admin"), "node", "list"); err == nil || !strings.Contains(err.Error(), "another cluster") {
		t.Errorf("with a foreign certificate: %q, %v", out, err)
	}
}

func (h *head) portsInUse(t *testing.T) {
	second := filepath.Join(h.dir, "second")
	h.samara(t, "init", "--dir", second, "--name", "second", "--id", "head2", "--address", "10.77.0.1", "--subnet", "10.77.0.0/24")
	h.refused(t, 1, "control port 7600 is in use", "serve", "--dir", second)
	h.refused(t, 1, "in use by another samara process", "serve", "--dir", h.Dir)
	h.refused(t, 2, "already exists", "init", "--dir", second, "--name", "second", "--id", "head2", "--address", "10.77.0.1", "--subnet", "10.77.0.0/24")
}

func (h *head) inUse(t *testing.T) {
	before := len(h.blobs(t))
	h.refused(t, 1, "in use by node n1", "image", "delete", "debian", "--yes")
	if after := len(h.blobs(t)); after != before {
		t.Errorf("%d files in the blob store, want %d", after, before)
	}
}

// try runs a command that output suggests: see suggested.Command.
func (h *head) try(t *testing.T, output, command string, values ...string) {
	t.Helper()
	args, err := suggested.Command(output, command, values...)
	if err != nil {
		t.Fatal(err)
	}
	h.samara(t, args...)
}

func (h *head) collects(t *testing.T) {
	h.samara(t, "node", "delete", "n1", "--yes")
	h.samara(t, "image", "delete", "debian", "--yes")
	eventually(t, "the blobs of a deleted image to go", func() (bool, string) {
		files := h.blobs(t)
		return len(files) == 0, fmt.Sprint(files)
	})
}
