package api

// This file has the endpoints that exist for support bundles. Only admins may use them: logs and the answers of BMCs
// can hold secrets, and the redaction of a text shows whether it is a secret.

import (
	"context"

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
	PeerControllerLog = Endpoint[None, ControllerLog]{
		route: "GET /v1/peer/log", allow: controllers,
		doc: "The latest log lines of this controller.",
	}
)

// ControllerLog returns the latest log lines of another controller.
func (c *PeerClient) ControllerLog(ctx context.Context, address string) (ControllerLog, error) {
	return callPeer[ControllerLog](ctx, c.calls, address, newRequest(PeerControllerLog, None{}, nil))
}
