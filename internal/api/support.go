package api

// This file has the endpoints that exist for support bundles. Only admins may use them: logs and the answers of BMCs
// can hold secrets, and the redaction of a text shows whether it is a secret.

import (
	"context"
	"fmt"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/monitor/redact"
)

// A RedactRequest asks for files without the cluster's secrets.
type RedactRequest struct {
	Files []redact.File `json:"files"`
}

// A RecordRequest asks what the BMCs of nodes answer.
type RecordRequest struct {
	Nodes []string `json:"nodes"` // at most MaxRecordedNodes
}

// MaxRecordedNodes bounds a RecordRequest, whose answer has up to a megabyte for each node.
const MaxRecordedNodes = 20

// A ControllerLog is the latest lines that a controller has logged since its start, from the level info on.
type ControllerLog struct {
	ID    string `json:"id"`
	Text  string `json:"text"`
	Error string `json:"error,omitempty"` // why the controller did not send them
}

// A PprofRequest asks for profiles of the CPU, the heap and the goroutines.
type PprofRequest struct {
	Duration time.Duration `json:"duration_ns"` // of the CPU profile
}

// Check returns an error unless the duration is within its bounds.
func (r PprofRequest) Check() error {
	if r.Duration < time.Second || r.Duration > time.Minute {
		return fmt.Errorf("%w duration %s: want 1s to 1m, such as 10s", fleet.ErrInvalid, r.Duration)
	}
	return nil
}

// A ControllerPprof is the profiles of a controller, in the format of go tool pprof.
type ControllerPprof struct {
	ID       string            `json:"id"`
	Profiles map[string][]byte `json:"profiles,omitempty"` // cpu, heap and goroutine
	Error    string            `json:"error,omitempty"`    // why the controller did not send them
}

// The endpoints for support bundles.
var (
	Redact = ProgressEndpoint[RedactRequest, []redact.File]{
		route: "POST /v1/redact", allow: admins, readOnly: true, limit: 64 << 20,
		doc: "Remove secrets from the files of a support bundle. The answer is lines of JSON.",
	}
	RecordBMCs = ProgressEndpoint[RecordRequest, []power.Recording]{
		route: "POST /v1/power/record", allow: admins, readOnly: true,
		doc: "Check the BMCs of up to 20 nodes, and record what they answer. The answer is lines of JSON.",
	}
	ControllerLogs = Endpoint[None, []ControllerLog]{
		route: "GET /v1/controllers/logs", allow: admins,
		doc: "The latest log lines of all controllers.",
	}
	RecordPprof = ProgressEndpoint[PprofRequest, []ControllerPprof]{
		route: "POST /v1/controllers/pprof", allow: admins, readOnly: true,
		doc: "Profile the CPU, the heap and the goroutines of all controllers. The answer is lines of JSON.",
	}
	PeerPprof = ProgressEndpoint[PprofRequest, map[string][]byte]{
		route: "POST /v1/peer/pprof", allow: controllers, readOnly: true,
		doc: "Profile the CPU, the heap and the goroutines of this controller. The answer is lines of JSON.",
	}
	PeerControllerLog = Endpoint[None, ControllerLog]{
		route: "GET /v1/peer/log", allow: controllers,
		doc: "The latest log lines of this controller.",
	}
)

// ControllerLog returns the latest log lines of another controller.
func (c *PeerClient) ControllerLog(ctx context.Context, address string) (ControllerLog, error) {
	return callPeer[ControllerLog](ctx, c.calls, address, newRequest(PeerControllerLog, None{}, nil))
}

// Pprof returns the profiles of another controller. The error wraps fleet.ErrNoRoute if its release has none.
func (c *PeerClient) Pprof(ctx context.Context, address string, r PprofRequest) (map[string][]byte, error) {
	request := newRequest(PeerPprof, r, nil)
	request.To = address
	return callWithProgress[map[string][]byte](ctx, c.streams, request, func(Progress) {})
}
