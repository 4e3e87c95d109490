//go:build system

package secureboot

import (
	"context"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/blob"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// bareImage returns a cache with an empty directory, and a version in its store that has no loaders.
func bareImage(t *testing.T) (*Cache, fleet.ImageVersion) {
	t.Helper()
	store, err := blob.Open(t.TempDir())
	must(t, err)
	file := filepath.Join(store.Dir(), "tmp", "root")
	if out, err := exec.CommandContext(t.Context(), "mksquashfs", t.TempDir(), file).CombinedOutput(); err != nil {
		t.Fatalf("mksquashfs: %v: %s", err, out)
	}
	b, err := store.AdoptRoot(t.Context(), file, 1<<20)
	must(t, err)
	v := fleet.ImageVersion{Root: b, Torrent: b, Kernel: b, Initramfs: b, Arch: "amd64"}
	return &Cache{Blobs: store, Dir: t.TempDir()}, v
}

func TestAddedLoadersCountSoonAndFoundOnesAreSeldomRead(t *testing.T) {
	c, v := bareImage(t)
	loaders := programs(t, "shimx64.efi grubx64.efi")
	synctest.Test(t, func(t *testing.T) {
		after := func(d time.Duration, lacks bool) {
			t.Helper()
			time.Sleep(d + time.Second)
			if err := c.Lacks(t.Context(), "bare", v); (err != nil) != lacks {
				t.Errorf("after %s: got %v, want a lack: %t", d, err, lacks)
			}
		}
		after(0, true)
		must(t, os.CopyFS(c.Dir, loaders))
		after(cacheTime, false)
		must(t, os.RemoveAll(c.Dir))
		after(cacheTime, false)
		after(foundTime, true)
	})
}

func TestALackOutlastsChecksThatFail(t *testing.T) {
	c, v := bareImage(t)
	synctest.Test(t, func(t *testing.T) {
		lacks := func(ctx context.Context, when string) {
			t.Helper()
			if err := c.Lacks(ctx, "bare", v); err == nil || !strings.HasPrefix(err.Error(), "no signed shim") {
				t.Errorf("%s: got %v, want no signed shim", when, err)
			}
			time.Sleep(2 * cacheTime)
		}
		lacks(t.Context(), "at first")
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		lacks(ended, "without time to read")
		must(t, c.Blobs.Remove(v.Root.Digest))
		lacks(t.Context(), "without the image")
	})
}

func TestAnUnreadableImageIsNotCalledFaulty(t *testing.T) {
	c, v := bareImage(t)
	key, on := fleet.Secret(strings.Repeat("k", 32)), true
	node := fleet.Node{Name: "n1", Settings: fleet.Settings{Image: fleet.ImageRef{Name: "bare"}, SecureBoot: &on}}
	var state fleet.State
	for _, command := range []fleet.Command{
		fleet.InitCluster{Cluster: fleet.Cluster{
			Name: "test", ID: "id", CA: []byte("ca"), CAKey: key, MeshKey: key, IDKey: key,
			Controllers: []fleet.Controller{{ID: "c1", Address: netip.MustParseAddr("10.1.0.1"), Ports: fleet.DefaultPorts}},
		}},
		fleet.AddImageVersion{Image: "bare", Version: v, Holders: []string{"c1"}},
		fleet.Put(node),
	} {
		var err error
		state, err = state.Apply(fleet.Entry{Command: command}, state.Revision()+1)
		must(t, err)
	}
	must(t, c.Blobs.Remove(v.Root.Digest))
	o := c.Obstacles(t.Context(), Change{After: state, Nodes: []string{"n1"}}.Moves())
	const want = "node n1 may not boot bare:1 with secure_boot: this controller cannot read the image"
	if len(o.Missing) != 0 || len(o.Unchecked) != 1 || !strings.HasPrefix(o.Unchecked[0].String(), want) {
		t.Errorf("got %+v, want it unchecked: %s", o, want)
	}
}
