package power

import (
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/test/fakes/bmctest"
	"github.com/samara-hpc/samara/test/fakes/personality"
	"github.com/samara-hpc/samara/test/fakes/redfish"
)

// A flaw is a handler that stands in front of a correct BMC.
type flaw func(bmc http.Handler, w http.ResponseWriter, q *http.Request)

// flawedBMC returns a BMC, and a machine that reaches it through a flaw.
func flawedBMC(t *testing.T, f flaw) (*redfish.Server, bmc.Machine) {
	t.Helper()
	r := bmctest.NewRedfishServer(t, personality.Supermicro)
	front := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) { f(r, w, q) }))
	t.Cleanup(front.Close)
	return r, bmctest.MachineOf(t, &redfish.Server{Server: front})
}

func redirectsToSlash(status int) flaw {
	return func(bmc http.Handler, w http.ResponseWriter, q *http.Request) {
		if strings.HasSuffix(q.URL.Path, "/") {
			bmc.ServeHTTP(w, q)
			return
		}
		http.Redirect(w, q, q.URL.Path+"/", status)
	}
}

// rewrites returns a flaw that changes the header and the body of each answer.
func rewrites(edit func(q *http.Request, header http.Header, body redfish.Object)) flaw {
	return func(bmc http.Handler, w http.ResponseWriter, q *http.Request) {
		answer, body := httptest.NewRecorder(), redfish.Object{}
		bmc.ServeHTTP(answer, q)
		_ = json.Unmarshal(answer.Body.Bytes(), &body) // some answers have none
		if body == nil {
			body = redfish.Object{}
		}
		edit(q, answer.Header(), body)
		maps.Copy(w.Header(), answer.Header())
		w.WriteHeader(answer.Code)
		_ = json.NewEncoder(w).Encode(body)
	}
}

func TestFlawedBMCsSwitchTheirMachines(t *testing.T) {
	t.Parallel()
	for name, f := range map[string]flaw{
		"redirects with 301": redirectsToSlash(http.StatusMovedPermanently),
		"redirects with 302": redirectsToSlash(http.StatusFound),
		"redirects with 308": redirectsToSlash(http.StatusPermanentRedirect),
		"names a session only in the body": rewrites(func(_ *http.Request, header http.Header, body redfish.Object) {
			if at := header.Get("Location"); at != "" {
				body["@odata.id"] = at
				header.Del("Location")
			}
		}),
		"has wrong types in its root": rewrites(func(q *http.Request, _ http.Header, body redfish.Object) {
			if q.URL.Path == "/redfish/v1/" {
				body["@odata.etag"], body["Id"] = 87422082150, 1
			}
		}),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r, m := flawedBMC(t, f)
			if got := do(t, m, On); got.State != StateOn || got.Error != "" {
				t.Fatalf("got %+v, want the machine on", got)
			}
			if r.Booted.Target != "Pxe" || r.Sessions != 0 {
				t.Errorf("booted from %+v with %d sessions left open, want Pxe and none", r.Booted, r.Sessions)
			}
		})
	}
}

func TestPasswordDoesNotFollowARedirectToPlainHTTP(t *testing.T) {
	t.Parallel()
	var reached atomic.Bool
	plain := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { reached.Store(true) }))
	defer plain.Close()
	_, m := flawedBMC(t, func(bmc http.Handler, w http.ResponseWriter, q *http.Request) {
		if q.Method == http.MethodGet {
			bmc.ServeHTTP(w, q)
			return
		}
		http.Redirect(w, q, plain.URL+q.URL.Path, http.StatusTemporaryRedirect)
	})
	if got := do(t, m, Status); reached.Load() || !strings.Contains(got.Error, "redirects to HTTP without TLS") {
		t.Errorf("got %+v, and the login arrived in plain text: %t; want a refusal", got, reached.Load())
	}
}

func TestReadingsThatAreTextAreNotTakenForZero(t *testing.T) {
	t.Parallel()
	type object = redfish.Object
	_, m := flawedBMC(t, rewrites(func(q *http.Request, _ http.Header, body object) {
		if strings.HasSuffix(q.URL.Path, "/Thermal") {
			body["Temperatures"] = []object{
				{"Name": "Inlet", "ReadingCelsius": "23.5"},
				{"Name": "Empty socket", "ReadingCelsius": "N/A"},
				{"Name": "Outside", "ReadingCelsius": 0},
			}
			body["Fans"] = []object{{"Name": "Fan", "Reading": "NaN", "Status": object{"Health": "Critical"}}}
		}
	}))
	const want = "temperature Inlet 23.5 C; temperature Outside 0 C; fan Fan - RPM critical; power Total Power 450 W ok"
	if got := readingsText(NewSwitch("").Sensors(t.Context(), []bmc.Machine{m}, 0, nil)[0]); got != want {
		t.Errorf("got %s,\nwant %s", got, want)
	}
}
