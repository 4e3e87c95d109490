package api

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/identity"
)

// handleSecrets stores secret files as a controller does, without sealing them.
func handleSecrets(s *testServer) {
	s.rebind(SetSecret.Bind(func(ctx context.Context, r *Request, c SecretContent) (Change, error) {
		unseal := func(f fleet.SecretFile) ([]byte, error) { return f.Sealed, nil }
		f := fleet.SecretFile{Path: c.Path, Sealed: c.Content, Size: len(c.Content)}
		return s.changer.SetSecretFile(ctx, r, f, c, unseal)
	}))
	s.rebind(DeleteSecret.Bind(func(ctx context.Context, r *Request, _ None) (Change, error) {
		return s.changer.DeleteSecretFile(ctx, r, r.PathParam())
	}))
}

func mustSetSecret(t *testing.T, c *Client, content string, o ChangeOptions) Change {
	t.Helper()
	done, err := SetSecret.Send(t.Context(), c, SecretContent{Path: "/k", Content: []byte(content)}, o)
	if err != nil {
		t.Fatalf("set the secret to %q: %v", content, err)
	}
	return done
}

func TestViewerCannotGuessASecretFile(t *testing.T) {
	rig := newRig(t)
	handleSecrets(rig.server)
	mustSetSecret(t, rig.local(t), "older", ChangeOptions{})
	mustSetSecret(t, rig.local(t), "right", ChangeOptions{})
	viewer := rig.remote(t, identity.Subject{Role: identity.RoleViewer, Name: "eve"})
	wrong := mustSetSecret(t, viewer, "wrong", ChangeOptions{DryRun: true})
	for _, guess := range []string{"right", "older"} {
		if diff := cmp.Diff(wrong, mustSetSecret(t, viewer, guess, ChangeOptions{DryRun: true})); diff != "" {
			t.Errorf("the guess %q gets another answer than a wrong one:\n%s", guess, diff)
		}
	}
}

func TestLostAccountsAreNamedOnlyToOperators(t *testing.T) {
	rig := newRig(t)
	handleSecrets(rig.server)
	operator, viewer := rig.local(t), rig.remote(t, identity.Subject{Role: identity.RoleViewer, Name: "eve"})
	const ada, mia = "ada:x:7:7::/:\n", "mia:x:8:8::/:\n"
	for name, c := range map[string]struct{ path, before, after, want string }{
		"a user":       {"/etc/passwd", ada + mia, ada, "mia"},
		"a group":      {"/etc/group", "lab:x:7:\nops:x:8:\n", "lab:x:7:\n", "ops"},
		"a member":     {"/etc/group", "lab:x:7:ada,mia\n", "lab:x:7:ada\n", "mia in the group lab"},
		"a new user":   {"/etc/passwd", ada, mia + ada, ""},
		"another file": {"/k", ada + mia, ada, ""},
	} {
		set := func(client *Client, content string, dryRun bool) string {
			secret := SecretContent{Path: c.path, Content: []byte(content)}
			done, err := SetSecret.Send(t.Context(), client, secret, ChangeOptions{DryRun: dryRun})
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			_, lost, _ := strings.Cut(strings.Join(done.Warnings, "\n"), " lacks ")
			lost, _, _ = strings.Cut(lost, ", which nodes lose")
			return lost
		}
		set(operator, c.before, false)
		got := []string{set(viewer, c.after, true), set(operator, c.after, true), set(operator, c.after, false)}
		set(operator, c.before, false)
		got = append(got, set(operator, c.after, false)) // restores the previous content
		if want := []string{"", c.want, c.want, c.want}; !cmp.Equal(got, want) {
			t.Errorf("%s: a viewer, a dry run and two changes name %q, want %q", name, got, want)
		}
	}
}

