package api

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/tpm"
	"github.com/samara-hpc/samara/internal/lib/identity"
)

// served is the document as a client reads it.
type served struct {
	OpenAPI string
	Paths   map[string]map[string]struct {
		OperationID string
		Parameters  []struct{ Name, In string }
		RequestBody *struct {
			Content map[string]struct{ Schema map[string]any }
		}
		Responses map[string]struct {
			Content map[string]struct{ Schema map[string]any }
		}
	}
	Components struct{ Schemas map[string]map[string]any }
}

func readDocument(t *testing.T, c *Client) served {
	t.Helper()
	got := askPlainly(t, c, http.MethodGet, "/v1/openapi.json", "")
	var d served
	if err := json.Unmarshal([]byte(got.body), &d); err != nil || got.StatusCode != http.StatusOK {
		t.Fatalf("openapi.json: %s, %v", got.Status, err)
	}
	return d
}

// faults lists what a schema does not allow of a value: a type, a field that the schema lacks, or one that it requires.
func (d served) faults(schema map[string]any, v any, at string) []string {
	if ref, ok := schema["$ref"].(string); ok {
		target, ok := d.Components.Schemas[strings.TrimPrefix(ref, schemaPath)]
		if !ok {
			return []string{at + ": no such schema as " + ref}
		}
		return d.faults(target, v, at)
	}
	if allowed := schema["type"]; allowed != nil && !strings.Contains(fmt.Sprint(allowed), typeOf(v)) {
		if number, ok := v.(json.Number); !ok || allowed != "number" || number == "" {
			return []string{fmt.Sprintf("%s: %v is no %v", at, v, allowed)}
		}
	}
	var out []string
	if words, ok := schema["enum"].([]any); ok && !slices.Contains(words, v) {
		out = append(out, fmt.Sprintf("%s: %v is none of %v", at, v, words))
	}
	switch v := v.(type) {
	case []any:
		items, _ := schema["items"].(map[string]any)
		for i, item := range v {
			out = append(out, d.faults(items, item, fmt.Sprintf("%s[%d]", at, i))...)
		}
	case map[string]any:
		properties, _ := schema["properties"].(map[string]any)
		others, open := schema["additionalProperties"].(map[string]any)
		for name, field := range v {
			switch property, ok := properties[name].(map[string]any); {
			case ok:
				out = append(out, d.faults(property, field, at+"."+name)...)
			case open:
				out = append(out, d.faults(others, field, at+"."+name)...)
			case len(schema) > 1: // one of no properties is any object
				out = append(out, at+"."+name+" is not in the schema")
			}
		}
		required, _ := schema["required"].([]any)
		for _, name := range required {
			if _, ok := v[name.(string)]; !ok {
				out = append(out, fmt.Sprintf("%s lacks %s", at, name))
			}
		}
	}
	return out
}

func typeOf(v any) string {
	switch v := v.(type) {
	case nil:
		return "null"
	case bool:
		return "boolean"
	case string:
		return "string"
	case json.Number:
		if strings.ContainsAny(v.String(), ".eE") {
			return "number"
		}
		return "integer"
	case []any:
		return "array"
	}
	return "object"
}

