// Package redfish is a BMC for tests: a Redfish service (DMTF DSP0266) with sessions and ETags, which can hang, lie and be busy.
package redfish

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
)

// A Server is a BMC with two systems, of which the first is a GPU baseboard without power control. Its user is admin, with the password
// secret. The fields may be set and read while no request is under way.
type Server struct {
	*httptest.Server
	Hangs      bool     // it never answers
	HangsLater bool     // it never answers who has logged in
	Lies       bool     // it accepts a reset and does nothing
	Busy       int      // resets to reject before the next one
	Firmware   []string // what BootProgress says after a start, one after the other

	// Switch switches the machine behind the BMC on, to boot from there, or off. nil if there is none.
	Switch func(on bool, from Boot)

	ConsolePort int // of the SSH server with the serial console; 0 is none

	mu       sync.Mutex
	On       bool
	Next     Boot // from where the machine boots next
	Booted   Boot // from where it has booted last
	Sessions int  // open ones
	Resets   []string
	Login    struct{ UserName, Password string } // the last one
	version  int                                 // of the system, for its ETag
	progress []string                            // the rest of Firmware
}

// A Boot is an override of the boot order. The zero value is none.
type Boot struct {
	Enabled string `json:"BootSourceOverrideEnabled"`
	Mode    string `json:"BootSourceOverrideMode"`
	Target  string `json:"BootSourceOverrideTarget"`
	URL     string `json:"HttpBootUri"`
}

// MAC is the address of the machine's network card.
const MAC = "52:54:00:00:00:01"

// System is the path of the machine.
const System = "/redfish/v1/Systems/host"

// Start starts a server at l, with a certificate of its own.
func Start(l net.Listener) *Server {
	r := &Server{}
	r.Server = httptest.NewUnstartedServer(r)
	_ = r.Listener.Close()
	r.Listener = l
	r.StartTLS()
	return r
}

// Fingerprint returns the SHA-256 of its certificate.
func (r *Server) Fingerprint() string { return fmt.Sprintf("%x", sha256.Sum256(r.Certificate().Raw)) }

