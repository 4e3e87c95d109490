package fleet

import (
	"bytes"
	"errors"
	"strings"
	"testing"
)

// newReplacementLab has x in maintenance, with a request for mac(9) and a certificate.
func newReplacementLab(t *testing.T) *operationLab {
	l := newOperationLab(t)
	l.begin("m", PurposeMaintenanceStart, "x")
	l.enter("m", "x", StageDrain, StageDone)
	asked := Replacement{MACs: map[string]MAC{"eth0": mac(9)}, Certificate: strings.Repeat("ab", 32)}
	l.must(RequestReplacement{Node: "x", Replacement: &asked})
	return l
}

func TestARequestLastsUntilItIsMetOrItsMaintenanceEnds(t *testing.T) {
	give := func(l *operationLab, certificate string) {
		n := node("x", Interface{Name: "eth0", MAC: mac(9)})
		n.BMC.Certificate = certificate
		l.must(Put(n))
	}
	end := func(l *operationLab) {
		l.begin("end", PurposeMaintenanceEnd, "x")
		l.enter("end", "x", StageReboot, StageReturn, StageDone)
	}
	for what, c := range map[string]struct {
		do   func(*operationLab)
		want string // the node that has the request
	}{
		"the maintenance is repeated": {func(l *operationLab) { l.begin("again", PurposeMaintenanceStart, "x") }, "x"},
		"the node gets a part of it":  {func(l *operationLab) { give(l, "") }, "x"},
		"the node gets all of it":     {func(l *operationLab) { give(l, strings.Repeat("ab", 32)) }, ""},
		"it is canceled":              {func(l *operationLab) { l.must(RequestReplacement{Node: "x"}) }, ""},
		"the node is renamed": {func(l *operationLab) {
			z := node("z", Interface{Name: "eth0", MAC: mac(101)})
			l.must(Edit{Puts: Put(z).Puts, Deletes: []Ref{{ObjectNode, "x"}}, Renames: []Rename{{"x", "z"}}})
		}, "z"},
		"another node gets the name": {func(l *operationLab) {
			l.must(Delete(ObjectNode, "x"), Put(node("x")))
			l.begin("again", PurposeMaintenanceStart, "x")
		}, ""},
		"another maintenance follows": {func(l *operationLab) {
			end(l)
			l.begin("again", PurposeMaintenanceStart, "x")
		}, ""},
		"a snapshot is read": {func(l *operationLab) {
			var b bytes.Buffer
			_, written := l.WriteTo(&b)
			read, err := ReadState(&b)
			if l.State = read; written != nil || err != nil {
				t.Fatal(written, err)
			}
		}, "x"},
	} {
		l := newReplacementLab(t)
		asked, got := l.Revision(), ""
		c.do(l)
		for m := range l.Maintenances() {
			if r := m.Replacement; r != nil {
				got += m.Node
				if r.Revision != asked || r.Author != "mia" || r.MACs["eth0"] != mac(9) {
					t.Errorf("%s: the request is %+v, want that of revision %d", what, r, asked)
				}
			}
		}
		if got != c.want {
			t.Errorf("%s: %q has the request, want %q", what, got, c.want)
		}
	}
}

func TestRefusedRequestsForNewParts(t *testing.T) {
	for what, c := range map[string]struct {
		node  string
		asked Replacement
		want  error
	}{
		"no maintenance":    {"y", Replacement{MACs: map[string]MAC{"eth0": mac(9)}}, ErrNotFound},
		"no such interface": {"x", Replacement{MACs: map[string]MAC{"eth1": mac(9)}}, ErrNotFound},
		"no fingerprint":    {"x", Replacement{Certificate: "ab"}, ErrInvalid},
		"nothing new":       {"x", Replacement{MACs: map[string]MAC{"eth0": mac(101)}}, ErrInvalid},
		"nothing":           {"x", Replacement{}, ErrInvalid},
	} {
		if err := newReplacementLab(t).try(RequestReplacement{c.node, &c.asked}); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", what, err, c.want)
		}
	}
}
