package api

import (
	"context"
	"net/http"
	"time"

	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/lib/patience"
)

// withTimeout returns a context that ends after requestTimeout without progress. Until it is released, notes of
// progress go to the client, so the answer must not begin before that.
func (r *Request) withTimeout() (_ context.Context, release func()) {
	return patience.WithTimeout(r.Context(), requestTimeout, r.sendNote)
}

// sendNote extends the deadlines of the connection. A client that has sent client.ProgressHeader also gets the note,
// in an interim answer.
func (r *Request) sendNote(note string) {
	c := http.NewResponseController(r.out)
	wanted := note != "" && r.Header.Get(client.ProgressHeader) != ""
	if wanted && c.SetWriteDeadline(time.Now().Add(lineTimeout)) == nil {
		r.out.Header().Set(client.ProgressHeader, note)
		r.out.WriteHeader(http.StatusProcessing)
		r.out.Header().Del(client.ProgressHeader)
	}
	// When the deadline for reading passes, the server takes the client for gone. Only a closed connection fails here.
	end := time.Now().Add(2 * requestTimeout)
	_, _ = c.SetReadDeadline(end), c.SetWriteDeadline(end)
}