func TestARepeatedRequestForASecretGetsTheFirstAnswer(t *testing.T) {
	rig := newRig(t)
	handleSecrets(rig.server)
	c := rig.local(t)
	mustSetSecret(t, c, "a", ChangeOptions{})
	for _, step := range []struct {
		id string
		do func(ChangeOptions) (Change, error)
	}{
		{"set", func(o ChangeOptions) (Change, error) {
			return SetSecret.Send(t.Context(), c, SecretContent{Path: "/k", Content: []byte("b")}, o)
		}},
		{"back", func(o ChangeOptions) (Change, error) {
			return SetSecret.Send(t.Context(), c, SecretContent{Path: "/k", Content: []byte("a")}, o)
		}},
		{"restore", func(o ChangeOptions) (Change, error) { return c.RestoreSecret(t.Context(), "/k", o) }},
		{"delete", func(o ChangeOptions) (Change, error) { return c.DeleteSecret(t.Context(), "/k", o) }},
		{"forget", func(o ChangeOptions) (Change, error) { return c.ForgetSecret(t.Context(), "/k", o) }},
	} {
		first, err := step.do(ChangeOptions{RequestID: step.id})
		again, errAgain := step.do(ChangeOptions{RequestID: step.id})
		if err != nil || errAgain != nil || len(first.Changed) != 1 || !cmp.Equal(first, again) {
			t.Errorf("%s: %+v, %v; again: %+v, %v", step.id, first, err, again, errAgain)
		}
	}
}

// ofFormat1 gives a rig the state of a cluster that the first release made.
func ofFormat1(t *testing.T, rig *rig) {
	t.Helper()
	cluster, _ := rig.State().Cluster()
	cluster = fleet.Cluster{Name: cluster.Name, ID: cluster.ID, CA: cluster.CA, CAKey: cluster.CAKey,
		MeshKey: cluster.MeshKey, IDKey: cluster.IDKey, Controllers: cluster.Controllers}
	old, err := fleet.State{}.Apply(fleet.Entry{Command: fleet.InitCluster{Cluster: cluster}}, rig.State().Revision())
	if err != nil {
		t.Fatal(err)
	}
	rig.Reset(old)
}

func TestOlderControllersDoNotBlockChangesOfSecrets(t *testing.T) {
	rig := newRig(t, func(c *parts) {
		c.CheckFormat = func(context.Context, fleet.Entry) error {
			return fmt.Errorf("%w: head2 reads up to format 1", fleet.ErrFormat)
		}
	})
	handleSecrets(rig.server)
	ofFormat1(t, rig)
	c := rig.local(t)
	added := mustSetSecret(t, c, "a", ChangeOptions{})
	if len(added.Warnings) != 0 {
		t.Errorf("a new secret has the warnings %q", added.Warnings)
	}
	replaced := mustSetSecret(t, c, "b", ChangeOptions{})
	deleted, err := c.DeleteSecret(t.Context(), "/k", ChangeOptions{})
	if err != nil {
		t.Fatal(err)
	}
	for _, done := range []Change{replaced, deleted} {
		said := strings.Join(done.Warnings, "\n")
		if len(done.Changed) != 1 || done.Kept != nil || !strings.Contains(said, "/k is not kept") ||
			!strings.Contains(said, "head2") {
			t.Errorf("got %+v, want a change, and a warning that names head2", done)
		}
	}
	back, err := RollbackConfig.Send(t.Context(), c, RollbackRequest{Revision: added.Revision, Secrets: true},
		ChangeOptions{})
	if err != nil || len(back.Changed) != 0 || !strings.Contains(strings.Join(back.Warnings, "\n"), "is not kept") {
		t.Errorf("rollback: %+v, %v; want a warning that the content is not kept", back, err)
	}
}

func TestOnlyKeepingASecretRaisesTheFormat(t *testing.T) {
	rig := newRig(t)
	handleSecrets(rig.server)
	ofFormat1(t, rig)
	c := rig.local(t)
	for range 2 {
		if done := mustSetSecret(t, c, "a", ChangeOptions{}); len(done.Warnings) != 0 {
			t.Errorf("nothing is replaced, and the warnings are %q", done.Warnings)
		}
	}
	dry := mustSetSecret(t, c, "b", ChangeOptions{DryRun: true})
	if len(dry.Kept) != 1 || !strings.Contains(strings.Join(dry.Warnings, "\n"), "format from 1 to 2") {
		t.Errorf("got %+v, want that the secret is kept and the format raised", dry)
	}
}

func TestALargeSecretIsRefusedBeforeItsHandlerRuns(t *testing.T) {
	c := newRig(t).local(t) // whose handler accepts everything
	mustSetSecret(t, c, strings.Repeat("x", fleet.MaxSecretFile), ChangeOptions{})
	_, err := SetSecret.Send(t.Context(), c, SecretContent{Path: "/k", Content: make([]byte, fleet.MaxSecretFile+1)},
		ChangeOptions{})
	if !errors.Is(err, fleet.ErrInvalid) || !strings.Contains(err.Error(), "256 KiB") {
		t.Errorf("got %v, want ErrInvalid and the limit", err)
	}
}
