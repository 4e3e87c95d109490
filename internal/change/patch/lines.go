package patch

import (
	"fmt"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
)

// The fields of the cluster that are lists of lines.
const (
	authorizedKeys = "authorized_keys"
	dnsRecords     = "dns.records"
)

func isLines(field string) bool { return field == authorizedKeys || field == dnsRecords }

// editLines removes lines from the cluster's lists of lines, and then adds the lines that they lack.
func (e *editor) editLines() error {
	c := e.objects[0].Cluster
	if c != nil { // the state shares these lists
		c.AuthorizedKeys, c.DNS.Records = slices.Clone(c.AuthorizedKeys), slices.Clone(c.DNS.Records)
	}
	for at, v := range slices.Concat(e.Remove, e.Add) {
		removes := at < len(e.Remove)
		if !isLines(v.Field) || removes && v.Value == "" {
			continue
		}
		if c == nil {
			return fmt.Errorf("%w patch: only the cluster has %s", fleet.ErrInvalid, v.Field)
		}
		lines, remove := &c.AuthorizedKeys, withoutKey
		if v.Field == dnsRecords {
			lines, remove = &c.DNS.Records, withoutRecords
		}
		switch {
		case e.ctx.Err() != nil:
			return e.ctx.Err()
		case len(*lines) > fleet.MaxDNSRecords: // the longer of the two lists
			return fmt.Errorf("%w %s: too many lines, at most %d DNS records and %d keys; add fewer",
				fleet.ErrInvalid, v.Field, fleet.MaxDNSRecords, fleet.MaxAuthorizedKeys)
		case removes:
			left, err := remove(*lines, v.Value)
			if err != nil {
				return err
			}
			*lines = left
		case !slices.Contains(*lines, v.Value):
			*lines = append(*lines, v.Value)
		}
	}
	return nil
}

// withoutKey removes the one authorized key that is text, or has it as its comment.
func withoutKey(keys []string, text string) ([]string, error) {
	left := slices.DeleteFunc(slices.Clone(keys), func(key string) bool {
		return key == text || strings.HasSuffix(key, " "+text)
	})
	switch len(keys) - len(left) {
	case 0:
		return nil, fmt.Errorf("key %.100q: %w; samara cluster show lists the keys", text, fleet.ErrNotFound)
	case 1:
		return left, nil
	}
	return nil, fmt.Errorf("%w key %.100q: several keys have this comment; want the whole line", fleet.ErrInvalid, text)
}

// withoutRecords removes the DNS records that begin with the words of text, in any case.
func withoutRecords(records []string, text string) ([]string, error) {
	first := strings.Fields(text)
	left := slices.DeleteFunc(slices.Clone(records), func(record string) bool {
		words := strings.Fields(record)
		return len(first) > 0 && slices.EqualFunc(words[:min(len(first), len(words))], first, strings.EqualFold)
	})
	if len(left) == len(records) {
		return nil, fmt.Errorf("record %.100q: %w; samara cluster show lists the records", text, fleet.ErrNotFound)
	}
	return left, nil
}
