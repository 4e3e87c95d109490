package fleet

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
)

// snapshotHead is the first line of every snapshot.
type snapshotHead struct {
	Samara string `json:"samara"`                     // snapshotMagic
	Format int    `json:"format"`                     // State.Format of what follows
	Draft  string `json:"draft,omitempty" since:"18"` // the draft of Format; see Drafts
}

// Values of snapshotHead.Samara.
const (
	snapshotMagic   = "snapshot"
	unreleasedMagic = "state" // before the first release
)

// ErrSnapshot means that a snapshot is torn, corrupt, or of another release.
var ErrSnapshot = errors.New("unreadable snapshot")

// A snapshotRecord is one line of a snapshot; exactly one field is set, and the last line has End.
type snapshotRecord struct {
	Cluster *Cluster     `json:"cluster,omitempty"`
	Network *Network     `json:"network,omitempty"`
	Image   *Image       `json:"image,omitempty"`
	Profile *Profile     `json:"profile,omitempty"`
	Node    *Node        `json:"node,omitempty"`
	Overlay *Overlay     `json:"overlay,omitempty"`
	Secret  *SecretFile  `json:"secret,omitempty"`
	Token   *JoinToken   `json:"token,omitempty"`
	User    *User        `json:"user,omitempty"`
	Rollout *Rollout     `json:"rollout,omitempty"`
	Hold    *hold        `json:"hold,omitempty"`
	Outcome *Outcome     `json:"outcome,omitempty"` // oldest first
	History *historyHead `json:"history,omitempty"` // before the first Change
	Change  *Record      `json:"change,omitempty"`  // oldest first
	End     *snapshotEnd `json:"end,omitempty"`

	PreviousSecret *PreviousSecret `json:"previous_secret,omitempty" since:"2"`
	Silence        *Silence        `json:"silence,omitempty" since:"5"`
	Wipe           *Wipe           `json:"wipe,omitempty" since:"6"`
	Prefetch       *Prefetch       `json:"prefetch,omitempty" since:"6"`
	Webhook        *Webhook        `json:"webhook,omitempty" since:"7"`
	BMCLease       *BMCLease       `json:"bmc_lease,omitempty" since:"8"`
	TPM            *EnrolledTPM    `json:"tpm,omitempty" since:"9"`
	Maintenance    *Maintenance    `json:"maintenance,omitempty" since:"13"`
	Machine        *Machine        `json:"machine,omitempty" since:"13"`
	SSO            *SSO            `json:"sso,omitempty" since:"16"`
	Kubernetes     *Kubernetes     `json:"kubernetes,omitempty" since:"17"`
}

type historyHead struct {
	Since Revision `json:"since"`
}

type snapshotEnd struct {
	Revision Revision `json:"revision"`
	Records  int      `json:"records"`
}

// WriteTo writes s as lines of JSON: the format, one object a line, and an end line with the revision and the number
// of objects. Equal states give equal bytes. It implements io.WriterTo.
func (s State) WriteTo(w io.Writer) (int64, error) {
	count := &countingWriter{w: w}
	b := bufio.NewWriter(count)
	enc := json.NewEncoder(b)
	err := enc.Encode(snapshotHead{snapshotMagic, s.Format(), draftOf(s.Format(), Drafts)})
	records := 0
	put := func(r snapshotRecord) {
		if err == nil {
			err = enc.Encode(r)
		}
		records++
	}
	if s.cluster != nil {
		put(snapshotRecord{Cluster: s.cluster})
	}
	for n := range s.networks.all() {
		put(snapshotRecord{Network: n})
	}
	for i := range s.images.all() {
		put(snapshotRecord{Image: &i})
	}
	for p := range s.profiles.all() {
		put(snapshotRecord{Profile: p})
	}
	for n := range s.nodes.all() {
		put(snapshotRecord{Node: n})
	}
	for o := range s.overlays.all() {
		put(snapshotRecord{Overlay: o})
	}
	for f := range s.secrets.all() {
		put(snapshotRecord{Secret: &f})
	}
	for p := range s.oldSecrets.all() {
		put(snapshotRecord{PreviousSecret: &p})
	}
	for t := range s.tokens.all() {
		put(snapshotRecord{Token: &t})
	}
	for u := range s.users.all() {
		put(snapshotRecord{User: u})
	}
	for r := range s.rollouts.all() {
		put(snapshotRecord{Rollout: r})
	}
	for h := range s.holds.all() {
		put(snapshotRecord{Hold: &h})
	}
	for p := range s.prefetches.all() {
		put(snapshotRecord{Prefetch: &p})
	}
	for _, one := range s.silences {
		put(snapshotRecord{Silence: &one})
	}
	for w := range s.wipes.all() {
		put(snapshotRecord{Wipe: w})
	}
	for w := range s.webhooks.all() {
		put(snapshotRecord{Webhook: w})
	}
	for l := range s.bmcLeases.all() {
		put(snapshotRecord{BMCLease: &l})
	}
	for t := range s.tpms.all() {
		put(snapshotRecord{TPM: t})
	}
	for m := range s.maintenance.all() {
		put(snapshotRecord{Maintenance: m})
	}
	for m := range s.machines.all() {
		put(snapshotRecord{Machine: m})
	}
	if s.sso != nil {
		put(snapshotRecord{SSO: s.sso})
	}
	if s.kubernetes != nil {
		put(snapshotRecord{Kubernetes: s.kubernetes})
	}
	for o := range s.outcomes.all() {
		put(snapshotRecord{Outcome: o})
	}
	if s.history.since != 0 {
		put(snapshotRecord{History: &historyHead{s.history.since}})
	}
	for r := range s.history.records.all() {
		put(snapshotRecord{Change: &r.Record})
	}
	if err == nil {
		err = enc.Encode(snapshotRecord{End: &snapshotEnd{s.rev, records}})
	}
	if err == nil {
		err = b.Flush()
	}
	if err != nil {
		return count.n, fmt.Errorf("write snapshot: %w", err)
	}
	return count.n, nil
}

