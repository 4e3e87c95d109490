package main

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/change/rollout"
)

func TestTheCommandOfAPlanSendsItsRequest(t *testing.T) {
	var got api.RolloutRequest
	var why string
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		got, why = api.RolloutRequest{}, r.URL.Query().Get("why")
		if err := json.NewDecoder(r.Body).Decode(&got); err != nil {
			t.Error(err)
		}
		_, _ = io.WriteString(w, "{}")
	}))
	_ = server.Listener.Close()
	e := hostEnvironment()
	e.socket, e.hasSocket = filepath.Join(t.TempDir(), "s"), true
	var err error
	if server.Listener, err = api.ListenSocket(e.socket); err != nil {
		t.Fatal(err)
	}
	server.Start()
	defer server.Close()

	const reason = `it's "$HOME"`
	for _, want := range []api.RolloutRequest{
		{Select: "@all", MaxFailures: rollout.DefaultMaxFailures, Timeout: rollout.DefaultTimeout},
		{Select: "n[1-9],!n3", Revision: "latest", MaxFailures: "0", Timeout: time.Second},
		{
			Name: "spring", Image: fleet.ImageRef{Name: "debian", Version: 5}, Method: fleet.MethodKexec,
			Select: "@gpu,&tags.owner=o'neil", Canaries: "n[7,8]", GroupBy: "rack", WaveSize: 20, MaxFailures: "5%",
			Rollback: true, Timeout: 90 * time.Minute, NoPrefetch: true,
		},
	} {
		line := want.Command(reason)
		words, err := exec.Command("sh", "-c", `samara() { printf '%s\n' "$@"; }; `+line).Output()
		if err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		root := newRoot(e)
		root.SetArgs(strings.Split(string(words)+"--yes", "\n"))
		root.SetOut(io.Discard)
		if err := root.ExecuteContext(t.Context()); err != nil || got != want || why != reason {
			t.Errorf("%s: got %+v, %q, %v, want %+v", line, got, why, err, want)
		}
	}
}
