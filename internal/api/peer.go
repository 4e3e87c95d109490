package api

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net/netip"
	"net/url"
	"strconv"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/lib/hostaddr"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/internal/node/scheduler"
	"github.com/samara-hpc/samara/internal/swarm/replication"
)

var (
	PeerHeartbeat = Endpoint[None, Heartbeat]{route: "GET /v1/peer/heartbeat", allow: controllers,
		doc: "Heartbeat: status of a controller."}
	PeerPropose = Endpoint[Bytes, Committed]{route: "POST /v1/peer/propose", allow: controllers,
		limit: fleet.MaxCompressed,
		doc:   "Commit an encoded entry, as the leader."}
	PeerReadIndex = Endpoint[ReadRequest, Committed]{route: "POST /v1/peer/read", allow: controllers,
		limit: fleet.MaxAgentRequest,
		doc:   "The read index: the revision that a replica must have applied."}
	PeerTransfer = Endpoint[TransferRequest, None]{route: "POST /v1/peer/transfer", allow: controllers,
		limit: fleet.MaxAgentRequest,
		doc:   "Transfer the leadership from this controller to another."}
	PeerObserved = Endpoint[None, Observations]{route: "GET /v1/peer/observed", allow: controllers,
		query: []Parameter{AfterParam, HearsParam, ClockParam},
		doc:   "Observations of machines that boot; waits for new ones."}
	PeerRemembered = Endpoint[None, Remembered]{route: "GET /v1/peer/remembered", allow: controllers,
		query: []Parameter{AfterParam, HearsParam, ClockParam},
		doc:   "All that a controller knows of boots; one page."}
	PeerPull = ProgressEndpoint[replication.PullRequest, None]{route: "POST /v1/peer/pull", allow: controllers,
		limit: fleet.MaxAgentRequest,
		doc:   "Fetch blobs from another controller. The answer is lines of JSON."}
	PeerBlob = StreamEndpoint{route: "GET /v1/peer/blob/{digest}", allow: controllers,
		doc: "One blob."}
)

// A Heartbeat is a controller's answer to a heartbeat.
type Heartbeat struct {
	ID           string                   `json:"id"`
	Cluster      string                   `json:"cluster"` // the cluster's id
	Version      string                   `json:"version"` // of its program
	Format       int                      `json:"format"`  // of the log that its program understands
	Raft         json.RawMessage          `json:"raft"`    // raftstore.Status
	Revision     fleet.Revision           `json:"revision"`
	Leader       string                   `json:"leader"` // the leader's id as far as it knows; "" is none
	Disk         DiskUsage                `json:"disk"`
	Blobs        int                      `json:"blobs"`         // of those in the state, that it holds
	BlobsMissing int                      `json:"blobs_missing"` // of those in the state, that it lacks
	BlobsCorrupt int                      `json:"blobs_corrupt"` // found by its last scrub
	Time         time.Time                `json:"time"`          // by its clock
	Seeds        []replication.SeededRoot `json:"seeds,omitempty"`
	Addresses    fleet.Addresses          `json:"addresses,omitempty"` // where nodes reach it, beside its address in the state
	CA           string                   `json:"ca"`                  // identity.IssuerID of its certificate
	Dashboard    string                   `json:"dashboard,omitempty"` // URL of its dashboard, if it serves one

	MaxRequest int64 `json:"max_request,omitempty"` // bytes that its swarm port serves at once; 0: see Format

	// The time in which at least one controller has always run, and its length. An earlier release sends neither.
	Epoch    string        `json:"epoch,omitempty"`
	EpochAge time.Duration `json:"epoch_age_ns,omitempty"`

	KeyFailure string `json:"key_failure,omitempty"` // why it cannot use the cluster's keys

	SlurmFailure  *string   `json:"slurm_failure,omitempty"`  // see scheduler.SlurmAccess
	SlurmTokenEnd time.Time `json:"slurm_token_end,omitzero"` // likewise

	// Only the leader has these: see scheduler.View.
	Waits      []scheduler.Wait    `json:"waits,omitempty"`
	Jobs       scheduler.JobReport `json:"jobs,omitzero"`
	Schedulers scheduler.Statuses  `json:"schedulers,omitempty"`
}

