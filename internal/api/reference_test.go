package api

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/lab/record"
)

// A describedRoute is a route with its part of the OpenAPI document.
type describedRoute struct {
	Route
	operation
	name string // "GET /v1/status"
}

// describedRoutes returns all routes by path, and the schemas of their bodies.
func describedRoutes() ([]describedRoute, map[string]*schema) {
	routes := allRoutes()
	d := describe(routes)
	var all []describedRoute
	for _, r := range routes {
		all = append(all, describedRoute{r, d.Paths[r.pattern][strings.ToLower(r.method)], r.method + " " + r.pattern})
	}
	slices.SortFunc(all, func(a, b describedRoute) int {
		return cmp.Or(cmp.Compare(a.pattern, b.pattern), cmp.Compare(a.method, b.method))
	})
	return all, d.Components.Schemas
}

func statusOfCode(code string) string {
	return strconv.Itoa(cmp.Or(statuses[code], http.StatusInternalServerError))
}

// TestRecordHasRoutes records all but the fields of bodies, which test/suites/released records.
func TestRecordHasRoutes(t *testing.T) {
	names := record.Names{}
	routes, _ := describedRoutes()
	for _, r := range routes {
		names[r.name] = r.allow.String()
		if r.allow == planners || r.allow == technicians { // the record has the next role, which may still use it
			names[r.name], names[r.name+" role "+r.allow.String()] = (r.allow + 1).String(), "value"
		}
		for _, p := range r.Parameters {
			names[r.name+" "+p.In+" "+p.Name] = fmt.Sprint(p.Schema.Type)
			for _, value := range p.Schema.Enum {
				names[r.name+" "+p.In+" "+p.Name+"="+value] = "value"
			}
		}
		if r.RequestBody != nil {
			for media := range r.RequestBody.Content {
				names[r.name+" request "+media] = "media type"
			}
		}
		for media := range r.Responses["200"].Content {
			names[r.name+" answer "+media] = "media type"
		}
	}
	for code := range maps.Collect(fleet.Codes()) {
		names["error "+code] = statusOfCode(code)
	}
	record.Check(t, "routes.txt", names)
}

func TestRecordHasMetrics(t *testing.T) {
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(strings.NewReader(allMetrics(t)))
	if err != nil {
		t.Fatal(err)
	}
	names := record.Names{}
	for name, f := range families {
		if !strings.HasPrefix(name, "samara_") {
			continue // those of the Go runtime differ between its versions
		}
		var labels []string
		for _, l := range f.GetMetric()[0].GetLabel() {
			labels = append(labels, l.GetName())
		}
		slices.Sort(labels)
		names[name] = strings.ToLower(f.GetType().String()) + " {" + strings.Join(labels, ", ") + "}"
	}
	record.Check(t, "metrics.txt", names)
}

const routesIntroduction = `# Routes

The routes of the REST API with their parameters, errors and bodies. [api.md](api.md) explains how to use them.

- [Routes for users](#routes-for-users)
- [Routes for nodes and controllers](#routes-for-nodes-and-controllers)
- [Parameters](#parameters)
- [Errors](#errors)
- [Bodies](#bodies)
`

func TestReferenceOfRoutes(t *testing.T) {
	routes, schemas := describedRoutes()
	p := routesPage{schemas: schemas, linked: map[string]*schema{}}
	p.WriteString(routesIntroduction)
	p.WriteString("\n## Routes for users\n\nThe role is the lowest one that may use the route.\n")
	p.writeRoutes(routes, true)
	p.WriteString("\n## Routes for nodes and controllers\n\nAgents and controllers use these among themselves.\n")
	p.writeRoutes(routes, false)
	p.writeParameters(routes)
	p.writeErrors()
	p.writeBodies()
	record.CheckPage(t, "routes.md", p.String())
}

// A routesPage is docs/reference/routes.md while it is written.
type routesPage struct {
	strings.Builder
	schemas map[string]*schema // by their names in OpenAPI
	linked  map[string]*schema // those that the page refers to, by their headings
}

