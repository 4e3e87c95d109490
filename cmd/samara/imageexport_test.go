package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/swarm/replication"
)

// publish adds a version whose root is a file: publish IMAGE FILE. With "!" the controller serves it damaged, and
// with a third word "halfway" it can read only the first half.
func publish(ts *testscript.TestScript, damaged bool, args []string) {
	if len(args) != 2 && (len(args) != 3 || args[2] != "halfway") {
		ts.Fatalf("usage: [!] publish IMAGE FILE [halfway]")
	}
	m, data := ts.Value(controllerKey{}).(*fakeController), []byte(ts.ReadFile(args[1]))
	root := fleet.Blob{Digest: sha256.Sum256(data), Size: int64(len(data))}
	if damaged {
		data[len(data)-1]++
	}
	if len(args) == 3 {
		data = data[:len(data)/2]
	}
	m.roots.Store(root.Digest, memoryBlob{io.NewSectionReader(bytes.NewReader(data), 0, root.Size)})
	v := fleet.ImageVersion{Root: root, Torrent: root, Kernel: root, Initramfs: root, Arch: "amd64"}
	v.Imported = m.began // n2 has booted since
	add := fleet.AddImageVersion{Image: args[0], Version: v, Holders: []string{"head"}}
	_, err := m.Propose(context.Background(), fleet.Entry{Command: add})
	ts.Check(err)
}

type memoryBlob struct{ *io.SectionReader }

func (memoryBlob) Close() error { return nil }

// OpenRoot opens a root that publish has added.
func (m *fakeController) OpenRoot(d fleet.Digest) (replication.BlobReader, error) {
	root, ok := m.roots.Load(d)
	if !ok {
		return nil, fmt.Errorf("blob %s: %w", d.Short(), fleet.ErrNotFound)
	}
	return root.(memoryBlob), nil
}

func TestNoImageIsExportedToATerminal(t *testing.T) {
	got := runIn(t, newMachine(true), "", "image", "export", "debian", "-", "--socket", t.TempDir()+"/none")
	if got.status != exitInvalid || !strings.Contains(got.stderr, "is a terminal") {
		t.Errorf("got %+v, want it refused", got)
	}
}
