package nodesecrets_test

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/difference"
	"github.com/samara-hpc/samara/internal/change/nodesecrets"
	"github.com/samara-hpc/samara/internal/change/revert"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

const keytab = "/etc/krb5.keytab"

// set returns the command that gives nodes a keytab. Each pair is NODE=CONTENT. Its contents are not encrypted.
func set(pairs ...string) (c fleet.SetNodeSecrets) {
	for _, pair := range pairs {
		node, content, _ := strings.Cut(pair, "=")
		sealed := fleet.SealedContent{Sealed: fleet.Secret(content), Size: len(content)}
		c.Secrets = append(c.Secrets, fleet.NewNodeSecret{Node: node, Path: keytab, Content: sealed})
	}
	return c
}

// keytabs returns what set takes, for the nodes that have a keytab.
func keytabs(s fleet.State) string {
	var pairs []string
	for n := range s.Nodes() {
		if f, _ := s.NodeSecrets(n.Name).File(keytab); f.Present.Size > 0 {
			pairs = append(pairs, n.Name+"="+string(f.Present.Sealed))
		}
	}
	return strings.Join(pairs, " ")
}

func machine(name string, number byte) fleet.Node {
	port := fleet.Interface{Name: "default", MAC: fleet.MAC{2, 0, 0, 0, 0, number}}
	return fleet.Node{Name: name, Settings: fleet.Settings{Interfaces: []fleet.Interface{port}}}
}

// A site is a cluster in which n1 and n2 have a keytab, and n3 has none. start is its revision at that point.
type site struct {
	*testing.T
	state fleet.State
	start fleet.Revision
}

func newSite(t *testing.T) *site {
	state := statetest.Cluster(t, fleet.Put(machine("n1", 1), machine("n2", 2), machine("n3", 3)), set("n1=a", "n2=b"))
	return &site{t, state, state.Revision()}
}

// do applies commands as a controller does, and passes the result through a snapshot.
func (s *site) do(commands ...fleet.Command) {
	s.Helper()
	for _, c := range commands {
		if edit, ok := c.(fleet.Edit); ok {
			c = difference.FollowRenames(s.state, edit, time.Now())
		}
		s.state = statetest.Apply(s, s.state, c)
	}
	var snapshot bytes.Buffer
	_, err := s.state.WriteTo(&snapshot)
	s.must(err)
	s.state, err = fleet.ReadState(&snapshot)
	s.must(err)
}

func (s *site) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *site) rollback(rev fleet.Revision) {
	edit, err := s.state.Rollback(rev)
	s.must(err)
	s.do(nodesecrets.Recover(s.state, edit, rev, true))
}

func (s *site) revert(rev fleet.Revision) {
	edit, _, err := revert.Plan(s.state, rev)
	s.must(err)
	s.do(nodesecrets.Recover(s.state, edit, rev-1, false))
}

func (s *site) act(action fleet.SecretAction, nodes ...string) {
	c, err := nodesecrets.Plan(s.state, action, keytab, nodes)
	s.must(err)
	s.do(c)
}

func rename(from, to string, number byte) fleet.Edit {
	return fleet.Edit{Puts: fleet.Put(machine(to, number)).Puts, Deletes: remove(from).Deletes}
}

func remove(names ...string) fleet.Edit { return fleet.Delete(fleet.ObjectNode, names...) }

