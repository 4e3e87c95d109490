package api

import (
	"net/http"
	"reflect"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/client"
)

var getOpenAPI = Endpoint[None, document]{
	route: "GET /v1/openapi.json", allow: viewers, scoped: true,
	doc: "This description, in OpenAPI 3.1.",
}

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
	Parameters  []parameter               `json:"parameters,omitempty"`
	RequestBody *content                  `json:"requestBody,omitempty"`
	Responses   map[string]documentAnswer `json:"responses"`
}

type parameter struct {
	Name        string  `json:"name"`
	In          string  `json:"in"` // path, query or header
	Description string  `json:"description"`
	Required    bool    `json:"required,omitempty"`
	Schema      *schema `json:"schema"`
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
	for _, name := range r.query {
		if name == limitParam {
			h["Link"] = text
		}
	}
	return h
}

// parametersOf returns what can be said of a route beside its body.
func parametersOf(r Route) []parameter {
	var out []parameter
	for part := range strings.SplitSeq(r.pattern, "/") {
		if name, ok := strings.CutPrefix(part, "{"); ok {
			name = strings.TrimSuffix(name, "}")
			out = append(out, parameter{Name: name, In: "path", Description: "the name of the " + name, Required: true, Schema: &schema{Type: "string"}})
		}
	}
	names := r.query
	if r.reads == consistentRead {
		names = append([]string{consistencyParam}, names...)
	}
	if r.changes {
		names = append([]string{dryRunParam, whyParam, ifParam}, names...)
	}
	if r.method != http.MethodGet && r.allow.forUsers() {
		out = append(out, parameter{Name: client.RequestIDHeader, In: "header", Description: "an id of the request: asked for again with one id, a change is made once", Schema: &schema{Type: "string"}})
	}
	for _, name := range names {
		out = append(out, queryParameter(name))
	}
	return out
}

// queryParameter describes a parameter of a query, which means the same wherever it is taken.
func queryParameter(name string) parameter {
	flag := func(doc string) parameter {
		return parameter{Description: doc, Schema: &schema{Type: "string", Enum: []string{"1"}}}
	}
	text := func(doc string) parameter { return parameter{Description: doc, Schema: &schema{Type: "string"}} }
	number := func(doc string) parameter { return parameter{Description: doc, Schema: &schema{Type: "integer"}} }
	p := map[string]parameter{
		AfterParam:    text("where to continue: after a node's name, a revision, or the cursor of an earlier answer"),
		HearsParam:    text("a controller whose observations the asking one receives; may be repeated"),
		beforeParam:   number("only changes before this revision"),
		linesParam:    number("how many of the last lines to return"),
		followParam:   flag("go on with what is printed later"),
		sessionParam:  text("an id of the reader, who may also write"),
		ownParam:      flag("only what this controller itself has; for controllers"),
		BootParam:     text("0 is the latest boot and the default, -1 the one before it; or the id of a boot"),
		BlobsParam:    flag("include the blobs of images"),
		dryRunParam:   flag("return what would change, and change nothing; viewers may do this as well"),
		firmwareParam: flag("put the image's firmware of network cards into the initramfs"),
		lossesParam:   flag("answer only with the data that the next boots destroy"),
		forceParam:    flag("remove it although it is in use or needed"),
		fromParam:     number("the earlier revision"),
		ifParam:       text("the change is made only if nobody has changed the configuration since this REVISION, or one object: KIND/NAME@REVISION; may be repeated"),
		limitParam:    number("the largest number of items to return"),
		pruneParam:    flag("delete the objects that the edit does not have, of the kinds that it has"),
		stageParam:    flag("keep the present version of the image current, so that no node boots the new one yet"),
		pathParam:     text("the path of a file"),
		digestParam:   text("the SHA-256 of the content, which may be that of an earlier revision"),
		objectParam:   text("only changes of this object: KIND/NAME, such as node/n1 or image/debian, or cluster"),
		KeysOfParam:   text("only the host keys of these nodes, such as n[1-9]; if it is empty, none"),
		resolvedParam: flag("include the settings that come from profiles"),
		nameParam:     text("only the operation with this name"),
		selectParam:   text("only these nodes, such as n[1-9],@rack3,&profile=gpu,!n7"),
		emptyParam:    flag("a selection without nodes gives an empty list, not the error not_found"),
		briefParam:    flag("without the fields that take most room, such as interfaces, bmc, tags and resources"),
		revisionParam: number("the revision to read; default: the present one"),
		toParam:       number("the later revision; default: the present one"),
		sizeParam:     number("bytes of all files in the stream, for progress"),
		sourceParam:   text("what the user calls the source of the stream"),
		whyParam:      text("a message for the audit record"),
		detailParam: {Description: "what to add for each machine; may be repeated",
			Schema: &schema{Type: "string", Enum: []string{DetailParts, DetailSettings, DetailDifferences}}},
		consistencyParam: {Description: "how recent the answer must be",
			Schema: &schema{Type: "string", Enum: []string{string(fleet.Stale), string(fleet.Default), string(fleet.Linearizable)}}},

		compressionParam: text("zstd, xz or gzip; by default the first of them that the image's kernels read"),
		userParam:        text("only events of this user, such as mia or operator/mia; may be repeated"),
		kindParam:        text("only events of this kind; may be repeated"),
		sinceParam:       text("only events at or after this time, in RFC 3339"),
		untilParam:       text("only events at or before this time, in RFC 3339"),
		pageParam:        text("the next_page of an earlier answer"),
		subjectParam:     text("only the silences of this subject, such as a controller"),
		codeParam:        text("only problems with this code, and all of them"),
		silencedParam:    flag("the problems that silences hide, instead of the others"),
		portParam:        number("the TCP port of the exporter; default: 9100, and none with bmc"),
		networkParam:     text("the address of each node in this network, instead of its own"),
		bmcParam:         flag("the address of each node's BMC, instead of its own"),
		managerParam:     text("who found the values, so that an edit keeps them: power trust, or node hardware --save"),
		overwriteParam: text("a field that Samara wrote and that the edit may change or remove, such as image, " +
			"or all, or none; may be repeated"),
		filterParam:  text("words that a node must have in its name, addresses, serial numbers, comment or columns"),
		columnsParam: text("columns between commas, such as state,serial,tags.role"),
		sortParam:    text("the column to sort by, after - for descending order; default: name"),
		offsetParam:  number("how many rows to skip; beyond the end, the answer is the last page"),

		preferParam: text("blake3 or sha256, the default; the cluster's settings may require sha256"),
	}[name]
	p.Name, p.In = name, "query"
	return p
}
