package fleet

import (
	"errors"
	"testing"
)

func TestATPMStaysWithItsMachine(t *testing.T) {
	node := func(name string, mac byte) Node {
		return Node{Name: name, Settings: Settings{Interfaces: []Interface{{Name: "default", MAC: MAC{2, 5: mac}}}}}
	}
	rename := Edit{Puts: Put(node("n3", 1)).Puts, Deletes: Delete(ObjectNode, "n1").Deletes}
	for what, c := range map[string]struct {
		change Edit
		want   [3]byte // the keys of n1, n2 and n3
	}{
		"a new network card": {Put(node("n1", 9)), [3]byte{1, 2, 0}},
		"a rename":           {rename, [3]byte{0, 2, 1}},
		"swapped names":      {Put(node("n1", 2), node("n2", 1)), [3]byte{2, 1, 0}},
		"a deletion":         {Delete(ObjectNode, "n1"), [3]byte{0, 2, 0}},
	} {
		s := State{cluster: &Cluster{}}
		for _, command := range []Command{
			Put(node("n1", 1), node("n2", 2)),
			EnrollTPM{EnrolledTPM{Node: "n1", Key: Digest{1}}}, EnrollTPM{EnrolledTPM{Node: "n2", Key: Digest{2}}}, c.change,
		} {
			var err error
			if s, err = s.Apply(Entry{Command: command}, s.Revision()+1); err != nil {
				t.Fatal(err)
			}
		}
		for i, name := range []string{"n1", "n2", "n3"} {
			if got, ok := s.TPM(name); got.Key[0] != c.want[i] || ok && s.NodeOfTPM(got.Key) != name {
				t.Errorf("%s: %s has %+v, which is indexed for %q; want key %d", what, name, got, s.NodeOfTPM(got.Key), c.want[i])
			}
		}
	}
}

func TestOnlyAFreeTPMIsEnrolledForANodeWithoutOne(t *testing.T) {
	s, _ := State{cluster: &Cluster{}}.Apply(Entry{Command: Put(Node{Name: "n1"}, Node{Name: "n2"})}, 1)
	s = s.putTPM(EnrolledTPM{Node: "n1", Key: Digest{1}})
	for tpm, want := range map[EnrolledTPM]error{
		{Node: "n1", Key: Digest{1}}: nil,
		{Node: "n1", Key: Digest{2}}: ErrExists,
		{Node: "n2", Key: Digest{1}}: ErrInUse,
		{Node: "n2"}:                 ErrInvalid,
		{Node: "n3", Key: Digest{3}}: ErrNotFound,
	} {
		if _, err := s.Apply(Entry{Command: EnrollTPM{tpm}}, 2); !errors.Is(err, want) {
			t.Errorf("%s with key %d: got %v, want %v", tpm.Node, tpm.Key[0], err, want)
		}
	}
}