func TestSecretsStayWithTheirNode(t *testing.T) {
	for name, c := range map[string]struct {
		do   func(*site)
		want string
	}{
		"a rename":                 {func(s *site) { s.do(rename("n1", "x", 1)) }, "n2=b x=a"},
		"a new board":              {func(s *site) { s.do(fleet.Put(machine("n1", 9))) }, "n1=a n2=b"},
		"a swap":                   {func(s *site) { s.do(fleet.Put(machine("n1", 2), machine("n2", 1))) }, "n1=b n2=a"},
		"a swap with a bare node":  {func(s *site) { s.do(fleet.Put(machine("n1", 3), machine("n3", 1))) }, "n2=b n3=a"},
		"a rename to a used name":  {func(s *site) { s.do(rename("n1", "n2", 1)) }, "n2=a"},
		"a namesake of a deleted":  {func(s *site) { s.do(remove("n1"), fleet.Put(machine("n1", 1))) }, "n2=b"},
		"a namesake of a renamed":  {func(s *site) { s.do(rename("n1", "x", 1), fleet.Put(machine("n1", 9))) }, "n2=b x=a"},
		"a rollback of a deletion": {func(s *site) { s.do(remove("n1", "n2")); s.rollback(s.start) }, "n1=a n2=b"},
		"a revert of a deletion":   {func(s *site) { s.do(remove("n1"), remove("n2")); s.revert(s.start + 1) }, "n1=a"},
		"a rollback of a rename":   {func(s *site) { s.do(rename("n1", "x", 1)); s.rollback(s.start) }, "n1=a n2=b"},
		"a rollback of a rename to a used name": {func(s *site) {
			s.do(rename("n1", "n2", 1))
			s.rollback(s.start)
		}, "n1=a n2=b"},
		"a rollback of a rename, a new keytab and a new board": {func(s *site) {
			s.do(rename("n1", "x", 1), set("x=new"), fleet.Put(machine("x", 9)))
			s.rollback(s.start)
		}, "n1=new n2=b"},
		"a rollback of a rename and a deletion": {func(s *site) {
			s.do(rename("n1", "x", 1), remove("x"))
			s.rollback(s.start)
		}, "n1=a n2=b"},
		"a rollback after the node was added again": {func(s *site) {
			s.do(remove("n1"), fleet.Put(machine("n1", 1)))
			s.rollback(s.start)
		}, "n1=a n2=b"},
		"a rollback after it has got a new keytab, too": {func(s *site) {
			s.do(remove("n1"), fleet.Put(machine("n1", 1)), set("n1=new"))
			s.rollback(s.start)
		}, "n1=a n2=b"},
		"a rollback after another machine has had the name": {func(s *site) {
			s.do(remove("n1"), fleet.Put(machine("n1", 9)), set("n1=other"))
			s.rollback(s.start)
		}, "n1=a n2=b"},
		"a rollback of that rollback": {func(s *site) {
			s.do(remove("n1"), fleet.Put(machine("n1", 9)), set("n1=other"))
			s.rollback(s.start)
			s.rollback(s.start + 3)
		}, "n1=other n2=b"},
		"a revert of that rollback": {func(s *site) {
			s.do(remove("n1"), fleet.Put(machine("n1", 9)), set("n1=other"))
			s.rollback(s.start)
			s.revert(s.start + 4)
		}, "n1=other n2=b"},
		"a rollback past a namesake that was renamed, and one that has replaced it": {func(s *site) {
			s.do(remove("n1"), fleet.Put(machine("n1", 1)), set("n1=c"), rename("n1", "x", 1))
			s.do(fleet.Put(machine("n1", 9)), set("n1=d"))
			s.rollback(s.start)
			s.rollback(s.start + 6)
		}, "n1=d n2=b x=c"},
		"a rollback past a later namesake": {func(s *site) {
			s.do(remove("n3"), fleet.Put(machine("n3", 9)), set("n3=other"), remove("n3"))
			s.rollback(s.start)
		}, "n1=a n2=b"},
		"a second rollback": {func(s *site) {
			s.do(remove("n1"))
			s.rollback(s.start)
			s.do(remove("n1"))
			s.rollback(s.start)
		}, "n1=a n2=b"},
		"a rollback after the secret was forgotten": {func(s *site) {
			s.do(remove("n1"))
			s.act(fleet.SecretForget)
			s.rollback(s.start)
		}, "n2=b"},
		"a deletion":      {func(s *site) { s.act(fleet.SecretDelete, "n1", "n3") }, "n2=b"},
		"a deletion back": {func(s *site) { s.act(fleet.SecretDelete); s.act(fleet.SecretRestore) }, "n1=a n2=b"},
		"a restore undoes only the last change": {func(s *site) {
			s.do(set("n1=c", "n2=d"), set("n2=e"))
			s.act(fleet.SecretRestore)
		}, "n1=c n2=d"},
		"a restore of named nodes": {func(s *site) {
			s.do(set("n1=c", "n2=d"), set("n2=e"))
			s.act(fleet.SecretRestore, "n1")
		}, "n1=a n2=e"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			if c.do(s); keytabs(s.state) != c.want {
				t.Errorf("got %q, want %q", keytabs(s.state), c.want)
			}
		})
	}
}

