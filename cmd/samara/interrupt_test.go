package main

import (
	"context"
	"io"
	"strings"
	"testing"
)

// A stalledInput interrupts the command that reads it, and has no data until it is closed.
type stalledInput struct {
	interrupt func()
	closed    chan struct{}
}

func (s stalledInput) Read([]byte) (int, error) {
	s.interrupt()
	<-s.closed
	return 0, io.EOF
}

func TestReadingFilesEndsAtTheFirstSignal(t *testing.T) {
	for _, command := range []string{"plan -f -", "apply -f -", "import hosts -", "import csv -"} {
		ctx, cancel := context.WithCancel(t.Context())
		stdin := stalledInput{cancel, make(chan struct{})}
		var stderr strings.Builder
		status := run(ctx, environment{}, strings.Fields(command), stdin, io.Discard, &stderr)
		close(stdin.closed)
		if status != exitFailed || stderr.String() != "samara: interrupted\n" {
			t.Errorf("%s: status %d, %q; want it to be interrupted", command, status, stderr.String())
		}
	}
}
