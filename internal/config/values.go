package config

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"reflect"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// A codec reads and writes the values of one type.
type codec struct {
	// read sets v, which is zero, to the value of n. n is null only if it is the value of a name that a user chose. The error
	// says what is wrong and what is wanted.
	read func(n *yaml.Node, v reflect.Value) error
	// text returns v as a YAML scalar that read accepts.
	text func(v reflect.Value) string
	// list returns the same for each item; nil unless v is a list.
	list func(v reflect.Value) []string
	// secret is set if a value is not written. "" is a value then, which removes the present one.
	secret bool
}

// codecOf returns the codec of the field with that path and type.
func codecOf(path string, t reflect.Type) (codec, error) {
	parseAddress := func(s string) (netip.Addr, error) { return fleet.ParseAddress(path, s) }
	for _, known := range []struct {
		of    reflect.Type
		codec codec
	}{
		{reflect.TypeFor[netip.Addr](), typed("an address", parseAddress, netip.Addr.String)},
		{reflect.TypeFor[netip.Prefix](), typed("a subnet such as 10.1.0.0/16", netip.ParsePrefix, netip.Prefix.String)},
		{reflect.TypeFor[fleet.Netmask](), typed("a mask such as 255.255.0.0", fleet.ParseNetmask, fleet.Netmask.String)},
		{reflect.TypeFor[fleet.RootMode](), typed("overlay, tmpfs or disk", fleet.ParseRootMode,
			func(m fleet.RootMode) string { return string(m) })},
		{reflect.TypeFor[fleet.ImageHash](),
			typed("sha256 or auto", fleet.ParseImageHash, func(h fleet.ImageHash) string { return string(h) })},
		{reflect.TypeFor[fleet.Rate](), typed("a rate such as 100MB", fleet.ParseRate, fleet.Rate.String)},
		{reflect.TypeFor[fleet.MAC](), typed("a MAC address such as 52:54:00:12:34:56", fleet.ParseMAC, fleet.MAC.String)},
		{reflect.TypeFor[fleet.ImageRef](), typed("NAME or NAME:VERSION", fleet.ParseImageRef, fleet.ImageRef.String)},
		{reflect.TypeFor[fleet.Range](), typed("a range such as 10.1.9.1-10.1.9.99", fleet.ParseRange, fleet.Range.String)},
		{reflect.TypeFor[time.Time](), typed("a time such as 2026-01-31T18:00:00Z", parseTime, formatTime)},
		{reflect.TypeFor[*bool](), codec{read: readBool, text: func(v reflect.Value) string { return strconv.FormatBool(v.Elem().Bool()) }}},
		{reflect.TypeFor[bool](), codec{read: readBool, text: func(v reflect.Value) string { return fmt.Sprint(v) }}},
		{reflect.TypeFor[fleet.Secret](), secretCodec()},
		{reflect.TypeFor[fleet.Resource](), codec{read: readResource}},
		{reflect.TypeFor[[]string](), listOf("text", func(s string) (string, error) { return s, nil }, func(s string) string { return s })},
		{reflect.TypeFor[[]netip.Addr](), listOf("an address", parseAddress, netip.Addr.String)},
	} {
		if known.of == t {
			return known.codec, nil
		}
	}
	switch t.Kind() {
	case reflect.String:
		return codec{read: readText, text: func(v reflect.Value) string { return quote(v.String()) }}, nil
	case reflect.Int, reflect.Int64:
		return codec{read: readNumber, text: func(v reflect.Value) string { return strconv.FormatInt(v.Int(), 10) }}, nil
	}
	return codec{}, fmt.Errorf("values of type %s cannot be read", t)
}

// mismatch returns an error for a value of the wrong type.
func mismatch(n *yaml.Node, want string) error {
	return fmt.Errorf("%s where %s is wanted", describe(n), want)
}

// describe returns what n is, for messages.
func describe(n *yaml.Node) string {
	switch n.Kind {
	case yaml.MappingNode:
		return "a mapping"
	case yaml.SequenceNode:
		return "a list"
	}
	return strconv.Quote(shorten(n.Value))
}

// shorten returns text, or its beginning if it is too long for a message.
func shorten(text string) string {
	if short := phrase.Cut(text, 80); short != text {
		return short + "…"
	}
	return text
}

// typed returns the codec of a type with a form as text.
func typed[T any](want string, parse func(string) (T, error), format func(T) string) codec {
	return codec{
		read: func(n *yaml.Node, v reflect.Value) error {
			got, err := parseScalar(n, want, parse)
			if err == nil {
				*v.Addr().Interface().(*T) = got
			}
			return err
		},
		text: func(v reflect.Value) string { return quote(format(v.Interface().(T))) },
	}
}

// parseScalar returns what parse makes of a scalar.
func parseScalar[T any](n *yaml.Node, want string, parse func(string) (T, error)) (T, error) {
	var none T
	if n.Kind != yaml.ScalarNode {
		return none, mismatch(n, want)
	}
	got, err := parse(n.Value)
	switch {
	case err == nil:
		return got, nil
	case errors.Is(err, fleet.ErrInvalid):
		return none, err // it says what was wanted
	}
	return none, mismatch(n, want)
}