func TestEachOfThreeNamesakesGetsItsSecretBackInAnyOrder(t *testing.T) {
	s := newSite(t)
	s.do(remove("n1"), fleet.Put(machine("n1", 8)), set("n1=second"))
	s.do(remove("n1"), fleet.Put(machine("n1", 9)), set("n1=early"), set("n1=third"))
	had := map[fleet.Revision]string{0: "a", 3: "second", 7: "third"} // by the revisions since the start
	for _, at := range []fleet.Revision{0, 3, 7, 0, 7, 3, 0, 3} {
		if warnings := nodesecrets.RollbackWarnings(s.state, s.start+at); warnings != nil {
			t.Errorf("to %d: got the warnings %q about secrets that the node will not have", at, warnings)
		}
		if s.rollback(s.start + at); keytabs(s.state) != "n1="+had[at]+" n2=b" {
			t.Fatalf("to %d: got %q, want %s for n1", at, keytabs(s.state), had[at])
		}
	}
	if warnings := nodesecrets.RollbackWarnings(s.state, s.start+6); len(warnings) != 1 {
		t.Errorf("got %q, want the warning that n1 does not get its early keytab back", warnings)
	}
}

func TestARevertWarnsIfANameHasHadAnotherMachine(t *testing.T) {
	for name, c := range map[string]struct {
		before, after []fleet.Command // the rollback
		reverts       fleet.Revision  // since the start
		warns         bool
	}{
		"a rename that was rolled back": {
			[]fleet.Command{remove("n1"), fleet.Put(machine("x", 9)), set("x=c"), rename("x", "n1", 9)}, nil, 4, true,
		},
		"a rollback before a rename": {
			[]fleet.Command{remove("n1"), fleet.Put(machine("n1", 9))}, []fleet.Command{rename("n1", "x", 1)}, 3, true,
		},
		"the last rollback": {[]fleet.Command{remove("n1"), fleet.Put(machine("n1", 9))}, nil, 3, false},
	} {
		s := newSite(t)
		s.do(c.before...)
		s.rollback(s.start)
		s.do(c.after...)
		edit, _, err := revert.Plan(s.state, s.start+c.reverts)
		if got := nodesecrets.RevertWarnings(s.state, edit, s.start+c.reverts); err != nil || (got != nil) != c.warns {
			t.Errorf("%s: got %q, %v; want a warning: %t", name, got, err, c.warns)
		}
	}
}

func TestARollbackDoesNotWarnOfTheSecretsOfANodeThatItDeletes(t *testing.T) {
	s := newSite(t)
	s.do(fleet.Put(machine("n4", 4)), set("n4=a"), set("n4=b"))
	if warnings := nodesecrets.RollbackWarnings(s.state, s.start); warnings != nil {
		t.Errorf("got %q, want no warning", warnings)
	}
}

func TestANodeHasOneSecretForEachPathOfItsTemplates(t *testing.T) {
	s, c := newSite(t), set("n1=a", "n2=b")
	c.Secrets[0].Path, c.Secrets[1].Path = "/keys/{node}", "/keys/n2"
	s.do(c)
	for _, c := range [][3]string{
		{"n1", "/keys/n1", "/keys/{node}"}, {"n1", "/keys/{node}", "/keys/{node}"}, {"n1", "/keys/n3", "/keys/n3"},
		{"n2", "/keys/n2", "/keys/n2"}, {"n2", "/keys/{node}", "/keys/n2"},
		{"n3", "/keys/n3", "/keys/{node}"}, {"n3", "/other/{node}", "/other/{node}"},
	} {
		if got := nodesecrets.StoredPath(s.state, c[0], c[1]); got != c[2] {
			t.Errorf("%s on %s: got %s, want %s", c[1], c[0], got, c[2])
		}
	}
	if own, found := nodesecrets.Find(s.state, "/keys/common"); found {
		t.Errorf("got %v for a path that names no node", own)
	}
}

