package api

import (
	"context"

	"github.com/samara-hpc/samara/internal/node/nodelog"
)

// BootParam is the query parameter that selects a boot: see nodelog.Start.
var BootParam = textParameter("boot",
	"0 is the latest boot and the default, -1 the one before it; or the id of a boot")

// The endpoints of nodes' logs. Viewers may not read them, because programs log passwords and users' data.
var (
	ReadLogs = Endpoint[None, nodelog.Log]{
		route: "GET /v1/nodes/{node}/logs", allow: technicians, scoped: true, query: []Parameter{BootParam, AfterParam},
		doc: "The recent kernel log and journal warnings of one boot of a node, from all controllers.",
	}
	PeerLogs = Endpoint[None, nodelog.Stored]{
		route: "GET /v1/peer/logs/{node}", allow: controllers, query: []Parameter{AfterParam},
		doc: "The log lines that a node has sent to this controller.",
	}
	AgentLogs = Endpoint[nodelog.Batch, None]{
		route: "POST " + nodelog.AgentPath, allow: nodes, limit: nodelog.MaxBody,
		doc: "Deliver new lines of the node's kernel log and journal.",
	}
)

// Logs returns the log of one boot of a node. If after is the Next of an earlier answer, it returns the later lines.
func (c *Client) Logs(ctx context.Context, node, boot, after string) (nodelog.Log, error) {
	query := BootParam.Is(boot)
	if after != "" {
		query = AfterParam.Is(after)
	}
	return ReadLogs.Query(ctx, c, query, node)
}

// Logs returns what another controller has of a node's log, from a cursor on.
func (c *PeerClient) Logs(ctx context.Context, address, node string, from nodelog.Cursor) (nodelog.Stored, error) {
	request := newRequest(PeerLogs, None{}, AfterParam.Is(from.String()), node)
	return callPeer[nodelog.Stored](ctx, c.calls, address, request)
}
