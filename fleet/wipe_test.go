package fleet

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestWipes(t *testing.T) {
	order := func(id, node string, serials ...string) Command {
		n := NodeWipe{Node: node}
		for _, serial := range serials {
			n.Disks = append(n.Disks, WipeDisk{Serial: serial})
		}
		return OrderWipe{id, []NodeWipe{n}}
	}
	finish := func(id string, disks ...ErasedDisk) Command {
		return FinishWipe{[]NodeWipeResult{{"x", id, WipeResult{Disks: disks}}}}
	}
	first, cancel := order("w1", "x", "A"), CancelWipe{[]string{"x"}}
	erased, broken := ErasedDisk{Serial: "A", Method: "discard"}, ErasedDisk{Serial: "A", Failure: "I/O\x1berror"}
	restore := ReplaceControllers{testCluster().Controllers}
	for what, c := range map[string]struct {
		commands []Command
		want     string
		err      error // of the last command
	}{
		"an order":                {[]Command{first}, "w1 open", nil},
		"its result":              {[]Command{first, finish("w1", erased)}, "w1 done", nil},
		"a failure stays open":    {[]Command{first, finish("w1", broken)}, "w1 open done disk A: I/O error", nil},
		"the first result counts": {[]Command{first, finish("w1", erased), finish("w1", broken)}, "w1 done", nil},
		"a result without a disk": {
			[]Command{first, finish("w1")}, "w1 open done disk A: the node has reported no result", nil,
		},
		"a result of an old order": {[]Command{first, order("w2", "x", "A"), finish("w1", erased)}, "w2 open", nil},
		"it is canceled":           {[]Command{first, cancel}, "w1", nil},
		"it is canceled too late":  {[]Command{first, cancel, finish("w1", erased)}, "w1 done", nil},
		"nothing to cancel":        {[]Command{first, finish("w1", erased), cancel}, "w1 done", ErrNotFound},
		"a new node of that name":  {[]Command{first, Delete(ObjectNode, "x"), Put(node("x"))}, "", nil},
		"a restored state":         {[]Command{first, restore}, "w1 open restored", nil},
		"the same ID again":        {[]Command{first, finish("w1", erased), first}, "w1 done", ErrExists},
		"an unknown node":          {[]Command{order("w1", "y", "A")}, "", ErrNotFound},
		"no disk":                  {[]Command{order("w1", "x")}, "", ErrInvalid},
		"an empty serial number":   {[]Command{order("w1", "x", "")}, "", ErrInvalid},
		"a serial number twice":    {[]Command{order("w1", "x", "A", "A")}, "", ErrInvalid},
	} {
		s := mustApply(t, start(t), Put(node("x")))
		var err error
		for _, command := range c.commands {
			s, err = s.Apply(Entry{Command: command, At: time.Unix(1e9, 0)}, s.Revision()+1)
		}
		got := ""
		for w := range reread(t, s).Wipes() {
			word := func(is bool, text string) string { return map[bool]string{true: " " + text}[is] }
			got += fmt.Sprint(w.ID, word(w.IsOpen(), "open"), word(w.Restored, "restored"),
				word(w.Result != nil, "done"), " ", w.Result.Failure())
		}
		if got = strings.TrimSpace(got); got != c.want || !errors.Is(err, c.err) {
			t.Errorf("%s: got %q, %v; want %q, %v", what, got, err, c.want, c.err)
		}
	}
}
