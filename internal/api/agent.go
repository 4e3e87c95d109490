package api

import "github.com/samara-hpc/samara/fleet"

// The endpoints with which an agent enrolls and reports. The controller answers them.
var (
	AgentEnroll = Endpoint[fleet.EnrollRequest, fleet.EnrollResponse]{route: "POST " + fleet.AgentEnrollPath,
		allow: anyone, limit: fleet.MaxAgentRequest,
		doc: "Issue a node's certificate and manifest to the machine that has the node's address."}
	AgentReenroll = Endpoint[fleet.EnrollRequest, fleet.EnrollResponse]{route: "POST " + fleet.AgentReenrollPath,
		allow: nodes, limit: fleet.MaxAgentRequest,
		doc: "Issue the certificate and manifest of a running node's next boot, for a soft reboot."}
	AgentNext = Endpoint[fleet.NextBootRequest, fleet.NextBoot]{route: "POST " + fleet.AgentNextPath, allow: nodes,
		limit: fleet.MaxAgentRequest,
		doc:   "What the node boots next, to start it without its firmware."}
	AgentRenew = Endpoint[fleet.RenewRequest, fleet.RenewResponse]{route: "POST " + fleet.AgentRenewPath, allow: nodes,
		limit: fleet.MaxAgentRequest,
		doc:   "Renew a node's certificate, also one that has expired."}
	AgentReport = Endpoint[fleet.Report, fleet.ReportResponse]{route: "POST " + fleet.AgentReportPath, allow: nodes,
		limit: maxReport,
		doc:   "Report the progress of a boot, and get peers."}
)

// maxReport bounds a report, which may have the inventory of some hundred disks.
const maxReport = 8 * fleet.MaxAgentRequest
