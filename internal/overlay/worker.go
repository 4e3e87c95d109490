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
	"runtime/metrics"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
)

// Templates run in a process of their own, which has neither the files nor the environment of the controller, and which ends if one of them
// takes too much memory or time.

// WorkerArgument is the first argument of a program that is to call RunWorker.
const WorkerArgument = "render-overlays"

// Limits on a single function of a template, which cannot be interrupted.
const (
	maxHeap     = 1 << 30         // bytes, beyond what the site takes
	maxFunction = 5 * maxTime     // of the processor
	workerIdle  = 5 * time.Minute // after which a worker ends
)

// A request asks a worker for the files of nodes.
type request struct {
	Site  *siteMessage      // replaces the present one; nil keeps it
	Files map[string][]byte // of images, by MissingFile.key; an empty one may be missing, too
	Nodes []NodeImage
	IDs   bool // without the files

	Rejected map[string]string // see Renderer
}

// A siteMessage is a Site on its way to a worker.
type siteMessage struct {
	State     []byte // a snapshot
	Addresses map[string]fleet.Addresses
	Secrets   map[string][]byte
	Seed      []byte
	Contents  map[fleet.Digest][]byte // of templates that the worker does not have
}

// A NodeImage is a node and the image version that it runs, or none if it is to boot.
type NodeImage struct {
	Node  string
	Image fleet.ImageRef
}

// A response has the files of one node, or why there are none.
type response struct {
	Files   fleet.NodeFiles
	Failure *Failure
	Missing *MissingFile
	Exit    bool // the worker ends: it has no answer for the nodes that are left
}

func failureOf(node string, err error) *Failure {
	if f := (*Failure)(nil); errors.As(err, &f) {
		return f
	}
	return &Failure{Node: node, Reason: err.Error()}
}

// RunWorker renders what the parent process asks for, until in ends.
func RunWorker(in io.Reader, out io.Writer) error {
	if err := unix.Setrlimit(unix.RLIMIT_CORE, &unix.Rlimit{}); err != nil { // it would hold secrets
		return err
	}
	w := workerProcess{Renderer: NewRenderer(), out: gob.NewEncoder(out), contents: map[fleet.Digest][]byte{}, files: map[string][]byte{}}
	go w.watch()
	for requests := gob.NewDecoder(in); ; {
		var r request
		err := requests.Decode(&r)
		if err == nil {
			err = w.serve(r)
		}
		if err != nil {
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		}
	}
}

// A workerProcess is the state of the process that renders.
type workerProcess struct {
	*Renderer
	contents map[fleet.Digest][]byte
	files    map[string][]byte
	heap     atomic.Uint64 // bytes, once the site was loaded

	mu  sync.Mutex
	out *gob.Encoder
}

func (w *workerProcess) serve(r request) error {
	for key, content := range r.Files {
		w.files[key] = content
	}
	if m := r.Site; m != nil {
		state, err := fleet.ReadState(bytes.NewReader(m.State))
		if err != nil {
			return err
		}
		for d, content := range m.Contents {
			w.contents[d] = content
		}
		w.SetSite(&Site{State: state, Addresses: m.Addresses, Secrets: m.Secrets, HostKeySeed: m.Seed, Content: w.content, ImageFile: w.imageFile})
		w.heap.Store(heapSize())
	}
	w.rejected = r.Rejected
	for _, n := range r.Nodes {
		files, err := w.Render(n.Node, n.Image)
		if r.IDs {
			files.Files, files.Shadowed = nil, nil
		}
		answer := response{Files: files}
		if missing := (*MissingFile)(nil); errors.As(err, &missing) {
			answer.Missing = missing
		} else if err != nil {
			answer.Failure = failureOf(n.Node, err)
		}
		if err := w.send(answer); err != nil {
			return err
		}
	}
	return nil
}

func (w *workerProcess) send(r response) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.out.Encode(r)
}

func (w *workerProcess) content(d fleet.Digest) ([]byte, error) {
	content, ok := w.contents[d]
	if !ok {
		return nil, fmt.Errorf("content %s: %w", d.Short(), fleet.ErrNotFound)
	}
	return content, nil
}

func (w *workerProcess) imageFile(image fleet.ImageRef, path string) ([]byte, error) {
	missing := &MissingFile{image, path}
	content, known := w.files[missing.key()]
	switch {
	case !known:
		return nil, missing
	case len(content) == 0:
		return nil, fs.ErrNotExist
	}
	return content, nil
}

// watch ends the process when a template exceeds the limits.
func (w *workerProcess) watch() {
	for range time.Tick(50 * time.Millisecond) {
		now := w.executing.Load()
		if now == nil {
			continue
		}
		reason := ""
		switch {
		case cpuTime()-now.started > maxFunction:
			reason = fmt.Sprintf("it takes more than %s of processor time", maxFunction)
		case heapSize() > w.heap.Load()+maxHeap:
			reason = fmt.Sprintf("it takes more than %d MiB of memory", maxHeap>>20)
		default:
			continue
		}
		_ = w.send(response{Failure: &Failure{Node: now.node, Overlay: now.overlay, Path: now.path, Reason: now.path + ": " + reason}, Exit: true})
		os.Exit(1)
	}
}

