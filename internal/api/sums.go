package api

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/piecesum"
)

var (
	peerSums = Endpoint[None, Stream]{method: http.MethodGet, pattern: "/v1/peer/sums/{digest}", allow: controllers,
		doc: "The sums of the pieces of a root.", query: []string{preferParam}}
	agentSums = Endpoint[None, Stream]{method: http.MethodGet, pattern: fleet.AgentSumsPath + "{digest}", allow: nodes,
		doc: "The sums of the pieces of an image's root; 404 until they are ready.", query: []string{preferParam}}
)

// preferParam is the query parameter with the piecesum.Algorithm that is fastest for the caller.
const preferParam = "prefer"

// sendSums sends the piece sums of a root to a node or a controller. Sums that are not ready are not found: after
// 503 the caller would wait and retry, although it can go on without them.
func (s *Server) sendSums(w http.ResponseWriter, r *Request) error {
	digest, err := fleet.ParseDigest(r.PathValue("digest"))
	if err != nil {
		return err
	}
	prefer, known := piecesum.ParseAlgorithm(r.URL.Query().Get(preferParam))
	if !known {
		prefer = piecesum.SHA256
	}
	// Controllers fetch a root before a version has it.
	if !r.FromController() && !isRoot(r.State, digest) {
		return fmt.Errorf("root %s: %w: no image version has it", digest.Short(), fleet.ErrNotFound)
	}
	sums := s.PieceSums(digest, prefer)
	if sums == nil {
		return fmt.Errorf("piece sums of root %s: %w: this controller has none yet; verify the root by its SHA-256",
			digest.Short(), fleet.ErrNotFound)
	}
	return s.serveStream(w, r, func(_ context.Context, _ *Request, w *StreamWriter) error {
		w.SetSize(int64(len(sums)))
		_, err := w.Write(sums)
		return err
	})
}

// PieceSums returns the piece sums that another controller has of a root. Their algorithm may differ from the preferred
// one. A controller of an earlier release answers with an error.
func (c *PeerClient) PieceSums(
	ctx context.Context, address string, root fleet.Digest, prefer piecesum.Algorithm,
) (piecesum.List, error) {
	r := newRequest(peerSums, None{}, url.Values{preferParam: {prefer.String()}}, root.String())
	r.To = address
	resp, err := c.blobs.Do(ctx, r)
	if err != nil {
		return piecesum.List{}, err
	}
	defer func() { _ = resp.Body.Close() }()
	encoded, err := io.ReadAll(io.LimitReader(resp.Body, piecesum.MaxEncoded))
	if err != nil {
		return piecesum.List{}, fmt.Errorf("piece sums of root %s: %w", root.Short(), err)
	}
	return piecesum.Parse(encoded)
}
