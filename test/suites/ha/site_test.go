//go:build system

// Package ha tests several controllers through their command line: the real samara, each on a host of its own in a
// network of the test's. It goes through what docs/explanation/ha.md promises and refuses. It needs root, and the
// packages that test/prepare installs; SAMARA_BINARY names another samara than bin/samara.
package ha

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/lab/suggested"
)

// A site is a network with controllers.
type site struct {
	network *lab.Network
	dir     string
	binary  string
	heads   map[int]*head
}

// A head is a host, and the controller on it.
type head struct {
	*lab.Controller
	site *site
}

// newSite creates a network whose name begins with prefix. A test may have only one, since each takes a turn.
func newSite(t *testing.T, prefix string) *site {
	t.Helper()
	if err := lab.Need(); err != nil {
		t.Fatalf("%v (test/prepare test does it)", err)
	}
	binary := lab.Binary(t)
	awaitTurn(t)
	if err := lab.Sweep(prefix); err != nil {
		t.Fatal(err)
	}
	network, err := lab.NewNetwork(lab.TestNetworkName(prefix), false)
	if err != nil {
		t.Fatal(err)
	}
	dir, err := os.MkdirTemp("", prefix+"-") // short, for it holds Unix sockets
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := network.Close(); err != nil {
			t.Error(err)
		}
		if t.Failed() {
			t.Logf("the controllers' logs are in %s", dir)
		} else if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return &site{network: network, dir: dir, binary: binary, heads: map[int]*head{}}
}

// head returns the head of that number, from 1 to 9, on a host that is made if need be. Nothing runs on it yet.
func (s *site) head(t *testing.T, number int) *head {
	t.Helper()
	if h := s.heads[number]; h != nil {
		return h
	}
	host, err := s.network.AddHost(number)
	if err != nil {
		t.Fatal(err)
	}
	h := &head{lab.NewController(host, s.binary, s.dir), s}
	h.Bin = filepath.Join(s.dir, "bin")
	s.heads[number] = h
	return h
}

// replacement returns another controller on the same host, with a directory of its own.
func (h *head) replacement(name string) *head {
	c := *h.Controller
	path := filepath.Join(h.site.dir, name)
	c.Dir, c.Socket, c.Log = path, path+".sock", path+".log"
	return &head{&c, h.site}
}

// form makes that many heads one cluster, of which all vote.
func (s *site) form(t *testing.T, count int) []*head {
	t.Helper()
	var heads []*head
	c := &lab.Cluster{}
	for i := range count {
		h := s.head(t, i+1)
		heads = append(heads, h)
		c.Controllers = append(c.Controllers, h.Controller)
	}
	if err := c.Form(t.Context(), "hall", ""); err != nil {
		t.Fatal(err)
	}
	return heads
}

