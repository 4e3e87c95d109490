package seeder

import (
	"net/netip"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

// resumeWithout returns a node that has resumed a file with all pieces of a blob except some.
func resumeWithout(t *testing.T, host byte, info, blob []byte, ref fleet.Blob, lacking []int) node {
	t.Helper()
	c, f, length := openClient(t, host, nil), ramFile(t), PieceLength(ref.Size)
	if _, err := f.Write(blob); err != nil {
		t.Fatal(err)
	}
	for _, piece := range lacking {
		if _, err := f.WriteAt(make([]byte, length), int64(piece)*length); err != nil {
			t.Fatal(err)
		}
	}
	d, err := c.Resume(t.Context(), info, ref, struct{ File }{f}, FetchOptions{}, func(int64) {})
	if err != nil {
		t.Fatal(err)
	}
	return node{c, d, f}
}

// TestNodesThatLackTheSamePiecesGetThemOnce is an update: every node has taken most pieces from its old image.
func TestNodesThatLackTheSamePiecesGetThemOnce(t *testing.T) {
	blob := testBlob(20 << 20)
	info, ref := testInfo(t, blob)
	lacking := []int{0, 17, 18, 19, 20, 21, 22, 23, 34, 50, 51, 60, 76, 77, 78, 79}
	difference := int64(len(lacking)) * PieceLength(ref.Size)
	for name, limit := range map[string]int64{"fast links": 0, "slow links": 4 << 20} {
		t.Run(name, func(t *testing.T) {
			s := seeding(t, 1, info, onDisk(t, blob), ServerConfig{UploadLimit: limit})
			nodes, addrs := make([]node, 10), []netip.AddrPort{s.Addr()}
			for i := range nodes {
				nodes[i] = resumeWithout(t, byte(2+i), info, blob, ref, lacking)
				nodes[i].SetUploadLimit(limit)
				addrs = append(addrs, nodes[i].Addr())
			}
			for _, n := range nodes {
				feed(t, n.Download, addrs...)
			}
			for _, n := range nodes {
				n.mustHold(t, blob)
				if p := n.Progress(); p.FromOrigin+p.FromPeers != difference || p.FromFile != ref.Size-difference {
					t.Errorf("got %+v, want only the difference of %d bytes from the swarm", p, difference)
				}
			}
			stats := statsOf(t, s, info)
			if float64(stats.Sent) > most*float64(difference) {
				t.Errorf("the origin sent %d bytes for a difference of %d", stats.Sent, difference)
			}
			if want := nodes[0].info.Pieces() - len(lacking); stats.Unsent != want {
				t.Errorf("the origin left out %d pieces, want the %d that all nodes had", stats.Unsent, want)
			}
			sent, needed := stats.Sent, int64(len(nodes))*difference
			for _, n := range nodes {
				sent += n.Progress().Uploaded
			}
			if float64(sent) > most*float64(needed) {
				t.Errorf("%d bytes were sent to nodes that needed %d", sent, needed)
			}
		})
	}
}