func TestTheDocumentHoldsTogether(t *testing.T) {
	rig := newRig(t)
	d := readDocument(t, rig.local(t))
	if !strings.HasPrefix(d.OpenAPI, "3.1.") {
		t.Errorf("OpenAPI %s, want 3.1", d.OpenAPI)
	}
	seen := map[string]string{}
	count := 0
	for path, methods := range d.Paths {
		for method, op := range methods {
			count++
			if other := seen[op.OperationID]; op.OperationID == "" || other != "" {
				t.Errorf("%s %s has the id %q, as %s", method, path, op.OperationID, other)
			}
			seen[op.OperationID] = method + " " + path
			for _, p := range op.Parameters {
				if p.Name == "" || p.In == "path" && !strings.Contains(path, "{"+p.Name+"}") {
					t.Errorf("%s %s has parameter %+v", method, path, p)
				}
			}
			if wild := strings.Count(path, "{"); wild != len(slices.DeleteFunc(slices.Clone(op.Parameters), func(p struct{ Name, In string }) bool { return p.In != "path" })) {
				t.Errorf("%s %s does not describe its path", method, path)
			}
		}
	}
	if want := len(rig.server.routes); count != want {
		t.Errorf("%d operations, want %d: every route", count, want)
	}
	for _, r := range rig.server.routes {
		if r.doc == "" {
			t.Errorf("%s %s says nothing of itself", r.method, r.pattern)
		}
		for _, p := range r.query {
			if p.Schema == nil || p.Description == "" {
				t.Errorf("%s %s takes %s, which is not described", r.method, r.pattern, p.Name)
			}
		}
	}
	var walk func(at string, v any)
	walk = func(at string, v any) {
		switch v := v.(type) {
		case map[string]any:
			if ref, ok := v["$ref"].(string); ok && d.Components.Schemas[strings.TrimPrefix(ref, schemaPath)] == nil {
				t.Errorf("%s refers to %s, which is not there", at, ref)
			}
			for name, field := range v {
				walk(at+"."+name, field)
			}
		case []any:
			for _, item := range v {
				walk(at, item)
			}
		}
	}
	for name, s := range d.Components.Schemas {
		walk(name, s)
	}
	odd := map[string]any{"name": json.Number("1"), "colour": "red", "tags": map[string]any{"a": true}}
	if faults := d.faults(d.Components.Schemas["ProfileView"], odd, "profile"); len(faults) != 3 {
		t.Errorf("a profile with a number for a name, a colour, and a tag that is true: %d faults %q, want 3", len(faults), faults)
	}
	if faults := d.faults(d.Components.Schemas["Network"], map[string]any{"name": "a", "dhcp": "maybe"}, "network"); len(faults) != 2 {
		t.Errorf("a network without a subnet, whose DHCP is maybe: faults %q, want 2", faults)
	}
	for _, f := range fleet.Fields() {
		name := f.Path[strings.LastIndexByte(strings.TrimSuffix(f.Path, ".*"), '.')+1:]
		if !strings.Contains(fmt.Sprint(d.Components.Schemas), f.Doc) {
			t.Errorf("the meaning of %s (%s) is nowhere in the document", f.Path, name)
		}
	}
	if fmt.Sprint(d.Components.Schemas["BMC"]["properties"].(map[string]any)["password"].(map[string]any)["writeOnly"]) != "true" {
		t.Error("the BMC's password is not marked as write-only")
	}
}

