//go:build system

package controller

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/image"
	"github.com/samara-hpc/samara/internal/image/rootfs"
	"github.com/samara-hpc/samara/internal/image/secretscan"
	"github.com/samara-hpc/samara/internal/lib/harm"
)

// importWith imports the least root as the image i, with further files that are given as name and content.
func (h *head) importWith(t *testing.T, r api.ImportRequest, files ...string) (fleet.ImageVersion, error) {
	t.Helper()
	root, err := rootfs.ReadDirectory(t.Context(), writeRoot(t, "6.1.0"))
	must(t, err)
	for file := range slices.Chunk(files, 2) {
		must(t, root.Add(file[0], rootfs.FileOf([]byte(file[1]))))
	}
	var tar bytes.Buffer
	must(t, root.WriteTar(&tar))
	r.Name, r.Tar = "i", &tar
	return h.Import(t.Context(), r, func(api.Progress) {})
}

func TestNoNewSecretIsStored(t *testing.T) {
	const munge = "etc/munge/munge.key"
	s := newScene(t, 2)
	a := s.heads[0]
	a.secrets = &secretscan.Cache{Blobs: a.blobs}
	for _, r := range []api.ImportRequest{{}, {Stage: true}, {Accepts: harm.Acceptance{"erase-data"}}} {
		if _, err := a.importWith(t, r, munge, "one"); !errors.Is(err, fleet.ErrHarm) {
			t.Errorf("%+v: got %v, want a harm", r, err)
		}
	}
	for _, h := range s.heads {
		if stored, err := h.blobs.List(); err != nil || len(stored) > 0 {
			t.Errorf("controller %s has stored %v, %v", h.self, stored, err)
		}
	}

	_, err := a.importWith(t, api.ImportRequest{}, munge, "one")
	harms, _ := harm.Split(err)
	_, err = a.importWith(t, api.ImportRequest{Accepts: harm.Acceptance{harms[0].ID}}, munge, "one")
	must(t, err)
	_, err = a.importWith(t, api.ImportRequest{}, munge, "one", "etc/motd", "the key is published already")
	must(t, err)
	if _, err := a.importWith(t, api.ImportRequest{}, munge, "two"); !errors.Is(err, fleet.ErrHarm) {
		t.Errorf("another key: got %v, want a harm", err)
	}
	toAnother := fleet.CopyImage{From: fleet.ImageRef{Name: "i"}, To: "j"}
	if harms, err := a.secrets.CopyHarms(s.State(), toAnother); len(harms) != 1 {
		t.Errorf("a copy: got %v, %v; want a harm", harms, err)
	}
	onAnother := &secretscan.Cache{Blobs: s.heads[1].blobs}
	if got := onAnother.Published(t.Context(), s.State()); len(got) != 2 {
		t.Errorf("another controller finds secrets in %d versions, want 2", len(got))
	}
}

func TestAHostKeyLeavesNoBytesInAnImage(t *testing.T) {
	a := newScene(t, 1).heads[0]
	with, err := a.importWith(t, api.ImportRequest{}, "etc/ssh/config", "a", "etc/ssh/ssh_host_rsa_key", "key")
	must(t, err)
	without, err := a.importWith(t, api.ImportRequest{}, "etc/ssh/config", "a")
	must(t, err)
	stored, err := a.blobs.ReadSmall(with.Root)
	must(t, err)
	other, err := a.blobs.ReadSmall(without.Root)
	must(t, err)
	const superblock = 96 // the tables differ by the times of the files, and the data blocks come before them
	tables := binary.LittleEndian.Uint64(stored[64:])
	if !bytes.Equal(stored[superblock:tables], other[superblock:tables]) {
		t.Error("the image has other data than one that was imported without the key")
	}
}

func TestAVersionThatHarmsNodesIsRefused(t *testing.T) {
	s := newScene(t, 1)
	a := s.heads[0]
	a.checkNodes = func(_ context.Context, _, after fleet.State) ([]string, error) {
		if img, _ := after.Image("i"); img.Current > 1 {
			return nil, harm.Err(harm.New(fleet.HarmEraseData, []string{"n1"}, "n1 loses its disk"))
		}
		return nil, nil
	}
	for _, c := range []struct {
		request       api.ImportRequest
		want          error
		current, next int
	}{
		{api.ImportRequest{}, nil, 1, 2},
		{api.ImportRequest{}, fleet.ErrHarm, 1, 2},
		{api.ImportRequest{Stage: true}, nil, 1, 3},
		{api.ImportRequest{Accepts: harm.Acceptance{"erase-data"}}, nil, 3, 4},
	} {
		_, err := a.importWith(t, c.request)
		if img, _ := s.State().Image("i"); !errors.Is(err, c.want) || img.Current != c.current || img.Next != c.next {
			t.Errorf("%+v: got %v with current %d and next %d", c, err, img.Current, img.Next)
		}
	}
}

func TestAnEditIsStagedIfAnotherCommitsDuringItsCheck(t *testing.T) {
	s := newScene(t, 1)
	a := s.heads[0]
	first, err := a.importWith(t, api.ImportRequest{})
	must(t, err)
	a.checkNodes = func(ctx context.Context, _, _ fleet.State) ([]string, error) {
		a.checkNodes = nil
		add := fleet.AddImageVersion{Image: "i", Version: first, Holders: []string{a.self}}
		_, err := s.Propose(ctx, fleet.Entry{Command: add})
		return nil, err
	}
	edit := api.ImportRequest{Edit: image.Edit{Base: 1}}
	_, err = a.importWith(t, edit, "etc/motd", "late")
	if img, _ := s.State().Image("i"); !errors.Is(err, fleet.ErrHarm) || img.Current != 2 || len(img.Versions) != 3 {
		t.Errorf("got %v, with version %d of %d current; want a harm, and 2 of 3", err, img.Current, len(img.Versions))
	}
	edit.Accepts = harm.Acceptance{"drop-changes"}
	_, err = a.importWith(t, edit, "etc/motd", "late")
	if img, _ := s.State().Image("i"); err != nil || img.Current != 4 {
		t.Errorf("got %v, with version %d current; want 4 once the harm is accepted", err, img.Current)
	}
}
