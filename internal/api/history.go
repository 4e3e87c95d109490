package api

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/difference"
)

var (
	listHistory = Endpoint[None, []HistoryEntry]{route: "GET /v1/config/history", allow: viewers, reads: consistentRead,
		query: []Parameter{limitParam, beforeParam, objectParam},
		doc:   "Changes, the latest first."}
	compareRevisions = Endpoint[None, Comparison]{route: "GET /v1/config/diff", allow: viewers, reads: consistentRead,
		query: []Parameter{fromParam, toParam},
		doc:   "Differences between the configurations of two revisions."}
)

// A HistoryEntry is one change, who made it, and why.
type HistoryEntry struct {
	Revision fleet.Revision            `json:"revision"` // that it made
	At       time.Time                 `json:"at"`
	Who      string                    `json:"who"`
	Why      string                    `json:"why,omitempty"`
	Kind     string                    `json:"kind"` // of the command, as the log has it
	Changed  []difference.ChangedNames `json:"changed"`
	Renamed  []difference.NewName      `json:"renamed,omitempty"` // which Changed has as deleted and added

	Operation *fleet.Operation `json:"operation,omitempty"` // on what is not part of the configuration

	difference.Undo
}

// Bounds on an answer with history.
const (
	defaultHistory  = 100
	maxHistoryNames = 1000 // of one kind and action in one entry
)

// The query parameters of the history.
var (
	beforeParam = numberParameter("before", "only changes before this revision")
	objectParam = textParameter("object",
		"only changes of this object: KIND/NAME, such as node/n1 or image/debian, or cluster")
)

// parseObject parses "KIND/NAME", or "cluster".
func parseObject(text string) (fleet.Ref, error) {
	kind, name, _ := strings.Cut(text, "/")
	known := slices.Contains(difference.Kinds, kind) || kind == fleet.ObjectUser
	if !known || (name == "") != (kind == fleet.ObjectCluster) {
		return fleet.Ref{}, fmt.Errorf("%w object %.100q: want KIND/NAME, such as node/n1, or cluster; kinds are node, profile, network, image, controller and user", fleet.ErrInvalid, text)
	}
	return fleet.Ref{Kind: kind, Name: name}, nil
}

func (h ConfigHandler) history(_ context.Context, r *Request, _ None) ([]HistoryEntry, error) {
	limit, err := limitOf(r, defaultHistory)
	if err != nil {
		return nil, err
	}
	before := r.State.Revision() + 1
	if r.Has(beforeParam) {
		if before, err = revisionOf(r, beforeParam); err != nil {
			return nil, err
		}
	}
	var object fleet.Ref
	if r.Has(objectParam) {
		if object, err = parseObject(r.Param(objectParam)); err != nil {
			return nil, err
		}
	}
	entries := []HistoryEntry{}
	for record := range r.State.History() {
		if record.Revision >= before || object.Kind != "" && !record.Concerns(object) {
			continue
		}
		if len(entries) == limit {
			r.setNext(beforeParam, formatRevision(entries[limit-1].Revision))
			break
		}
		undo, why := difference.UndoOf(record)
		entries = append(entries, HistoryEntry{
			Revision:  record.Revision,
			At:        record.At,
			Who:       record.Author,
			Why:       why,
			Kind:      record.Kind,
			Changed:   difference.Summarize(record.Changed, maxHistoryNames),
			Renamed:   difference.NewNames(record.Changed),
			Operation: record.Operation,
			Undo:      undo,
		})
	}
	return entries, nil
}

// A Comparison says how the configuration differs between two revisions.
type Comparison struct {
	From    fleet.Revision `json:"from"`
	To      fleet.Revision `json:"to"`
	Changed []Difference   `json:"changed"`
	Effects []Effect       `json:"effects,omitempty"` // what became of nodes whose own words do not tell it
}

// The query parameters of a Comparison, each a revision. Without toParam it is now.
var (
	fromParam = numberParameter("from", "the earlier revision")
	toParam   = numberParameter("to", "the later revision; default: the present one")
)

func (h ConfigHandler) compare(_ context.Context, r *Request, _ None) (Comparison, error) {
	from, err := revisionOf(r, fromParam)
	if err != nil {
		return Comparison{}, err
	}
	to := r.State.Revision()
	if r.Has(toParam) {
		if to, err = revisionOf(r, toParam); err != nil {
			return Comparison{}, err
		}
	}
	giveBack, err := r.slots.recalling.acquire()
	if err != nil {
		return Comparison{}, err
	}
	defer giveBack()
	before, err := r.State.At(from)
	if err != nil {
		return Comparison{}, err
	}
	after, err := r.State.At(to)
	if err != nil {
		return Comparison{}, err
	}
	c := difference.Comparer{Before: before, After: after, Inventory: h.Changer.Inventory}
	changed := append(c.Differences(c.Changed()), secretDifferences(r.State, from, to)...)
	changed = append(changed, recordedNodeSecrets(r.State, from, to)...)
	h.Changer.compareContents(r, EditOptions{}, changed, before, after)
	return Comparison{From: from, To: to, Changed: changed, Effects: c.Effects(changed)}, nil
}

// A HistoryQuery selects changes. The zero value is the latest 100.
type HistoryQuery struct {
	Before fleet.Revision // only those before that one; 0 is all
	Limit  int            // at most so many; 0 is 100
	Object string         // only changes of this object: KIND/NAME or cluster; "" is all
}

// History returns changes, the latest first.
func (c *Client) History(ctx context.Context, q HistoryQuery) ([]HistoryEntry, error) {
	return listHistory.Query(ctx, c, params{beforeParam: q.Before, limitParam: q.Limit, objectParam: q.Object}.query())
}

// Compare returns how the configuration differs between two revisions; a to of 0 is now.
func (c *Client) Compare(ctx context.Context, from, to fleet.Revision) (Comparison, error) {
	return compareRevisions.Query(ctx, c, params{fromParam: formatRevision(from), toParam: to}.query())
}
