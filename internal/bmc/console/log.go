// Package console keeps the serial consoles of machines open: it logs what they print, and sends them the input of one user at a time.
package console

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"
)

// TimeLayout is the form of the time at the start of each line of a Log, in UTC.
const TimeLayout = "2006-01-02T15:04:05Z "

const (
	maxFile  = 512 << 10 // bytes of a file, after which the next one begins
	maxFiles = 2
	maxRead  = 64 << 10
)

// A Log is the last output of a serial console, with the time of each line. It is kept in files of a directory, each named by the position
// of its first byte in all that was ever written. Its methods are safe for concurrent use.
type Log struct {
	dir string

	mu      sync.Mutex
	files   []int64 // their names, in ascending order
	end     int64   // position after the last byte
	midLine bool    // the last byte ends no line
	changed chan struct{}
}

// OpenLog returns the log in a directory, which is created with the first write.
func OpenLog(dir string) (*Log, error) {
	l := &Log{dir: dir, changed: make(chan struct{})}
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("console log: %w", err)
	}
	for _, e := range entries {
		if begin, err := strconv.ParseInt(e.Name(), 10, 64); err == nil {
			l.files = append(l.files, begin)
		}
	}
	if len(l.files) == 0 {
		return l, nil
	}
	slices.Sort(l.files)
	last := l.files[len(l.files)-1]
	b, err := os.ReadFile(l.path(last))
	if err != nil {
		return nil, fmt.Errorf("console log: %w", err)
	}
	l.end, l.midLine = last+int64(len(b)), len(b) > 0 && b[len(b)-1] != '\n'
	return l, nil
}

func (l *Log) path(begin int64) string { return filepath.Join(l.dir, strconv.FormatInt(begin, 10)) }

// Write appends output of the console.
func (l *Log) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(p), l.append(p)
}

// Note appends a line about the console, such as that it was lost.
func (l *Log) Note(text string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.midLine {
		text = "\r\n" + text
	}
	return l.append([]byte(text + "\r\n"))
}

// append writes output with the time at the start of each line. The caller holds l.mu.
func (l *Log) append(p []byte) error {
	var b bytes.Buffer
	now := time.Now().UTC().Format(TimeLayout)
	for line := range bytes.Lines(p) {
		if !l.midLine {
			b.WriteString(now)
		}
		b.Write(line)
		l.midLine = line[len(line)-1] != '\n'
	}
	if n := len(l.files); n == 0 || l.end-l.files[n-1] >= maxFile {
		if err := l.rotate(); err != nil {
			return fmt.Errorf("console log: %w", err)
		}
	}
	f, err := os.OpenFile(l.path(l.files[len(l.files)-1]), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("console log: %w", err)
	}
	n, err := f.Write(b.Bytes())
	l.end += int64(n)
	if err := errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("console log: %w", err)
	}
	close(l.changed)
	l.changed = make(chan struct{})
	return nil
}

// rotate begins a new file, and removes the oldest if there are too many.
func (l *Log) rotate() error {
	if err := os.MkdirAll(l.dir, 0o700); err != nil {
		return err
	}
	for len(l.files) >= maxFiles {
		if err := os.Remove(l.path(l.files[0])); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		l.files = l.files[1:]
	}
	l.files = append(l.files, l.end)
	return nil
}

// End returns the position after the last byte.
func (l *Log) End() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.end
}

// Tail returns the last lines, and the position after them.
func (l *Log) Tail(lines int) ([]byte, int64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	var all []byte
	for _, begin := range l.files {
		b, err := os.ReadFile(l.path(begin))
		if err != nil {
			return nil, 0, fmt.Errorf("console log: %w", err)
		}
		all = append(all, b...)
	}
	return LastLines(all, lines), l.end, nil
}

// LastLines returns the last lines of a text.
func LastLines(text []byte, lines int) []byte {
	at := len(text)
	for ; lines > 0 && at > 0; lines-- {
		at = bytes.LastIndexByte(text[:at-1], '\n') + 1
	}
	return text[at:]
}

// read returns some of the log from a position on, and the position of its first byte: a later one if the log has forgotten some.
func (l *Log) read(from int64) (text []byte, at int64, changed <-chan struct{}, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if from >= l.end {
		return nil, l.end, l.changed, nil
	}
	i := max(0, len(l.files)-1)
	for i > 0 && l.files[i] > from {
		i--
	}
	from = max(from, l.files[i])
	f, err := os.Open(l.path(l.files[i]))
	if err != nil {
		return nil, 0, nil, fmt.Errorf("console log: %w", err)
	}
	defer f.Close()
	text = make([]byte, maxRead)
	n, err := f.ReadAt(text, from-l.files[i])
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, 0, nil, fmt.Errorf("console log: %w", err)
	}
	return text[:n], from, l.changed, nil
}

// Follow calls do with the log from a position on, and with what comes later, until ctx ends or do returns an error.
func (l *Log) Follow(ctx context.Context, from int64, do func(text []byte, at int64) error) error {
	for {
		text, at, changed, err := l.read(from)
		if err != nil {
			return err
		}
		if from = at + int64(len(text)); len(text) > 0 {
			if err := do(text, at); err != nil {
				return err
			}
			continue
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