// listOf returns the codec of a list of values with a form as text.
func listOf[T any](want string, parse func(string) (T, error), format func(T) string) codec {
	return codec{
		read: func(n *yaml.Node, v reflect.Value) error {
			if n.Kind == yaml.ScalarNode {
				return fmt.Errorf("%s where a list is wanted; write [%s]", describe(n), quote(shorten(n.Value)))
			}
			if n.Kind != yaml.SequenceNode {
				return mismatch(n, "a list")
			}
			all := make([]T, 0, len(n.Content))
			for i, item := range n.Content {
				if isNull(item) {
					return fmt.Errorf("item %d is empty; want %s, in quotes if it is ~", i+1, want)
				}
				got, err := parseScalar(item, want, parse)
				if err != nil {
					return fmt.Errorf("item %d: %w", i+1, err)
				}
				all = append(all, got)
			}
			if len(all) > 0 {
				*v.Addr().Interface().(*[]T) = all
			}
			return nil
		},
		list: func(v reflect.Value) []string {
			var out []string
			for _, item := range v.Interface().([]T) {
				out = append(out, quote(format(item)))
			}
			return out
		},
	}
}

func secretCodec() codec {
	c := typed("text", func(s string) (fleet.Secret, error) { return fleet.Secret(s), nil }, func(fleet.Secret) string { return "" })
	c.secret = true
	return c
}

func readText(n *yaml.Node, v reflect.Value) error {
	if n.Kind != yaml.ScalarNode {
		return mismatch(n, "text")
	}
	if !isNull(n) {
		v.SetString(n.Value)
	}
	return nil
}

// readNumber reads decimal digits, in quotes or not: with a zero before them they would be octal to some and not to others.
func readNumber(n *yaml.Node, v reflect.Value) error {
	const want = "a number in decimal digits"
	if n.Kind != yaml.ScalarNode {
		return mismatch(n, want)
	}
	i, err := strconv.ParseInt(n.Value, 10, 64)
	switch {
	case errors.Is(err, strconv.ErrRange) || err == nil && v.OverflowInt(i):
		return fmt.Errorf("%s is too large a number", describe(n))
	case err != nil || strconv.FormatInt(i, 10) != n.Value:
		return mismatch(n, want)
	}
	v.SetInt(i)
	return nil
}

func readBool(n *yaml.Node, v reflect.Value) error {
	var is bool
	switch strings.ToLower(n.Value) {
	case "true", "yes", "on", "1":
		is = true
	case "false", "no", "off", "0":
	default:
		return mismatch(n, "true or false")
	}
	if v.Kind() == reflect.Bool {
		v.SetBool(is)
	} else {
		v.Set(reflect.ValueOf(&is))
	}
	return nil
}

// parseTime reads RFC 3339, and Warewulf's false.
func parseTime(s string) (time.Time, error) {
	switch strings.ToLower(s) {
	case "false", "no":
		return time.Time{}, nil
	}
	t, err := time.Parse(time.RFC3339, s)
	return t.UTC(), err
}

func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339Nano) }

func readResource(n *yaml.Node, v reflect.Value) error {
	r, err := ParseResource(n)
	if err == nil {
		v.SetString(string(r))
	}
	return err
}

// ParseResource reads any value.
func ParseResource(n *yaml.Node) (fleet.Resource, error) {
	var b bytes.Buffer
	if err := appendJSON(&b, n); err != nil {
		return "", err
	}
	return fleet.ParseResource(b.Bytes())
}

// appendJSON writes n as JSON.
func appendJSON(b *bytes.Buffer, n *yaml.Node) error {
	if b.Len() > fleet.MaxResource {
		return fmt.Errorf("a resource of more than %d KiB", fleet.MaxResource>>10)
	}
	switch n.Kind {
	case yaml.SequenceNode:
		b.WriteByte('[')
		for i, item := range n.Content {
			if i > 0 {
				b.WriteByte(',')
			}
			if err := appendJSON(b, item); err != nil {
				return err
			}
		}
		b.WriteByte(']')
		return nil
	case yaml.MappingNode:
		return appendObject(b, n)
	}
	value := ScalarValue(n)
	if f, ok := value.(float64); ok && (math.IsInf(f, 0) || math.IsNaN(f)) {
		return fmt.Errorf("%s is no number that JSON has; put it in quotes if it is text", describe(n))
	}
	return appendScalar(b, value)
}

// appendObject writes a mapping. The keys of "<<" give way to those beside it.
func appendObject(b *bytes.Buffer, n *yaml.Node) error {
	p := parser{files: []File{{}}}
	b.WriteByte('{')
	first := true
	for key, value := range p.pairs(n, sameKey) {
		if !first {
			b.WriteByte(',')
		}
		first = false
		if err := appendScalar(b, key.Value); err != nil {
			return err
		}
		b.WriteByte(':')
		if err := appendJSON(b, value); err != nil {
			return err
		}
	}
	b.WriteByte('}')
	if len(p.errors) > 0 {
		return fmt.Errorf("line %d: %s", p.errors[0].Line, p.errors[0].Message)
	}
	return nil
}

func appendScalar(b *bytes.Buffer, v any) error {
	enc := json.NewEncoder(b)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(v); err != nil {
		return err
	}
	b.Truncate(b.Len() - 1) // the newline
	return nil
}