// HearsParam has the ids of the asking controller and of those whose observations it receives. Controllers up to format
// 9 do not send it, and get Observations.Boots in place of Observations.Facts.
var HearsParam = textParameter("hears", "a controller whose observations the asking one receives; may be repeated")

// ClockParam has the observe.Stamp that the asking controller is at. Controllers up to format 17 do not send it.
var ClockParam = numberParameter("clock", "the reading of the asking controller's logical clock")

// An Observer is a controller that asks for observations.
type Observer struct {
	Hears []string      // see HearsParam
	Clock observe.Stamp // see ClockParam
}

// ObserverOf returns the controller that has sent a request.
func ObserverOf(r *Request) Observer {
	clock, _ := strconv.ParseInt(r.Param(ClockParam), 10, 64) // 0 if it is missing
	return Observer{Hears: r.URL.Query()[HearsParam.Name], Clock: observe.Stamp(clock)}
}

func (o Observer) query(after string) url.Values {
	return url.Values{AfterParam.Name: {after}, HearsParam.Name: o.Hears, ClockParam.Name: {fmt.Sprint(o.Clock)}}
}

// Observations are what one controller saw of machines that boot.
type Observations struct {
	Facts    observe.Facts          `json:"facts,omitzero"`
	Boots    []fleet.Boot           `json:"boots,omitempty"`
	Warnings []fleet.Warning        `json:"warnings,omitempty"`
	Unknown  []fleet.UnknownMachine `json:"unknown,omitempty"`
	Enrolled []observe.Enrollment   `json:"enrolled,omitempty"`
	Next     string                 `json:"next"` // cursor for the next request
	Time     time.Time              `json:"time"` // of the answer, by that controller's clock

	Inventories []observe.Inventory `json:"inventories,omitempty"`
}

// Remembered is a page of a controller's journal: see observe.Page. Next is "" on the last page.
type Remembered struct {
	Observations
	Watched time.Time `json:"watched,omitzero"` // until when a controller would have received any report
}

// A Committed is a leader's answer with a revision.
type Committed struct {
	Revision fleet.Revision `json:"revision"`
}

// A ReadRequest requests the read index from the leader.
type ReadRequest struct {
	Consistency fleet.Consistency `json:"consistency"`
}

// A PeerClient is how a controller calls the others, each at its address, a host and a port. Its methods may be called from any
// goroutine; their errors are those of client.Client.Call. Contexts are the only deadlines, except where a method says otherwise.
type PeerClient struct {
	calls   *client.Client // short calls, which may be many
	streams *client.Client // long ones, and Heartbeat, which must not wait for calls
	blobs   *client.Client // keeps its connections: a handshake for each of thousands of small blobs takes too long
}

const (
	peerConns        = 64               // to one controller, for calls: more would only queue at the other end
	heartbeatTimeout = time.Second      // of Heartbeat
	observeTimeout   = 25 * time.Second // of Observed, which waits up to ten seconds
	maxPeerAnswer    = 64 << 20         // bytes: observations of 10,000 machines
)

// NewPeerClient returns a client for the other controllers. Their certificates must be of an authority that has one of the pins, and
// pass verify, which may be nil. The client shows its own.
// from is this controller's address, for which the others reserve places at their control port.
func NewPeerClient(
	from netip.Addr, pins func() []string, certificate func() (*tls.Certificate, error),
	verify func(address string, c *x509.Certificate) error,
) *PeerClient {
	config := client.Config{From: hostaddr.Source(from), Pins: pins, Certificate: certificate, Verify: verify}
	streams := client.New(config)
	config.MaxConns = peerConns
	return &PeerClient{calls: client.New(config), streams: streams, blobs: client.New(config)}
}