// visits is how a test asks for each route so that it answers with a success; "" is a route that another test asks for.
func visits(t *testing.T) map[string]struct{ path, body string } {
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
	type visit = struct{ path, body string }
	return map[string]visit{
		"GET " + MetricsPath:                  {MetricsPath, ""},
		"GET /metrics/nodes":                  {"/metrics/nodes", ""},
		"GET /v1/prometheus/targets":          {"/v1/prometheus/targets", ""},
		"GET /v1/activity":                    {"/v1/activity", ""},
		"POST /v1/ssh":                        {"/v1/ssh", `{"nodes":["n1"],"account":"root"}`},
		"GET /v1/status":                      {"/v1/status", ""},
		"GET /v1/problems":                    {"/v1/problems", ""},
		"GET /v1/silences":                    {"/v1/silences", ""},
		"POST /v1/silences":                   {"/v1/silences?dry_run=1", silence},
		"DELETE /v1/silences/{code}":          {"", ""},
		"GET /v1/webhooks":                    {"/v1/webhooks", ""},
		"POST /v1/webhooks":                   {"", ""},
		"DELETE /v1/webhooks/{webhook}":       {"", ""},
		"POST /v1/webhooks/{webhook}/test":    {"", ""},
		"GET /v1/cluster":                     {"/v1/cluster", ""},
		"POST /v1/cluster/keys":               {"/v1/cluster/keys", `{"finish":true}`},
		"GET /v1/nodes":                       {"/v1/nodes?resolved=1", ""},
		"GET /v1/nodes/{node}":                {"/v1/nodes/n1", ""},
		"GET /v1/nodes/{node}/boots":          {"/v1/nodes/n1/boots", ""},
		"GET /v1/nodes/{node}/why":            {"/v1/nodes/n1/why", ""},
		"GET /v1/overview":                    {"/v1/overview?select=n1", ""},
		"POST /v1/session/links":              {"/v1/session/links", "{}"},
		"POST /v1/session":                    {"", ""},
		"GET /v1/session":                     {"", ""},
		"DELETE /v1/session":                  {"", ""},
		"GET /v1/table":                       {"/v1/table?select=n1", ""},
		"GET /v1/table/columns":               {"/v1/table/columns", ""},
		"GET /v1/search":                      {"/v1/search?filter=10.1.0", ""},
		"GET /v1/config/forms/{kind}":         {"/v1/config/forms/node?select=n1", ""},
		"GET /v1/config/usage":                {"/v1/config/usage", ""},
		"POST /v1/config/plan":                {"/v1/config/plan", `{"kind":"node","select":"n1"}`},
		"GET /v1/sso":                         {"/v1/sso", ""},
		"POST /v1/sso":                        {"", ""},
		"DELETE /v1/sso":                      {"/v1/sso?dry_run=1", ""},
		"POST /v1/sso/revoke":                 {"/v1/sso/revoke?dry_run=1", ""},
		"POST /v1/sso/groups":                 {"/v1/sso/groups", `{"group":"staff","role":"viewer"}`},
		"DELETE /v1/sso/groups/{group}":       {"/v1/sso/groups/staff", ""},
		"GET /v1/login":                       {"/v1/login", ""},
		"POST /v1/login/browser":              {"", ""},
		"POST /v1/login/browser/finish":       {"", ""},
		"POST /v1/login/device":               {"", ""},
		"POST /v1/login/device/finish":        {"", ""},
		"GET /v1/inventory":                   {"/v1/inventory", ""},
		"GET /v1/node-names":                  {"/v1/node-names", ""},
		"GET /v1/why":                         {"/v1/why", ""},
		"GET /v1/profiles":                    {"/v1/profiles", ""},
		"GET /v1/profiles/{profile}":          {"/v1/profiles/gpu", ""},
		"GET /v1/nodes/{node}/explain":        {"/v1/nodes/n1/explain", ""},
		"GET /v1/config":                      {"/v1/config", ""},
		"POST /v1/config":                     {"/v1/config?dry_run=1", `{"puts":[{"profile":{"name":"gpu","rack":"r1"}}],"deletes":[{"kind":"node","name":"g1"}]}`},
		"PATCH /v1/config":                    {"/v1/config?dry_run=1", `{"kind":"node","select":"n1","set":[{"field":"rack","value":"r1"}]}`},
		"POST /v1/config/hardware":            {"/v1/config/hardware?dry_run=1", `{"select":"n1"}`},
		"POST /v1/config/baseline":            {"/v1/config/baseline?dry_run=1", `{"node":"n1","profile":"gpu"}`},
		"GET /v1/hardware":                    {"/v1/hardware?detail=parts&detail=settings&detail=differences", ""},
		"GET /v1/hardware/outliers":           {"/v1/hardware/outliers", ""},
		"POST /v1/hardware/refresh":           {"/v1/hardware/refresh", `{"nodes":["n1"]}`},
		"POST /v1/agent/parts":                {"/v1/agent/parts", `{"id":"1","parts":[]}`},
		"GET /v1/peer/hardware":               {"/v1/peer/hardware", ""},
		"GET /v1/disks":                       {"/v1/disks?select=n1", ""},
		"POST /v1/cluster/disks":              {"/v1/cluster/disks?dry_run=1", `{"enabled":true}`},
		"GET /v1/config/history":              {"/v1/config/history", ""},
		"GET /v1/config/diff":                 {"/v1/config/diff?from=3", ""},
		"POST /v1/config/rollback":            {"/v1/config/rollback?dry_run=1", `{"revision":4}`},
		"POST /v1/config/rollback/plan":       {"/v1/config/rollback/plan", `{"revision":4}`},
		"POST /v1/nodes/discover":             {"/v1/nodes/discover?dry_run=1", `{"names":["n3"],"until":"` + time.Now().Add(time.Hour).Format(time.RFC3339) + `"}`},
		"GET /v1/unknown":                     {"/v1/unknown", ""},
		"GET /v1/images":                      {"/v1/images", ""},
		"GET /v1/images/{image}":              {"/v1/images/debian", ""},
		"GET /v1/images/{image}/swarm":        {"/v1/images/debian/swarm", ""},
		"GET /v1/images/{image}/root":         {"/v1/images/debian/root", ""},
		"POST /v1/images/{image}/import":      {"/v1/images/debian/import", "a tar"},
		"POST /v1/images/{image}/promote":     {"/v1/images/debian:1/promote?dry_run=1", ""},
		"POST /v1/images/{image}/copy":        {"/v1/images/debian/copy?dry_run=1", `{"to":"other"}`},
		"POST /v1/images/prune":               {"/v1/images/prune?dry_run=1", `{"keep":1}`},
		"DELETE /v1/images/{image}":           {"/v1/images/spare?dry_run=1", ""},
		"GET /v1/overlays":                    {"/v1/overlays", ""},
		"GET /v1/overlays/{overlay}/file":     {"/v1/overlays/hosts/file?path=/etc/hosts.ww", ""},
		"POST /v1/overlays/{overlay}":         {"/v1/overlays/site?dry_run=1", `{"delete":["/etc/motd"]}`},
		"POST /v1/overlays":                   {"/v1/overlays?dry_run=1", `{"overlays":{"site":{"delete":["/etc/motd"]}},"edit":{}}`},
		"POST /v1/cluster/overlay-version":    {"/v1/cluster/overlay-version?dry_run=1", `{"version":2}`},
		"POST /v1/overlays/check":             {"/v1/overlays/check", ""},
		"GET /v1/nodes/{node}/files/applied":  {"/v1/nodes/n1/files/applied", ""},
		"POST /v1/power/check":                {"/v1/power/check", `{"nodes":["n1"]}`},
		"POST /v1/power/plan":                 {"/v1/power/plan", `{"select":"n1","action":"off"}`},
		"POST /v1/power/sensors":              {"/v1/power/sensors", `{"nodes":["n1"],"events":1}`},
		"POST /v1/power":                      {"/v1/power", `{"nodes":["n1"],"action":"status"}`},
		"POST /v1/nodes/prefetch":             {"/v1/nodes/prefetch", `{"image":"debian","select":"n1"}`},
		"POST /v1/nodes/hold":                 {"/v1/nodes/hold?dry_run=1", `{"select":"n1","hold":true}`},
		"GET /v1/wipes":                       {"/v1/wipes", ""},
		"POST /v1/wipes":                      {"", ""},
		"POST /v1/wipes/cancel":               {"/v1/wipes/cancel", `{"select":"n1"}`},
		"GET /v1/rollouts":                    {"/v1/rollouts", ""},
		"POST /v1/rollouts":                   {"/v1/rollouts?dry_run=1", `{"image":"debian:1","select":"n1"}`},
		"POST /v1/rollouts/{rollout}":         {"", ""},
		"POST /v1/rollouts/{rollout}/promote": {"", ""},
		"GET /v1/rollouts/{rollout}/report":   {"", ""},
		"GET /v1/operations":                  {"/v1/operations", ""},
		"POST /v1/operations":                 {"/v1/operations?dry_run=1", `{"purpose":"power-on","select":"n1"}`},
		"POST /v1/operations/skip":            {"", ""},
		"GET /v1/maintenance":                 {"/v1/maintenance", ""},
		"GET /v1/burn-ins":                    {"/v1/burn-ins", ""},
		"GET /v1/nodes/{node}/console":        {"/v1/nodes/n1/console?lines=1", ""},
		"POST /v1/nodes/{node}/console":       {"/v1/nodes/n1/console", `{"session":"s","text":"eA=="}`},
		"POST /v1/power/record":               {"/v1/power/record", `{"nodes":["n1"]}`},
		"POST /v1/redact":                     {"/v1/redact", `{"files":[{"name":"a.log","content":"a"}]}`},
		"GET /v1/controllers/logs":            {"/v1/controllers/logs", ""},
		"GET /v1/peer/log":                    {"/v1/peer/log", ""},
		"GET /v1/nodes/{node}/logs":           {"/v1/nodes/n1/logs?boot=-1", ""},
		"GET /v1/peer/logs/{node}":            {"/v1/peer/logs/n1?after=0123456789abcdef:0:0:0", ""},
		"POST /v1/agent/logs":                 {"/v1/agent/logs", `{"lines":[]}`},
		"POST /v1/drift":                      {"/v1/drift", `{"nodes":["n1"],"all":true}`},
		"POST /v1/peer/inspect":               {"/v1/peer/inspect", `{"id":"i","nodes":["n1"]}`},
		"POST /v1/agent/inspection":           {"/v1/agent/inspection", `{"id":"i","serial":1}`},
		"POST /v1/refresh":                    {"/v1/refresh", `{"nodes":["n1"]}`},
		"GET /v1/nodes/{node}/files":          {"/v1/nodes/n1/files", ""},
		"GET /v1/hosts":                       {"/v1/hosts", ""},
		"GET /v1/secrets":                     {"/v1/secrets", ""},
		"GET /v1/secrets/previous":            {"/v1/secrets/previous", ""},
		"DELETE /v1/secrets/previous":         {"/v1/secrets/previous?dry_run=1&path=/etc/x", ""},
		"POST /v1/secrets/restore":            {"/v1/secrets/restore?dry_run=1&path=/etc/x", ""},
		"POST /v1/secrets":                    {"/v1/secrets?dry_run=1", `{"path":"/etc/x","content":"eA=="}`},
		"DELETE /v1/secrets":                  {"/v1/secrets?dry_run=1&path=/etc/x", ""},
		"POST " + fleet.AgentFilesPath:        {fleet.AgentFilesPath, `{"image":"debian:1"}`},
		"GET /v1/networks":                    {"/v1/networks", ""},
		"GET /v1/networks/{network}":          {"/v1/networks/boot", ""},
		"GET /v1/events":                      {"/v1/events", ""},
		"GET /v1/offenders":                   {"/v1/offenders", ""},
		"GET /v1/peer/events":                 {"/v1/peer/events", ""},
		"GET /v1/watch":                       {"/v1/watch?after=0", ""},
		"GET /v1/backup":                      {"/v1/backup", ""},
		"GET /v1/openapi.json":                {"/v1/openapi.json", ""},
		"GET /v1/controllers":                 {"/v1/controllers", ""},
		"POST /v1/controllers/tokens":         {"/v1/controllers/tokens", `{}`},
		"POST /v1/controllers/join":           {"/v1/controllers/join", text(JoinRequest{Token: "good", ID: "head2"})},
		"POST /v1/controllers/transfer":       {"/v1/controllers/transfer", `{}`},
		"DELETE /v1/controllers/{controller}": {"/v1/controllers/head2?dry_run=1", ""},
		"GET /v1/users":                       {"/v1/users", ""},
		"DELETE /v1/users/{user}":             {"/v1/users/mia?dry_run=1", ""},
		"POST /v1/users/{user}/nodes":         {"/v1/users/tom/nodes?dry_run=1", `{"nodes":"n1"}`},
		"POST /v1/users":                      {"/v1/users", text(UserRequest{Name: "eve", Role: fleet.UserViewer, CSR: csr})},
		"GET /v1/peer/heartbeat":              {"/v1/peer/heartbeat", ""},
		"POST /v1/peer/propose":               {"", ""},
		"POST /v1/peer/read":                  {"/v1/peer/read", `{"consistency":"default"}`},
		"POST /v1/peer/transfer":              {"/v1/peer/transfer", `{}`},
		"GET /v1/peer/remembered":             {"/v1/peer/remembered", ""},
		"GET /v1/peer/observed":               {"/v1/peer/observed", ""},
		"POST /v1/peer/hardware/refresh":      {"/v1/peer/hardware/refresh", `{"nodes":[]}`},
		"POST /v1/peer/pull":                  {"/v1/peer/pull", `{"from":"head2","blobs":[]}`},
		"GET /v1/peer/checksums/{digest}":     {"/v1/peer/checksums/" + fleet.Digest{1}.String(), ""},
		"GET /v1/peer/map/{digest}":           {"/v1/peer/map/" + mapQuery, ""},
		"GET /v1/peer/sums/{digest}":          {"/v1/peer/sums/" + fleet.Digest{1}.String(), ""},
		"GET /v1/peer/blob/{digest}":          {"/v1/peer/blob/" + fleet.Digest{1}.String(), ""},
		"POST " + fleet.AgentEnrollPath:       {fleet.AgentEnrollPath, `{"boot_id":"b"}`},
		"POST " + fleet.AgentRenewPath:        {fleet.AgentRenewPath, `{}`},
		"POST " + fleet.AgentNextPath:         {fleet.AgentNextPath, `{"image":"debian:1"}`},
		"GET /v1/kubernetes":                  {"/v1/kubernetes", ""},
		"DELETE /v1/kubernetes":               {"/v1/kubernetes?dry_run=1", ""},
		"POST /v1/kubernetes":                 {"", ""}, // these three need an API server
		"POST " + fleet.AgentKubeletPath:      {"", ""},
		"GET " + fleet.AgentWorkerPath:        {"", ""},
		"POST " + fleet.AgentReenrollPath:     {"", ""},
		"POST " + tpm.EnrollPath:              {"", ""},
		"POST " + tpm.ChallengePath:           {"", ""},
		"GET /v1/attestations":                {"/v1/attestations", ""},
		"POST /v1/attestations/accept":        {"/v1/attestations/accept", `{"select":"n1"}`},
		"GET /v1/cluster/tpm-cas":             {"/v1/cluster/tpm-cas", ""},
		"POST /v1/cluster/tpm-cas":            {"/v1/cluster/tpm-cas", `{}`},
		"POST " + fleet.AgentReportPath:       {fleet.AgentReportPath, `{"boot_id":"b"}`},
		"GET /v1/agent/map/{digest}":          {fleet.AgentMapPath + mapQuery, ""},
		"GET /v1/agent/sums/{digest}":         {fleet.AgentSumsPath + fleet.Digest{1}.String(), ""},
		"GET /v1/agent/blob/{digest}":         {"", ""},
	}
}