func TestAForgottenContentIsNowhereInTheState(t *testing.T) {
	s := newSite(t)
	s.do(set("n1=LEAKED", "n2=LEAKED"), set("n1=new"), remove("n2"))
	s.do(fleet.StageNodeSecrets{Upload: "abandoned", Secrets: set("n3=LEAKED").Secrets})
	has := func() bool {
		var snapshot bytes.Buffer
		_, err := s.state.WriteTo(&snapshot)
		s.must(err)
		return strings.Contains(snapshot.String(), "TEVBS0VE") // in base64
	}
	if !has() {
		t.Fatal("the state lacks the content before it is forgotten")
	}
	if s.act(fleet.SecretForget); has() || keytabs(s.state) != "n1=new" {
		t.Errorf("the content is still there, or the keytabs are %q", keytabs(s.state))
	}
	if _, err := nodesecrets.Plan(s.state, fleet.SecretRestore, keytab, nil); !errors.Is(err, fleet.ErrNotFound) {
		t.Errorf("restore: got %v, want ErrNotFound", err)
	}
}

func TestTheSecretsOfADeletedNodeLeaveWithTheHistory(t *testing.T) {
	s := newSite(t)
	s.do(remove("n1"))
	kept := func() int { return len(slices.Collect(s.state.AllNodeSecrets())) }
	change := func(i int) {
		s.state = statetest.Apply(t, s.state, fleet.Put(fleet.Profile{Name: "p", Comment: fmt.Sprint(i)}))
	}
	for i := range fleet.MaxHistory - 1 {
		change(i)
	}
	if _, err := s.state.At(s.start); err != nil || kept() != 2 {
		t.Fatalf("%d nodes have secrets while the history has the deletion (%v), want 2", kept(), err)
	}
	if change(-1); kept() != 1 {
		t.Errorf("%d nodes have secrets after the deletion has left the history, want 1", kept())
	}
}

func TestNewSecretsPushNoRevisionOutOfTheHistory(t *testing.T) {
	s := newSite(t)
	for i := range fleet.MaxHistory + 10 {
		s.state = statetest.Apply(t, s.state, set(fmt.Sprint("n1=", i)))
	}
	if _, err := s.state.At(s.start - 2); err != nil {
		t.Error(err)
	}
}

// many returns the entry that gives the first nodes of statetest.Nodes a random keytab.
func many(nodes, size int) fleet.Entry {
	var c fleet.SetNodeSecrets
	for i := range nodes {
		content := fleet.SealedContent{Sealed: make(fleet.Secret, size+44), Size: size}
		_, _ = rand.Read(content.Sealed)
		c.Secrets = append(c.Secrets, fleet.NewNodeSecret{Node: fmt.Sprint("n", i), Path: keytab, Content: content})
	}
	return fleet.Entry{Command: c}
}