// Close closes idle connections. Calls under way go on.
func (c *PeerClient) Close() {
	c.calls.Close()
	c.streams.Close()
	c.blobs.Close()
}

// callPeer sends one request to the controller at address, without a retry.
func callPeer[Res any](ctx context.Context, over *client.Client, address string, r client.Request) (answer Res, err error) {
	r.To, r.MaxAnswer = address, maxPeerAnswer
	err = over.Call(ctx, r, &answer)
	return answer, err
}

// Heartbeat returns how another controller is, within a second.
func (c *PeerClient) Heartbeat(ctx context.Context, address string) (Heartbeat, error) {
	ctx, cancel := context.WithTimeout(ctx, heartbeatTimeout)
	defer cancel()
	return callPeer[Heartbeat](ctx, c.streams, address, newRequest(PeerHeartbeat, None{}, nil))
}

// Propose has the leader commit an encoded entry. After fleet.ErrUncertain the entry may still be committed; after any other
// error it is not.
func (c *PeerClient) Propose(ctx context.Context, address string, entry []byte) (fleet.Revision, error) {
	answer, err := callPeer[Committed](ctx, c.calls, address, newRequest(PeerPropose, entry, nil))
	return answer.Revision, err
}

// ReadIndex returns the revision that a replica must have applied for a read of that consistency. The error wraps
// fleet.ErrNotLeader if the controller at address does not lead.
func (c *PeerClient) ReadIndex(ctx context.Context, address string, consistency fleet.Consistency) (fleet.Revision, error) {
	r := newRequest(PeerReadIndex, ReadRequest{consistency}, nil)
	r.Idempotent = true
	answer, err := callPeer[Committed](ctx, c.calls, address, r)
	return answer.Revision, err
}

// Transfer has the leader make another controller the leader; an empty id stands for the voter that is most up to date.
func (c *PeerClient) Transfer(ctx context.Context, address, to string) error {
	_, err := callPeer[None](ctx, c.calls, address, newRequest(PeerTransfer, TransferRequest{To: to}, nil))
	return err
}

// Observed returns what another controller observed after the mark of an earlier answer. It waits for something new.
func (c *PeerClient) Observed(ctx context.Context, address, after string, self Observer) (Observations, error) {
	ctx, cancel := context.WithTimeout(ctx, observeTimeout)
	defer cancel()
	request := newRequest(PeerObserved, None{}, self.query(after))
	return callPeer[Observations](ctx, c.streams, address, request)
}

// Remembered returns a page of what another controller remembers. after is "" or the Next of the page before.
func (c *PeerClient) Remembered(ctx context.Context, address, after string, self Observer) (Remembered, error) {
	ctx, cancel := context.WithTimeout(ctx, observeTimeout)
	defer cancel()
	request := newRequest(PeerRemembered, None{}, self.query(after))
	return callPeer[Remembered](ctx, c.streams, address, request)
}

// Pull has another controller fetch blobs, and calls progress for each line of the answer. When ctx ends, that controller
// cancels the pull.
func (c *PeerClient) Pull(
	ctx context.Context, address string, r replication.PullRequest, progress func(Progress),
) error {
	request := newRequest(PeerPull, r, nil)
	request.To, request.Idempotent = address, true
	_, err := callWithProgress[None](ctx, c.streams, request, progress)
	return err
}

// Blob opens a blob that another controller holds, and returns its size. The caller verifies its digest, and closes it.
func (c *PeerClient) Blob(ctx context.Context, address string, d fleet.Digest) (io.ReadCloser, int64, error) {
	r := newRequest(PeerBlob, None{}, nil, d.String())
	r.To = address
	resp, err := c.blobs.Do(ctx, r)
	if err != nil {
		return nil, 0, err
	}
	if resp.ContentLength < 0 {
		_ = resp.Body.Close()
		return nil, 0, fmt.Errorf("blob %s: %s does not send its size", d, address)
	}
	return resp.Body, resp.ContentLength, nil
}
