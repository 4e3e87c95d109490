package nodefiles

import (
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/internal/overlay"
	"github.com/samara-hpc/samara/internal/overlay/reconcile"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// TestMain lets the test program be its own worker.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == overlay.WorkerArgument {
		if err := overlay.RunWorker(os.Stdin, os.Stdout); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	os.Exit(m.Run())
}

// cacheWith returns a Cache whose nodes have an overlay with some files. One whose name says so is private.
func cacheWith(t *testing.T, nodes int, files [][2]string) *Cache {
	t.Helper()
	store, err := blob.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	site := fleet.Overlay{Name: "site"}
	for _, file := range files {
		w, err := store.Create()
		if err != nil {
			t.Fatal(err)
		}
		_, _ = w.Write([]byte(file[1])) // Commit returns the error
		b, err := w.Commit()
		if err != nil {
			t.Fatal(err)
		}
		f := fleet.OverlayFile{Path: file[0], Digest: b.Digest, Size: b.Size}
		if strings.Contains(f.Path, "private") {
			f.Mode = 0o640
		}
		site.Files = append(site.Files, f)
	}
	edit := statetest.Nodes(nodes)
	for _, put := range edit.Puts {
		put.Node.SystemOverlays = []string{site.Name}
	}
	edit.Puts, edit.Holders = append(fleet.Put(site).Puts, edit.Puts...), []string{"head1"}
	state := statetest.Cluster(t, edit)
	o := New(Config{
		State:     func() fleet.State { return state },
		Blobs:     store,
		Addresses: func(string) fleet.Addresses { return nil },
		Worker:    overlay.NewWorker(os.Args[0]),
	})
	t.Cleanup(o.Worker.Close)
	o.since, o.gzip = state.LastChange(), &gzipCache{}
	o.site = &overlay.Site{
		State:       state,
		Content:     o.Content,
		Secrets:     map[string][]byte{"/key": []byte("password")},
		HostKeySeed: make([]byte, 32),
	}
	return o
}

func TestOnlySharedPublicFilesAreCompressedAndOnlyOnRequest(t *testing.T) {
	text, noise := strings.Repeat("10.0.0.1 node\n", 400), make([]byte, 2*minCompressed)
	_, _ = rand.Read(noise)
	o := cacheWith(t, compressAfter+1, [][2]string{
		{"/noise", string(noise)},
		{"/own.ww", text + "{{.Id}}"},
		{"/private", text + "private"},
		{"/secret.ww", text + `{{Include "/key"}}`},
		{"/shared.ww", text + `{{print "template"}}`},
		{"/small", text[:minCompressed-1]},
		{"/static", text},
	})
	ask := func(node int, gzip bool) (all fleet.NodeFiles, compressed string) {
		t.Helper()
		all, err := o.ForAgent(t.Context(), fmt.Sprint("n", node), fleet.FilesRequest{Restores: true, Gzip: gzip}, nil)
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range all.Files {
			if f.Gzip {
				compressed += fmt.Sprintf("%s %d;", f.Path, plainSize(f))
			}
		}
		return all, compressed
	}
	for node := range compressAfter {
		if _, got := ask(node, true); got != "" {
			t.Fatalf("request %d gets compressed files: %s", node, got)
		}
	}
	got, compressed := ask(compressAfter, true)
	if want := "/shared 5608;/static 5600;"; compressed != want {
		t.Errorf("the compressed files are %q, want %q", compressed, want)
	}
	want, compressed := ask(compressAfter, false)
	if compressed != "" {
		t.Errorf("an agent that has not asked for it gets compressed files: %s", compressed)
	}
	if err := reconcile.Decompress(got); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("the decompressed files differ from the plain ones, error %v", err)
	}
}

func TestTheCacheOfCompressedFilesIsBounded(t *testing.T) {
	c := gzipCache{}
	for i := range maxCounted + 1 {
		d := fleet.Digest(sha256.Sum256(fmt.Append(nil, i)))
		for range compressAfter {
			if c.isDue(d) {
				c.add(d, nil)
			}
		}
	}
	if len(c.contents) != maxCompressedFiles || len(c.requests) > maxCounted {
		t.Errorf("it has %d contents and %d counts", len(c.contents), len(c.requests))
	}
	full := gzipCache{size: maxCompressedBytes}
	for range compressAfter {
		if full.isDue(fleet.Digest{1}) {
			t.Error("a cache without room wants another content")
		}
	}
}
