package api

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/identity"
)

// A person is who has a key, and the certificates that they were given for it.
type person struct {
	csr    []byte
	keyPEM []byte
}

func newPerson(t *testing.T) person {
	t.Helper()
	key, keyPEM, err := identity.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	csr, err := identity.NewRequest(key)
	if err != nil {
		t.Fatal(err)
	}
	return person{csr, keyPEM}
}

// client returns a client over TLS that shows what p was given.
func (p person) client(t *testing.T, rig *rig, made UserCertificate) *Client {
	t.Helper()
	pin, err := identity.Pin(made.CA)
	if err != nil {
		t.Fatal(err)
	}
	pair, err := tls.X509KeyPair(made.Certificate, p.keyPEM)
	if err != nil {
		t.Fatal(err)
	}
	if got := identity.Serial(pair.Leaf); got != made.Serial || !pair.Leaf.NotAfter.Equal(made.Expires) {
		t.Errorf("a certificate of number %s until %s, want %s until %s", got, pair.Leaf.NotAfter, made.Serial, made.Expires)
	}
	c := NewClient([]string{rig.address}, pin, certificateOf(&pair))
	t.Cleanup(c.Close)
	return c
}

// letIn makes a user, and returns a client as they have it.
func letIn(t *testing.T, rig *rig, name string, role fleet.UserRole) *Client {
	t.Helper()
	p := newPerson(t)
	made, err := AddUser.Send(t.Context(), rig.local(t), UserRequest{Name: name, Role: role, CSR: p.csr}, ChangeOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return p.client(t, rig, made)
}

func TestAPersonIsLetInWithARole(t *testing.T) {
	rig := newRig(t)
	p := newPerson(t)
	made, err := AddUser.Send(t.Context(), rig.local(t), UserRequest{Name: "eve", Role: fleet.UserViewer, CSR: p.csr},
		ChangeOptions{Message: "she watches"})
	if err != nil {
		t.Fatal(err)
	}
	if left := time.Until(made.Expires); left > DefaultUserLife || left < DefaultUserLife-time.Hour {
		t.Errorf("a certificate of no stated life lasts for %s, want %s", left, DefaultUserLife)
	}
	if e := rig.last(t); e.Author != localAuthor || e.Message != "she watches" || made.Revision != rig.State().Revision() {
		t.Errorf("audit record %q %q, certificate since revision %d", e.Author, e.Message, made.Revision)
	}
	eve := p.client(t, rig, made)
	if _, err := eve.Nodes(t.Context()); err != nil {
		t.Errorf("a viewer lists nodes: %v", err)
	}
	_, err = eve.Edit(t.Context(), fleet.Delete(fleet.ObjectNode, "n1"), ChangeOptions{})
	if !errors.Is(err, fleet.ErrForbidden) || !strings.Contains(err.Error(), "viewer/eve") || !strings.Contains(err.Error(), "the role operator") {
		t.Errorf("a viewer deletes a node: %v, want fleet.ErrForbidden that says who it is and which role it takes", err)
	}
	if _, err := AddUser.Send(t.Context(), eve, UserRequest{Name: "eve", Role: fleet.UserAdmin, CSR: p.csr},
		ChangeOptions{}); !errors.Is(err, fleet.ErrForbidden) {
		t.Errorf("a viewer makes an admin: %v, want fleet.ErrForbidden", err)
	}
	if _, err := DeleteUser.Send(t.Context(), eve, None{}, ChangeOptions{}, "eve"); !errors.Is(err, fleet.ErrForbidden) {
		t.Errorf("a viewer deletes a user: %v, want fleet.ErrForbidden", err)
	}
	history, err := eve.History(t.Context(), HistoryQuery{Limit: 1})
	if err != nil || len(history) != 1 || history[0].Why != "she watches" || history[0].Operation == nil || history[0].Operation.Name != "eve" || history[0].Operation.Serial != made.Serial {
		t.Errorf("History: %+v, %v; want that eve was added, and why", history, err)
	}
	users, err := ListUsers.Get(t.Context(), eve)
	if err != nil || len(users) != 1 || users[0].Name != "eve" || len(users[0].Certificates) != 1 || users[0].Certificates[0].IssuedBy != localAuthor {
		t.Errorf("Users: %+v, %v; want eve, with one certificate that root has issued", users, err)
	}
}

// TestADeletedUserIsRefused deletes a user who has two connections open, one of which watches.
func TestADeletedUserIsRefused(t *testing.T) {
	rig := newRig(t)
	mia := letIn(t, rig, "mia", fleet.UserOperator)
	again := letIn(t, rig, "mia", fleet.UserOperator)
	ann := letIn(t, rig, "ann", fleet.UserAdmin)
	if _, err := mia.Status(t.Context()); err != nil {
		t.Fatal(err)
	}
	watching, ended := make(chan struct{}), make(chan error, 1)
	go func() {
		var once sync.Once
		ended <- mia.Watch(t.Context(), WatchOptions{}, func(l WatchLine) error {
			once.Do(func() { close(watching) })
			if len(l.Changed) > 0 {
				return fmt.Errorf("she was told of %+v", l.Changed)
			}
			return nil
		})
	}()
	<-watching
	if got, err := DeleteUser.Send(t.Context(), ann, None{}, ChangeOptions{DryRun: true}, "mia"); err != nil ||
		len(got.Changed) != 1 {
		t.Fatalf("DeleteUser, dry: %+v, %v", got, err)
	}
	if _, err := mia.Status(t.Context()); err != nil {
		t.Fatalf("Status after a dry run: %v", err)
	}
	got, err := DeleteUser.Send(t.Context(), ann, None{}, ChangeOptions{Message: "she has left"}, "mia")
	if err != nil || len(got.Changed) != 1 || got.Changed[0].Kind != "user" || got.Changed[0].Action != "delete" {
		t.Fatalf("DeleteUser: %+v, %v", got, err)
	}
	setRack(t, rig.memory, "r1")
	for what, c := range map[string]*Client{"the connection that was open": mia, "her other certificate": again} {
		if _, err := c.Status(t.Context()); !errors.Is(err, fleet.ErrRevoked) || !strings.Contains(err.Error(), "samara user add mia --role operator") {
			t.Errorf("%s: %v, want ErrRevoked and what to do", what, err)
		}
	}
	if err := <-ended; !errors.Is(err, fleet.ErrRevoked) {
		t.Errorf("the watch ended with %v, want ErrRevoked", err)
	}
	if _, err := DeleteUser.Send(t.Context(), ann, None{}, ChangeOptions{}, "mia"); !errors.Is(err, fleet.ErrNotFound) {
		t.Errorf("DeleteUser once more: %v, want ErrNotFound", err)
	}
	letIn(t, rig, "mia", fleet.UserViewer)
	if _, err := mia.Status(t.Context()); !errors.Is(err, fleet.ErrRevoked) {
		t.Errorf("with the old certificate, after she was added again: %v, want ErrRevoked", err)
	}
	if _, err := ann.Status(t.Context()); err != nil {
		t.Errorf("the other user: %v", err)
	}
}

// TestRequestsEndWithTheirUser deletes the user of an import of which no more comes.
func TestRequestsEndWithTheirUser(t *testing.T) {
	rig := newRig(t)
	begun := make(chan struct{})
	rig.imports = func(ctx context.Context, r ImportRequest, _ func(Progress)) (fleet.ImageVersion, error) {
		close(begun)
		_, err := io.Copy(io.Discard, r.Tar)
		return fleet.ImageVersion{}, err
	}
	mia := letIn(t, rig, "mia", fleet.UserOperator)
	pr, pw := io.Pipe()
	defer func() { _ = pw.Close() }()
	ended := make(chan error, 1)
	go func() {
		_, err := mia.ImportImage(t.Context(), "noble", ImageSource{WriteTar: copyOf(pr), Name: "a pipe"}, "", func(Progress) {})
		ended <- err
	}()
	<-begun
	if _, err := DeleteUser.Send(t.Context(), rig.local(t), None{}, ChangeOptions{}, "mia"); err != nil {
		t.Fatal(err)
	}
	if err := <-ended; !errors.Is(err, fleet.ErrRevoked) {
		t.Errorf("the import ended with %v, want ErrRevoked", err)
	}
}

// TestALostAnswerLeavesNoCertificate asks twice with one id, as a client does whose controller died.
func TestALostAnswerLeavesNoCertificate(t *testing.T) {
	late := time.Duration(0)
	rig := newRig(t, func(c *parts) { c.Now = func() time.Time { return time.Now().Add(late) } })
	p := newPerson(t)
	ask := func() UserCertificate {
		t.Helper()
		made, err := AddUser.Send(t.Context(), rig.local(t),
			UserRequest{Name: "eve", Role: fleet.UserViewer, CSR: p.csr, Life: 3600}, ChangeOptions{RequestID: "once"})
		if err != nil {
			t.Fatal(err)
		}
		return made
	}
	first := ask()
	late = time.Minute
	second := ask()
	if first.Serial != second.Serial || !first.Expires.Equal(second.Expires) || first.Revision != second.Revision {
		t.Errorf("first %s until %s, then %s until %s; want one certificate", first.Serial, first.Expires, second.Serial, second.Expires)
	}
	for _, made := range []UserCertificate{first, second} {
		if _, err := p.client(t, rig, made).Status(t.Context()); err != nil {
			t.Error(err)
		}
	}
	if u, _ := rig.State().User("eve"); len(u.Certificates) != 1 {
		t.Errorf("the state has %d certificates, want 1", len(u.Certificates))
	}
	if _, err := DeleteUser.Send(t.Context(), rig.local(t), None{}, ChangeOptions{}, "eve"); err != nil {
		t.Fatal(err)
	}
	if _, err := AddUser.Send(t.Context(), rig.local(t), UserRequest{Name: "eve", Role: fleet.UserViewer, CSR: p.csr},
		ChangeOptions{RequestID: "once"}); !errors.Is(err, fleet.ErrConflict) {
		t.Errorf("asked again after she was deleted: %v, want ErrConflict", err)
	}
}

// TestAReplicaThatLagsAsks has a controller that has not heard yet what the leader knows.
func TestAReplicaThatLagsAsks(t *testing.T) {
	rig := newRig(t)
	old := rig.State()
	mia := letIn(t, rig, "mia", fleet.UserOperator)
	rack := "r1"
	set := fleet.Put(fleet.Node{Name: "n1", Settings: fleet.Settings{Rack: rack}})
	lag := func(here, newest fleet.State) {
		rig.Reset(here)
		rig.mu.Lock()
		defer rig.mu.Unlock()
		rig.readAs = &newest
	}
	added := rig.State()
	lag(old, added)
	if _, err := mia.Status(t.Context()); err != nil {
		t.Errorf("a user who is new: %v", err)
	}
	lag(added, added)
	propose(t, rig.memory, fleet.DeleteUser{Name: "mia"})
	gone := rig.State()
	lag(added, gone)
	if _, err := mia.Edit(t.Context(), set, ChangeOptions{}); !errors.Is(err, fleet.ErrRevoked) {
		t.Errorf("a change of a user who was deleted: %v, want ErrRevoked", err)
	}
	if _, err := mia.Nodes(t.Context()); !errors.Is(err, fleet.ErrRevoked) {
		t.Errorf("a read of a user who was deleted: %v, want ErrRevoked", err)
	}
	rig.mu.Lock()
	rig.unread = fleet.ErrUnavailable
	rig.mu.Unlock()
	mia.Consistency = fleet.Stale
	if _, err := mia.Nodes(t.Context()); err != nil {
		t.Errorf("where nobody leads, what this replica knows counts: %v", err)
	}
	lag(gone, gone)
	if _, err := mia.Nodes(t.Context()); !errors.Is(err, fleet.ErrRevoked) {
		t.Errorf("where nobody leads, of a user who was deleted: %v, want ErrRevoked", err)
	}
}

func TestUsersAreNoConfiguration(t *testing.T) {
	rig := newRig(t)
	c := rig.local(t)
	before := rig.State().Revision()
	letIn(t, rig, "mia", fleet.UserOperator)
	if _, err := c.Edit(t.Context(), putNodes(fleet.Node{Name: "n2"}), ChangeOptions{If: []fleet.Condition{{Revision: before}}}); err != nil {
		t.Errorf("an edit of what was read before a user came: %v", err)
	}
	told, err := c.Compare(t.Context(), before, before+1)
	if err != nil || len(told.Changed) != 0 {
		t.Errorf("Compare: %+v, %v; want no difference", told, err)
	}
	if _, err := DeleteUser.Send(t.Context(), c, None{}, ChangeOptions{}, "mia"); err != nil {
		t.Fatal(err)
	}
	if _, err := RollbackConfig.Send(t.Context(), c, RollbackRequest{Revision: before + 1}, ChangeOptions{}); err != nil {
		t.Fatal(err)
	}
	if users, err := ListUsers.Get(t.Context(), c); err != nil || len(users) != 0 {
		t.Errorf("Users after a rollback: %+v, %v; want that nobody came back", users, err)
	}
}

func TestNobodyBecomesWhatIsNoPerson(t *testing.T) {
	rig := newRig(t)
	csr := newPerson(t).csr
	good := UserRequest{Name: "eve", Role: fleet.UserViewer, CSR: csr}
	for what, c := range map[string]struct {
		edit func(*UserRequest)
		says string
	}{
		"a controller":        {func(r *UserRequest) { r.Role = "controller" }, "technician, operator or admin"},
		"a node":              {func(r *UserRequest) { r.Role = "node" }, "technician, operator or admin"},
		"no role":             {func(r *UserRequest) { r.Role = "" }, "technician, operator or admin"},
		"the cluster's own":   {func(r *UserRequest) { r.Name = "admin" }, "the cluster's own identity has it"},
		"a path for a name":   {func(r *UserRequest) { r.Name = "../eve" }, "invalid user name"},
		"a long life":         {func(r *UserRequest) { r.Life = int64(MaxUserLife/time.Second) + 1 }, "want at most"},
		"a life that is over": {func(r *UserRequest) { r.Life = -1 }, "want at most"},
		"no key":              {func(r *UserRequest) { r.CSR = nil }, "certificate request"},
		"a request that lies": {func(r *UserRequest) { r.CSR = append([]byte{}, csr...); r.CSR[len(csr)-1] ^= 1 }, "certificate request"},
	} {
		bad := good
		c.edit(&bad)
		_, err := AddUser.Send(t.Context(), rig.local(t), bad, ChangeOptions{})
		if !errors.Is(err, fleet.ErrInvalid) || !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: %v, want ErrInvalid and %q", what, err, c.says)
		}
	}
}
