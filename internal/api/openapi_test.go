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
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/internal/swarm/replication"
	"github.com/samara-hpc/samara/internal/swarm/tracker"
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

// TestEveryAnswerIsAsDescribed asks for every route and holds its answer against the served document.
func TestEveryAnswerIsAsDescribed(t *testing.T) {
	rig := describedRig(t)
	rig.readBMC(t, "n1", "Enabled")
	d := readDocument(t, rig.local(t))
	clients := map[permission]*Client{
		anyone: rig.remote(t, identity.Subject{}), nodes: rig.remote(t, identity.Subject{Role: identity.RoleNode, Name: "n1"}),
		controllers: rig.remote(t, identity.Subject{Role: identity.RoleController, Name: "head"}),
	}
	how := rights(t)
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
		fleet.SetNodeSecrets{Secrets: []fleet.NewNodeSecret{
			{Node: "n1", Path: "/etc/own", Content: fleet.SealedContent{Sealed: fleet.Secret("x"), Size: 1}},
		}},
		fleet.SetSSO{Provider: fleet.SSOProvider{
			Issuer: "https://id.example.org", ClientID: "samara", NameClaim: "email", GroupsClaim: "groups", Life: time.Hour,
		}},
		fleet.SetKubernetes{Server: "https://api.example.org", CA: "ca", Sealed: fleet.Secret("token")},
		fleet.AddJoinToken{Token: token},
		fleet.JoinController{Token: "t1", Proof: token.Hash, Controller: fleet.Controller{ID: "head2", Address: netip.MustParseAddr("10.1.0.2"), Ports: fleet.DefaultPorts, Key: fleet.Digest{8}}})
	rig.latest["n1"] = fleet.Boot{ID: "b1", Node: "n1", MAC: fleet.MAC{2, 0, 0, 0, 0, 1}, LastSeen: now, Failure: "no peer",
		Health: fleet.HealthReport{Hardware: fleet.Hardware{CPUs: 2}},
		Phases: []fleet.PhaseEvent{{Phase: fleet.PhaseDHCP, At: now, Detail: "UEFI"}}}
	rig.banned = []problem.BannedPeer{bannedPeer("n1")}
	rig.unknown = []fleet.UnknownMachine{{MAC: fleet.MAC{2, 9}, First: now, Last: now, Requests: 1, From: "eth0", UUID: "u"}}
	rig.swarm = tracker.SwarmView{Size: 1000, Pieces: 1, Controllers: []replication.SwarmController{{ID: "head"}},
		Racks:      []tracker.SwarmRack{{Nodes: 1}},
		Stragglers: []tracker.Straggler{{Node: "n1", Reason: "it is slow"}}, BannedPeers: rig.banned}
	rig.imports = func(_ context.Context, _ ImportRequest, progress func(Progress)) (fleet.ImageVersion, error) {
		progress(Progress{Step: "read", Done: 1, Total: 2})
		progress(Progress{Warning: "a host key"})
		return fleet.ImageVersion{Number: 2, Imported: now}, nil
	}
	rig.pulls = func(_ context.Context, _ replication.PullRequest, progress func(Progress)) error {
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
