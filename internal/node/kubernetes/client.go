package kubernetes

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

const (
	dialTimeout    = 5 * time.Second
	requestTimeout = 20 * time.Second // for all attempts
	maxAttempts    = 4                // of a request that finds the API server busy
	pageSize       = 500              // objects of a list in one answer, as kubectl asks for
	maxAnswer      = 256 << 20        // bytes
	maxMessage     = 400              // bytes of the API server's text in an error

	// fieldManager is Samara's name in the managedFields of an object, which record the last writer of each field.
	fieldManager = "samara"
)

var busyBackoff = retry.Backoff{Base: 500 * time.Millisecond, Max: 2 * time.Second}

// A client sends requests to one API server. Its errors have the fault, and after "; " the next step. They have no
// local port and no time, so that a fault has the same text at each attempt.
type client struct {
	server string
	token  string
	http   *http.Client
}

func newClient(server, ca, token string) (*client, error) {
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM([]byte(ca)) {
		return nil, fmt.Errorf("%w CA: want certificates in PEM, such as /etc/kubernetes/pki/ca.crt", fleet.ErrInvalid)
	}
	// HTTP/1.1 closes the connection of a request that times out, so the next one can reach another API server.
	transport := &http.Transport{
		DialContext:         (&net.Dialer{Timeout: dialTimeout}).DialContext,
		TLSClientConfig:     &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12},
		MaxIdleConnsPerHost: 2 * parallelRequests,
		IdleConnTimeout:     time.Minute,
	}
	noRedirects := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return &client{server, token, &http.Client{Transport: transport, CheckRedirect: noRedirects}}, nil
}

func (c *client) close() { c.http.CloseIdleConnections() }

// metadata is the part of ObjectMeta that this package reads.
type metadata struct {
	Name            string            `json:"name"`
	Namespace       string            `json:"namespace,omitempty"`
	UID             string            `json:"uid,omitempty"`
	ResourceVersion string            `json:"resourceVersion,omitempty"`
	Labels          map[string]string `json:"labels,omitempty"`
	Annotations     map[string]string `json:"annotations,omitempty"`
}

// An object is a part of a request's JSON.
type object = map[string]any

// deleteOptions spare a later object of the same name.
func deleteOptions(uid string) object { return object{"preconditions": object{"uid": uid}} }

func (c *client) get(ctx context.Context, path string, answer any) error {
	return c.call(ctx, http.MethodGet, path, nil, answer)
}

// list returns the objects at a path that a field selector finds; all, if that is "".
func list[T any](ctx context.Context, c *client, path, selector string) (all []T, err error) {
	query := url.Values{"limit": {fmt.Sprint(pageSize)}, "fieldSelector": {selector}}
	for {
		var page struct {
			Items    []T
			Metadata struct{ Continue string }
		}
		if err := c.get(ctx, path+"?"+query.Encode(), &page); err != nil {
			return nil, err
		}
		if all = append(all, page.Items...); page.Metadata.Continue == "" {
			return all, nil
		}
		query.Set("continue", page.Metadata.Continue)
	}
}

// call sends body as JSON, and decodes the answer. Either may be nil. A PATCH is a merge patch (RFC 7386). The error is
// a *refusal if the API server has answered about the request itself, and a *busyError if it has stayed busy.
//
// A request may have had its effect although it timed out in the API server. Repeating it does no harm, since each
// write names the object that it creates or deletes, or the version of the one that it changes.
func (c *client) call(ctx context.Context, method, path string, body, answer any) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	deadline, _ := ctx.Deadline()
	for attempt := 1; ; attempt++ {
		err := c.send(ctx, method, path, body, answer)
		busy, isBusy := errors.AsType[*busyError](err)
		if !isBusy || attempt == maxAttempts {
			return err
		}
		delay := max(busy.retryAfter, busyBackoff.Delay(attempt-1))
		if delay >= time.Until(deadline) || retry.Sleep(ctx, delay) != nil {
			return err
		}
	}
}

// send makes one attempt of call.
func (c *client) send(ctx context.Context, method, path string, body, answer any) error {
	var encoded []byte
	if body != nil {
		encoded, _ = json.Marshal(body) // texts, numbers and maps of them always encode
	}
	request, err := http.NewRequestWithContext(ctx, method, c.server+path, bytes.NewReader(encoded))
	if err != nil {
		return err
	}
	request.Header.Set("Authorization", "Bearer "+c.token)
	request.Header.Set("User-Agent", fieldManager) // from which the API server takes the name of the manager
	request.Header.Set("Accept", "application/json")
	request.Header.Set("Content-Type", "application/json")
	if method == http.MethodPatch {
		request.Header.Set("Content-Type", "application/merge-patch+json")
	}
	response, err := c.http.Do(request)
	if err != nil {
		return c.unreachable(err)
	}
	defer func() { _ = response.Body.Close() }() // it is only read
	content, err := io.ReadAll(io.LimitReader(response.Body, maxAnswer))
	switch {
	case err != nil:
		return c.unreachable(err)
	case response.StatusCode >= http.StatusMultipleChoices:
		return c.failure(response, content)
	case json.Unmarshal(content, cmp.Or[any](answer, &struct{}{})) != nil:
		return fmt.Errorf("%s does not answer as an API server of Kubernetes does; check its URL", c.server)
	}
	return nil
}

