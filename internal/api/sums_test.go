package api

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"reflect"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/piecesum"
	"github.com/samara-hpc/samara/internal/lib/identity"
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
	got, err := rig.peer(t).PieceSums(t.Context(), rig.address, other, piecesum.BLAKE3)
	if want := listOf(other, piecesum.BLAKE3); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("a controller: got %v and %v, want %v", got, err, want)
	}
}

func TestPieceSumsThatAreNotReadyAreNotFound(t *testing.T) {
	rig := newRig(t, func(c *Config) { c.PieceSums = func(fleet.Digest, piecesum.Algorithm) []byte { return nil } })
	node, root := rig.remote(t, identity.Subject{Role: identity.RoleNode, Name: "n1"}), blob(1).Digest
	if a := plain(t, node, http.MethodGet, fleet.AgentSumsPath+root.String(), ""); a.StatusCode != http.StatusNotFound {
		t.Errorf("a node: got %s, want 404", a.Status)
	}
	_, err := rig.peer(t).PieceSums(t.Context(), rig.address, root, piecesum.SHA256)
	if !errors.Is(err, fleet.ErrNotFound) {
		t.Errorf("a controller: got %v, want ErrNotFound", err)
	}
}
