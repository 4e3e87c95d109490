package api

import (
	"context"
	"fmt"
	"io"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/image/piecesum"
	"github.com/samara-hpc/samara/internal/swarm/delta"
)

var (
	peerSums = StreamEndpoint{route: "GET /v1/peer/sums/{digest}", allow: controllers, query: []Parameter{preferParam},
		doc: "The sums of the pieces of a root."}
	agentSums = StreamEndpoint{route: "GET " + fleet.AgentSumsPath + "{digest}", allow: nodes,
		query: []Parameter{preferParam},
		doc:   "The sums of the pieces of an image's root; 404 until they are ready."}
	peerRootSums = StreamEndpoint{route: "GET /v1/peer/checksums/{digest}", allow: controllers,
		doc: "All checksums that the controller keeps beside a root."}
	peerMap = StreamEndpoint{route: "GET /v1/peer/map/{digest}", allow: controllers, query: []Parameter{fromParam},
		doc: "Which bytes of a root are also in another one."}
	agentMap = StreamEndpoint{route: "GET " + fleet.AgentMapPath + "{digest}", allow: nodes,
		query: []Parameter{fromParam},
		doc:   "Which bytes of an image's root are also in another one; 404 if unknown."}
)

// A SumsHandler sends the checksums of roots. Each function returns nil at once if this controller has none yet.
type SumsHandler struct {
	// PieceSums returns the encoded piecesum.List of a root, of the preferred algorithm if the cluster allows it.
	PieceSums func(root fleet.Digest, prefer piecesum.Algorithm) []byte
	RootSums  func(root fleet.Digest) []byte          // returns the encoded blob.RootSums
	ImageMap  func(old, next fleet.Digest) *delta.Map // returns the map from one root to another
}

// Routes implements Handler.
func (h SumsHandler) Routes() []Route {
	return []Route{
		peerSums.Bind(h.sendSums),
		agentSums.Bind(h.sendSums),
		peerRootSums.Bind(h.sendRootSums),
		peerMap.Bind(h.sendMap),
		agentMap.Bind(h.sendMap),
	}
}

var preferParam = textParameter("prefer",
	"blake3 or sha256, the default; the cluster's settings may require sha256")

// sendSums sends the piece sums of a root to a node or a controller. Sums that are not ready are not found: after
// 503 the caller would wait and retry, although it can go on without them.
func (h SumsHandler) sendSums(_ context.Context, r *Request, w *StreamWriter) error {
	digest, err := fleet.ParseDigest(r.PathValue("digest"))
	if err != nil {
		return err
	}
	prefer, known := piecesum.ParseAlgorithm(r.Param(preferParam))
	if !known {
		prefer = piecesum.SHA256
	}
	if err := checkRoot(r, digest); err != nil {
		return err
	}
	sums := h.PieceSums(digest, prefer)
	if sums == nil {
		return fmt.Errorf("piece sums of root %s: %w: this controller has none yet; verify the root by its SHA-256",
			digest.Short(), fleet.ErrNotFound)
	}
	return sendBytes(w, sums)
}

// sendRootSums sends all checksums of a root to a controller that is about to fetch it.
func (h SumsHandler) sendRootSums(_ context.Context, r *Request, w *StreamWriter) error {
	digest, err := fleet.ParseDigest(r.PathValue("digest"))
	if err != nil {
		return err
	}
	sums := h.RootSums(digest)
	if sums == nil {
		return fmt.Errorf("checksums of root %s: %w: this controller has none yet", digest.Short(), fleet.ErrNotFound)
	}
	return sendBytes(w, sums)
}

// sendMap sends the map from one root to another to a node or a controller. Like sums, a map may be not found.
func (h SumsHandler) sendMap(_ context.Context, r *Request, w *StreamWriter) error {
	next, err := fleet.ParseDigest(r.PathValue("digest"))
	if err != nil {
		return err
	}
	old, err := fleet.ParseDigest(r.Param(fromParam))
	if err != nil {
		return err
	}
	if err := checkRoot(r, next); err != nil {
		return err
	}
	m := h.ImageMap(old, next)
	if m == nil {
		return fmt.Errorf("map from root %s to %s: %w: this controller lacks one of them, or has not indexed it yet; "+
			"download the whole root", old.Short(), next.Short(), fleet.ErrNotFound)
	}
	return sendBytes(w, m.Encode())
}

func sendBytes(w *StreamWriter, b []byte) error {
	w.SetSize(int64(len(b)))
	_, err := w.Write(b)
	return err
}

// maxRootSums bounds the checksums of a root, in bytes. They take about a thousandth of its files.
const maxRootSums = 512 << 20

// RootSums returns the encoded blob.RootSums that another controller has of a root. A controller of an earlier release
// answers with an error.
func (c *PeerClient) RootSums(ctx context.Context, address string, root fleet.Digest) ([]byte, error) {
	return c.readAll(ctx, address, newRequest(peerRootSums, None{}, nil, root.String()), maxRootSums)
}

// ImageMap is RootSums for the encoded delta.Map from one root to another.
func (c *PeerClient) ImageMap(ctx context.Context, address string, old, next fleet.Digest) ([]byte, error) {
	r := newRequest(peerMap, None{}, fromParam.Is(old.String()), next.String())
	return c.readAll(ctx, address, r, fleet.MaxAgentResponse)
}

// readAll returns at most limit bytes of a controller's answer.
func (c *PeerClient) readAll(ctx context.Context, address string, r client.Request, limit int64) ([]byte, error) {
	r.To = address
	resp, err := c.blobs.Do(ctx, r)
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	return io.ReadAll(io.LimitReader(resp.Body, limit))
}
