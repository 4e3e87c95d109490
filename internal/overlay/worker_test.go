package overlay

import (
	"context"
	"os"
	"slices"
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

// edited returns a site after an edit.
func edited(t *testing.T, s *Site, edit fleet.Edit) *Site {
	t.Helper()
	state, err := s.State.Apply(fleet.Entry{Command: edit}, s.State.Revision()+1)
	if err != nil {
		t.Fatal(err)
	}
	next := *s
	next.State = state
	return &next
}

// The sites come from one state, as those of dry runs do, so that their nodes differ and have the same revision.
func TestWorkerFollowsChangesOfFewNodes(t *testing.T) {
	base := newSite(t, map[string]string{"/x.ww": `{{range .AllNodes}}{{.Id}}{{.Rack}} {{end}}`})
	node := func(name, rack string) fleet.Node {
		return fleet.Node{Name: name, Settings: fleet.Settings{Rack: rack}}
	}
	base = edited(t, base, fleet.Put(node("n4", ""), node("n5", ""), node("n6", ""), node("n7", "")))
	w := newWorker(t)
	for _, step := range []struct {
		site *Site
		want string
	}{
		{base, "n1 n2 n3 n4 n5 n6 n7 "},
		{edited(t, base, fleet.Put(node("n4", "a"))), "n1 n2 n3 n4a n5 n6 n7 "},
		{edited(t, base, fleet.Put(node("n4", "b"))), "n1 n2 n3 n4b n5 n6 n7 "},
		{edited(t, base, fleet.Delete(fleet.ObjectNode, "n5")), "n1 n2 n3 n4 n6 n7 "},
		{edited(t, base, fleet.Put(node("n8", ""))), "n1 n2 n3 n4 n5 n6 n7 n8 "},
		{base, "n1 n2 n3 n4 n5 n6 n7 "},
	} {
		if got, failures := renderAll(t, w, step.site); got["n1"] != step.want || len(failures) != 0 {
			t.Errorf("got %q and the failures %v, want %q", got["n1"], failures, step.want)
		}
	}
}

func TestCheckBlamesNoNodeBeforeTheOneThatFails(t *testing.T) {
	for template, want := range map[string][]string{
		`{{fail "no"}}`: {"n2"},
		`{{len (join (repeat 400000 "0123456789") (until 1000))}}`: {"n2", "n3"}, // which ends the process
	} {
		site := newSite(t, map[string]string{"/x.ww": `{{if eq .Id "n2"}}` + template + `{{end}}`})
		failures, err := newWorker(t).Check(t.Context(), site, []string{"n1", "n2", "n3"}, func(int) {})
		var got []string
		for _, f := range failures {
			if f.Path == "/x.ww" {
				got = append(got, f.Node)
			}
		}
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: got failures of %q and %v, want those of %q", template, got, err, want)
		}
	}
}

func TestNodesWithOtherOverlaysShareNoResultThatReadsThem(t *testing.T) {
	site, w := newSite(t, map[string]string{"/x.ww": `{{.RuntimeOverlay}}`}), newWorker(t)
	n, _ := site.State.Node("n2")
	n.RuntimeOverlays = []string{"issue"}
	got, failures := renderAll(t, w, edited(t, site, fleet.Put(n)))
	if got["n1"] != "[]" || got["n2"] != "[issue]" || len(failures) != 0 {
		t.Errorf("got %q and the failures %v, want the overlay issue for n2 alone", got, failures)
	}
}

func TestRegexMatchFollowsItsExpression(t *testing.T) {
	match := newRegexMatch()
	got := []bool{match("^a", "ab"), match("^a", "ba"), match("^b", "ba"), match("(", "("), match("", "")}
	if want := []bool{true, false, true, false, true}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
