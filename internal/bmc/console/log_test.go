package console

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"
)

// text returns log output without the times.
func text(b []byte) string {
	var out strings.Builder
	for line := range strings.Lines(string(b)) {
		if _, err := time.Parse(TimeLayout, line[:min(len(line), len(TimeLayout))]); err == nil {
			line = line[len(TimeLayout):]
		}
		out.WriteString(line)
	}
	return out.String()
}

func openLog(t *testing.T, dir string) *Log {
	t.Helper()
	l, err := OpenLog(dir)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func write(t *testing.T, l *Log, parts ...string) {
	t.Helper()
	for _, p := range parts {
		if _, err := l.Write([]byte(p)); err != nil {
			t.Fatal(err)
		}
	}
}

func tail(t *testing.T, l *Log, lines int) string {
	t.Helper()
	b, end, err := l.Tail(lines)
	if err != nil || end != l.End() {
		t.Fatalf("Tail: end %d, want %d; %v", end, l.End(), err)
	}
	return text(b)
}

func TestLogKeepsLinesWithTheirTimes(t *testing.T) {
	dir := t.TempDir()
	l := openLog(t, dir)
	write(t, l, "one\r\ntw", "o\r\n", "login: ")
	if err := l.Note("lost"); err != nil {
		t.Fatal(err)
	}
	write(t, l, "three")
	l = openLog(t, dir) // as after a restart
	write(t, l, "\r\nfour\r\n")
	for lines, want := range map[int]string{0: "", 1: "four\r\n", 3: "lost\r\nthree\r\nfour\r\n", 100: "one\r\ntwo\r\nlogin: \r\nlost\r\nthree\r\nfour\r\n"} {
		if got := tail(t, l, lines); got != want {
			t.Errorf("the last %d lines: %q, want %q", lines, got, want)
		}
	}
}

func TestLogIsBounded(t *testing.T) {
	dir := t.TempDir()
	l := openLog(t, dir)
	line := strings.Repeat("x", 998) + "\r\n"
	for range 3 * maxFile / len(line) {
		write(t, l, line)
	}
	files, err := os.ReadDir(dir)
	if err != nil || len(files) != maxFiles {
		t.Errorf("%d files, want %d; %v", len(files), maxFiles, err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	read, first := int64(0), int64(-1)
	err = l.Follow(ctx, 0, func(b []byte, at int64) error { // the first part is forgotten
		if first < 0 {
			first = at
		}
		if read += int64(len(b)); at+int64(len(b)) == l.End() {
			cancel()
		}
		return nil
	})
	if !errors.Is(err, context.Canceled) || first == 0 || first+read != l.End() || read > (maxFiles+1)*maxFile {
		t.Errorf("read %d bytes from %d on, of %d: %v", read, first, l.End(), err)
	}
}

func TestFollowersGetWhatIsWrittenLater(t *testing.T) {
	l := openLog(t, t.TempDir())
	write(t, l, "old\r\n")
	var got strings.Builder
	done := errors.New("done")
	ended, end := make(chan error), l.End()
	go func() {
		ended <- l.Follow(t.Context(), end, func(b []byte, _ int64) error {
			if got.WriteString(text(b)); strings.HasSuffix(got.String(), "end") {
				return done
			}
			return nil
		})
	}()
	for i := range 100 {
		write(t, l, fmt.Sprintf("%d,", i))
	}
	write(t, l, "end")
	if err := <-ended; !errors.Is(err, done) || !strings.HasPrefix(got.String(), "0,1,2,") && !strings.Contains(got.String(), ",98,99,end") {
		t.Errorf("followed %q, %v", got.String(), err)
	}
}
