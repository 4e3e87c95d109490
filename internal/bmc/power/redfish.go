package power

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/stmcginnis/gofish"
	"github.com/stmcginnis/gofish/schemas"
)

// A redfishBMC is a machine behind a Redfish service (DMTF DSP0266). gofish keeps the session. Resources are decoded
// into small types of this package: those of gofish do not tell an absent property from an empty one, and fetch whole
// collections in no fixed order.
type redfishBMC struct {
	client  *gofish.APIClient
	machine Machine
	system  *system
	reason  string    // why system is the machine
	hosts   []*system // all that the BMC can switch
	started bool      // whether this session has switched the machine on

	transport http.RoundTripper

	sessionsTaken bool // by other programs, so that each request has the password
	optionalSteps
}

// Limits of what a BMC can make a controller read.
const (
	maxResponse = 16 << 20 // bytes; some BMCs send a whole event log at once
	maxPages    = 20       // of one collection
)

// idleTimeout closes a connection before the BMC does, and also closes what a failed login leaves. It outlasts the
// pause between two polls, each of which would otherwise cost a TLS handshake.
const idleTimeout = pollInterval + time.Second

func redfishAddress(m Machine) netip.AddrPort {
	return netip.AddrPortFrom(m.BMC.Address, uint16(cmp.Or(m.BMC.Port, 443)))
}

func redfishTransport(m Machine) tolerantTransport {
	if m.dial == nil {
		m.dial = (&net.Dialer{Timeout: 10 * time.Second}).DialContext
	}
	return tolerantTransport{limitedTransport{&http.Transport{
		DialContext:         m.dial,
		TLSHandshakeTimeout: 10 * time.Second,
		TLSClientConfig:     tlsConfig(m),
		DisableCompression:  true,
		IdleConnTimeout:     idleTimeout,
	}}}
}

// A limitedTransport ends responses after maxResponse bytes. It also records them for Switch.Record.
type limitedTransport struct{ *http.Transport }

func (t limitedTransport) RoundTrip(q *http.Request) (*http.Response, error) {
	resp, err := t.Transport.RoundTrip(q)
	if err != nil {
		return nil, err
	}
	resp.Body = http.MaxBytesReader(nil, resp.Body, maxResponse)
	if err := recordRedfish(q, resp); err != nil {
		return nil, err
	}
	return resp, nil
}

// A link refers to a resource. The zero value is a link that the BMC does not have.
type link struct {
	Path string `json:"@odata.id"`
}

// id returns the last part of the path, which by convention is the Id of the resource.
func (l link) id() string { return path.Base(l.Path) }

// errNoLink means that a BMC does not have a kind of resource.
var errNoLink = errors.New("it names no such resource")

// checkPath keeps requests at the BMC: a path is appended to its address.
func checkPath(path string) error {
	if !strings.HasPrefix(path, "/") {
		return errNoLink
	}
	return nil
}

// get reads a resource into v.
func (r *redfishBMC) get(ctx context.Context, path string, v any) error {
	_, err := r.getWithETag(ctx, path, v)
	return err
}

// getWithETag reads a resource into v, and returns its header ETag. It skips properties that have the wrong type.
func (r *redfishBMC) getWithETag(ctx context.Context, path string, v any) (string, error) {
	if err := checkPath(path); err != nil {
		return "", err
	}
	resp, err := r.client.WithContext(ctx).Get(path)
	defer schemas.DeferredCleanupHTTPResponse(resp)
	if err != nil {
		return "", withStatus(err)
	}
	var wrongType *json.UnmarshalTypeError
	if err := json.NewDecoder(resp.Body).Decode(v); err != nil && !errors.As(err, &wrongType) {
		return "", fmt.Errorf("read %.100s: %w", path, err)
	}
	return strings.Replace(resp.Header.Get("ETag"), `-gzip"`, `"`, 1), nil // a suffix that Apache adds
}

// post starts an action. It sends no ETag, which may have changed with the boot settings.
func (r *redfishBMC) post(ctx context.Context, path string, body any) error {
	if err := checkPath(path); err != nil {
		return err
	}
	resp, err := r.client.WithContext(ctx).Post(path, body)
	schemas.DeferredCleanupHTTPResponse(resp)
	return withStatus(err)
}

// patch changes a resource that has an ETag, which may be "".
func (r *redfishBMC) patch(ctx context.Context, path, etag string, body any) error {
	if err := checkPath(path); err != nil {
		return err
	}
	header := map[string]string{}
	if etag != "" {
		header["If-Match"] = etag
	}
	resp, err := r.client.WithContext(ctx).PatchWithHeaders(path, body, header)
	schemas.DeferredCleanupHTTPResponse(resp)
	return withStatus(err)
}

// A page is a part of a collection.
type page[T any] struct {
	Members []T
	Count   int    `json:"Members@odata.count"` // of all pages
	Next    string `json:"Members@odata.nextLink"`
}

// members returns the members of a collection. They are mere links, unless the BMC expands them.
func members[T any](ctx context.Context, r *redfishBMC, path string) ([]T, error) {
	var all []T
	for range maxPages {
		var p page[T]
		if err := r.get(ctx, path, &p); err != nil {
			return all, err
		}
		if all = append(all, p.Members...); p.Next == "" || p.Next == path || len(p.Members) == 0 {
			return all, nil
		}
		path = p.Next
	}
	return all, fmt.Errorf("a collection has more than %d pages", maxPages)
}

// maxMembers is how many members of a collection readAll reads.
const maxMembers = 64

