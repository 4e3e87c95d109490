// Package releases opens what earlier versions of samara stored, and compares it with what these versions answered.
// testdata/README.md describes the data.
package releases

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/controller"
	"github.com/samara-hpc/samara/internal/monitor"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/raftstore"
)

// head is the name of the controller in all fixtures.
const head = "head1"

// A fixture is a folder of testdata.
type fixture string

// eachFormat runs a test for the fixture of each frozen format, and for those of releases that came later than their
// format. The newest format is open for as long as it has no fixture.
func eachFormat(t *testing.T, test func(*testing.T, fixture)) {
	var folders []string
	for format := 1; format <= fleet.Format; format++ {
		folder := fmt.Sprint("testdata/format", format)
		if _, err := os.Stat(folder); format == fleet.Format && errors.Is(err, os.ErrNotExist) {
			break
		}
		releases, err := filepath.Glob(folder + "-*")
		must(t, err)
		folders = append(append(folders, folder), releases...)
	}
	for _, folder := range folders {
		t.Run(filepath.Base(folder), func(t *testing.T) {
			f := fixture(folder)
			commit, err := os.ReadFile(f.path("commit"))
			if err != nil {
				t.Fatalf("%v; no new format begins before a release has frozen this one: see CONTRIBUTING.md", err)
			}
			t.Logf("written by %s", bytes.TrimSpace(commit))
			test(t, f)
		})
	}
}

func (f fixture) path(name string) string { return filepath.Join(string(f), name) }

func (f fixture) read(t *testing.T, name string) []byte {
	t.Helper()
	b, err := os.ReadFile(f.path(name))
	must(t, err)
	return b
}

// list returns the list in a JSON file.
func (f fixture) list(t *testing.T, name string) []any {
	t.Helper()
	list, _ := decodeAll(t, f.read(t, name))[0].([]any)
	if len(list) == 0 {
		t.Fatalf("%s holds no list, or an empty one", f.path(name))
	}
	return list
}

// copy returns a copy of a folder.
func (f fixture) copy(t *testing.T, name string) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "copy")
	must(t, os.CopyFS(dir, os.DirFS(f.path(name))))
	return dir
}

// unpack returns the files in a backup.
func (f fixture) unpack(t *testing.T, backup string) map[string][]byte {
	t.Helper()
	files := map[string][]byte{}
	for r := tar.NewReader(bytes.NewReader(f.read(t, backup))); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return files
		}
		must(t, err)
		files[h.Name], err = io.ReadAll(r)
		must(t, err)
	}
}

// made returns the time of a backup. Tests set their clocks to it, so that nothing in a fixture expires.
func (f fixture) made(t *testing.T, backup string) time.Time {
	t.Helper()
	var about struct{ Made time.Time }
	must(t, json.Unmarshal(f.unpack(t, backup)["about.json"], &about))
	return about.Made
}

func restoreOptions(t *testing.T, file string) controller.RestoreOptions {
	return controller.RestoreOptions{
		Dir:     filepath.Join(t.TempDir(), "restored"),
		File:    file,
		ID:      head,
		Address: netip.MustParseAddr("127.0.0.1"),
		Ports:   fleet.DefaultPorts,
	}
}

// stateIn returns the state in a controller's directory: its snapshot, with the entries of its log applied.
func stateIn(t *testing.T, dir string) fleet.State {
	t.Helper()
	summary, err := raftstore.Inspect(filepath.Join(dir, "raft"), head)
	must(t, err)
	return summary.State
}

// records returns the lines of a state's snapshot.
func records(t *testing.T, s fleet.State) []any {
	t.Helper()
	var b bytes.Buffer
	_, err := s.WriteTo(&b)
	must(t, err)
	return decodeAll(t, b.Bytes())
}

// background runs a component until the test ends.
func background(t *testing.T, run func(context.Context) error) {
	ended := make(chan error, 1)
	go func() { ended <- run(t.Context()) }()
	t.Cleanup(func() {
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}

// openStore runs the replica in a controller's directory, and returns it once it leads. It has no peers.
func openStore(t *testing.T, dir string) *raftstore.Store {
	t.Helper()
	cluster, _ := stateIn(t, dir).Cluster()
	self, _ := cluster.Controller(head)
	address := netip.AddrPortFrom(self.Address, self.Ports.Control)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	store, err := raftstore.Open(raftstore.Config{
		Dir: filepath.Join(dir, "raft"), ID: head, Address: address.String(),
		Stream: func() *raftstore.Stream {
			refuse := func(tls.ConnectionState) error { return errors.New("there are no peers") }
			return raftstore.NewStream(l, net.TCPAddrFromAddrPort(address), &tls.Config{}, refuse)
		},
	})
	must(t, err)
	background(t, store.Run)
	must(t, store.WaitLeader(t.Context()))
	return store
}

// newAPI returns the API of a store, at a fixed time. A whole controller needs root: see serve_test.go.
func newAPI(store *raftstore.Store, at time.Time) *api.Server {
	now := func() time.Time { return at }
	journal := observe.New(func(fleet.MAC) (string, bool) { return "", false }, now)
	logger := slog.New(slog.DiscardHandler)
	view := monitor.NewView(monitor.Sources{State: store.State, Now: now, Journal: journal})
	changer := &api.Changer{Store: store, View: view, CheckFormat: store.CheckFormat, Writable: store.Ready}
	return api.New(api.Config{Store: store, Observer: view.Observer, Now: now, User: uint32(os.Geteuid()), Logger: logger},
		api.AttestationHandler{Changer: changer, View: view},
		api.ClusterHandler{Store: store, View: view},
		api.ConfigHandler{Store: store, Changer: changer},
		api.ExplainHandler{View: view},
		api.ImageHandler{Changer: changer, View: view},
		api.NodeHandler{View: view},
		api.ProfileHandler{},
		api.RolloutHandler{Store: store, Changer: changer, View: view},
		api.UserHandler{Store: store, Changer: changer},
	)
}

// socketPath returns a path that is short enough for a Unix socket, which those in t.TempDir are not.
func socketPath(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "samara")
	must(t, err)
	t.Cleanup(func() { must(t, os.RemoveAll(dir)) })
	return filepath.Join(dir, "socket")
}

// serveSocket serves an API on a Unix socket, and returns its path.
func serveSocket(t *testing.T, s *api.Server) string {
	t.Helper()
	socket := socketPath(t)
	l, err := api.ListenSocket(socket)
	must(t, err)
	background(t, func(ctx context.Context) error { return s.Serve(ctx, l) })
	return socket
}

// get returns the decoded answer of a route.
func get(t *testing.T, socket, path string) any {
	t.Helper()
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}
	client := http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
	r, err := client.Get("http://localhost" + path)
	must(t, err)
	body, err := io.ReadAll(r.Body)
	must(t, errors.Join(err, r.Body.Close()))
	if r.StatusCode != http.StatusOK {
		t.Fatalf("GET %s: %s: %s", path, r.Status, body)
	}
	return decodeAll(t, body)[0]
}

// filesRecord returns the files of a node as files.json has them: with the node's name, and contents as text.
func filesRecord(t *testing.T, node string, files fleet.NodeFiles) any {
	t.Helper()
	record := generic(t, files).(map[string]any)
	record["node"] = node
	for i, f := range files.Files {
		if len(f.Content) > 0 {
			record["files"].([]any)[i].(map[string]any)["content"] = string(f.Content)
		}
	}
	return record
}
