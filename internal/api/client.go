package api

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/lib/identity"
)

// A Client calls the routes of operators: it sends each request to the controllers that it knows until one answers, and the
// errors are those of client.Client.Call. Its methods may be called from any goroutine.
type Client struct {
	*client.Client
	Consistency fleet.Consistency // of reads; "" is Default. Set it before the first request
}

// NewSocketClient returns a client of the controller that serves a Unix socket.
func NewSocketClient(path string) *Client {
	return &Client{Client: client.New(client.Config{Socket: path})}
}

// NewClient returns a client of the controllers at addresses, each a host and a port, which must show a certificate of the
// authority that has the pin. The client shows its own; nil shows none.
func NewClient(addresses []string, pin string, certificate func() (*tls.Certificate, error)) *Client {
	return &Client{Client: client.New(client.Config{Addresses: addresses, Pins: identity.Pinned(pin), Certificate: certificate})}
}

// newRequest returns a request to an endpoint. values replace the wildcards of its pattern, in order.
func newRequest[E ~endpoint](to E, body any, query url.Values, values ...string) client.Request {
	e := endpoint(to)
	method, pattern, _ := strings.Cut(e.route, " ")
	parts := strings.Split(pattern, "/")
	for i, p := range parts {
		if strings.HasPrefix(p, "{") && len(values) > 0 {
			parts[i] = url.PathEscape(values[0])
			values = values[1:]
		}
	}
	r := client.Request{Method: method, Path: strings.Join(parts, "/"), ReadOnly: e.readOnly}
	if len(query) > 0 {
		r.Path += "?" + query.Encode()
	}
	if _, empty := body.(None); !empty {
		r.Body = body
	}
	return r
}

// read sends a request that changes nothing.
func read[Res any](ctx context.Context, c *Client, e Endpoint[None, Res], query url.Values, values ...string) (answer Res, err error) {
	if c.Consistency != "" && e.reads == consistentRead {
		if query == nil {
			query = url.Values{}
		}
		query.Set(consistencyParam, string(c.Consistency))
	}
	err = c.Call(ctx, newRequest(e, None{}, query, values...), &answer)
	return answer, err
}

// ChangeOptions are the options of a change. The zero value makes it without a message.
type ChangeOptions struct {
	DryRun    bool              // return what would change, and change nothing
	Message   string            // message for the audit record
	If        []fleet.Condition // must hold when the change is made; otherwise the error is fleet.ErrConflict
	RequestID string            // a change that is sent several times with one id is made once; "" is a new id
	Prune     bool              // of Edit: delete the objects that it does not have, of the kinds that it has

	// Overwrite lists the fields that Samara wrote and that an Edit may change or remove: see ownership.Overwrite.
	Overwrite []string
	// Manager is the part of Samara for which a Patch is made, so that an apply keeps its values.
	Manager string

	force   bool
	path    string
	nodes   string
	subject string
}

func (o ChangeOptions) query() url.Values {
	q := url.Values{}
	if o.DryRun {
		q.Set(dryRunParam, "1")
	}
	if o.force {
		q.Set(forceParam, "1")
	}
	if o.path != "" {
		q.Set(pathParam, o.path)
	}
	if o.nodes != "" {
		q.Set(selectParam, o.nodes)
	}
	if o.subject != "" {
		q.Set(subjectParam, o.subject)
	}
	if o.Prune {
		q.Set(pruneParam, "1")
	}
	for _, field := range o.Overwrite {
		q.Add(overwriteParam, field)
	}
	if o.Manager != "" {
		q.Set(managerParam, o.Manager)
	}
	if o.Message != "" {
		q.Set(whyParam, o.Message)
	}
	for _, c := range o.If {
		q.Add(ifParam, c.String())
	}
	return q
}

// ErrDryRun is a part of the error of a dry run that got no answer.
var ErrDryRun = errors.New("nothing was changed, since this was a dry run")

