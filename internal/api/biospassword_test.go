package api

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/bios"
	"github.com/samara-hpc/samara/internal/bmc/hwinventory"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/node/inventory"
)

// setupKey is a BIOS setting whose name does not give it away. It needs quotes in the path of a field.
const setupKey = "Setup.Key"

func withSetupKey(value string) fleet.Settings {
	return fleet.Settings{BIOS: map[string]string{setupKey: value, "SMT": "Off"}}
}

// newPasswordRig returns a rig whose profile gpu and node n3 got BIOS passwords before the BMC of n2 was read, as with
// an earlier release. n2 has the profile. first is the revision before that.
func newPasswordRig(t *testing.T) (r *rig, first fleet.Revision) {
	r = newRig(t)
	first = r.State().Revision()
	n2 := fleet.Node{Name: "n2", Profiles: []string{"gpu"}}
	propose(t, r.memory,
		fleet.Put(fleet.Profile{Name: "gpu", Settings: withSetupKey("sesame1")}),
		fleet.Put(fleet.Profile{Name: "gpu", Settings: withSetupKey("sesame2")}),
		fleet.Put(n2, fleet.Node{Name: "n3", Settings: withSetupKey("sesame3")}))
	r.parts.Inventory.RecordBMC(inventory.NewRequest(n2, inventory.Machine{}, fleet.Boot{}, hwinventory.Everything),
		hwinventory.Hardware{Registry: bios.Registry{setupKey: {Type: "Password"}}}, nil)
	return r, first
}

func TestNoAnswerShowsAStoredBIOSPassword(t *testing.T) {
	rig, first := newPasswordRig(t)
	c, now := rig.local(t), time.Now()
	rig.latest["n2"] = fleet.Boot{
		ID: "b2", Node: "n2", LastSeen: now, Phases: []fleet.PhaseEvent{{Phase: fleet.PhaseReady, At: now}},
	}
	for path, want := range map[string]string{
		"/v1/config": "SMT",
		fmt.Sprint("/v1/config?revision=", first+1):                     "SMT",
		fmt.Sprint("/v1/config/diff?from=", first):                      "(secret)",
		fmt.Sprint("/v1/config/diff?from=", first+1):                    "(another secret)",
		"/v1/config/history":                                            "Setup.Key",
		"/v1/config/forms/node?select=n2":                               "(secret)",
		"/v1/config/forms/node?select=n3":                               "(secret)",
		"/v1/config/forms/profile?select=gpu":                           "(secret)",
		"/v1/profiles":                                                  "Setup.Key",
		"/v1/profiles/gpu":                                              "Setup.Key",
		"/v1/nodes":                                                     "Setup.Key",
		"/v1/nodes?resolved=1":                                          "n3",
		"/v1/nodes/n2?resolved=1":                                       "Setup.Key",
		"/v1/nodes/n3/explain":                                          "n3",
		"/v1/table?columns=bios.%22Setup.Key%22":                        "(hidden)",
		"/v1/hardware?detail=differences&detail=settings":               "(hidden)",
		"/v1/problems":                                                  "it is a password",
		"/v1/events":                                                    "Setup.Key",
		"/v1/nodes?select=%26bios.%22Setup.Key%22!=guess&allow_empty=1": "since it is a password",
	} {
		got := askPlainly(t, c, http.MethodGet, path, "")
		if !strings.Contains(got.body, want) || strings.Contains(fmt.Sprint(got.Header, got.body), "sesame") {
			t.Errorf("%s: got %s, want %q and no password", path, got.body, want)
		}
	}
	watch := plain(t, c, http.MethodGet, fmt.Sprint("/v1/watch?after=", first), "")
	defer func() { _ = watch.Body.Close() }()
	lines := bufio.NewReader(watch.Body)
	_, _ = lines.ReadString('\n') // it has only the revision
	if line, err := lines.ReadString('\n'); !strings.Contains(line, "(secret)") || strings.Contains(line, "sesame") {
		t.Errorf("watch: got %s, %v; want a mask and no password", line, err)
	}
}

// The log also keeps the entries that the state refuses.
func TestABIOSPasswordDoesNotReachTheLog(t *testing.T) {
	rig, _ := newPasswordRig(t)
	c, before := rig.local(t), rig.State().Revision()
	node := func(s fleet.Settings) fleet.Edit { return fleet.Put(fleet.Node{Name: "n4", Settings: s}) }
	imported, broken := node(withSetupKey("barley")), node(withSetupKey("barley"))
	imported.Import, broken.Puts[0].Node.Profiles = true, []string{"missing"}
	for what, edit := range map[string]fleet.Edit{
		"a new node":          node(withSetupKey("barley")),
		"another value":       fleet.Put(fleet.Profile{Name: "gpu", Settings: withSetupKey("barley")}),
		"a control character": node(withSetupKey("barley\t")),
		"a name that tells":   node(fleet.Settings{BIOS: map[string]string{"SetupPassword": "barley"}}),
		"an import":           imported,
		"another mistake":     broken,
	} {
		_, err := c.Edit(t.Context(), edit, ChangeOptions{})
		if !errors.Is(err, fleet.ErrInvalid) || !strings.Contains(err.Error(), "stores no passwords") ||
			strings.Contains(err.Error(), "barley") || rig.State().Revision() != before {
			t.Errorf("%s: got %v at revision %d; want a refusal without the value at %d",
				what, err, rig.State().Revision(), before)
		}
	}
}

func TestUndoDoesNotBringABIOSPasswordBack(t *testing.T) {
	for _, what := range []string{"rollback", "revert"} {
		rig, _ := newPasswordRig(t)
		had := rig.State().Revision()
		propose(t, rig.memory, fleet.Put(fleet.Profile{Name: "gpu"}))
		body := fmt.Sprintf(`{"revision":%d}`, map[string]fleet.Revision{"rollback": had, "revert": had + 1}[what])
		for _, path := range []string{what + "/plan", what} {
			got := askPlainly(t, rig.local(t), http.MethodPost, "/v1/config/"+path, body).body
			if !strings.Contains(got, "does not get the BIOS password") || strings.Contains(got, "sesame") {
				t.Errorf("%s: got %s, want a warning and no password", path, got)
			}
		}
		if p, _ := rig.State().Profile("gpu"); len(p.BIOS) != 1 || p.BIOS["SMT"] != "Off" {
			t.Errorf("%s: the profile has %v, want only SMT", what, p.BIOS)
		}
	}
}

func TestViewerCannotGuessABIOSPassword(t *testing.T) {
	rig, _ := newPasswordRig(t)
	viewer := rig.remote(t, identity.Subject{Role: identity.RoleViewer, Name: "eve"})
	for what, edit := range map[string]func(guess string) fleet.Edit{
		"the same profile": func(guess string) fleet.Edit {
			return fleet.Put(fleet.Profile{Name: "gpu", Settings: withSetupKey(guess)})
		},
		"a rename": func(guess string) fleet.Edit {
			edit := fleet.Put(fleet.Node{Name: "n4", Settings: withSetupKey(strings.Replace(guess, "2", "3", 1))})
			edit.Deletes = []fleet.Ref{{Kind: fleet.ObjectNode, Name: "n3"}}
			return edit
		},
	} {
		answer := func(guess string) string {
			body, _ := json.Marshal(edit(guess))
			return askPlainly(t, viewer, http.MethodPost, "/v1/config?dry_run=1", string(body)).body
		}
		if right, wrong := answer("sesame2"), answer("wrong"); right != wrong || !strings.Contains(right, "password") {
			t.Errorf("%s: the right password gets %s, a wrong one %s", what, right, wrong)
		}
	}
}
