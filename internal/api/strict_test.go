package api

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/internal/client"
)

const deletion = `{"kind":"node","select":"n1","delete":true}`

func TestAChangeThatIsNotUnderstoodIsRefused(t *testing.T) {
	rig := newRig(t)
	c, before := rig.local(t), rig.State().Revision()
	const patch = "PATCH /v1/config"
	for _, q := range []struct{ request, body, want string }{
		{patch + "?dry=1", deletion, "takes no parameter"},
		{patch + "?DRY_RUN=1", deletion, "it takes [accept dry_run if manager why]"},
		{patch + "?dry_run[]=1", deletion, "takes no parameter"},
		{patch + "?prune=1", deletion, "takes no parameter"},
		{patch + "?=1", deletion, "takes no parameter"},
		{patch + "?dry_run", deletion, "dry_run is empty"},
		{patch + "?dry_run=", deletion, "dry_run is empty"},
		{patch + "?if=3&if=", deletion, "if is empty"},
		{patch + "?why=+", deletion, "why is empty"},
		{patch + "?dry_run=0&dry_run=1", deletion, "dry_run is repeated"},
		{patch + "?why=a&why=b", deletion, "why is repeated"},
		{patch + "?dry_run=true", deletion, "want 1"},
		{patch + "?dry_run=1%", deletion, "invalid URL escape"},
		{patch + "?if=1;why=x", deletion, "semicolon"},
		{patch, `{"kind":"node","select":"n2","select":"n1","delete":true}`, `name \"select\"`},
		{patch, `{"kind":"node","select":"n1","delete":false,"Delete":true}`, "unknown field"},
		{patch, `{"kind":"node","select":"n1","set":[{"field":"rack","value":"a","value":"b"}]}`, "duplicate"},
		{patch, `{"kind":"node","select":"n1","set":[{"field":"comment","value":"` + "\xff" + `"}]}`, "UTF-8"},
		{patch, `{"kind":"node","select":"n1","set":[{"field":"rack","value":"a"},{"field":"rack"}]}`, "two ways"},
		{patch, `{"kind":"node","select":"&rack!=r01","delete":true}`, "leaves out no node"},
		{"POST /v1/config/plan", `{"kind":"node","select":"&rack!=r01","delete":true}`, "leaves out no node"},
		{"POST /v1/power/plan", `{"select":"&rack!=r01","action":"off"}`, "leaves out no node"},
		{"POST /v1/users", `{"name":"tom","role":"technician","nodes":"&rack!=r01"}`, "leaves out no node"},
		{"POST /v1/power?dry_run=1", `{"nodes":["n1"],"action":"off"}`, "takes no dry_run"},
		{"POST /v1/power?if=1", `{"nodes":["n1"],"action":"off"}`, "takes no parameter"},
		{"POST /v1/images/debian/import?size=big", "", "want a number"},
		{"DELETE /v1/images/debian?force=1", `{"dry_run":true}`, "unknown field"},
	} {
		method, path, _ := strings.Cut(q.request, " ")
		got := askPlainly(t, c, method, path, q.body)
		refused := got.StatusCode == http.StatusBadRequest && strings.Contains(got.body, q.want)
		if !refused || rig.State().Revision() != before {
			t.Errorf("%s %s: got %s %s; want %q and no change", q.request, q.body, got.Status, got.body, q.want)
		}
	}
}

func TestARequestHasOneID(t *testing.T) {
	rig := newRig(t)
	for _, ids := range [][]string{{"a", "b"}, {"a", "a"}, {""}} {
		header := http.Header{client.RequestIDHeader: ids, "Content-Type": {jsonType}}
		body := io.Reader(strings.NewReader(deletion))
		request := client.Request{Method: http.MethodPatch, Path: "/v1/config", Header: header, Body: body}
		err := rig.local(t).Call(t.Context(), request, new(Change))
		if _, exists := rig.State().Node("n1"); err == nil || !strings.Contains(err.Error(), "Samara-Request") || !exists {
			t.Errorf("the ids %q: got %v, and n1 exists: %t; want a refusal", ids, err, exists)
		}
	}
}

func TestListsMayRepeatAndReadsAreLenient(t *testing.T) {
	c := newRig(t).local(t)
	for request, body := range map[string]string{
		"PATCH /v1/config?dry%5Frun=%31&why=a%3B":                      deletion,
		"PATCH /v1/config?dry_run=1&if=3&if=node/n1@3":                 deletion,
		"PATCH /v1/config?dry_run=1&accept=end-jobs&accept=erase-data": deletion,
		"POST /v1/config?dry_run=1&overwrite=image&overwrite=hardware": `{"puts":[{"node":{"name":"n2"}}]}`,
		"DELETE /v1/images/debian?force=1&dry_run=1":                   "{}",
		"GET /v1/nodes?unknown=1&limit=&select=%26rack!%3Dr01":         "",
	} {
		method, path, _ := strings.Cut(request, " ")
		if got := askPlainly(t, c, method, path, body); got.StatusCode != http.StatusOK {
			t.Errorf("%s: got %s %s, want a success", request, got.Status, got.body)
		}
	}
}
