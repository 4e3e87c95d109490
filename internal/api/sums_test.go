package api

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/piecesum"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/swarm/delta"
)

func listOf(d fleet.Digest, a piecesum.Algorithm) piecesum.List {
	return piecesum.List{Algorithm: a, Blob: fleet.Blob{Digest: d, Size: 1}, PieceLength: 1, Sums: []piecesum.Sum{{7}}}
}

// sumsOfAll is the Config.PieceSums of a controller that has the sums of every blob.
func sumsOfAll(d fleet.Digest, a piecesum.Algorithm) []byte { return listOf(d, a).Encode() }

func TestNodesGetThePieceSumsThatTheyPrefer(t *testing.T) {
	node := newRig(t).remote(t, identity.Subject{Role: identity.RoleNode, Name: "n1"})
	root := blob(1).Digest
	for query, want := range map[string]piecesum.Algorithm{
		"?prefer=blake3": piecesum.BLAKE3,
		"?prefer=sha256": piecesum.SHA256,
		"?prefer=later":  piecesum.SHA256,
		"":               piecesum.SHA256,
	} {
		a := plain(t, node, http.MethodGet, fleet.AgentSumsPath+root.String()+query, "")
		got, err := io.ReadAll(a.Body)
		if err != nil || a.StatusCode != http.StatusOK || !bytes.Equal(got, sumsOfAll(root, want)) {
			t.Errorf("%q: got %s, %x, %v; want the %s list", query, a.Status, got, err, want)
		}
	}
}

func TestOnlyControllersGetPieceSumsOfWhatNoVersionHas(t *testing.T) {
	rig, other := newRig(t), fleet.Digest{99}
	node := rig.remote(t, identity.Subject{Role: identity.RoleNode, Name: "n1"})
	a := plain(t, node, http.MethodGet, fleet.AgentSumsPath+other.String(), "")
	if a.StatusCode != http.StatusNotFound {
		t.Errorf("a node: got %s, want 404", a.Status)
	}
	got, err := rig.peer(t).RootSums(t.Context(), rig.address, other)
	if err != nil || !bytes.Equal(got, other[:]) {
		t.Errorf("a controller: got %x and %v, want %s", got, err, other)
	}
	earlier := rig.remote(t, identity.Subject{Role: identity.RoleController, Name: "head"})
	if a := plain(t, earlier, http.MethodGet, "/v1/peer/sums/"+other.String(), ""); a.StatusCode != http.StatusOK {
		t.Errorf("a controller of an earlier release: got %s, want the list", a.Status)
	}
}

func TestPieceSumsThatAreNotReadyAreNotFound(t *testing.T) {
	rig := newRig(t, func(c *parts) {
		c.PieceSums = func(fleet.Digest, piecesum.Algorithm) []byte { return nil }
		c.RootSums = func(fleet.Digest) []byte { return nil }
	})
	node, root := rig.remote(t, identity.Subject{Role: identity.RoleNode, Name: "n1"}), blob(1).Digest
	if a := plain(t, node, http.MethodGet, fleet.AgentSumsPath+root.String(), ""); a.StatusCode != http.StatusNotFound {
		t.Errorf("a node: got %s, want 404", a.Status)
	}
	_, err := rig.peer(t).RootSums(t.Context(), rig.address, root)
	if !errors.Is(err, fleet.ErrNotFound) {
		t.Errorf("a controller: got %v, want ErrNotFound", err)
	}
}

// mapOfAll is the Config.ImageMap of a controller that has an index of every blob but the zero one.
func mapOfAll(old, next fleet.Digest) *delta.Map {
	if old.IsZero() {
		return nil
	}
	return &delta.Map{Old: fleet.Blob{Digest: old}, New: fleet.Blob{Digest: next}}
}

// mapQuery asks for the map to the root of the rig's image.
var mapQuery = blob(1).Digest.String() + "?from=" + fleet.Digest{2}.String()

func TestNodesGetMapsOnlyToPublishedRoots(t *testing.T) {
	rig, root, other := newRig(t), blob(1).Digest, fleet.Digest{99}
	node := rig.remote(t, identity.Subject{Role: identity.RoleNode, Name: "n1"})
	for query, want := range map[string]int{
		root.String() + "?from=" + other.String():          http.StatusOK,
		other.String() + "?from=" + root.String():          http.StatusNotFound,
		root.String() + "?from=" + fleet.Digest{}.String(): http.StatusNotFound,
		root.String(): http.StatusBadRequest,
	} {
		if a := plain(t, node, http.MethodGet, fleet.AgentMapPath+query, ""); a.StatusCode != want {
			t.Errorf("%s: got %s, want %d", query, a.Status, want)
		}
	}
	got, err := rig.peer(t).ImageMap(t.Context(), rig.address, root, other)
	if want := mapOfAll(root, other).Encode(); err != nil || !bytes.Equal(got, want) {
		t.Errorf("a controller: got %x and %v, want %x", got, err, want)
	}
}