// readAll reads each member of a collection. It returns those that it could read, and the first error.
func readAll[T any](ctx context.Context, r *redfishBMC, collection link) (all []T, failed error) {
	links, failed := members[link](ctx, r, collection.Path)
	for _, l := range links[:min(len(links), maxMembers)] {
		var member T
		if err := r.get(ctx, l.Path, &member); err != nil {
			failed = cmp.Or(failed, err)
			continue
		}
		all = append(all, member)
	}
	return all, failed
}

// share returns a context with the nth part of the time that ctx has left, so that what hangs leaves time for the rest.
func share(ctx context.Context, n int) (context.Context, context.CancelFunc) {
	deadline, ok := ctx.Deadline()
	if !ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, time.Until(deadline)/time.Duration(n))
}

// A vendor is a maker of BMCs that needs something of its own.
type vendor string

// The vendors, as their services name themselves.
const (
	dell       vendor = "dell"
	hpe        vendor = "hp" // also iLO 4
	lenovo     vendor = "lenovo"
	supermicro vendor = "supermicro"
)

// vendor returns the maker of the BMC, or "" for all others. That of the machine counts last: Lenovo sells AMI's too.
func (r *redfishBMC) vendor() vendor {
	var oem map[string]json.RawMessage
	_ = json.Unmarshal(r.client.Service.OEM, &oem) // most have none
	names := append(slices.Sorted(maps.Keys(oem)), r.client.Service.Vendor)
	if len(oem) == 0 && r.client.Service.Vendor == "" {
		names = []string{r.system.Manufacturer}
	}
	for _, v := range []vendor{dell, hpe, lenovo, supermicro} {
		if slices.ContainsFunc(names, func(n string) bool { return strings.HasPrefix(strings.ToLower(n), string(v)) }) {
			return v
		}
	}
	return ""
}

// explain adds what to do about an error.
func explain(m Machine, err error) error {
	var unknown *tls.CertificateVerificationError
	var changed certificateError
	var op *net.OpError
	switch {
	case errors.As(err, &op) && op.Op == "dial" && !errors.Is(err, context.Canceled):
		return errNoService(m, cmp.Or(errors.Unwrap(op.Err), op.Err).Error())
	case errors.Is(err, http.ErrSchemeMismatch), errors.As(err, &tls.RecordHeaderError{}):
		return errNoService(m, "it does not speak TLS")
	case errors.As(err, &unknown):
		condition := specific{"if its SHA-256 fingerprint is " + fingerprint(unknown.UnverifiedCertificates[0]),
			"to see the fingerprints and trust them"}
		return errorf("the certificate of %s is not trusted yet; %s: samara power trust %s",
			m.itsBMC(), condition, m.name())
	case errors.As(err, &changed):
		return errorf("%s has another certificate than the trusted one%s; if that is its new one, "+
			"forget the old one: samara node unset %s --bmc-certificate",
			m.itsBMC(), specific{", with the SHA-256 fingerprint " + changed.fingerprint, ""}, m.name())
	case isAlert(err) && m.BMC.Certificate == "":
		return errorf("%s refuses the TLS handshake; older cipher suites are offered once its "+
			"certificate is trusted: samara power trust %s", m.itsBMC(), m.name())
	case isAlert(err):
		return errorf("%s refuses the TLS handshake (%w); it needs TLS 1.2 with AES, and ECDHE or RSA "+
			"key exchange; update its firmware, or use IPMI: samara node set %s --bmc-driver lanplus",
			m.itsBMC(), err, m.name())
	}
	if isRejection(err) {
		return errRejected(m)
	}
	return errorf("%s: %w", m.itsBMC(), err)
}

// errNoService means that no Redfish service is reached at the BMC's address and port.
func errNoService(m Machine, reason string) error {
	return errorf("no answer by Redfish from %s, port %d (%s); check --bmc-address and --bmc-port, and "+
		"that HTTPS is enabled in the BMC, or use IPMI: samara node set %s --bmc-driver lanplus",
		m.itsBMC(), redfishAddress(m).Port(), reason, m.name())
}

// errRejected means that the BMC does not accept the user and password, or that there are none.
func errRejected(m Machine) error {
	return errorf("%s %w, or has none here; samara node set %s --bmc-user USER --bmc-password PASSWORD",
		m.itsBMC(), ErrRejected, m.name())
}

// A statusError is an answer of a BMC with an HTTP status that means failure.
type statusError struct {
	status  int
	message string
}

func (e statusError) Error() string {
	return strings.TrimSuffix(fmt.Sprintf("%d %s: %.200s", e.status, http.StatusText(e.status), e.message), ": ")
}

// Is reports errBusy for the statuses by which a BMC rejects a request for now.
func (e statusError) Is(target error) bool {
	later := []int{http.StatusServiceUnavailable, http.StatusGatewayTimeout, http.StatusTooManyRequests}
	return target == errBusy && slices.Contains(later, e.status)
}

// withStatus replaces an error of gofish that has a whole response by a statusError with its message.
func withStatus(err error) error {
	var e *schemas.Error
	if !errors.As(err, &e) || e.HTTPReturnedStatusCode == 0 {
		return err
	}
	short := statusError{e.HTTPReturnedStatusCode, e.Message}
	if len(e.ExtendedInfos) > 0 {
		short.message = cmp.Or(e.ExtendedInfos[0].Message, e.ExtendedInfos[0].MessageID, e.Message)
	}
	return short
}

// statusOf returns the HTTP status in an error, or 0.
func statusOf(err error) int {
	var e statusError
	errors.As(withStatus(err), &e)
	return e.status
}

// close logs out. If the BMC does not answer, it ends the session by itself later.
func (r *redfishBMC) close() {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	r.client.WithContext(context.WithValue(ctx, logoutKey{}, true)).Logout()
}