type countingWriter struct {
	w io.Writer
	n int64
}

func (c *countingWriter) Write(p []byte) (int, error) {
	n, err := c.w.Write(p)
	c.n += int64(n)
	return n, err
}

// ReadState reads what WriteTo wrote. It also reads a snapshot of a newer format, if that has nothing which this release does
// not know: to go on from it, the caller compares State.Format with the format that it writes. The error wraps ErrSnapshot,
// or is the reader's own. For a snapshot of another draft it also wraps ErrDraft.
func ReadState(r io.Reader) (State, error) { return readState(r, false) }

// ConvertState is ReadState that also reads a snapshot of another draft, if that has no field which this one lacks. It
// is for a state from which a new log begins: the entries of another draft may give other results here.
func ConvertState(r io.Reader) (State, error) { return readState(r, true) }

func readState(r io.Reader, anyDraft bool) (State, error) {
	in := bufio.NewReader(r)
	line, err := in.ReadSlice('\n')
	if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, bufio.ErrBufferFull) {
		return State{}, fmt.Errorf("read snapshot: %w", err)
	}
	var head snapshotHead
	err = json.Unmarshal(line, &head)
	switch {
	case err == nil && head.Samara == unreleasedMagic:
		return State{}, fmt.Errorf("%w: %w", ErrSnapshot, errUnreleased)
	case err != nil || head.Samara != snapshotMagic || head.Format < 1 || !bytes.HasSuffix(line, []byte("\n")):
		return State{}, fmt.Errorf("%w: its first line is %.60q, which is not that of a snapshot", ErrSnapshot, line)
	}
	otherDraft := CheckDraft(head.Format, head.Draft)
	if otherDraft != nil && !anyDraft {
		return State{}, fmt.Errorf("%w: it %w; %s", ErrSnapshot, otherDraft, draftAdvice)
	}
	s, err := readRecords(in, head.Format)
	if err != nil && otherDraft != nil {
		err = fmt.Errorf("%w; it %w; restore it with the version that wrote it", err, otherDraft)
	}
	if err != nil && head.Format > Format {
		err = fmt.Errorf("it has format %d, and this release of samara reads up to %d; install the release that wrote it", head.Format, Format)
	}
	if err != nil {
		return State{}, fmt.Errorf("%w: %w", ErrSnapshot, err)
	}
	return s, nil
}

// readRecords reads all lines of a snapshot but the first.
func readRecords(r io.Reader, format int) (State, error) {
	var s State
	dec := json.NewDecoder(r)
	dec.DisallowUnknownFields()
	for records := 0; ; records++ {
		var rec snapshotRecord
		if err := dec.Decode(&rec); err != nil {
			return s, fmt.Errorf("after %d records: %w", records, err)
		}
		if rec.End != nil {
			if rec.End.Records != records {
				return s, fmt.Errorf("%d records, its last line says %d", records, rec.End.Records)
			}
			if s.Format() != format {
				return s, fmt.Errorf("its first line says format %d, its cluster %d", format, s.Format())
			}
			s.rev = rec.End.Revision
			return s.indexHolds()
		}
		var err error
		if s, err = s.load(rec); err != nil {
			return s, fmt.Errorf("record %d: %w", records+1, err)
		}
	}
}

