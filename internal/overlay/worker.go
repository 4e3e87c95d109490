package overlay

import (
	"bytes"
	"cmp"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"slices"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// A Worker renders overlays in another process, which it starts when it is needed. Its methods are safe for concurrent use.
type Worker struct {
	program string

	mu       sync.Mutex
	running  *connection // nil if there is none
	idle     *time.Timer
	site     *Site             // that was rendered last
	rejected map[string]string // templates that exceeded the limits with it; see Renderer
}

// A connection is a running worker process.
type connection struct {
	cmd    *exec.Cmd
	stdin  io.Closer
	in     *gob.Encoder
	out    *gob.Decoder
	errors bytes.Buffer
	site   *Site                 // that it has
	sent   map[fleet.Digest]bool // contents that it has

	nameplate nameplate
}

// NewWorker returns a Worker that starts a program, which must call RunWorker if its first argument is WorkerArgument.
func NewWorker(program string) *Worker { return &Worker{program: program} }

// Render calls do with the files of each node, without those files if ids is set. It returns why others have none. A template that exceeds
// the limits for one node fails for all that come after it. s must not change afterwards. The error is that of ctx, or of the process.
func (w *Worker) Render(ctx context.Context, s *Site, nodes []NodeImage, ids bool, do func(node string, files fleet.NodeFiles)) ([]*Failure, error) {
	if ids {
		return w.run(ctx, s, request{Nodes: nodes, Wants: wantsIDs}, do)
	}
	return w.run(ctx, s, request{Nodes: nodes}, do)
}

// RenderNode is Render for the files of one node. It leaves out the contents with the known digests, which the caller
// has already.
func (w *Worker) RenderNode(
	ctx context.Context, s *Site, n NodeImage, known []fleet.Digest,
) (all fleet.NodeFiles, failures []*Failure, err error) {
	keep := func(_ string, files fleet.NodeFiles) { all = files }
	failures, err = w.run(ctx, s, request{Nodes: []NodeImage{n}, Known: known}, keep)
	return all, failures, err
}

// run has the process answer a request. do is nil for a check. Other callers go first while it reads what the process
// lacks: an image is verified before it is read, which can take minutes.
func (w *Worker) run(ctx context.Context, s *Site, r request, do func(string, fleet.NodeFiles)) ([]*Failure, error) {
	var failures []*Failure
	r.Files = map[MissingFile]supplied{}
	for len(r.Nodes) > 0 {
		answer, err := w.ask(ctx, s, r, do)
		failures, r.Nodes = append(failures, answer.failures...), answer.left
		if err != nil {
			return failures, err
		}
		for name := range answer.missing {
			read := make(chan supplied, 1) // it goes on without this caller, for the next one
			go func() { read <- s.supply(name) }()
			select {
			case r.Files[name] = <-read:
			case <-ctx.Done():
				return failures, ctx.Err()
			}
		}
	}
	return failures, nil
}

// An answer is what the process has made of one request.
type answer struct {
	failures []*Failure
	missing  map[MissingFile]bool
	left     []NodeImage // that it must be asked for again: it lacks a file, or has ended before it came to them
}

// ask sends one request to the process, which it starts if none is running.
func (w *Worker) ask(ctx context.Context, s *Site, r request, do func(string, fleet.NodeFiles)) (answer, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := ctx.Err(); err != nil {
		return answer{}, err
	}
	var err error
	if r.Secrets, err = s.ownSecrets(r); err != nil {
		return answer{}, err
	}
	if w.idle != nil {
		w.idle.Stop()
	}
	if w.site != s {
		w.site, w.rejected = s, map[string]string{}
	}
	c, err := w.connect()
	if err != nil {
		return answer{}, err
	}
	stop := context.AfterFunc(ctx, func() { _ = c.cmd.Process.Kill() })
	r.Rejected = w.rejected
	a, err := c.render(s, r, do)
	if killed := !stop(); killed || err != nil {
		w.close()
	}
	w.idle = time.AfterFunc(workerIdle, w.Close)
	if errors.Is(err, errExit) {
		last := a.failures[len(a.failures)-1]
		w.rejected[last.Overlay+last.Path], err = last.Reason, nil
	}
	if err != nil {
		return a, cmp.Or(ctx.Err(), err)
	}
	return a, nil
}

// Close ends the process, if one is running.
func (w *Worker) Close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.close()
}

func (w *Worker) close() {
	if w.running != nil {
		_ = w.running.stdin.Close()
		_ = w.running.cmd.Process.Kill()
		_ = w.running.cmd.Wait() // killed
		_ = w.running.nameplate.file.Close()
		w.running = nil
	}
}

