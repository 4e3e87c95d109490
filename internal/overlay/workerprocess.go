package overlay

import (
	"bytes"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"slices"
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
	Site  *siteMessage             // replaces the present one; nil keeps it
	Files map[MissingFile]supplied // what it has asked for
	Nodes []NodeImage
	Wants wanted
	Only  []string // see Renderer.Check

	Known   []fleet.Digest        // contents to leave out of the files
	Secrets map[string]OwnSecrets // of the Nodes

	Rejected map[string]string // see Renderer

	Parse []Source // in the place of all other fields: templates to parse, with one response for all
}

// wanted is what a request asks for.
type wanted int

const (
	wantsFiles   wanted = iota
	wantsDigests        // the files without their contents
	wantsIDs            // without the files
	wantsCheck          // only what Renderer.Check returns
)

// A MissingFile is what a template or a check reads and the worker does not have yet: the content of a file of an
// overlay, a file of an image, or the excerpt of an image.
type MissingFile struct {
	Digest fleet.Digest // of the content, or of the image's root
	Image  fleet.ImageRef
	Path   string // in the image; "" for a content or an excerpt
}

func (m *MissingFile) Error() string {
	return fmt.Sprintf("%s%s is not loaded", m.Digest.Short(), m.Path)
}

// supplied is the answer to a MissingFile.
type supplied struct {
	Content []byte
	Absent  bool   // the image has no such file
	Error   string // why it cannot be read now; the worker forgets this with the request
}

// An unavailableError is supplied.Error.
type unavailableError string

func (e unavailableError) Error() string { return string(e) }
func (e unavailableError) Unwrap() error { return fleet.ErrUnavailable }

// A siteMessage is a Site on its way to a worker.
type siteMessage struct {
	State     []byte // a snapshot
	Addresses map[string]fleet.Addresses
	Secrets   map[string][]byte
	OwnPaths  []string
	Seed      []byte
	Partial   bool
	Contents  map[fleet.Digest][]byte // of templates and inspected files that the worker does not have

	RotatingSeeds  [][]byte
	KubernetesSeed []byte

	KeepsNodes bool     // State has only the nodes in Changed, and the others are those of the present site
	Changed    []string // see fleet.State.ChangedNodes
}

// A NodeImage is a node and the image version that it runs, or none if it is to boot.
type NodeImage struct {
	Node  string
	Image fleet.ImageRef
}

// A response has the files of one node, or why there are none. A check leaves out the responses without a failure,
// except for its last node.
type response struct {
	Node     string
	Files    fleet.NodeFiles
	Failures []*Failure
	Missing  *MissingFile
	Exit     bool // the worker ends: it has no answer for the nodes that are left
}

// RunWorker renders what the parent process asks for, until in ends.
func RunWorker(in io.Reader, out io.Writer) error {
	if err := unix.Setrlimit(unix.RLIMIT_CORE, &unix.Rlimit{}); err != nil { // it would hold secrets
		return err
	}
	w := workerProcess{Renderer: NewRenderer(), out: gob.NewEncoder(out), files: map[MissingFile]supplied{}}
	plate, err := unix.Mmap(nameplateFD, 0, nameplateSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return fmt.Errorf("map the file for the name of the template: %w", err)
	}
	w.announce = func(node, overlay, path string) { writeNameplate(plate, node, overlay, path) }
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
	files map[MissingFile]supplied
	own   map[string]OwnSecrets // of the nodes of the present request
	heap  atomic.Uint64         // bytes, once the site was loaded

	mu  sync.Mutex
	out *gob.Encoder
}

