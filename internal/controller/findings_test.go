//go:build system

package controller

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/image/rootfs"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// An olderStore is a cluster of format 2. Like raftstore, it raises the format for an entry that needs it, unless a
// controller has not been upgraded.
type olderStore struct {
	copyOfBook
	upgrading bool
}

func (s olderStore) Propose(ctx context.Context, e fleet.Entry) (fleet.Revision, error) {
	if format, feature := e.Format(); format > s.State().Format() {
		if s.upgrading {
			return 0, fmt.Errorf("%s %w", feature, fleet.ErrFormat)
		}
		if _, err := s.Store.Propose(ctx, fleet.Entry{Command: fleet.SetFormat{Format: format}}); err != nil {
			return 0, err
		}
	}
	return s.Store.Propose(ctx, e)
}

func TestFindingsOfAnImport(t *testing.T) {
	const library = "usr/lib64/libcuda.so.570.86.15"
	for name, c := range map[string]struct {
		file             string
		upgrading        bool
		warnings         []string
		findings, format int
	}{
		"no GPU software": {"etc/motd", false, nil, 0, 2},
		"they raise the format": {
			library, false, []string{"lacks the module nvidia", "lacks libnvidia-ml", "format from 2 to 3"}, 2, 3,
		},
		"in a rolling upgrade": {
			library, true, []string{"dkms autoinstall -k 6.1.0", "lacks libnvidia-ml", "are not kept"}, 0, 2,
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newScene(t, 1)
			cluster, _ := s.State().Cluster()
			cluster.Format, cluster.Revision = 2, 0
			store := olderStore{copyOfBook{&statetest.Store{}, true}, c.upgrading}
			_, err := store.Store.Propose(t.Context(), fleet.Entry{Command: &fleet.InitCluster{Cluster: cluster}})
			must(t, err)
			images := s.heads[0].images
			images.store = store

			dir := writeRoot(t, "6.1.0")
			must(t, os.MkdirAll(filepath.Join(dir, filepath.Dir(c.file)), 0o755))
			must(t, os.WriteFile(filepath.Join(dir, c.file), nil, 0o644))
			root, err := rootfs.ReadDirectory(t.Context(), dir)
			must(t, err)
			var tar bytes.Buffer
			must(t, root.WriteTar(&tar))
			var warnings []string
			v, err := images.Import(t.Context(), api.ImportRequest{Name: "i", Tar: &tar}, func(p api.Progress) {
				if p.Warning != "" {
					warnings = append(warnings, p.Warning)
				}
			})
			must(t, err)
			if format := store.State().Format(); len(v.Findings) != c.findings || format != c.format {
				t.Errorf("got findings %v at format %d, want %d at format %d", v.Findings, format, c.findings, c.format)
			}
			if len(warnings) != len(c.warnings) {
				t.Fatalf("got warnings %q, want %q", warnings, c.warnings)
			}
			for at, want := range c.warnings {
				if !strings.Contains(warnings[at], want) {
					t.Errorf("got warning %q, want %q", warnings[at], want)
				}
			}
		})
	}
}