// heapSize returns the bytes of live and dead objects.
func heapSize() uint64 {
	sample := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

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
}

// NewWorker returns a Worker that starts a program, which must call RunWorker if its first argument is WorkerArgument.
func NewWorker(program string) *Worker { return &Worker{program: program} }

// Render calls do with the files of each node, without those files if ids is set. It returns why others have none. A template that exceeds
// the limits for one node fails for all that come after it. s must not change afterwards. The error is that of ctx, or of the process.
func (w *Worker) Render(ctx context.Context, s *Site, nodes []NodeImage, ids bool, do func(node string, files fleet.NodeFiles)) ([]*Failure, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if w.idle != nil {
		w.idle.Stop()
	}
	if w.site != s {
		w.site, w.rejected = s, map[string]string{}
	}
	var failures []*Failure
	for len(nodes) > 0 {
		c, err := w.connect()
		if err != nil {
			return failures, err
		}
		stop := context.AfterFunc(ctx, func() { _ = c.cmd.Process.Kill() })
		failed, left, err := c.render(s, request{Nodes: nodes, IDs: ids, Rejected: w.rejected}, do)
		failures, nodes = append(failures, failed...), left
		if killed := !stop(); killed || err != nil {
			w.close()
		}
		if errors.Is(err, errExit) && ctx.Err() == nil {
			last := failed[len(failed)-1]
			w.rejected[last.Overlay+last.Path] = last.Reason
			continue
		}
		if err != nil {
			return failures, cmp.Or(ctx.Err(), err)
		}
	}
	w.idle = time.AfterFunc(workerIdle, w.Close)
	return failures, nil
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
		w.running = nil
	}
}

func (w *Worker) connect() (*connection, error) {
	if w.running != nil {
		return w.running, nil
	}
	c := &connection{cmd: exec.Command(w.program, WorkerArgument), sent: map[fleet.Digest]bool{}}
	c.cmd.Env = []string{"TZ=UTC", "GOMAXPROCS=2"}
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
	if err := c.cmd.Start(); err != nil {
		return nil, fmt.Errorf("start the process that renders overlays: %w", err)
	}
	c.stdin, c.in, c.out = stdin, gob.NewEncoder(stdin), gob.NewDecoder(stdout)
	w.running = c
	return c, nil
}

// render serves r. After errExit, the last failure is the template's that ended the process, and left are the nodes that have no answer.
func (c *connection) render(s *Site, r request, do func(string, fleet.NodeFiles)) (failures []*Failure, left []NodeImage, err error) {
	if c.site != s {
		m, err := c.message(s)
		if err != nil {
			return nil, nil, err
		}
		r.Site, c.site = m, s
	}
	unreadable := map[string]error{} // files of images
	for len(r.Nodes) > 0 {
		written := make(chan error, 1) // in the background: the worker answers before it has read everything
		go func() { written <- c.in.Encode(r) }()
		var again []NodeImage
		files := map[string][]byte{}
		for i, n := range r.Nodes {
			var answer response
			if err := c.out.Decode(&answer); err != nil {
				return failures, nil, c.failed(err)
			}
			switch {
			case answer.Failure != nil:
				failures = append(failures, answer.Failure)
				if answer.Exit {
					return failures, append(again, r.Nodes[i+1:]...), errExit
				}
			case answer.Missing != nil:
				key := answer.Missing.key()
				if _, read := files[key]; !read && unreadable[key] == nil {
					content, err := s.ImageFile(answer.Missing.Image, answer.Missing.Path)
					if err != nil && !errors.Is(err, fs.ErrNotExist) {
						unreadable[key] = err
					} else {
						files[key] = content
					}
				}
				if err := unreadable[key]; err != nil {
					failures = append(failures, &Failure{Node: n.Node, Reason: err.Error()})
				} else {
					again = append(again, n)
				}
			default:
				do(n.Node, answer.Files)
			}
		}
		if err := <-written; err != nil {
			return failures, nil, c.failed(err)
		}
		r = request{Files: files, Nodes: again, IDs: r.IDs, Rejected: r.Rejected}
	}
	return failures, nil, nil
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
	var state bytes.Buffer
	if _, err := s.State.WithoutHistory().WriteTo(&state); err != nil {
		return nil, err
	}
	m.State = state.Bytes()
	for o := range s.State.Overlays() {
		for _, f := range o.Files {
			if !f.IsTemplate() || f.Size == 0 || c.sent[f.Digest] {
				continue
			}
			content, err := s.Content(f.Digest)
			if err != nil {
				return nil, fmt.Errorf("overlay %s: %s: %w", o.Name, f.Path, err)
			}
			m.Contents[f.Digest], c.sent[f.Digest] = content, true
		}
	}
	return m, nil
}