func (w *workerProcess) serve(r request) (err error) {
	if len(r.Parse) > 0 {
		return w.send(w.parse(r.Parse))
	}
	maps.DeleteFunc(w.files, func(_ MissingFile, s supplied) bool { return s.Error != "" })
	maps.Copy(w.files, r.Files)
	if m := r.Site; m != nil {
		state, err := fleet.ReadState(bytes.NewReader(m.State))
		if err != nil {
			return err
		}
		if m.KeepsNodes {
			state = state.WithUnchangedNodes(w.site.State, m.Changed)
		}
		for d, content := range m.Contents {
			w.files[MissingFile{Digest: d}] = supplied{Content: content}
		}
		w.SetSite(&Site{
			State: state, Addresses: m.Addresses, Secrets: m.Secrets, HostKeySeed: m.Seed, partial: m.Partial,
			Content: w.content, ImageFile: w.imageFile, OwnPaths: m.OwnPaths,
			RotatingSeeds: m.RotatingSeeds, KubernetesSeed: m.KubernetesSeed,
			OwnSecrets:   func(node string, _ int) (OwnSecrets, error) { return w.own[node], nil },
			ImageExcerpt: func(image fleet.ImageRef) ([]byte, error) { return w.imageFile(image, "") },
		})
		w.heap.Store(heapSize())
		debug.SetMemoryLimit(int64(w.heap.Load()) + maxHeap*3/4) // garbage must not count against a template
	}
	w.rejected, w.own = r.Rejected, r.Secrets
	lift, err := limitGrowth()
	if err != nil {
		return fmt.Errorf("limit the memory of templates: %w", err)
	}
	defer func() { err = errors.Join(err, lift()) }() // the next site may be much larger
	for i, n := range r.Nodes {
		answer := w.answer(r, n)
		if r.Wants == wantsCheck && len(answer.Failures) == 0 && answer.Missing == nil && i < len(r.Nodes)-1 {
			continue
		}
		if err := w.send(answer); err != nil {
			return err
		}
	}
	return nil
}

func (w *workerProcess) answer(r request, n NodeImage) (answer response) {
	var err error
	answer.Node = n.Node
	if r.Wants == wantsCheck {
		answer.Failures, err = w.Check(n.Node, r.Only)
	} else {
		answer.Files, err = w.Render(n.Node, n.Image)
	}
	if err != nil && !errors.As(err, &answer.Missing) {
		answer.Failures = []*Failure{failureOf(n.Node, err)}
	}
	switch r.Wants {
	case wantsFiles:
		for i, f := range answer.Files.Files {
			if slices.Contains(r.Known, f.Digest) {
				answer.Files.Files[i].Content = nil
			}
		}
	case wantsIDs:
		answer.Files = fleet.NodeFiles{SystemID: answer.Files.SystemID, RuntimeID: answer.Files.RuntimeID}
	case wantsDigests:
		answer.Files.Shadowed = nil
		for i := range answer.Files.Files {
			answer.Files.Files[i].Content = nil
		}
	}
	return answer
}

func (w *workerProcess) send(r response) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.out.Encode(r)
}

func (w *workerProcess) content(d fleet.Digest) ([]byte, error) {
	return w.file(MissingFile{Digest: d})
}

func (w *workerProcess) imageFile(image fleet.ImageRef, path string) ([]byte, error) {
	_, v, err := w.site.State.ImageVersion(image)
	if err != nil {
		return nil, err
	}
	return w.file(MissingFile{v.Root.Digest, image, path})
}

func (w *workerProcess) file(name MissingFile) ([]byte, error) {
	switch s, known := w.files[name]; {
	case !known:
		return nil, &name
	case s.Error != "":
		return nil, unavailableError(s.Error)
	case s.Absent:
		return nil, fs.ErrNotExist
	default:
		return s.Content, nil
	}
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
		case heapSize() > w.heap.Load()+maxHeap: // first, since filling it also takes time
			reason = tooMuchMemory
		case cpuTime()-now.started > now.limit:
			reason = fmt.Sprintf("it takes more than %s of processor time", now.limit)
		default:
			continue
		}
		failure := &Failure{Node: now.node, Overlay: now.overlay, Path: now.path, Reason: now.path + ": " + reason}
		_ = w.send(response{Node: now.node, Failures: []*Failure{failure}, Exit: true})
		os.Exit(1)
	}
}

// heapSize returns the bytes of live and dead objects.
func heapSize() uint64 {
	sample := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}
