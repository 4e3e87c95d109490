package api

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/identity"
)

// A right lists who may use a route, and has an example of a request that succeeds.
type right struct {
	route   string
	who     string // the least role
	limited bool   // a technician who is limited to some nodes may use it
	locked  bool   // a locked dashboard may not use it, since it changes the configuration
	planned bool   // planners may make its dry runs

	path        string // the example's path with its query; the default is the path of the route
	body        string
	testedApart bool // there is no example, since it needs more than describedRig has
}

// rights returns the table of rights by route. It repeats on purpose what the endpoints declare: a change of one must
// be a change of both.
func rights(t *testing.T) map[string]right {
	t.Helper()
	key, _, err := identity.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	csr, err := identity.NewRequest(key)
	if err != nil {
		t.Fatal(err)
	}
	text := func(v any) string {
		b, err := json.Marshal(v)
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}
	const silence = `{"code":"keys-old","for_ns":1000000000,"reason":"r"}`
	all := map[string]right{}
	for _, r := range []right{
		{route: "GET /metrics", who: "viewers"},
		{route: "GET /metrics/nodes", who: "viewers"},
		{route: "GET /v1/activity", who: "viewers", limited: true},
		{route: "POST /v1/agent/attest", who: "anyone", testedApart: true},
		{route: "GET /v1/agent/blob/{digest}", who: "nodes", testedApart: true},
		{route: "POST /v1/agent/challenge", who: "anyone", testedApart: true},
		{route: "POST /v1/agent/enroll", who: "anyone", body: `{"boot_id":"b"}`},
		{route: "POST /v1/agent/files", who: "nodes", body: `{"image":"debian:1"}`},
		{route: "POST /v1/agent/inspection", who: "nodes", body: `{"id":"i","serial":1}`},
		{route: "POST /v1/agent/kubelet", who: "nodes", testedApart: true},
		{route: "POST /v1/agent/logs", who: "nodes", body: `{"lines":[]}`},
		{route: "GET /v1/agent/map/{digest}", who: "nodes", path: "/v1/agent/map/" + mapQuery},
		{route: "POST /v1/agent/next", who: "nodes", body: `{"image":"debian:1"}`},
		{route: "POST /v1/agent/parts", who: "nodes", body: `{"id":"1","parts":[]}`},
		{route: "POST /v1/agent/reenroll", who: "nodes", testedApart: true},
		{route: "POST /v1/agent/renew", who: "nodes", body: `{}`},
		{route: "POST /v1/agent/report", who: "nodes", body: `{"boot_id":"b"}`},
		{route: "GET /v1/agent/sums/{digest}", who: "nodes", path: "/v1/agent/sums/" + fleet.Digest{1}.String()},
		{route: "GET /v1/agent/worker", who: "nodes", testedApart: true},
		{route: "GET /v1/attestations", who: "viewers", limited: true, path: "/v1/attestations?select=n1"},
		{route: "POST /v1/attestations/accept", who: "operators", body: `{"select":"n1"}`},
		{route: "GET /v1/backup", who: "admins"},
		{route: "GET /v1/burn-ins", who: "viewers", limited: true},
		{route: "GET /v1/cluster", who: "viewers", limited: true},
		{route: "POST /v1/cluster/disks", who: "admins", locked: true, path: "/v1/cluster/disks?dry_run=1",
			body: `{"enabled":true}`},
		{route: "POST /v1/cluster/host-keys", who: "admins", body: `{"step":"finish"}`},
		{route: "POST /v1/cluster/keys", who: "admins", body: `{"finish":true}`},
		{route: "POST /v1/cluster/overlay-version", who: "operators", locked: true,
			path: "/v1/cluster/overlay-version?dry_run=1", body: `{"version":2}`},
		{route: "GET /v1/cluster/tpm-cas", who: "viewers"},
		{route: "POST /v1/cluster/tpm-cas", who: "admins", body: `{}`},
		{route: "GET /v1/config", who: "viewers"},
		{route: "PATCH /v1/config", who: "operators", locked: true, path: "/v1/config?dry_run=1",
			body: `{"kind":"node","select":"n1","set":[{"field":"rack","value":"r1"}]}`},
		{route: "POST /v1/config", who: "operators", locked: true, planned: true, path: "/v1/config?dry_run=1",
			body: `{"puts":[{"profile":{"name":"gpu","rack":"r1"}}],"deletes":[{"kind":"node","name":"g1"}]}`},
		{route: "POST /v1/config/baseline", who: "operators", locked: true, path: "/v1/config/baseline?dry_run=1",
			body: `{"node":"n1","profile":"gpu"}`},
		{route: "GET /v1/config/diff", who: "viewers", path: "/v1/config/diff?from=3"},
		{route: "GET /v1/config/forms/{kind}", who: "viewers", path: "/v1/config/forms/node?select=n1"},
		{route: "POST /v1/config/hardware", who: "operators", locked: true, path: "/v1/config/hardware?dry_run=1",
			body: `{"select":"n1"}`},
		{route: "GET /v1/config/history", who: "viewers"},
		{route: "POST /v1/config/plan", who: "viewers", body: `{"kind":"node","select":"n1"}`},
		{route: "POST /v1/config/revert", who: "operators", locked: true, path: "/v1/config/revert?dry_run=1",
			body: `{"revision":4}`},
		{route: "POST /v1/config/revert/plan", who: "viewers", body: `{"revision":4}`},
		{route: "POST /v1/config/rollback", who: "operators", locked: true, path: "/v1/config/rollback?dry_run=1",
			body: `{"revision":4}`},
		{route: "POST /v1/config/rollback/plan", who: "viewers", body: `{"revision":4}`},
		{route: "GET /v1/config/usage", who: "viewers"},
		{route: "GET /v1/controllers", who: "viewers", limited: true},
		{route: "POST /v1/controllers/join", who: "anyone", body: text(JoinRequest{Token: "good", ID: "head2"})},
		{route: "GET /v1/controllers/logs", who: "admins"},
		{route: "POST /v1/controllers/pprof", who: "admins", body: `{"duration_ns":1000000000}`},
		{route: "POST /v1/controllers/tokens", who: "admins", body: `{}`},
		{route: "POST /v1/controllers/transfer", who: "admins", body: `{}`},
		{route: "DELETE /v1/controllers/{controller}", who: "admins", path: "/v1/controllers/head2?dry_run=1"},
		{route: "GET /v1/disks", who: "viewers", limited: true, path: "/v1/disks?select=n1"},
		{route: "POST /v1/drift", who: "operators", body: `{"nodes":["n1"],"all":true}`},
		{route: "GET /v1/events", who: "viewers", limited: true},
		{route: "GET /v1/faults", who: "viewers", limited: true},
		{route: "POST /v1/faults/clear", who: "technicians", limited: true, testedApart: true},
		{route: "GET /v1/hardware", who: "viewers", limited: true,
			path: "/v1/hardware?detail=parts&detail=settings&detail=differences"},
		{route: "GET /v1/hardware/outliers", who: "viewers", limited: true},
		{route: "POST /v1/hardware/refresh", who: "technicians", limited: true, body: `{"nodes":["n1"]}`},
		{route: "GET /v1/hosts", who: "viewers"},
		{route: "GET /v1/images", who: "viewers"},
		{route: "POST /v1/images/prune", who: "operators", path: "/v1/images/prune?dry_run=1", body: `{"keep":1}`},
		{route: "DELETE /v1/images/{image}", who: "operators", path: "/v1/images/spare?dry_run=1"},
		{route: "GET /v1/images/{image}", who: "viewers", path: "/v1/images/debian"},
		{route: "POST /v1/images/{image}/copy", who: "operators", path: "/v1/images/debian/copy?dry_run=1",
			body: `{"to":"other"}`},
		{route: "POST /v1/images/{image}/import", who: "operators", path: "/v1/images/debian/import", body: "a tar"},
		{route: "POST /v1/images/{image}/promote", who: "operators", path: "/v1/images/debian:1/promote?dry_run=1"},
		{route: "GET /v1/images/{image}/root", who: "operators", path: "/v1/images/debian/root"},
		{route: "GET /v1/images/{image}/swarm", who: "viewers", path: "/v1/images/debian/swarm"},
		{route: "GET /v1/inventory", who: "viewers"},
		{route: "DELETE /v1/kubernetes", who: "admins", path: "/v1/kubernetes?dry_run=1"},
		{route: "GET /v1/kubernetes", who: "viewers"},
		{route: "POST /v1/kubernetes", who: "admins", testedApart: true},
		{route: "GET /v1/login", who: "anyone"},
		{route: "POST /v1/login/browser", who: "anyone", testedApart: true},
		{route: "POST /v1/login/browser/finish", who: "anyone", testedApart: true},
		{route: "POST /v1/login/device", who: "anyone", testedApart: true},
		{route: "POST /v1/login/device/finish", who: "anyone", testedApart: true},
		{route: "GET /v1/maintenance", who: "viewers", limited: true},
		{route: "GET /v1/networks", who: "planners", limited: true},
		{route: "GET /v1/networks/{network}", who: "viewers", path: "/v1/networks/boot"},
		{route: "GET /v1/node-names", who: "viewers", limited: true},
		{route: "GET /v1/nodes", who: "viewers", limited: true, path: "/v1/nodes?resolved=1"},
		{route: "POST /v1/nodes/discover", who: "operators", locked: true, path: "/v1/nodes/discover?dry_run=1",
			body: `{"names":["n3"],"until":"` + time.Now().Add(time.Hour).Format(time.RFC3339) + `"}`},
		{route: "POST /v1/nodes/hold", who: "operators", path: "/v1/nodes/hold?dry_run=1",
			body: `{"select":"n1","hold":true}`},
		{route: "POST /v1/nodes/prefetch", who: "operators", body: `{"image":"debian","select":"n1"}`},
		{route: "GET /v1/nodes/{node}", who: "viewers", limited: true, path: "/v1/nodes/n1"},
		{route: "GET /v1/nodes/{node}/boots", who: "viewers", limited: true, path: "/v1/nodes/n1/boots"},
		{route: "GET /v1/nodes/{node}/console", who: "viewers", limited: true, path: "/v1/nodes/n1/console?lines=1"},
		{route: "POST /v1/nodes/{node}/console", who: "technicians", limited: true, path: "/v1/nodes/n1/console",
			body: `{"session":"s","text":"eA=="}`},
		{route: "GET /v1/nodes/{node}/explain", who: "viewers", limited: true, path: "/v1/nodes/n1/explain"},
		{route: "GET /v1/nodes/{node}/files", who: "operators", path: "/v1/nodes/n1/files"},
		{route: "GET /v1/nodes/{node}/files/applied", who: "operators", path: "/v1/nodes/n1/files/applied"},
		{route: "GET /v1/nodes/{node}/logs", who: "technicians", limited: true, path: "/v1/nodes/n1/logs?boot=-1"},
		{route: "DELETE /v1/nodes/{node}/replacement", who: "technicians", limited: true, testedApart: true},
		{route: "POST /v1/nodes/{node}/replacement", who: "technicians", limited: true, testedApart: true},
		{route: "POST /v1/nodes/{node}/replacement/confirm", who: "operators", locked: true, testedApart: true},
		{route: "GET /v1/nodes/{node}/why", who: "viewers", limited: true, path: "/v1/nodes/n1/why"},
		{route: "GET /v1/offenders", who: "viewers", limited: true, path: "/v1/offenders?select=n1"},
		{route: "GET /v1/openapi.json", who: "viewers", limited: true},
		{route: "GET /v1/operations", who: "viewers", limited: true},
		{route: "POST /v1/operations", who: "technicians", limited: true, path: "/v1/operations?dry_run=1",
			body: `{"purpose":"power-on","select":"n1"}`},
		{route: "POST /v1/operations/skip", who: "technicians", limited: true, testedApart: true},
		{route: "GET /v1/overlays", who: "planners"},
		{route: "POST /v1/overlays", who: "operators", locked: true, planned: true, path: "/v1/overlays?dry_run=1",
			body: `{"overlays":{"site":{"delete":["/etc/motd"]}},"edit":{}}`},
		{route: "POST /v1/overlays/check", who: "operators"},
		{route: "POST /v1/overlays/{overlay}", who: "operators", locked: true, path: "/v1/overlays/site?dry_run=1",
			body: `{"delete":["/etc/motd"]}`},
		{route: "GET /v1/overlays/{overlay}/file", who: "operators", path: "/v1/overlays/hosts/file?path=/etc/hosts.ww"},
		{route: "GET /v1/overview", who: "viewers", limited: true, path: "/v1/overview?select=n1"},
		{route: "GET /v1/packages", who: "viewers", limited: true, path: "/v1/packages?package=kernel&min=6.1"},
		{route: "GET /v1/peer/blob/{digest}", who: "controllers", path: "/v1/peer/blob/" + fleet.Digest{1}.String()},
		{route: "GET /v1/peer/checksums/{digest}", who: "controllers",
			path: "/v1/peer/checksums/" + fleet.Digest{1}.String()},
		{route: "GET /v1/peer/events", who: "controllers"},
		{route: "GET /v1/peer/hardware", who: "controllers"},
		{route: "POST /v1/peer/hardware/refresh", who: "controllers", body: `{"nodes":[]}`},
		{route: "GET /v1/peer/heartbeat", who: "controllers"},
		{route: "POST /v1/peer/inspect", who: "controllers", body: `{"id":"i","nodes":["n1"]}`},
		{route: "GET /v1/peer/log", who: "controllers"},
		{route: "GET /v1/peer/logs/{node}", who: "controllers", path: "/v1/peer/logs/n1?after=0123456789abcdef:0:0:0"},
		{route: "GET /v1/peer/map/{digest}", who: "controllers", path: "/v1/peer/map/" + mapQuery},
		{route: "GET /v1/peer/observed", who: "controllers"},
		{route: "POST /v1/peer/pprof", who: "controllers", body: `{"duration_ns":1000000000}`},
		{route: "POST /v1/peer/propose", who: "controllers", testedApart: true},
		{route: "POST /v1/peer/pull", who: "controllers", body: `{"from":"head2","blobs":[]}`},
		{route: "POST /v1/peer/read", who: "controllers", body: `{"consistency":"default"}`},
		{route: "GET /v1/peer/remembered", who: "controllers"},
		{route: "GET /v1/peer/sums/{digest}", who: "controllers", path: "/v1/peer/sums/" + fleet.Digest{1}.String()},
		{route: "POST /v1/peer/transfer", who: "controllers", body: `{}`},
		{route: "POST /v1/power", who: "technicians", limited: true, body: `{"nodes":["n1"],"action":"status"}`},
		{route: "POST /v1/power/check", who: "technicians", limited: true, body: `{"nodes":["n1"]}`},
		{route: "POST /v1/power/plan", who: "viewers", limited: true, body: `{"select":"n1","action":"off"}`},
		{route: "POST /v1/power/record", who: "admins", body: `{"nodes":["n1"]}`},
		{route: "POST /v1/power/sensors", who: "technicians", limited: true, body: `{"nodes":["n1"],"events":1}`},
		{route: "GET /v1/problems", who: "viewers", limited: true},
		{route: "GET /v1/profiles", who: "viewers"},
		{route: "GET /v1/profiles/{profile}", who: "viewers", path: "/v1/profiles/gpu"},
		{route: "GET /v1/prometheus/targets", who: "viewers"},
		{route: "POST /v1/redact", who: "admins", body: `{"files":[{"name":"a.log","content":"a"}]}`},
		{route: "POST /v1/refresh", who: "operators", body: `{"nodes":["n1"]}`},
		{route: "GET /v1/reports", who: "viewers", limited: true},
		{route: "GET /v1/rollouts", who: "viewers", limited: true},
		{route: "POST /v1/rollouts", who: "operators", path: "/v1/rollouts?dry_run=1",
			body: `{"image":"debian:1","select":"n1"}`},
		{route: "POST /v1/rollouts/{rollout}", who: "technicians", limited: true, testedApart: true},
		{route: "POST /v1/rollouts/{rollout}/promote", who: "operators", testedApart: true},
		{route: "GET /v1/rollouts/{rollout}/report", who: "viewers", limited: true, testedApart: true},
		{route: "GET /v1/search", who: "viewers", limited: true, path: "/v1/search?filter=10.1.0"},
		{route: "DELETE /v1/secrets", who: "operators", locked: true, path: "/v1/secrets?dry_run=1&path=/etc/x"},
		{route: "GET /v1/secrets", who: "viewers"},
		{route: "GET /v1/secrets/nodes", who: "viewers"},
		{route: "POST /v1/secrets/nodes", who: "operators", locked: true, path: "/v1/secrets/nodes?dry_run=1",
			body: `{"path": "/etc/x", "contents": {"n1": "eA=="}}`},
		{route: "POST /v1/secrets/nodes/change", who: "operators", locked: true,
			path: "/v1/secrets/nodes/change?dry_run=1", body: `{"action": "delete", "path": "/etc/own", "nodes": "n1"}`},
		{route: "POST /v1/secrets", who: "operators", locked: true, path: "/v1/secrets?dry_run=1",
			body: `{"path":"/etc/x","content":"eA=="}`},
		{route: "DELETE /v1/secrets/previous", who: "operators", locked: true,
			path: "/v1/secrets/previous?dry_run=1&path=/etc/x"},
		{route: "GET /v1/secrets/previous", who: "viewers"},
		{route: "POST /v1/secrets/restore", who: "operators", locked: true,
			path: "/v1/secrets/restore?dry_run=1&path=/etc/x"},
		{route: "DELETE /v1/session", who: "planners", limited: true, testedApart: true},
		{route: "GET /v1/session", who: "viewers", limited: true, testedApart: true},
		{route: "POST /v1/session", who: "anyone", testedApart: true},
		{route: "POST /v1/session/links", who: "viewers", limited: true, body: "{}"},
		{route: "GET /v1/silences", who: "viewers"},
		{route: "POST /v1/silences", who: "operators", path: "/v1/silences?dry_run=1", body: silence},
		{route: "DELETE /v1/silences/{code}", who: "operators", testedApart: true},
		{route: "POST /v1/ssh", who: "viewers", body: `{"nodes":["n1"],"account":"root"}`},
		{route: "DELETE /v1/sso", who: "admins", path: "/v1/sso?dry_run=1"},
		{route: "GET /v1/sso", who: "viewers"},
		{route: "POST /v1/sso", who: "admins", testedApart: true},
		{route: "POST /v1/sso/groups", who: "admins", body: `{"group":"staff","role":"viewer"}`},
		{route: "DELETE /v1/sso/groups/{group}", who: "admins", path: "/v1/sso/groups/staff"},
		{route: "GET /v1/sso/logins", who: "viewers"},
		{route: "POST /v1/sso/logins/revoke", who: "admins", body: `{"person":"mia@example.org"}`},
		{route: "POST /v1/sso/revoke", who: "admins", path: "/v1/sso/revoke?dry_run=1"},
		{route: "GET /v1/status", who: "viewers", limited: true},
		{route: "GET /v1/table", who: "viewers", limited: true, path: "/v1/table?select=n1"},
		{route: "GET /v1/table/columns", who: "viewers", limited: true},
		{route: "GET /v1/unknown", who: "viewers"},
		{route: "GET /v1/users", who: "viewers"},
		{route: "POST /v1/users", who: "admins", body: text(UserRequest{Name: "eve", Role: fleet.UserViewer, CSR: csr})},
		{route: "DELETE /v1/users/{user}", who: "admins", path: "/v1/users/mia?dry_run=1"},
		{route: "POST /v1/users/{user}/nodes", who: "admins", path: "/v1/users/tom/nodes?dry_run=1",
			body: `{"nodes":"n1"}`},
		{route: "GET /v1/watch", who: "viewers", path: "/v1/watch?after=0"},
		{route: "GET /v1/webhooks", who: "viewers"},
		{route: "POST /v1/webhooks", who: "admins", testedApart: true},
		{route: "DELETE /v1/webhooks/{webhook}", who: "admins", testedApart: true},
		{route: "POST /v1/webhooks/{webhook}/test", who: "admins", testedApart: true},
		{route: "GET /v1/why", who: "viewers"},
		{route: "POST /v1/disks/release", who: "admins", body: `{"select":"n1"}`},
		{route: "GET /v1/wipes", who: "viewers"},
		{route: "POST /v1/wipes", who: "admins", testedApart: true},
		{route: "POST /v1/wipes/cancel", who: "admins", body: `{"select":"n1"}`},
	} {
		if r.path == "" && !r.testedApart {
			_, r.path, _ = strings.Cut(r.route, " ")
		}
		all[r.route] = r
	}
	return all
}
