package api

import (
	"context"
	"net/http"

	"github.com/samara-hpc/samara/fleet"
)

var listUnknown = Endpoint[None, []fleet.UnknownMachine]{method: http.MethodGet, pattern: "/v1/unknown", allow: viewers,
	doc: "Machines that tried to boot and are no node, newest first."}

func (s *Server) unknown(_ context.Context, r *Request, _ None) ([]fleet.UnknownMachine, error) {
	return s.View.Unknown(r.State), nil
}
