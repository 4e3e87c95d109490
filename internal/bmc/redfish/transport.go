package redfish

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net/http"
	"path"

	"github.com/stmcginnis/gofish"

	"github.com/samara-hpc/samara/internal/bmc"
)

// A tolerantTransport corrects the responses of BMCs that net/http or gofish would misread. Before that, it ends
// them after maxResponse bytes and records them for bmc.Record.
type tolerantTransport struct{ *http.Transport }

var errPlainHTTP = errors.New("it redirects to HTTP without TLS, which would expose the password; " +
	"update its firmware, or correct the proxy in front of it")

// RoundTrip implements http.RoundTripper.
func (t tolerantTransport) RoundTrip(q *http.Request) (*http.Response, error) {
	if q.URL.Scheme != "https" {
		return nil, errPlainHTTP
	}
	resp, err := t.Transport.RoundTrip(q)
	if err != nil {
		return nil, err
	}
	resp.Body = http.MaxBytesReader(nil, resp.Body, maxResponse)
	if err := recordRedfish(q, resp); err != nil {
		return nil, err
	}
	switch {
	case resp.StatusCode == http.StatusMovedPermanently, resp.StatusCode == http.StatusFound:
		// Older BMCs of Supermicro redirect to the path with a final slash. After these two statuses net/http would
		// replace the request by a GET, which succeeds and changes nothing.
		resp.StatusCode = http.StatusTemporaryRedirect
	case resp.StatusCode == http.StatusOK && path.Clean(q.URL.Path) == "/redfish/v1":
		err = editBody(resp, withoutWrongTypes)
	case q.Method == http.MethodPost && resp.Header.Get("X-Auth-Token") != "" && resp.Header.Get("Location") == "":
		// Without its path the session cannot be closed, and a BMC has only a few.
		err = editBody(resp, func(body []byte) []byte {
			var session Link
			_ = json.Unmarshal(body, &session) // then the BMC ends the session by itself later
			resp.Header.Set("Location", session.Path)
			return body
		})
	}
	if err != nil {
		return nil, err
	}
	return resp, nil
}

// editBody replaces the body of a response by what edit makes of it.
func editBody(resp *http.Response, edit func([]byte) []byte) error {
	body, err := io.ReadAll(resp.Body)
	if err := errors.Join(err, resp.Body.Close()); err != nil {
		return err
	}
	body = edit(body)
	resp.Body, resp.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
	return nil
}

// withoutWrongTypes removes the properties of a service root that gofish cannot decode, such as an ETag that is a
// number. gofish would reject the whole service for any one of them.
func withoutWrongTypes(root []byte) []byte {
	var properties map[string]json.RawMessage
	if json.Unmarshal(root, &gofish.Service{}) == nil || json.Unmarshal(root, &properties) != nil {
		return root
	}
	maps.DeleteFunc(properties, func(name string, value json.RawMessage) bool {
		alone, _ := json.Marshal(map[string]json.RawMessage{name: value}) // the value is valid JSON
		return json.Unmarshal(alone, &gofish.Service{}) != nil
	})
	root, _ = json.Marshal(properties)
	return root
}

// recordRedfish records the response to a GET, if its context has a recorder. The body can still be read afterwards.
func recordRedfish(q *http.Request, resp *http.Response) error {
	r, ok := bmc.RecorderOf(q.Context())
	if !ok || q.Method != http.MethodGet {
		return nil
	}
	return editBody(resp, func(body []byte) []byte {
		a := bmc.Answer{Request: q.URL.RequestURI(), Status: resp.Status, JSON: body}
		if !json.Valid(body) {
			a.JSON, a.Text = nil, string(body)
		}
		r.Add(a)
		return body
	})
}