// load puts one record of a snapshot into s, and rebuilds the indexes that snapshots leave out. It does not check objects as
// a change does: a rule that came later must not make an old snapshot unreadable.
func (s State) load(rec snapshotRecord) (State, error) {
	switch {
	case rec.Cluster != nil:
		s.cluster = rec.Cluster
	case rec.Network != nil:
		s.networks = s.networks.put([]byte(rec.Network.Name), rec.Network)
	case rec.Image != nil:
		if _, ok := rec.Image.Version(rec.Image.Current); !ok {
			return s, fmt.Errorf("image %q without a current version", rec.Image.Name)
		}
		s.images = s.images.put([]byte(rec.Image.Name), *rec.Image)
	case rec.Profile != nil:
		s.profiles = s.profiles.put([]byte(rec.Profile.Name), rec.Profile)
	case rec.Node != nil:
		s = s.indexAddresses(*rec.Node).indexProfiles(*rec.Node).indexDiscoverable(*rec.Node).indexPassword(*rec.Node)
		s = s.withNode(rec.Node.Name, rec.Node)
	case rec.Overlay != nil:
		s.overlays = s.overlays.put([]byte(rec.Overlay.Name), rec.Overlay)
	case rec.Secret != nil:
		s.secrets = s.secrets.put([]byte(rec.Secret.Path), *rec.Secret)
	case rec.PreviousSecret != nil:
		s.oldSecrets = s.oldSecrets.put([]byte(rec.PreviousSecret.Path), *rec.PreviousSecret)
	case rec.Token != nil:
		if err := checkID("token", rec.Token.ID); err != nil {
			return s, err
		}
		s.tokens = s.tokens.put([]byte(rec.Token.ID), *rec.Token)
	case rec.User != nil:
		s.users = s.users.put([]byte(rec.User.Name), rec.User)
	case rec.Rollout != nil:
		s.rollouts = s.rollouts.put([]byte(rec.Rollout.Name), rec.Rollout)
	case rec.Hold != nil:
		s.holds = s.holds.put([]byte(rec.Hold.Node), *rec.Hold)
	case rec.Prefetch != nil:
		s.prefetches = s.prefetches.put([]byte(rec.Prefetch.Node), *rec.Prefetch)
	case rec.Silence != nil:
		s.silences = append(s.silences, *rec.Silence)
	case rec.Wipe != nil:
		s = s.putWipe(*rec.Wipe)
	case rec.Webhook != nil:
		s.webhooks = s.webhooks.put([]byte(rec.Webhook.Name), rec.Webhook)
	case rec.BMCLease != nil:
		s = s.putLease(*rec.BMCLease)
	case rec.TPM != nil:
		s = s.putTPM(*rec.TPM)
	case rec.Maintenance != nil:
		s = s.putMaintenance(*rec.Maintenance)
	case rec.Machine != nil:
		s = s.putMachine(*rec.Machine)
	case rec.SSO != nil:
		s.sso = rec.SSO
	case rec.Kubernetes != nil:
		s.kubernetes = rec.Kubernetes
	case rec.Outcome != nil:
		if err := rec.Outcome.check(); err != nil {
			return s, err
		}
		if s.outcomes.get(rec.Outcome.ID) != nil {
			return s, fmt.Errorf("two outcomes of request %s", rec.Outcome.ID)
		}
		s.outcomes = s.outcomes.add(rec.Outcome)
	case rec.History != nil:
		s.history.since = rec.History.Since
	case rec.Change != nil:
		if s.history.since == 0 || rec.Change.Revision <= s.history.last() {
			return s, fmt.Errorf("the change at revision %d is out of order", rec.Change.Revision)
		}
		s.history = s.history.add(newHistoryRecord(*rec.Change))
	default:
		return s, errors.New("empty")
	}
	return s, nil
}

// Hash returns the SHA-256 of s's snapshot. Replicas at one revision have one hash.
func (s State) Hash() Digest {
	h := sha256.New()
	if _, err := s.WriteTo(h); err != nil {
		panic("fleet: a state cannot be encoded: " + err.Error()) // plain structs into a hash: only a broken type can fail
	}
	return Digest(h.Sum(nil))
}