// TestEveryAnswerIsAsDescribed asks for every route and holds its answer against the served document.
func TestEveryAnswerIsAsDescribed(t *testing.T) {
	rig := describedRig(t)
	rig.readBMC(t, "n1", "Enabled")
	d := readDocument(t, rig.local(t))
	clients := map[permission]*Client{
		anyone: rig.remote(t, identity.Subject{}), nodes: rig.remote(t, identity.Subject{Role: identity.RoleNode, Name: "n1"}),
		controllers: rig.remote(t, identity.Subject{Role: identity.RoleController, Name: "head"}),
	}
	how := visits(t)
	for _, r := range rig.server.routes {
		name := r.method + " " + r.pattern
		visit, known := how[name]
		delete(how, name)
		if !known {
			t.Errorf("%s is not visited", name)
		}
		if visit.path == "" {
			continue
		}
		c := clients[r.allow]
		if c == nil {
			c = rig.local(t)
		}
		kind, body := visitPath(t, c, r.method, visit.path, visit.body)
		described := d.Paths[r.pattern][strings.ToLower(r.method)].Responses["200"].Content
		m, ok := described[kind]
		if !ok {
			t.Errorf("%s answers with %s, which is not in the document: %s", name, kind, body)
			continue
		}
		if kind != jsonType && kind != linesType {
			continue
		}
		for line := range strings.Lines(body) {
			dec := json.NewDecoder(strings.NewReader(line))
			dec.UseNumber()
			var v any
			if err := dec.Decode(&v); err != nil {
				t.Errorf("%s: %v in %q", name, err, line)
			}
			if faults := d.faults(m.Schema, v, "answer"); len(faults) > 0 {
				t.Errorf("%s is not as described:\n%s\n%s", name, strings.Join(faults, "\n"), line)
			}
		}
	}
	if len(how) > 0 {
		t.Errorf("there are no such routes as %v", slices.Sorted(maps.Keys(how)))
	}
	refused := askPlainly(t, rig.local(t), http.MethodGet, "/v1/nodes/n9", "")
	var v any
	if err := json.Unmarshal([]byte(refused.body), &v); err != nil {
		t.Fatal(err)
	}
	if faults := d.faults(d.Paths["/v1/nodes/{node}"]["get"].Responses["default"].Content[jsonType].Schema, v, "refusal"); len(faults) > 0 {
		t.Errorf("a refusal is not as described: %v", faults)
	}
}