func TestManyContentsGoInBoundedPiecesAndBecomeCurrentTogether(t *testing.T) {
	for name, c := range map[string]struct{ nodes, size int }{
		"tiny ones": {5000, 1}, "keytabs": {300, 4096}, "the largest ones": {3, fleet.MaxSecretFile},
	} {
		before := statetest.Cluster(t, statetest.Nodes(c.nodes))
		pieces, last := nodesecrets.Split(many(c.nodes, c.size))
		state := before
		for i, e := range append(pieces, last) {
			if keytabs(state) != "" || state.LastChange() != before.LastChange() {
				t.Fatalf("%s: %d of %d pieces have changed the state", name, i, len(pieces))
			}
			b, err := fleet.EncodeEntry(e, fleet.Format)
			if err != nil || len(b) > fleet.MaxEntry || i == len(pieces) && len(b) > 200 {
				t.Fatalf("%s: entry %d has %d bytes: %v", name, i, len(b), err)
			}
			state = statetest.Apply(t, state, e.Command)
		}
		if got := len(slices.Collect(state.AllNodeSecrets())); got != c.nodes || len(pieces) < 2 {
			t.Errorf("%s: %d nodes have a secret after %d pieces, want %d", name, got, len(pieces), c.nodes)
		}
	}
}

func TestAnUploadThatCannotEndChangesNothing(t *testing.T) {
	other, _ := nodesecrets.Split(many(3, fleet.MaxSecretFile))
	for name, c := range map[string]struct {
		meanwhile fleet.Command
		want      error
	}{
		"another upload begins": {other[0].Command, fleet.ErrConflict},
		"a node is deleted":     {remove("n2"), fleet.ErrNotFound},
		"secrets are forgotten": {fleet.ChangeNodeSecret{Action: fleet.SecretForget, Leftovers: true}, fleet.ErrConflict},
	} {
		state := statetest.Cluster(t, statetest.Nodes(3))
		pieces, last := nodesecrets.Split(many(3, fleet.MaxSecretFile))
		for _, e := range pieces {
			state = statetest.Apply(t, state, e.Command)
		}
		state = statetest.Apply(t, state, c.meanwhile)
		if state, err := state.Apply(last, state.Revision()+1); !errors.Is(err, c.want) || keytabs(state) != "" {
			t.Errorf("%s: got %v, want %v and no keytab", name, err, c.want)
		}
	}
}

func TestTheLimitsOfSecrets(t *testing.T) {
	const fitting = fleet.MaxNodeSecretBytes / fleet.MaxSecretFile
	sized := func(nodes, size int, path func(int) string) (c fleet.SetNodeSecrets) {
		for i := range nodes {
			content := fleet.SealedContent{Sealed: fleet.Secret("x"), Size: size}
			c.Secrets = append(c.Secrets, fleet.NewNodeSecret{Node: fmt.Sprint("n", i), Path: path(i), Content: content})
		}
		return c
	}
	same, own := func(int) string { return keytab }, func(i int) string { return fmt.Sprint("/", i) }
	full := statetest.Cluster(t, statetest.Nodes(fitting+1), sized(fitting, fleet.MaxSecretFile, same))
	for name, c := range map[string]struct {
		command fleet.SetNodeSecrets
		says    string
	}{
		"all are replaced": {sized(fitting, fleet.MaxSecretFile, same), "<nil>"},
		"one byte more":    {sized(fitting+1, 1, same), "and may have 96"},
		"too many paths":   {sized(32, 1, own), "33 paths, and may have 32"},
		"too large":        {sized(1, fleet.MaxSecretFile+1, same), "want 1 to 262144"},
		"empty":            {sized(1, 0, same), "want 1 to 262144"},
		"a relative path":  {sized(1, 1, func(int) string { return "etc" }), "want an absolute one"},
		"a node twice":     {set("n1=a", "n1=b"), "twice"},
		"nothing":          {set(), "it has no secret"},
	} {
		_, err := full.Apply(fleet.Entry{Command: c.command}, full.Revision()+1)
		if !strings.Contains(fmt.Sprint(err), c.says) {
			t.Errorf("%s: got %v, want %q", name, err, c.says)
		}
	}
}

func TestUndoingNeedsNoNewFormatWithoutSecrets(t *testing.T) {
	s := newSite(t)
	s.do(remove("n3"))
	edit, err := s.state.Rollback(s.start)
	s.must(err)
	if format, feature := (fleet.Entry{Command: nodesecrets.Recover(s.state, edit, s.start, true)}).Format(); format > 1 {
		t.Errorf("%s needs format %d", feature, format)
	}
}
