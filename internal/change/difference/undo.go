package difference

import (
	"fmt"
	"strings"

	"github.com/samara-hpc/samara/fleet"
)

// An Undo says that an edit is a revert or a rollback, and of which revision. The zero value is any other change. It is
// stored at the start of the edit's message, so that clusters of every format can record it.
type Undo struct {
	Reverts     fleet.Revision `json:"reverts,omitempty"`       // the one change that it undoes
	RollsBackTo fleet.Revision `json:"rolls_back_to,omitempty"` // it undoes all changes after this revision
}

// Describe returns "revert revision 7", "roll back to revision 6", or "" for the zero Undo.
func (u Undo) Describe() string {
	switch {
	case u.Reverts != 0:
		return fmt.Sprint("revert revision ", u.Reverts)
	case u.RollsBackTo != 0:
		return fmt.Sprint("roll back to revision ", u.RollsBackTo)
	}
	return ""
}

// Message returns the message to store for an edit, given that of its author.
func (u Undo) Message(why string) string {
	if u == (Undo{}) || why == "" {
		return u.Describe() + why
	}
	return u.Describe() + ": " + why
}

// UndoOf returns what a record undoes, and the message of its author.
func UndoOf(r fleet.Record) (_ Undo, why string) {
	head, why, _ := strings.Cut(r.Message, ": ")
	var rev fleet.Revision
	if _, err := fmt.Sscan(head[strings.LastIndex(head, " ")+1:], &rev); err == nil && rev != 0 {
		for _, u := range []Undo{{Reverts: rev}, {RollsBackTo: rev}} {
			if u.Describe() == head && r.Kind == (fleet.Edit{}).Kind() {
				return u, why
			}
		}
	}
	return Undo{}, r.Message
}
