package runtimeprofile

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"io"
	"runtime/pprof"
	"strings"
	"testing"
	"time"

	"github.com/google/pprof/profile"
)

func holdSecret(secret string, held chan<- string) { held <- secret; held <- secret }

func TestProfilesHaveFunctionsAndNoSecret(t *testing.T) {
	const secret = "Zq0planted"
	held := make(chan string)
	pprof.Do(t.Context(), pprof.Labels("token", secret), func(context.Context) { go holdSecret(secret, held) })
	<-held
	profiles, err := Record(t.Context(), time.Millisecond)
	<-held
	if err != nil {
		t.Fatal(err)
	}
	wants := map[string]string{"cpu": "cpu/nanoseconds", "heap": "inuse_space", "goroutine": "holdSecret"}
	for name, want := range wants {
		p, err := profile.ParseData(profiles[name])
		if err != nil || !strings.Contains(p.String(), want) {
			t.Fatalf("%s: got %v, %v; want %q in it", name, p, err, want)
		}
		plain, err := gzip.NewReader(bytes.NewReader(profiles[name]))
		if err != nil {
			t.Fatal(err)
		}
		if all, err := io.ReadAll(plain); err != nil || bytes.Contains(all, []byte(secret)) {
			t.Errorf("%s has the secret, or is damaged: %v", name, err)
		}
	}
}

func TestOneRecordingRunsAtATimeAndEndsWithItsCaller(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	results := make(chan error)
	for range 2 {
		go func() {
			_, err := Record(ctx, time.Hour)
			results <- err
		}()
	}
	if err := <-results; !errors.Is(err, ErrRunning) {
		t.Errorf("got %v, want ErrRunning", err)
	}
	cancel()
	if err := <-results; !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want the cancellation", err)
	}
	if _, err := Record(t.Context(), time.Millisecond); err != nil {
		t.Errorf("afterwards: %v", err)
	}
}
