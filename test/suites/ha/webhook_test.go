//go:build system && long

package ha

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/internal/monitor/notify"
	"github.com/samara-hpc/samara/internal/monitor/problem"
)

func (r *receiver) answer(status int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.status = status
}

// await waits for a request with a notice that r has answered with a status, and returns the first.
func (r *receiver) await(
	t *testing.T, status int, code problem.Code, what notify.Status,
) (request received, n notify.Notice) {
	t.Helper()
	eventually(t, fmt.Sprintf("%s %s to be answered with %d", code, what, status), func() (bool, string) {
		r.mu.Lock()
		defer r.mu.Unlock()
		var texts []string
		for _, request = range r.requests {
			for _, n = range request.Problems {
				if request.status == status && n.Code == code && n.Status == what {
					return true, ""
				}
			}
			texts = append(texts, request.Text)
		}
		return false, strings.Join(slices.Compact(texts), "\n")
	})
	return request, n
}

func TestNotificationsOutlastTheLeaderAndTheQuorum(t *testing.T) {
	t.Parallel()
	s := newSite(t, "samara-ha-webhook")
	leader, others := leaderOf(t, s.form(t, 3)...)
	last := others[0]
	chat, token, viewer := s.receiver(t, http.StatusOK), filepath.Join(s.dir, "token"), filepath.Join(s.dir, "mia")
	must(t, os.WriteFile(token, []byte("throw-away-token\n"), 0o600))
	last.samara(t, "user", "add", "mia", "--dir", viewer)
	last.samara(t, "webhook", "add", "chat", chat.url, "--token-file", token)
	last.samara(t, "webhook", "test", "chat")

	chat.answer(http.StatusServiceUnavailable)
	last.refused(t, 1, []string{last.Host.ID, "503"}, "webhook", "test", "chat")
	last.samara(t, "node", "add", "n1")
	last.samara(t, "node", "hold", "n1")
	last.samara(t, "node", "set", "n1", "--kernel-arg", "quiet")
	refused, held := chat.await(t, http.StatusServiceUnavailable, "node-held", notify.Began)
	eventually(t, "a follower to list the failure", func() (bool, string) {
		list := last.samara(t, "webhook", "list")
		return strings.Contains(list, "503 Service Unavailable"), list
	})
	leader.Kill()
	chat.answer(http.StatusOK)
	taken, again := chat.await(t, http.StatusOK, "node-held", notify.Began)
	if taken.ID != refused.ID || again != held || taken.authorization != "Bearer throw-away-token" {
		t.Errorf("after the failover: got %+v, want %+v", taken, refused)
	}

	others[1].Kill()
	_, lost := chat.await(t, http.StatusOK, "no-leader", notify.Began)
	leader.start(t)
	leaderOf(t, last, leader)
	last.takesChanges(t, "node", "unhold", "n1")
	for _, began := range []notify.Notice{lost, held} {
		if _, ended := chat.await(t, http.StatusOK, began.Code, notify.Ended); ended.ID != began.ID {
			t.Errorf("got the end %+v, want that of %+v", ended, began)
		}
	}

	shown := last.samara(t, "webhook", "list", "-o", "json", "--server", last.Host.Address.String(), "--identity", viewer)
	if strings.Contains(shown, "http:") {
		t.Errorf("a viewer sees a part of the URL: %s", shown)
	}
	for _, command := range []string{"webhook list", "history", "events --limit 0", "status"} {
		shown += last.samara(t, strings.Fields(command+" -o json")...)
	}
	for _, file := range []string{leader.Log, last.Log, filepath.Join(last.Dir, "raft/raft.db")} {
		content, err := os.ReadFile(file)
		must(t, err)
		shown += string(content)
	}
	if before, _, found := strings.Cut(shown, "throw-away"); found {
		t.Errorf("a secret follows %q", before[max(0, len(before)-200):])
	}
}
