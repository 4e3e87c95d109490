//go:build system

package ha

import (
	"encoding/json"
	"net/http"
	"net/netip"
	"sync"
	"testing"

	"github.com/samara-hpc/samara/internal/monitor/notify"
	"github.com/samara-hpc/samara/test/lab"
)

// secretPath stands for the credential in the URL of a webhook.
const secretPath = "/hooks/throw-away-path"

// A receiver is the HTTP server of a webhook, in the network of a site.
type receiver struct {
	url string

	mu       sync.Mutex
	status   int
	requests []received
}

type received struct {
	notify.Message
	status        int // of the answer
	authorization string
}

// receiver starts a server that answers with a status. Like many, it repeats the path in its answers.
func (s *site) receiver(t *testing.T, status int) *receiver {
	t.Helper()
	l, err := s.network.Listen(netip.AddrPortFrom(lab.OwnAddress, 0))
	must(t, err)
	r := &receiver{url: "http://" + l.Addr().String() + secretPath, status: status}
	server := http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		one := received{authorization: q.Header.Get("Authorization")}
		if json.NewDecoder(q.Body).Decode(&one.Message) != nil {
			return // its sender was killed
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		one.status = r.status
		r.requests = append(r.requests, one)
		http.Error(w, q.URL.Path, r.status)
	})}
	go func() { _ = server.Serve(l) }()
	t.Cleanup(func() { _ = server.Close() })
	return r
}