func (p *routesPage) writeRoutes(routes []describedRoute, forUsers bool) {
	p.WriteString(record.Head("route", "role", "description", "parameters", "request", "answer"))
	for _, r := range routes {
		if r.allow.forUsers() != forUsers {
			continue
		}
		var query []string
		for _, one := range r.Parameters {
			if one.In == "query" {
				query = append(query, "`"+one.Name+"`")
			}
		}
		request := ""
		if r.RequestBody != nil {
			request = p.bodyText(r.RequestBody.Content)
		}
		p.WriteString(record.Row("`"+r.name+"`", r.allow.String(), record.Plain(r.doc), strings.Join(query, ", "),
			request, p.bodyText(r.Responses["200"].Content)))
	}
}

func (p *routesPage) writeParameters(routes []describedRoute) {
	rows := map[string]string{}
	for _, r := range routes {
		for _, one := range r.Parameters {
			if one.In != "path" {
				doc := record.Plain(one.Description)
				rows[one.Name] = record.Row("`"+one.Name+"`", one.In, p.typeText(one.Schema), doc)
			}
		}
	}
	p.WriteString("\n## Parameters\n" + record.Head("name", "in", "type", "description"))
	for _, name := range slices.Sorted(maps.Keys(rows)) {
		p.WriteString(rows[name])
	}
}

func (p *routesPage) writeErrors() {
	var rows []string
	for code, reason := range fleet.Codes() {
		rows = append(rows, record.Row(statusOfCode(code), "`"+code+"`", reason.Error()))
	}
	slices.Sort(rows)
	fmt.Fprintf(p, "\n## Errors\n\nAn answer with a status other than 2xx has an %s as its body.\n",
		p.typeText(&schema{Ref: schemaPath + "Error"}))
	p.WriteString(record.Head("status", "code", "meaning") + strings.Join(rows, ""))
}

// writeBodies writes the schemas that the page refers to, and those that they refer to.
func (p *routesPage) writeBodies() {
	sections := map[string]string{}
	for len(sections) < len(p.linked) {
		for heading, s := range maps.Clone(p.linked) {
			text := "\n### " + heading + "\n" + record.Head("field", "type", "always present")
			for _, name := range slices.Sorted(maps.Keys(s.Properties)) {
				always := map[bool]string{true: "yes"}[slices.Contains(s.Required, name)]
				text += record.Row("`"+name+"`", p.typeText(s.Properties[name]), always)
			}
			sections[heading] = text
		}
	}
	p.WriteString("\n## Bodies\n\n[settings.md](settings.md) describes the fields of nodes, profiles, networks " +
		"and the cluster.\n")
	for _, heading := range slices.Sorted(maps.Keys(sections)) {
		p.WriteString(sections[heading])
	}
}

// bodyText describes a request or an answer.
func (p *routesPage) bodyText(content map[string]mediaType) string {
	if body, ok := content[jsonType]; ok {
		return p.typeText(body.Schema)
	}
	if body, ok := content[linesType]; ok {
		return "lines of " + p.typeText(body.Schema)
	}
	return "`" + strings.Join(slices.Sorted(maps.Keys(content)), "`, `") + "`"
}

// typeText describes a value, with links to the structs in it.
func (p *routesPage) typeText(s *schema) string {
	kind := s.Type
	if nullable, ok := kind.([]string); ok {
		kind = nullable[0]
	}
	switch name := strings.TrimPrefix(s.Ref, schemaPath); {
	case name != "" && len(p.schemas[name].Properties) == 0:
		return "`{}`"
	case name != "":
		p.linked[name] = p.schemas[name]
		return "[" + name + "](#" + strings.ToLower(name) + ")"
	case kind == "array":
		return "list of " + p.typeText(s.Items)
	case s.AdditionalProperties != nil:
		return "map of " + p.typeText(s.AdditionalProperties)
	case len(s.Enum) > 0:
		return "`" + strings.Join(s.Enum, "`, `") + "`"
	case s.Format == "date-time":
		return "time (RFC 3339)"
	case s.Description == "nanoseconds":
		return "nanoseconds"
	case s.ContentEncoding != "":
		return s.ContentEncoding
	case kind == nil:
		return "any"
	}
	return fmt.Sprint(kind)
}