// whole waits until every one of heads sees that all of them live and vote, and nobody else.
func whole(t *testing.T, heads ...*head) {
	t.Helper()
	c := &lab.Cluster{}
	for _, h := range heads {
		c.Controllers = append(c.Controllers, h.Controller)
	}
	if err := c.WaitWhole(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// leaderOf returns who leads, and the others.
func leaderOf(t *testing.T, heads ...*head) (leader *head, others []*head) {
	t.Helper()
	eventually(t, "somebody to lead", func() (bool, string) {
		s, err := heads[0].ask(t)
		if err != nil {
			return false, err.Error()
		}
		at := slices.IndexFunc(heads, func(h *head) bool { return h.Host.ID == s.Leader })
		if at < 0 {
			return false, fmt.Sprintf("%q leads", s.Leader)
		}
		leader, others = heads[at], slices.Delete(slices.Clone(heads), at, at+1)
		return true, ""
	})
	return leader, others
}

// init makes a new cluster with that name.
func (h *head) init(t *testing.T, cluster string) {
	t.Helper()
	if err := h.Init(t.Context(), cluster, ""); err != nil {
		t.Fatal(err)
	}
}

// serve starts the controller, and waits until it takes changes.
func (h *head) serve(t *testing.T) {
	t.Helper()
	if err := h.Serve(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// start starts the controller, and waits until it answers.
func (h *head) start(t *testing.T) {
	t.Helper()
	if err := h.Start(); err != nil {
		t.Fatal(err)
	}
	if err := h.WaitStatus(t.Context(), func(api.Status) bool { return true }); err != nil {
		t.Fatal(err)
	}
}

// waitExit waits until the controller has ended by itself, with all of words in the last lines of its log.
func (h *head) waitExit(t *testing.T, words ...string) {
	t.Helper()
	eventually(t, h.Host.ID+" to end", func() (bool, string) { return h.Process().Ended() != nil, h.lastLines(t) })
	if lines := h.lastLines(t); slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(lines, w) }) {
		t.Errorf("%s ended, want it to say %q:\n%s", h.Host.ID, words, lines)
	}
}

func (h *head) lastLines(t *testing.T) string {
	t.Helper()
	b, err := os.ReadFile(h.Log)
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.SplitAfter(strings.TrimRight(string(b), "\n"), "\n")
	return strings.Join(lines[max(0, len(lines)-12):], "")
}

// ask returns the controller's status.
func (h *head) ask(t *testing.T) (api.Status, error) {
	t.Helper()
	client := h.Client()
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	return client.Status(ctx)
}

// status is ask of a controller that must answer.
func (h *head) status(t *testing.T) api.Status {
	t.Helper()
	s, err := h.ask(t)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// result is what a command line came to.
type result struct {
	status      int // its exit status
	out, stderr string
	took        time.Duration
}

func (s result) String() string {
	return fmt.Sprintf("exit status %d after %s, %q, on stderr %q", s.status, s.took.Round(time.Millisecond), s.out, s.stderr)
}

// run runs the command line on the controller's host.
func (h *head) run(t *testing.T, args ...string) result {
	t.Helper()
	cmd := h.Command(args...)
	var out, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &stderr
	began := time.Now()
	err := cmd.Run()
	if cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return result{cmd.ProcessState.ExitCode(), out.String(), stderr.String(), time.Since(began)}
}

// runPatiently is says, once more whenever the answer is to come back in some seconds.
func (h *head) runPatiently(t *testing.T, args ...string) (s result) {
	t.Helper()
	eventually(t, fmt.Sprintf("an answer to samara %v", args), func() (bool, string) {
		s = h.run(t, args...)
		return !strings.Contains(s.stderr, "too many joins") && !strings.Contains(s.stderr, "it is being removed just now"), s.String()
	})
	return s
}

// samara runs the command line, which must succeed, and returns its result.
func (h *head) samara(t *testing.T, args ...string) string {
	t.Helper()
	s := h.runPatiently(t, args...)
	if s.status != 0 {
		t.Fatalf("on %s: samara %v: %v", h.Host.ID, args, s)
	}
	return s.out
}

// refused runs the command line, which must fail with that exit status, without a result, and say all of words.
func (h *head) refused(t *testing.T, status int, words []string, args ...string) result {
	t.Helper()
	s := h.runPatiently(t, args...)
	if s.status != status || s.out != "" || slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(s.stderr, w) }) {
		t.Errorf("on %s: samara %v: %v; want exit status %d and the words %q", h.Host.ID, args, s, status, words)
	}
	return s
}

// token returns a fresh token.
func (h *head) token(t *testing.T, flags ...string) string {
	t.Helper()
	return strings.TrimSpace(h.samara(t, append([]string{"controller", "token"}, flags...)...))
}

// joining returns the command line that makes h a controller of at's cluster.
func (h *head) joining(at *head, token string, flags ...string) []string {
	return append([]string{"controller", "join", at.Host.Address.String(), "--token", token}, h.withPlace(flags)...)
}

// withPlace returns flags with those for the directory, the name and the address of h, unless they have their own.
func (h *head) withPlace(flags []string) []string {
	return withDefaults(flags, "--dir", h.Dir, "--id", h.Host.ID, "--address", h.Host.Address.String())
}

// withDefaults returns flags with each pair of a flag and its value that they lack. A change refuses a repeated flag.
func withDefaults(flags []string, pairs ...string) (all []string) {
	for pair := range slices.Chunk(pairs, 2) {
		if !slices.Contains(flags, pair[0]) {
			all = append(all, pair...)
		}
	}
	return append(all, flags...)
}

// join makes h a controller of at's cluster and starts it.
func (h *head) join(t *testing.T, at *head) {
	t.Helper()
	token := at.runPatiently(t, "controller", "token")
	join := h.suggested(t, token, fmt.Sprintf("samara controller join %s --token -", at.Host.Address), "-="+strings.TrimSpace(token.out),
		"--dir", h.Dir, "--id", h.Host.ID, "--address", h.Host.Address.String())
	joined := h.runPatiently(t, join...)
	if serve := h.suggested(t, joined, fmt.Sprintf("samara serve --dir %s", h.Dir)); joined.status != 0 || !slices.Equal(serve, []string{"serve", "--dir", h.Dir}) {
		t.Fatalf("on %s: samara %v: %v", h.Host.ID, join, joined)
	}
	h.serve(t) // which runs that command
}

// suggested returns the arguments of a command that an answer suggests: see suggested.Command.
func (h *head) suggested(t *testing.T, answer result, command string, values ...string) []string {
	t.Helper()
	args, err := suggested.Command(answer.out+answer.stderr, command, values...)
	if err != nil {
		t.Fatalf("on %s: %v", h.Host.ID, err)
	}
	return args
}

// eventually polls ok until it returns true. The text is what it saw last.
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

func run(t *testing.T, stages []stage) {
	for _, s := range stages {
		began := time.Now()
		if !t.Run(s.name, s.run) {
			t.FailNow()
		}
		t.Logf("%s: %s", s.name, time.Since(began).Round(100*time.Millisecond))
	}
}

// exists reports whether a path is there.
func exists(t *testing.T, path string) bool {
	t.Helper()
	_, err := os.Lstat(path)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		t.Fatal(err)
	}
	return err == nil
}
