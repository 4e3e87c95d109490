package main

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/change/rollout"
)

func TestTheCommandOfAPlanSendsItsRequest(t *testing.T) {
	var got rollout.RolloutRequest
	var why string
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		got, why = rollout.RolloutRequest{}, r.URL.Query().Get("why")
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
	for _, want := range []rollout.RolloutRequest{
		{Select: "@all", MaxFailures: rollout.DefaultMaxFailures, Timeout: rollout.DefaultTimeout},
		{Select: "n[1-9],!n3", Revision: "latest", MaxFailures: "0", Timeout: time.Second},
		{
			Name: "spring", Image: fleet.ImageRef{Name: "debian", Version: 5}, Method: fleet.MethodKexec,
			Select: "@gpu,&tags.owner=o'neil", Canaries: "n[7,8]", GroupBy: "rack", WaveSize: 20, MaxFailures: "5%",
			Rollback: true, Timeout: 90 * time.Minute, NoPrefetch: true, Promote: true,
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
		if err := root.ExecuteContext(t.Context()); err != nil || !reflect.DeepEqual(got, want) || why != reason {
			t.Errorf("%s: got %+v, %q, %v, want %+v", line, got, why, err, want)
		}
	}
}

// finish ROLLOUT makes the steps of a leader whose nodes all get ready.
func finish(ts *testscript.TestScript, _ bool, args []string) {
	m := ts.Value(controllerKey{}).(*fakeController)
	r, _ := m.State().Rollout(args[0])
	for wave := r.Wave() + 1; wave <= len(r.Waves)+1; wave++ {
		step := fleet.StepRollout{Name: r.Name, Begin: wave}
		if wave > len(r.Waves) {
			step = fleet.StepRollout{Name: r.Name, State: fleet.RolloutDone}
		}
		_, err := m.Propose(context.Background(), fleet.Entry{Command: step, At: time.Now(), Author: "controller/head"})
		ts.Check(err)
	}
}