// describedRig serves a cluster in which every answer has something to tell.
func describedRig(t *testing.T) *rig {
	t.Helper()
	rig := newSite(t)
	now := time.Now().UTC()
	token := fleet.JoinToken{ID: "t1", Hash: fleet.Digest{7}, Expires: now.Add(time.Hour)}
	propose(t, rig.memory,
		fleet.AddImageVersion{Image: "spare", Version: fleet.ImageVersion{Root: blob(5), Torrent: blob(6), Kernel: blob(7), Initramfs: blob(8), Arch: "amd64"}, Holders: []string{"head"}},
		fleet.Put(fleet.Network{Name: "spare", Subnet: netip.MustParsePrefix("10.9.0.0/24"), DHCP: fleet.DHCPOff}),
		fleet.Put(fleet.Node{Name: "n3", Settings: fleet.Settings{Interfaces: []fleet.Interface{{Name: "default", IP: netip.MustParseAddr("10.1.0.13")}}}}),
		fleet.AddCertificate{Name: "mia", Role: fleet.UserOperator, Serial: "1f", Expires: now.Add(time.Hour)},
		fleet.AddCertificate{Name: "tom", Role: fleet.UserTechnician, Nodes: "n3", Serial: "2f", Expires: now.Add(time.Hour)},
		fleet.SetSecretFile{File: fleet.SecretFile{Path: "/etc/x", Sealed: fleet.Secret("x"), Size: 1}},
		fleet.DeleteSecretFile{Path: "/etc/x", KeepPrevious: true},
		fleet.SetSSO{Provider: fleet.SSOProvider{
			Issuer: "https://id.example.org", ClientID: "samara", NameClaim: "email", GroupsClaim: "groups", Life: time.Hour,
		}},
		fleet.SetKubernetes{Server: "https://api.example.org", CA: "ca", Sealed: fleet.Secret("token")},
		fleet.AddJoinToken{Token: token},
		fleet.JoinController{Token: "t1", Proof: token.Hash, Controller: fleet.Controller{ID: "head2", Address: netip.MustParseAddr("10.1.0.2"), Ports: fleet.DefaultPorts, Key: fleet.Digest{8}}})
	rig.latest["n1"] = fleet.Boot{ID: "b1", Node: "n1", MAC: fleet.MAC{2, 0, 0, 0, 0, 1}, LastSeen: now, Failure: "no peer",
		Health: fleet.HealthReport{Hardware: fleet.Hardware{CPUs: 2}},
		Phases: []fleet.PhaseEvent{{Phase: fleet.PhaseDHCP, At: now, Detail: "UEFI"}}}
	rig.banned = []BannedPeer{bannedPeer("n1")}
	rig.unknown = []fleet.UnknownMachine{{MAC: fleet.MAC{2, 9}, First: now, Last: now, Requests: 1, From: "eth0", UUID: "u"}}
	rig.memory.swarm = SwarmView{Size: 1000, Pieces: 1, Controllers: []SwarmController{{ID: "head"}}, Racks: []SwarmRack{{Nodes: 1}},
		Stragglers: []Straggler{{Node: "n1", Reason: "it is slow"}}, BannedPeers: rig.banned}
	rig.imports = func(_ context.Context, _ ImportRequest, progress func(Progress)) (fleet.ImageVersion, error) {
		progress(Progress{Step: "read", Done: 1, Total: 2})
		progress(Progress{Warning: "a host key"})
		return fleet.ImageVersion{Number: 2, Imported: now}, nil
	}
	rig.pulls = func(_ context.Context, _ PullRequest, progress func(Progress)) error {
		progress(Progress{Step: "copy"})
		return nil
	}
	return rig
}

// visitPath asks for a path and returns the type and the body of the answer: of an endless one, its first two lines.
func visitPath(t *testing.T, c *Client, method, path, body string) (kind, text string) {
	t.Helper()
	var header []string
	if strings.HasSuffix(path, "/import") {
		header = []string{"Content-Type", tarType}
	}
	resp := plain(t, c, method, path, body, header...)
	var all strings.Builder
	in := bufio.NewReader(resp.Body)
	endless := strings.HasPrefix(path, pathOf(getWatch)) || strings.HasPrefix(path, pathOf(getOverview))
	for lines := 0; !endless || lines < 2; lines++ {
		line, err := in.ReadString('\n')
		all.WriteString(line)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatalf("%s: %v", path, err)
		}
	}
	if resp.StatusCode != http.StatusOK {
		t.Errorf("%s %s: %s %s", method, path, resp.Status, all.String())
	}
	return resp.Header.Get("Content-Type"), all.String()
}