func (w *Worker) connect() (*connection, error) {
	if w.running != nil {
		return w.running, nil
	}
	c := &connection{cmd: exec.Command(w.program, WorkerArgument), sent: map[fleet.Digest]bool{}}
	c.cmd.Env = []string{"TZ=UTC", "GOMAXPROCS=2", "GOGC=200"}
	c.cmd.Dir = "/"
	c.cmd.Stderr = &c.errors
	// No Pdeathsig: it would come when the thread ends that starts the process, which ends anyway when stdin is closed.
	stdin, err := c.cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	stdout, err := c.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if c.nameplate, err = newNameplate(); err != nil {
		return nil, err
	}
	c.cmd.ExtraFiles = []*os.File{c.nameplate.file} // the first becomes nameplateFD
	if err := c.cmd.Start(); err != nil {
		_ = c.nameplate.file.Close()
		return nil, fmt.Errorf("start the process that renders overlays: %w", err)
	}
	c.stdin, c.in, c.out = stdin, gob.NewEncoder(stdin), gob.NewDecoder(stdout)
	w.running = c
	return c, nil
}

// render serves r. After errExit, the last failure is that of the template that ended the process.
func (c *connection) render(s *Site, r request, do func(string, fleet.NodeFiles)) (a answer, err error) {
	if c.site != s {
		if r.Site, err = c.message(s); err != nil {
			return a, err
		}
		c.site = s
	}
	written := make(chan error, 1) // in the background: the worker answers before it has read everything
	go func() { written <- c.in.Encode(r) }()
	a.missing = map[MissingFile]bool{}
	for i := 0; i < len(r.Nodes); i++ {
		var got response
		if err := c.out.Decode(&got); err != nil {
			err = c.failed(err)
			refused := c.refusedTemplate()
			if refused == nil {
				return a, err
			}
			got = response{Node: refused.Node, Failures: []*Failure{refused}, Exit: true}
		}
		passed := slices.IndexFunc(r.Nodes[i:], func(n NodeImage) bool { return n.Node == got.Node })
		if passed < 0 {
			return a, c.failed(fmt.Errorf("it has answered for node %q, which was not asked for", got.Node))
		}
		i += passed
		n := r.Nodes[i]
		a.failures = append(a.failures, got.Failures...)
		switch {
		case got.Exit:
			a.left = append(a.left, r.Nodes[i+1:]...)
			return a, cmp.Or(<-written, errExit)
		case got.Missing != nil:
			a.missing[*got.Missing], a.left = true, append(a.left, n)
		case len(got.Failures) == 0 && do != nil:
			do(n.Node, got.Files)
		}
	}
	if err := <-written; err != nil {
		return a, c.failed(err)
	}
	return a, nil
}

// supply reads what a worker lacks.
func (s *Site) supply(name MissingFile) (answer supplied) {
	var err error
	switch {
	case name == missingSecrets: // each request has those of its nodes
	case name.Image.IsZero():
		answer.Content, err = s.Content(name.Digest)
	case name.Path == "":
		answer.Content, err = s.excerpt(name.Image)
		answer.Absent = errors.Is(err, fs.ErrNotExist)
	default:
		answer.Content, err = s.ImageFile(name.Image, name.Path)
		answer.Absent = errors.Is(err, fs.ErrNotExist)
	}
	if err != nil && !answer.Absent {
		answer.Error = err.Error()
	}
	return answer
}

// errExit means that the process has ended because a template exceeded its limits.
var errExit = errors.New("a template exceeded its limits")

// failed returns why the process has ended.
func (c *connection) failed(err error) error {
	_ = c.cmd.Process.Kill()
	_ = c.cmd.Wait() // for what it printed
	text, _, _ := bytes.Cut(c.errors.Bytes(), []byte("\n"))
	return fmt.Errorf("render overlays: the process has ended: %w: %s", err, text)
}

// message returns s for the worker.
func (c *connection) message(s *Site) (*siteMessage, error) {
	m := &siteMessage{Addresses: s.Addresses, Secrets: s.Secrets, Seed: s.HostKeySeed, Contents: map[fleet.Digest][]byte{}}
	m.Partial, m.OwnPaths = s.partial, s.OwnPaths
	m.RotatingSeeds, m.KubernetesSeed = s.RotatingSeeds, s.KubernetesSeed
	state := s.State.WithoutHistory()
	if c.site != nil {
		if changed := state.ChangedNodes(c.site.State); len(changed) < state.CountNodes()/2 {
			state, m.Changed, m.KeepsNodes = state.WithNodes(changed), changed, true
		}
	}
	var snapshot bytes.Buffer
	if _, err := state.WriteTo(&snapshot); err != nil {
		return nil, err
	}
	m.State = snapshot.Bytes()
	for o := range s.State.Overlays() {
		for _, f := range o.Files {
			if f.Size == 0 || c.sent[f.Digest] || !f.IsTemplate() && !isInspected(f) {
				continue
			}
			if content, err := s.Content(f.Digest); err == nil { // otherwise it asks when a node needs the template
				m.Contents[f.Digest], c.sent[f.Digest] = content, true
			}
		}
	}
	return m, nil
}
