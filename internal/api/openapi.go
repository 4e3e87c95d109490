package api

import (
	"net/http"
	"reflect"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/client"
)

var getOpenAPI = Endpoint[None, document]{route: "GET /v1/openapi.json", allow: viewers, scoped: true,
	doc: "This description, in OpenAPI 3.1."}

// A document describes the routes in OpenAPI 3.1. It is generated from the table of routes and the types of their bodies.
type document struct {
	OpenAPI    string                          `json:"openapi"`
	Info       documentInfo                    `json:"info"`
	Paths      map[string]map[string]operation `json:"paths"` // by path and method
	Components components                      `json:"components"`

	err error // why the document is wrong and must not be served
}

type documentInfo struct {
	Title       string `json:"title"`
	Version     string `json:"version"` // of the API, not of the program
	Description string `json:"description"`
}

type components struct {
	Schemas         map[string]*schema           `json:"schemas"`
	SecuritySchemes map[string]map[string]string `json:"securitySchemes"`
}

// An operation is one route.
type operation struct {
	ID          string                    `json:"operationId"`
	Summary     string                    `json:"summary"`
	Tags        []string                  `json:"tags"`
	Security    []map[string][]string     `json:"security"`
	Parameters  []Parameter               `json:"parameters,omitempty"`
	RequestBody *content                  `json:"requestBody,omitempty"`
	Responses   map[string]documentAnswer `json:"responses"`
}

type content struct {
	Required bool                 `json:"required"`
	Content  map[string]mediaType `json:"content"`
}

type mediaType struct {
	Schema *schema `json:"schema"`
}

type documentAnswer struct {
	Description string               `json:"description"`
	Headers     map[string]mediaType `json:"headers,omitempty"`
	Content     map[string]mediaType `json:"content"`
}

// apiVersion is that of the paths that begin with /v1.
const apiVersion = "1"

// The names of the security schemes.
const (
	certificateScheme = "certificate"
	sessionScheme     = "session"
)

const documentWords = `The API of a Samara controller, over TLS with a client certificate, or over the local socket. ` +
	`The role in the certificate, viewer, operator or admin, includes those before it. ` +
	`Every answer has the revision of the state that it was given from in the header ` + RevisionHeader + `. ` +
	`A busy controller answers with status 503 and Retry-After. ` +
	`An answer may have fields that this document lacks, if the controller is newer; a request may not. ` +
	`Routes tagged controllers and nodes are for those alone, and may change with any release.`

// describe returns the document of routes.
func describe(routes []Route) document {
	types := newTypeWriter()
	d := document{
		OpenAPI: "3.1.0",
		Info:    documentInfo{Title: "Samara", Version: apiVersion, Description: documentWords},
		Paths:   map[string]map[string]operation{},
		Components: components{Schemas: types.named, SecuritySchemes: map[string]map[string]string{
			certificateScheme: {"type": "mutualTLS", "description": "a certificate that the cluster's authority issued for the role"},
			sessionScheme:     {"type": "http", "scheme": "bearer", "description": "a session's token, on the dashboard's port"},
		}},
	}
	failure := types.of(reflect.TypeFor[fleet.Error]())
	for name := range fleet.Codes() {
		code := types.named["Error"].Properties["code"]
		code.Enum = append(code.Enum, name)
	}
	for _, r := range routes {
		op := operation{ID: operationID(r), Summary: r.doc, Tags: []string{tagsOf(r.allow)}, Parameters: parametersOf(r), Security: []map[string][]string{{}}}
		if r.allow != anyone {
			op.Security = []map[string][]string{{certificateScheme: {r.allow.String()}}}
		}
		if r.allow.forUsers() {
			op.Security = append(op.Security, map[string][]string{sessionScheme: {r.allow.String()}})
		}
		if r.request != reflect.TypeFor[None]() {
			op.RequestBody = &content{Required: true, Content: types.media(r.request)}
		}
		op.Responses = map[string]documentAnswer{
			"200":     {Description: "done", Headers: headersOf(r), Content: types.media(r.response)},
			"default": {Description: "refused; the code says why", Content: map[string]mediaType{jsonType: {failure}}},
		}
		path := d.Paths[r.pattern]
		if path == nil {
			path = map[string]operation{}
			d.Paths[r.pattern] = path
		}
		path[strings.ToLower(r.method)] = op
	}
	d.err = types.err
	return d
}

// operationID names a route: "get_nodes_node_why".
func operationID(r Route) string {
	words := strings.FieldsFunc(strings.TrimPrefix(r.pattern, "/v1/"), func(c rune) bool { return strings.ContainsRune("/{}.", c) })
	return strings.ToLower(r.method) + "_" + strings.Join(words, "_")
}

func tagsOf(p permission) string {
	switch p {
	case nodes, controllers:
		return p.String() + "s"
	}
	return "users"
}

// headersOf returns what an answer has beside its body.
func headersOf(r Route) map[string]mediaType {
	text := mediaType{&schema{Type: "string"}}
	h := map[string]mediaType{RevisionHeader: text}
	if slices.Contains(r.query, limitParam) {
		h["Link"] = text
	}
	return h
}

// parametersOf returns what can be said of a route beside its body.
func parametersOf(r Route) (all []Parameter) {
	text := &schema{Type: "string"}
	for part := range strings.SplitSeq(r.pattern, "/") {
		if name := strings.Trim(part, "{}"); name != part {
			doc := "the name of the " + name
			all = append(all, Parameter{Name: name, In: "path", Description: doc, Required: true, Schema: text})
		}
	}
	if r.method != http.MethodGet && r.allow.forUsers() {
		const doc = "an id of the request: asked for again with one id, a change is made once"
		all = append(all, Parameter{Name: client.RequestIDHeader, In: "header", Description: doc, Schema: text})
	}
	if r.changes {
		all = append(all, dryRunParam, whyParam, ifParam, acceptParam)
	}
	if r.reads == consistentRead {
		all = append(all, consistencyParam)
	}
	return append(all, r.query...)
}
