package overlay

// This file has the kernel limit the memory of a worker. The worker's own watch is not enough: while a template copies
// gigabytes in one function, Go's garbage collector waits for it, and holds up all other goroutines.

import (
	"fmt"
	"os"
	"regexp"
	"strings"

	"golang.org/x/sys/unix"
)

// maxGrowth is how many bytes of address space a request may add. It leaves room for the gaps between objects, so that
// the kernel refuses nothing that stays within maxHeap.
const maxGrowth = 2 * maxHeap

var tooMuchMemory = fmt.Sprintf("it takes more than %d MiB of memory", maxHeap>>20)

// limitGrowth makes the kernel refuse more than maxGrowth, until lift is called. A refusal ends the process.
func limitGrowth() (lift func() error, err error) {
	statm, err := os.ReadFile("/proc/self/statm")
	if err != nil {
		return nil, err
	}
	var pages uint64
	if _, err := fmt.Sscan(string(statm), &pages); err != nil {
		return nil, err
	}
	var before unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_AS, &before); err != nil {
		return nil, err
	}
	limit := unix.Rlimit{Cur: min(before.Cur, pages*uint64(os.Getpagesize())+maxGrowth), Max: before.Max}
	return func() error { return unix.Setrlimit(unix.RLIMIT_AS, &before) }, unix.Setrlimit(unix.RLIMIT_AS, &limit)
}

// A nameplate is a file in memory with the name of the template that a worker executes. A worker that is refused
// memory cannot answer any more, so its parent reads the name here.
type nameplate struct{ file *os.File }

const (
	nameplateFD   = 3 // the descriptor under which a worker inherits its nameplate
	nameplateSize = 2 * unix.PathMax
)

func newNameplate() (nameplate, error) {
	fd, err := unix.MemfdCreate("template", unix.MFD_CLOEXEC)
	if err == nil {
		if err = unix.Ftruncate(fd, nameplateSize); err == nil {
			return nameplate{os.NewFile(uintptr(fd), "template")}, nil
		}
		_ = unix.Close(fd)
	}
	return nameplate{}, fmt.Errorf("make a file in memory for the process that renders overlays: %w", err)
}

// writeNameplate names a node and its template in a mapped nameplate, or none if the names are empty. A system call
// would take longer than many templates.
func writeNameplate(plate []byte, node, overlay, path string) {
	for _, name := range [...]string{node, overlay, path} {
		plate = plate[copy(plate, name):]
		plate = plate[copy(plate, "\x00"):]
	}
}

// read returns what was written last.
func (p nameplate) read() (node, overlay, path string) {
	text := make([]byte, nameplateSize)
	_, _ = p.file.ReadAt(text, 0) // without the names, the end of the process is blamed on no template
	node, rest, _ := strings.Cut(string(text), "\x00")
	overlay, rest, _ = strings.Cut(rest, "\x00")
	path, _, _ = strings.Cut(rest, "\x00")
	return node, overlay, path
}

// refusal matches what Go's runtime prints when it is refused memory. The last words are those with the race detector.
var refusal = regexp.MustCompile(`fatal error: .*(out of memory|cannot allocate memory|address space collisions)`)

// refusedTemplate returns the failure of the template for which the process was refused memory, or nil if it has ended
// for another reason. The process must have been waited for.
func (c *connection) refusedTemplate() *Failure {
	node, overlay, path := c.nameplate.read()
	if path == "" || !refusal.Match(c.errors.Bytes()) {
		return nil
	}
	return &Failure{Node: node, Overlay: overlay, Path: path, Reason: path + ": " + tooMuchMemory}
}
