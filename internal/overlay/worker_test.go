package overlay

import (
	"context"
	"os"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

// TestMain lets the test program be its own worker.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == WorkerArgument {
		if err := RunWorker(os.Stdin, os.Stdout); err != nil {
			_, _ = os.Stderr.WriteString(err.Error())
			os.Exit(1)
		}
		return
	}
	os.Exit(m.Run())
}

func newWorker(t *testing.T) *Worker {
	t.Helper()
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	w := NewWorker(program)
	t.Cleanup(w.Close)
	return w
}

var threeNodes = []NodeImage{{Node: "n1"}, {Node: "n2"}, {Node: "n3"}}

// renderAll returns the file /x of each node.
func renderAll(t *testing.T, w *Worker, s *Site) (map[string]string, []*Failure) {
	t.Helper()
	got := map[string]string{}
	failures, err := w.Render(t.Context(), s, threeNodes, false, func(node string, all fleet.NodeFiles) {
		for _, f := range all.Files {
			if f.Path == "/x" {
				got[node] = string(f.Content)
			}
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	return got, failures
}

func TestWorkerRendersWhatAnImageHas(t *testing.T) {
	w := newWorker(t)
	for _, want := range []string{"root:x:0:0", "root:x:0:0:changed"} { // the second time with the same process
		site := newSite(t, map[string]string{"/x.ww": `{{.Id}} {{IncludeFrom "debian:3" "etc/passwd"}} ` + want})
		site.ImageFile = func(image fleet.ImageRef, path string) ([]byte, error) {
			if image.String() != "debian:3" || path != "/etc/passwd" {
				t.Errorf("read %s of %s; want /etc/passwd of debian:3", path, image)
			}
			return []byte("users\n"), nil
		}
		addImage(t, site)
		got, failures := renderAll(t, w, site)
		if len(failures) != 0 || got["n1"] != "n1 users "+want || got["n3"] != "n3 users "+want {
			t.Fatalf("rendered %q, failures %v", got, failures)
		}
	}
}

// addImage adds version 3 of the image "debian".
func addImage(t *testing.T, s *Site) {
	t.Helper()
	blob := fleet.Blob{Digest: fleet.Digest{1}, Size: 1}
	for range 3 {
		var err error
		s.State, err = s.State.Apply(fleet.Entry{Command: &fleet.AddImageVersion{Image: "debian", Holders: []string{"c1"}, Version: fleet.ImageVersion{
			Root: blob, Torrent: blob, Kernel: blob, Initramfs: blob, KernelRelease: "6.1.0", Arch: "amd64", Source: "test",
		}}}, s.State.Revision()+1)
		if err != nil {
			t.Fatal(err)
		}
	}
}

func TestWorkerEndsWithATemplateThatTakesTooMuchMemory(t *testing.T) {
	// join allocates 4 GB before it writes to them, which the kernel refuses. Filling 1 GiB step by step would exceed
	// the time limit first on a slow machine.
	wantWorkerToEnd(t, `{{$x := repeat 400000 "0123456789"}}{{len (join $x (until 1000))}}`, "MiB of memory")
}

// wantWorkerToEnd renders a template with a function that cannot be interrupted, which ends the process. The next
// template must be rendered by another one.
func wantWorkerToEnd(t *testing.T, template, reason string) {
	t.Helper()
	w := newWorker(t)
	_, failures := renderAll(t, w, newSite(t, map[string]string{"/x.ww": template}))
	if len(failures) != 3 || !strings.Contains(failures[0].Error(), reason) ||
		failures[0].Node != "n1" || failures[0].Path != "/x.ww" {
		t.Fatalf("failures %v; want three, the first of n1 and /x.ww with %q", failures, reason)
	}
	got, failures := renderAll(t, w, newSite(t, map[string]string{"/x.ww": "fine"}))
	if got["n3"] != "fine" || len(failures) != 0 {
		t.Errorf("afterwards: %q, %v", got, failures)
	}
}

func TestWorkerStopsWithItsCaller(t *testing.T) {
	w := newWorker(t)
	ctx, cancel := context.WithCancel(t.Context())
	site := newSite(t, map[string]string{"/x.ww": "x"})
	_, err := w.Render(ctx, site, threeNodes, true, func(string, fleet.NodeFiles) { cancel() })
	if err == nil {
		_, err = w.Render(ctx, site, threeNodes, true, func(string, fleet.NodeFiles) {})
	}
	if err != context.Canceled {
		t.Fatalf("error %v; want that of the context", err)
	}
	if got, _ := renderAll(t, w, site); got["n2"] != "x" {
		t.Errorf("afterwards: %q", got)
	}
}

func TestWorkerServesOthersWhileAnImageIsRead(t *testing.T) {
	w := newWorker(t)
	slow := newSite(t, map[string]string{"/x.ww": `{{IncludeFrom "debian:3" "/etc/passwd"}}`})
	addImage(t, slow)
	reading := make(chan struct{})
	slow.ImageFile = func(fleet.ImageRef, string) ([]byte, error) {
		close(reading)
		<-t.Context().Done()
		return nil, context.Canceled
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	ended := make(chan error, 1)
	go func() {
		_, err := w.Render(ctx, slow, threeNodes, true, func(string, fleet.NodeFiles) {})
		ended <- err
	}()
	<-reading
	if got, _ := renderAll(t, w, newSite(t, map[string]string{"/x.ww": "x"})); got["n1"] != "x" {
		t.Errorf("meanwhile: %q", got)
	}
	cancel()
	if err := <-ended; err != context.Canceled {
		t.Errorf("the caller that waited for the image: %v; want the error of its context", err)
	}
}