// change sends a request that changes something, with one id, until its outcome is known.
func change[Req, Res any](ctx context.Context, c *Client, e Endpoint[Req, Res], body Req, o ChangeOptions, values ...string) (answer Res, err error) {
	r := newRequest(e, body, o.query(), values...)
	if r.ID = o.RequestID; r.ID == "" {
		r.ID = rand.Text()
	}
	r.ReadOnly = o.DryRun
	err = c.Call(ctx, r, &answer)
	if o.DryRun && errors.Is(err, fleet.ErrNoAnswer) {
		err = fmt.Errorf("%w; %w", err, ErrDryRun)
	}
	return answer, err
}

// Status returns how the controller that answers and its cluster are.
func (c *Client) Status(ctx context.Context) (Status, error) { return read(ctx, c, getStatus, nil) }

// Cluster returns the cluster's settings.
func (c *Client) Cluster(ctx context.Context) (ClusterView, error) {
	return read(ctx, c, getCluster, nil)
}

// RotateKeys replaces the cluster's CA and gossip key, or finishes that, unless it was done. It returns how far the rotation is.
func (c *Client) RotateKeys(ctx context.Context, r KeyRequest, o ChangeOptions) (Keys, error) {
	return change(ctx, c, rotateKeys, r, o)
}

// Unknown returns the machines that asked to boot and that are no node, newest first.
func (c *Client) Unknown(ctx context.Context) ([]fleet.UnknownMachine, error) {
	return read(ctx, c, listUnknown, nil)
}

// Discover lets unknown machines become the nodes that d names, until a time; a zero time ends that.
func (c *Client) Discover(ctx context.Context, d fleet.SetDiscoverable, o ChangeOptions) (Change, error) {
	return change(ctx, c, discoverNodes, d, o)
}

// Profiles returns all profiles, by name.
func (c *Client) Profiles(ctx context.Context) ([]ProfileView, error) {
	return read(ctx, c, listProfiles, nil)
}

// Profile returns one profile.
func (c *Client) Profile(ctx context.Context, name string) (ProfileView, error) {
	return read(ctx, c, getProfile, nil, name)
}

// Networks returns all networks, by name.
func (c *Client) Networks(ctx context.Context) ([]fleet.Network, error) {
	return read(ctx, c, listNetworks, nil)
}

// Network returns one network.
func (c *Client) Network(ctx context.Context, name string) (fleet.Network, error) {
	return read(ctx, c, getNetwork, nil, name)
}

// Configuration returns the whole configuration as of a revision that the history still has; 0 is now.
func (c *Client) Configuration(ctx context.Context, rev fleet.Revision) (Configuration, error) {
	query := url.Values{}
	if rev != 0 {
		query.Set(revisionParam, formatRevision(rev))
	}
	return read(ctx, c, getConfig, query)
}

// Patch creates, changes, renames or deletes the objects that a selection names, all or none. Its error is a *fleet.Refusal
// if it is about one object or field.
func (c *Client) Patch(ctx context.Context, p Patch, o ChangeOptions) (Change, error) {
	return change(ctx, c, patchConfig, p, o)
}

// Edit puts and deletes whole objects of the configuration, all or none.
func (c *Client) Edit(ctx context.Context, e fleet.Edit, o ChangeOptions) (Change, error) {
	return sendEdit(e, func(e fleet.Edit) (Change, error) { return change(ctx, c, editConfig, e, o) })
}

// Backup writes a backup to w: the state, and with blobs the images too. A backup that is torn lacks its end mark.
func (c *Client) Backup(ctx context.Context, w io.Writer, blobs bool) error {
	query := url.Values{}
	if blobs {
		query.Set(BlobsParam, "1")
	}
	resp, err := c.Do(ctx, newRequest(GetBackup, None{}, query))
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	switch _, err = io.Copy(w, resp.Body); {
	case errors.Is(err, io.ErrUnexpectedEOF):
		return fmt.Errorf("the controller stopped before the backup was complete; its log says why: %w", err)
	case err != nil && !errors.Is(err, fleet.ErrNoAnswer):
		return fmt.Errorf("write the backup: %w", err)
	}
	return err
}
