package api

// This file refuses what a controller does not understand in a user's change, since a guard that is dropped widens the
// change. Reads are not checked, and neither are agents and controllers, which may be of another release.

import (
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/fleet"
)

// strictJSON refuses keys that are unknown, repeated or in another case, and text that is not UTF-8.
var strictJSON = jsonv2.JoinOptions(json.DefaultOptionsV1(),
	jsonv2.RejectUnknownMembers(true), jsonv2.MatchCaseInsensitiveNames(false),
	jsontext.AllowDuplicateNames(false), jsontext.AllowInvalidUTF8(false))

// checkQuery returns an error unless the route declares all that a query has.
func (on Route) checkQuery(text string) error {
	query, err := url.ParseQuery(text)
	if err != nil {
		return fmt.Errorf("%w query %.200q: %w; write NAME=VALUE&NAME=VALUE, and escape the values",
			fleet.ErrInvalid, text, err)
	}
	declared := map[string]Parameter{}
	for _, p := range parametersOf(on) {
		if p.In == "query" {
			declared[p.Name] = p
		}
	}
	for _, name := range slices.Sorted(maps.Keys(query)) {
		p, known := declared[name]
		if !known {
			return fmt.Errorf("%w query: %s takes no parameter %.40q; it takes [%s]",
				fleet.ErrInvalid, on.route, name, strings.Join(slices.Sorted(maps.Keys(declared)), " "))
		}
		if fault := p.faultOf(query[name]); fault != "" {
			return fmt.Errorf("%w query: the parameter %s %s", fleet.ErrInvalid, name, fault)
		}
	}
	return nil
}

// faultOf returns what is wrong with the values that a query has for p, or "".
func (p Parameter) faultOf(values []string) string {
	if len(values) > 1 && !p.Repeats {
		return "is repeated; give it once"
	}
	for _, v := range values {
		switch _, err := strconv.ParseUint(v, 10, 64); {
		case strings.TrimSpace(v) == "":
			return "is empty; give it a value, or leave it out"
		case p.Schema.Type == "integer" && err != nil:
			return fmt.Sprintf("is %.40q; want a number", v)
		case p.Schema.Enum != nil && !slices.Contains(p.Schema.Enum, v):
			return fmt.Sprintf("is %.40q; want %s", v, strings.Join(p.Schema.Enum, " or "))
		}
	}
	return ""
}