// ServeHTTP implements http.Handler.
func (r *Server) ServeHTTP(w http.ResponseWriter, q *http.Request) {
	token := q.Header.Get("X-Auth-Token")
	if r.Hangs || r.HangsLater && token != "" {
		<-q.Context().Done()
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	path := strings.TrimSuffix(q.URL.Path, "/")
	switch {
	case path == "/redfish/v1":
		answer(w, map[string]any{"@odata.id": "/redfish/v1/", "Id": "RootService", "RedfishVersion": "1.15.0", "Systems": link("/redfish/v1/Systems"),
			"SessionService": link("/redfish/v1/SessionService"), "Links": map[string]any{"Sessions": link("/redfish/v1/SessionService/Sessions")}})
	case path == "/redfish/v1/SessionService/Sessions" && q.Method == http.MethodPost:
		r.logIn(w, q)
	case token != "token":
		w.WriteHeader(http.StatusUnauthorized)
	default:
		r.serve(w, q, path)
	}
}

func (r *Server) logIn(w http.ResponseWriter, q *http.Request) {
	_ = json.NewDecoder(q.Body).Decode(&r.Login)
	if r.Login.UserName != "admin" || r.Login.Password != "secret" {
		w.WriteHeader(http.StatusUnauthorized)
		return
	}
	r.Sessions++
	w.Header().Set("X-Auth-Token", "token")
	w.Header().Set("Location", "/redfish/v1/SessionService/Sessions/1")
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(http.StatusCreated)
	answer(w, map[string]any{"@odata.id": "/redfish/v1/SessionService/Sessions/1", "Id": "1"})
}

func (r *Server) serve(w http.ResponseWriter, q *http.Request, path string) {
	etag := fmt.Sprintf(`"%d"`, r.version)
	switch q.Method + " " + path {
	case "DELETE /redfish/v1/SessionService/Sessions/1":
		r.Sessions--
		w.WriteHeader(http.StatusNoContent)
	case "GET /redfish/v1/Systems":
		answer(w, list("/redfish/v1/Systems/baseboard", System))
	case "GET /redfish/v1/Systems/baseboard":
		answer(w, map[string]any{"@odata.id": path, "Id": "baseboard"})
	case "GET " + System:
		w.Header().Set("ETag", etag)
		answer(w, r.system())
	case "GET " + System + "/EthernetInterfaces":
		answer(w, list(System+"/EthernetInterfaces/1"))
	case "GET " + System + "/EthernetInterfaces/1":
		answer(w, map[string]any{"@odata.id": path, "Id": "1", "MACAddress": MAC})
	case "PATCH " + System:
		switch q.Header.Get("If-Match") {
		case "":
			w.WriteHeader(http.StatusPreconditionRequired)
		case etag:
			patch := struct{ Boot *Boot }{&r.Next} // which keeps the fields that it does not have
			_ = json.NewDecoder(q.Body).Decode(&patch)
			r.version++
			w.WriteHeader(http.StatusNoContent)
		default:
			w.WriteHeader(http.StatusPreconditionFailed)
		}
	case "POST " + System + "/Actions/ComputerSystem.Reset":
		switch match := q.Header.Get("If-Match"); {
		case match != "" && match != etag:
			w.WriteHeader(http.StatusPreconditionFailed)
		case r.Busy > 0:
			r.Busy--
			w.WriteHeader(http.StatusServiceUnavailable)
		default:
			var reset struct{ ResetType string }
			_ = json.NewDecoder(q.Body).Decode(&reset)
			r.reset(reset.ResetType)
			w.WriteHeader(http.StatusNoContent)
		}
	default:
		w.WriteHeader(http.StatusNotFound)
	}
}

// system returns the resource of the machine.
func (r *Server) system() map[string]any {
	state, progress := "Off", "None"
	if r.On {
		state = "On"
		progress = "OSRunning" // before anything else, as old as the last boot
		if len(r.progress) > 0 {
			progress, r.progress = r.progress[0], r.progress[1:]
		}
	}
	return map[string]any{
		"@odata.id": System, "Id": "host", "Name": "host", "PowerState": state, "EthernetInterfaces": link(System + "/EthernetInterfaces"),
		"BootProgress": map[string]any{"LastState": progress},
		"Boot": map[string]any{"BootSourceOverrideEnabled": cmp.Or(r.Next.Enabled, "Disabled"), "BootSourceOverrideTarget": cmp.Or(r.Next.Target, "None"),
			"BootSourceOverrideMode": cmp.Or(r.Next.Mode, "UEFI"), "HttpBootUri": r.Next.URL,
			"BootSourceOverrideTarget@Redfish.AllowableValues": []string{"None", "Pxe", "Hdd", "UefiHttp"}},
		"SerialConsole": map[string]any{"SSH": map[string]any{"ServiceEnabled": r.ConsolePort != 0, "Port": r.ConsolePort, "ConsoleEntryCommand": "console"}},
		"Actions": map[string]any{"#ComputerSystem.Reset": map[string]any{"target": System + "/Actions/ComputerSystem.Reset",
			"ResetType@Redfish.AllowableValues": []string{"On", "ForceOff", "GracefulShutdown", "ForceRestart"}}},
	}
}

func (r *Server) reset(kind string) {
	r.Resets = append(r.Resets, kind)
	if r.Lies {
		return
	}
	r.version++
	r.On = kind == "On" || kind == "ForceRestart"
	if r.On {
		r.Booted, r.Next, r.progress = r.Next, Boot{}, r.Firmware
	}
	if r.Switch != nil {
		r.Switch(r.On, r.Booted)
	}
}

func answer(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(v)
}

func link(path string) map[string]any { return map[string]any{"@odata.id": path} }

func list(paths ...string) map[string]any {
	var members []any
	for _, p := range paths {
		members = append(members, link(p))
	}
	return map[string]any{"Members": members, "Members@odata.count": len(paths)}
}