// unreachable returns the error for a request without an answer.
func (c *client) unreachable(err error) error {
	var untrusted *tls.CertificateVerificationError
	var lookup *net.DNSError
	var errno syscall.Errno
	detail := ""
	switch {
	case errors.As(err, &untrusted):
		reason, _, _ := strings.Cut(untrusted.Err.Error(), ": current time")
		return fmt.Errorf("the API server %s is not trusted: %s; "+
			"give its CA and one of the names in its certificate to samara kubernetes set", c.server, reason)
	case errors.As(err, &lookup):
		detail = ": its name cannot be resolved"
	case errors.As(err, &errno):
		detail = ": " + errno.Error()
	}
	return fmt.Errorf("the API server %s does not answer%s; "+
		"check the control plane, and that controllers reach it", c.server, detail)
}

// A refusal is a Status with which the API server has refused a request.
type refusal struct {
	server string

	Kind    string
	Code    int
	Message string
	Details struct{ Causes []cause }
}

type cause struct{ Reason, Message string }

func (c cause) isBudget() bool { return c.Reason == "DisruptionBudget" }

func (r *refusal) Error() string {
	advice := "check its URL, and see its log"
	if r.lacksRight() {
		advice = "apply the output of samara kubernetes manifest with kubectl, and use the token of its account"
	}
	return fmt.Sprintf("the API server %s refuses: %s; %s", r.server, cleaned(r.Message), advice)
}

// cleaned returns a text from Kubernetes as a part of one line.
func cleaned(text string) string { return phrase.Shorten(phrase.OneLine(text), maxMessage, "…") }

var unauthorizedResource = regexp.MustCompile(` cannot \w+ resource `)

// lacksRight reports whether the authorizer has refused a resource. Admission has the same code, but other words.
func (r *refusal) lacksRight() bool {
	return r.Code == http.StatusForbidden && unauthorizedResource.MatchString(r.Message)
}

// isVerdict reports whether a disruption budget or an admission webhook has refused. These use the codes of a busy API
// server too.
func (r *refusal) isVerdict() bool {
	return slices.ContainsFunc(r.Details.Causes, cause.isBudget) || strings.HasPrefix(r.Message, "admission webhook ")
}

// A busyError is an answer that says nothing about the request: the API server or its storage is overloaded, or is
// restarting.
type busyError struct {
	server     string
	code       int
	message    string // of its Status, if it has one
	retryAfter time.Duration
}

func (b *busyError) Error() string {
	answer := strconv.Itoa(b.code)
	if b.message != "" {
		answer += " (" + cleaned(b.message) + ")"
	}
	return fmt.Sprintf("the API server %s is busy or restarting, and answers with the status %s; "+
		"try again, and if that lasts, check the control plane and its load", b.server, answer)
}

var busyStorage = regexp.MustCompile(`etcdserver: (leader changed|no leader|request timed out|too many requests)`)

// passes reports whether another attempt may get another answer. The API server's rate limiter answers 429 in plain
// text, and a load balancer answers 502 to 504 while an API server restarts.
func (b *busyError) passes() bool {
	switch b.code {
	case http.StatusTooManyRequests, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return true
	}
	return b.code == http.StatusInternalServerError && (b.retryAfter > 0 || busyStorage.MatchString(b.message))
}

// failure returns the error for an answer that is no success.
func (c *client) failure(response *http.Response, content []byte) error {
	code, r := response.StatusCode, &refusal{server: c.server}
	isStatus := json.Unmarshal(content, r) == nil && r.Kind == "Status"
	seconds, _ := strconv.ParseUint(response.Header.Get("Retry-After"), 10, 16) // without it, the backoff decides
	busy := &busyError{server: c.server, code: code, message: r.Message, retryAfter: time.Duration(seconds) * time.Second}
	switch {
	case code == http.StatusUnauthorized:
		return fmt.Errorf("the API server %s does not accept the token, which is expired, deleted, or still in base64; "+
			"give a new one to samara kubernetes set", c.server)
	case busy.passes() && !r.isVerdict():
		return busy
	case !isStatus: // as from a load balancer
		return fmt.Errorf("the API server %s answers with the status %d; check its URL and the control plane",
			c.server, code)
	}
	r.Code = code
	return r
}

// hasCode reports whether an error is a refusal with an HTTP status.
func hasCode(err error, code int) bool {
	var r *refusal
	return errors.As(err, &r) && r.Code == code
}
