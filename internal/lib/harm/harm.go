// Package harm describes what a request would lose, and decides whether its author has accepted that.
//
// A check returns its harms as an error, so a caller that does not know about harms refuses the request.
package harm

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
)

// Kinds returns all kinds of harm.
func Kinds() []fleet.HarmKind {
	return []fleet.HarmKind{
		fleet.HarmEraseData, fleet.HarmEndJobs, fleet.HarmExposeSecrets, fleet.HarmRestoreAccess, fleet.HarmDropChanges,
	}
}

// New returns a harm to some objects. The text is a full sentence without a period that names the objects, such as
// "the next boot of n[1-4] erases /scratch". It names no flag, because the command line and the API add their own.
func New(kind fleet.HarmKind, objects []string, format string, args ...any) fleet.Harm {
	objects = slices.Compact(slices.SortedFunc(slices.Values(objects), hostlist.Compare))
	sum := sha256.Sum256([]byte(strings.Join(objects, "\x00")))
	return fleet.Harm{
		Kind:    kind,
		Objects: objects,
		Text:    fmt.Sprintf(format, args...),
		ID:      fmt.Sprintf("%s@%x", kind, sum[:idBytes]),
	}
}

// idBytes is the length of the hash in an id. An id has a hash because the names of 10,000 nodes do not fit into a URL.
const idBytes = 8

// Err returns harms as an error, and nil if there are none.
func Err(harms ...fleet.Harm) error {
	if len(harms) == 0 {
		return nil
	}
	return fleet.Harms(harms)
}

// Split returns the harms in an error of a check, or else the error itself.
func Split(err error) ([]fleet.Harm, error) {
	if harms, ok := errors.AsType[fleet.Harms](err); ok {
		return harms, nil
	}
	return nil, err
}

// KindsOf returns the kinds of some harms, each once.
func KindsOf(harms []fleet.Harm) []fleet.HarmKind {
	return slices.DeleteFunc(Kinds(), func(kind fleet.HarmKind) bool {
		return !slices.ContainsFunc(harms, func(h fleet.Harm) bool { return h.Kind == kind })
	})
}

// An Acceptance lists what a request accepts. An item is a kind, which covers every object of the request, or the id
// of one harm. The zero value accepts nothing.
type Acceptance []string

// ParseAcceptance returns the acceptance with these items.
func ParseAcceptance(items []string) (Acceptance, error) {
	for _, item := range items {
		kind, hash, isID := strings.Cut(item, "@")
		isHash := len(hash) == 2*idBytes && strings.Trim(hash, "0123456789abcdef") == ""
		if !slices.Contains(Kinds(), fleet.HarmKind(kind)) || isID && !isHash {
			return nil, fmt.Errorf("%w accept=%.80q: want the id of a harm, or one of %v", fleet.ErrInvalid, item, Kinds())
		}
	}
	return items, nil
}

// HasKind reports whether a accepts a kind for every object of its request.
func (a Acceptance) HasKind(kind fleet.HarmKind) bool { return slices.Contains(a, string(kind)) }

// Check returns those of the harms that a does not accept as an error, and nil if it accepts them all.
func (a Acceptance) Check(harms ...fleet.Harm) error {
	return Err(slices.DeleteFunc(slices.Clone(harms), func(h fleet.Harm) bool {
		return a.HasKind(h.Kind) || slices.Contains(a, h.ID)
	})...)
}
