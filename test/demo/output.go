package main

import (
	"bytes"
	"io"
	"sync"
)

// A uniqWriter passes on whole lines, and drops each that equals the one before. All the demo prints goes through it,
// also the output of programs, which repeat a line of progress while a step lasts. It is safe for concurrent use.
type uniqWriter struct {
	w io.Writer

	mu      sync.Mutex
	last    string
	pending []byte // the beginning of the next line
}

func (u *uniqWriter) Write(p []byte) (int, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.pending = append(u.pending, p...)
	for {
		end := bytes.IndexByte(u.pending, '\n') + 1
		if end == 0 {
			return len(p), nil
		}
		line := string(u.pending[:end])
		u.pending = u.pending[end:]
		if line == u.last {
			continue
		}
		u.last = line
		if _, err := io.WriteString(u.w, line); err != nil {
			return 0, err
		}
	}
}
