package access

import (
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func TestAJoinTokenIsLeftBehindWhileItMayBeValid(t *testing.T) {
	made := time.Date(2027, 1, 2, 3, 4, 0, 0, time.UTC)
	token := fleet.AddJoinToken{Token: fleet.JoinToken{ID: "t1", Hash: fleet.Digest{1}, Expires: made.Add(MaxTokenLife)}}
	state := statetest.Cluster(t)
	state, err := state.Apply(fleet.Entry{Command: token, At: made, Author: "admin/ann"}, state.Revision()+1)
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		user  string
		after time.Duration
		named bool
	}{
		"it is valid":     {"ann", MaxTokenLife - time.Minute, true},
		"it has expired":  {"ann", MaxTokenLife, false},
		"it is another's": {"tom", time.Minute, false},
	} {
		got := strings.Join(UserLeftovers(state, c.user, made.Add(c.after)), "\n")
		if strings.Contains(got, "may still join, made on 2027-01-02 03:04 UTC") != c.named {
			t.Errorf("%s: got %q, want the token named: %t", name, got, c.named)
		}
	}
}
