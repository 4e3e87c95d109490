package api

import (
	"bufio"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/bios"
	"github.com/samara-hpc/samara/internal/bmc/hwinventory"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/node/inventory"
)

// newMaskRig returns a rig in which all hidden values have "sesame". No registry lists the BIOS setting Unlock, and one
// lists SMT. first is the revision before the first of two versions of the profile gpu.
func newMaskRig(t *testing.T) (r *rig, first fleet.Revision) {
	r = newRig(t)
	first = r.State().Revision()
	profile := func(password string) fleet.Edit {
		return fleet.Put(fleet.Profile{Name: "gpu", Settings: fleet.Settings{
			Drain: "drain -p " + password, Undrain: "PW=" + password + " resume",
			Checks: map[string]string{"lic": `lmstat "` + password + `" >x`},
			BurnIn: map[string]string{"hpl": "hpl " + password},
			BIOS:   map[string]string{"Unlock": password, "SMT": "Off"},
		}})
	}
	n2, n3 := fleet.Node{Name: "n2", Profiles: []string{"gpu"}}, fleet.Node{Name: "n3", Profiles: []string{"gpu"}}
	propose(t, r.memory, profile("sesame1"), profile("sesame2"), fleet.Put(n2, n3),
		fleet.Put(fleet.Overlay{Name: "site", OnChange: "reload sesame3"}))
	read := func(n fleet.Node, found hwinventory.Hardware) {
		r.parts.Inventory.RecordBMC(inventory.NewRequest(n, inventory.Machine{}, fleet.Boot{}, hwinventory.Everything),
			found, nil)
	}
	read(n2, hwinventory.Hardware{
		Settings: map[string]string{"Unlock": "sesame4"}, Pending: map[string]string{"Unlock": "sesame5"},
	})
	read(n3, hwinventory.Hardware{
		Settings: map[string]string{"SMT": "On"}, Registry: bios.Registry{"SMT": {Type: "Enumeration"}},
	})
	return r, first
}

func TestRolesBelowOperatorSeeNoArgumentsAndNoDoubtfulBIOSValues(t *testing.T) {
	rig, first := newMaskRig(t)
	operator := rig.remote(t, identity.Subject{Role: identity.RoleOperator, Name: "ole"})
	viewer := rig.remote(t, identity.Subject{Role: identity.RoleViewer, Name: "eve"})
	revision := fmt.Sprintf(`{"revision":%d}`, first+1)
	patch := `{"kind":"profile","select":"gpu",` +
		`"set":[{"field":"drain","value":"x"},{"field":"bios.Unlock","value":"y"}]}`
	for _, c := range [][4]string{ // the method, the path, the body, and what viewers still see
		{"GET", "/v1/config", "", `"SMT":"Off"`},
		{"GET", fmt.Sprint("/v1/config?revision=", first+1), "", "drain (hidden)"},
		{"GET", fmt.Sprint("/v1/config/diff?from=", first+1), "", "reload (hidden)"},
		{"GET", "/v1/config/forms/node?select=n2", "", "lmstat (hidden)"},
		{"GET", "/v1/profiles/gpu", "", "hpl (hidden)"},
		{"GET", "/v1/nodes?resolved=1", "", "drain (hidden)"},
		{"GET", "/v1/nodes/n2?resolved=1", "", `"Unlock":"(hidden)"`},
		{"GET", "/v1/nodes/n2/why", "", "drain (hidden)"},
		{"GET", "/v1/why", "", "Off"},
		{"GET", "/v1/table?columns=bios.Unlock,checks.lic,undrain", "", "lmstat (hidden)"},
		{"GET", "/v1/table?columns=drain&filter=sesam", "", `"total":0`},
		{"GET", "/v1/hardware?detail=differences&detail=settings", "", `"SMT":"On"`},
		{"GET", "/v1/problems", "", "Unlock"},
		{"PATCH", "/v1/config?dry_run=1", patch, "drain (hidden)"},
		{"POST", "/v1/config/plan", patch, "drain (hidden)"},
		{"POST", "/v1/config/rollback/plan", revision, "drain (hidden)"},
	} {
		all, masked := askPlainly(t, operator, c[0], c[1], c[2]).body, askPlainly(t, viewer, c[0], c[1], c[2]).body
		if !strings.Contains(all, "sesame") || strings.Contains(masked, "sesame") || !strings.Contains(masked, c[3]) {
			t.Errorf("%s: an operator gets %s\nand a viewer %s\nwant the values only in the first, and %s",
				c[1], all, masked, c[3])
		}
	}
	technician := rig.user(t, "tom", fleet.Grant{Role: fleet.UserTechnician, Nodes: "@all"})
	for _, on := range rig.server.routes {
		isStream := on.pattern == "/v1/watch" || on.pattern == "/v1/overview"
		if on.method != http.MethodGet || on.allow > technicians || !on.allow.forUsers() || isStream {
			continue
		}
		path := strings.NewReplacer("{node}", "n2", "{profile}", "gpu", "{kind}", "profile").Replace(on.pattern)
		if got := askPlainly(t, technician, on.method, path, "").body; strings.Contains(got, "sesame") {
			t.Errorf("%s: a technician gets %s", path, got)
		}
	}
	for path, skipped := range map[string]int{fmt.Sprint("/v1/watch?after=", first+1): 1, "/v1/overview": 0} {
		stream := plain(t, viewer, http.MethodGet, path, "")
		lines := bufio.NewReader(stream.Body)
		for range skipped {
			_, _ = lines.ReadString('\n')
		}
		line, err := lines.ReadString('\n')
		if !strings.Contains(line, "(hidden)") || strings.Contains(line, "sesame") {
			t.Errorf("%s: got %s, %v; want a mask and no value", path, line, err)
		}
		_ = stream.Body.Close()
	}
}

func TestRolesBelowOperatorCannotSelectByAHiddenValue(t *testing.T) {
	rig, _ := newMaskRig(t)
	viewer := rig.remote(t, identity.Subject{Role: identity.RoleViewer, Name: "eve"})
	for condition, want := range map[string]int{
		"&drain=drain -p sesame2":    http.StatusForbidden,
		"&drain=drain -p wrong":      http.StatusForbidden,
		"&burn_in.hpl!=hpl sesame2":  http.StatusForbidden,
		"&bios.Unlock=sesame2":       http.StatusForbidden,
		"&found.bios.Unlock=sesame4": http.StatusForbidden,
		"&bios.SMT=Off":              http.StatusOK,
	} {
		path := "/v1/nodes?allow_empty=1&select=" + url.QueryEscape(condition)
		masked := askPlainly(t, viewer, http.MethodGet, path, "")
		all := askPlainly(t, rig.local(t), http.MethodGet, path, "")
		if masked.StatusCode != want || all.StatusCode != http.StatusOK {
			t.Errorf("%s: a viewer gets %s and an admin %s; want %d and 200", condition, masked.body, all.body, want)
		}
	}
}

func TestAViewersExportCannotReplaceHiddenValues(t *testing.T) {
	rig, _ := newMaskRig(t)
	viewer := rig.remote(t, identity.Subject{Role: identity.RoleViewer, Name: "eve"})
	exported, err := viewer.Configuration(t.Context(), 0)
	if err != nil {
		t.Fatal(err)
	}
	for _, edit := range []fleet.Edit{fleet.Put(exported.Profiles...), fleet.Put(exported.Overlays...)} {
		if _, err := rig.local(t).Edit(t.Context(), edit, ChangeOptions{}); !errors.Is(err, fleet.ErrInvalid) {
			t.Errorf("got %v, want a refusal", err)
		}
	}
}
