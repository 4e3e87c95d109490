package fleet

import (
	"errors"
	"slices"
	"testing"
)

func TestCopyHasTheCurrentVersionOfEachArchitecture(t *testing.T) {
	s := archState(t, Format, addVersion("arm64", false), CopyImage{From: ImageRef{Name: "os"}, To: "b", Stage: true})
	from, _ := s.Image("os")
	to, _ := s.Image("b")
	for _, arch := range []string{"amd64", "arm64"} {
		want, _ := from.CurrentFor(arch)
		if got, ok := to.CurrentFor(arch); !ok || !slices.Equal(got.Blobs(), want.Blobs()) {
			t.Errorf("%s: got %+v, want the blobs of %+v", arch, got, want)
		}
	}
	again := mustApply(t, s, CopyImage{From: ImageRef{Name: "os"}, To: "b"})
	if again.LastChange() != s.LastChange() {
		t.Error("a repeated copy has added versions")
	}
}

func TestPruneDeletesAllOrNone(t *testing.T) {
	s := archState(t, Format, CopyImage{From: ImageRef{Name: "os"}, To: "a"}, addVersion("amd64", false),
		AddImageVersion{Image: "a", Version: manyKernels(), Holders: []string{"head1"}})
	old := []ImageRef{{"a", 1}, {"os", 1}}
	for name, c := range map[string]struct {
		prune PruneImages
		want  error
	}{
		"no version":         {PruneImages{Planned: s.Revision()}, ErrInvalid},
		"an outdated plan":   {PruneImages{old, s.Revision() - 1}, ErrConflict},
		"a current version":  {PruneImages{append(old[:1:1], ImageRef{"os", 2}), s.Revision()}, ErrInUse},
		"a whole image":      {PruneImages{[]ImageRef{{Name: "os"}}, s.Revision()}, ErrInUse},
		"an unknown version": {PruneImages{append(old[:1:1], ImageRef{"os", 9}), s.Revision()}, ErrNotFound},
	} {
		after, err := s.Apply(Entry{Command: c.prune}, s.Revision()+1)
		if img, _ := after.Image("a"); !errors.Is(err, c.want) || len(img.Versions) != 2 {
			t.Errorf("%s: got %v and %d versions, want %v and 2", name, err, len(img.Versions), c.want)
		}
	}
	s = mustApply(t, s, PruneImages{old, s.Revision()})
	record := slices.Collect(s.History())[0]
	for _, ref := range old {
		if _, _, err := s.ImageVersion(ref); err == nil || !record.Concerns(Ref{ObjectImage, ref.Name}) {
			t.Errorf("%s: got %v and the record %+v, want it deleted on record", ref, err, record.Operation)
		}
	}
}
