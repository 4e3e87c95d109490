package fleet

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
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
	Outage         *Rollout        `json:"outage,omitempty" since:"18"`
	Result         *Result         `json:"result,omitempty" since:"18"`
	Faults         *FaultRecord    `json:"faults,omitempty" since:"18"`
	NodeSecrets    *NodeSecrets    `json:"node_secrets,omitempty" since:"18"`
	Staged         *stagedPiece    `json:"staged,omitempty" since:"18"`
	Release        *DiskRelease    `json:"release,omitempty" since:"19"`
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
	var rec snapshotRecord
	for _, c := range s.collections(&rec) {
		c.write(func() {
			if err == nil {
				err = enc.Encode(&rec)
			}
			records++
		})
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
	var rec snapshotRecord
	collections := s.collections(&rec)
	for records := 0; ; records++ {
		rec = snapshotRecord{}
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
		if err := s.checkRecord(rec); err != nil {
			return s, fmt.Errorf("record %d: %w", records+1, err)
		}
		at := slices.IndexFunc(collections, func(c collection) bool { return c.isSet() })
		collections[at].load()
	}
}

// A collection connects one kind of object in a state with its field in a snapshotRecord.
type collection struct {
	write func(emit func()) // sets the field to each object in turn, and calls emit
	isSet func() bool       // reports whether the field is set
	load  func()            // adds the object in the field to the state
}

// collections returns all that a snapshot holds of s, in the order of its lines. Each line passes through r.
// Loading rebuilds the indexes that snapshots leave out.
func (s *State) collections(r *snapshotRecord) []collection {
	var head *historyHead
	if s.history.since != 0 {
		head = &historyHead{s.history.since}
	}
	changes := mapSeq(s.history.records.all(), func(r *historyRecord) *Record { return &r.Record })
	return []collection{
		collect(&r.Cluster, ifSet(s.cluster), func(c *Cluster) { s.cluster = c }),
		collect(&r.Network, s.networks.all(), func(n *Network) { store(&s.networks, n.Name, n) }),
		collect(&r.Image, pointers(s.images.all()), func(i *Image) { store(&s.images, i.Name, *i) }),
		collect(&r.Profile, s.profiles.all(), func(p *Profile) { store(&s.profiles, p.Name, p) }),
		collect(&r.Node, s.nodes.all(), func(n *Node) {
			*s = s.indexAddresses(*n).indexProfiles(*n).indexDiscoverable(*n).indexPassword(*n).withNode(n.Name, n)
		}),
		collect(&r.Overlay, s.overlays.all(), func(o *Overlay) { store(&s.overlays, o.Name, o) }),
		collect(&r.Secret, pointers(s.secrets.all()), func(f *SecretFile) { store(&s.secrets, f.Path, *f) }),
		collect(&r.PreviousSecret, pointers(s.oldSecrets.all()), func(p *PreviousSecret) {
			store(&s.oldSecrets, p.Path, *p)
		}),
		collect(&r.Token, pointers(s.tokens.all()), func(t *JoinToken) { store(&s.tokens, t.ID, *t) }),
		collect(&r.User, s.users.all(), func(u *User) { store(&s.users, u.Name, u) }),
		collect(&r.Rollout, s.rollouts.all(), func(r *Rollout) { store(&s.rollouts, r.Name, r) }),
		collect(&r.Hold, pointers(s.holds.all()), func(h *hold) { store(&s.holds, h.Node, *h) }),
		collect(&r.Prefetch, pointers(s.prefetches.all()), func(p *Prefetch) { store(&s.prefetches, p.Node, *p) }),
		collect(&r.Silence, pointers(slices.Values(s.silences)), func(v *Silence) { s.silences = append(s.silences, *v) }),
		collect(&r.Wipe, s.wipes.all(), func(w *Wipe) { *s = s.putWipe(*w) }),
		collect(&r.Release, s.releases.all(), func(d *DiskRelease) { store(&s.releases, d.Node, d) }),
		collect(&r.Webhook, s.webhooks.all(), func(w *Webhook) { store(&s.webhooks, w.Name, w) }),
		collect(&r.BMCLease, pointers(s.bmcLeases.all()), func(l *BMCLease) { *s = s.putLease(*l) }),
		collect(&r.TPM, s.tpms.all(), func(t *EnrolledTPM) { *s = s.putTPM(*t) }),
		collect(&r.Maintenance, s.maintenance.all(), func(m *Maintenance) { *s = s.putMaintenance(*m) }),
		collect(&r.Machine, s.machines.all(), func(m *Machine) { *s = s.putMachine(*m) }),
		collect(&r.SSO, ifSet(s.sso), func(sso *SSO) { s.sso = sso }),
		collect(&r.Kubernetes, ifSet(s.kubernetes), func(k *Kubernetes) { s.kubernetes = k }),
		collect(&r.Outage, s.outages.all(), func(r *Rollout) { store(&s.outages, r.Name, r) }),
		collect(&r.Result, s.results.all(), func(r *Result) { *s = s.putResult(*r) }),
		collect(&r.Faults, pointers(s.FaultRecords()), func(r *FaultRecord) { *s = s.putFaults(*r) }),
		collect(&r.NodeSecrets, pointers(s.AllNodeSecrets()), func(n *NodeSecrets) {
			s.nodeSecrets = s.nodeSecrets.put(*n)
		}),
		collect(&r.Staged, slices.Values(s.nodeSecrets.staged), func(p *stagedPiece) {
			s.nodeSecrets.staged = append(s.nodeSecrets.staged, p)
		}),
		collect(&r.Outcome, s.outcomes.all(), func(o *Outcome) { s.outcomes = s.outcomes.add(o) }),
		collect(&r.History, ifSet(head), func(h *historyHead) { s.history.since = h.Since }),
		collect(&r.Change, changes, func(c *Record) { s.history = s.history.add(newHistoryRecord(*c)) }),
	}
}

// collect returns the collection for a field of a snapshotRecord. all yields its objects, and put stores one.
func collect[T any](field **T, all iter.Seq[*T], put func(*T)) collection {
	return collection{
		write: func(emit func()) {
			for object := range all {
				*field = object
				emit()
			}
			*field = nil
		},
		isSet: func() bool { return *field != nil },
		load:  func() { put(*field) },
	}
}

// store replaces a tree with one that has v under a name.
func store[T any](t *tree[T], name string, v T) { *t = t.put([]byte(name), v) }

// ifSet yields p, unless it is nil.
func ifSet[T any](p *T) iter.Seq[*T] {
	return func(yield func(*T) bool) {
		if p != nil {
			yield(p)
		}
	}
}

// pointers yields a pointer to a copy of each value.
func pointers[T any](all iter.Seq[T]) iter.Seq[*T] { return mapSeq(all, func(v T) *T { return &v }) }

// checkRecord refuses a record that would corrupt s. It does not check objects as a change does: a rule that came later
// must not make an old snapshot unreadable.
func (s State) checkRecord(rec snapshotRecord) error {
	switch {
	case rec == snapshotRecord{}:
		return errors.New("empty")
	case rec.Image != nil:
		if _, ok := rec.Image.Version(rec.Image.Current); !ok {
			return fmt.Errorf("image %q without a current version", rec.Image.Name)
		}
	case rec.Token != nil:
		return checkID("token", rec.Token.ID)
	case rec.Outcome != nil:
		if err := rec.Outcome.check(); err != nil {
			return err
		}
		if s.outcomes.get(rec.Outcome.ID) != nil {
			return fmt.Errorf("two outcomes of request %s", rec.Outcome.ID)
		}
	case rec.Change != nil && (s.history.since == 0 || rec.Change.Revision <= s.history.last()):
		return fmt.Errorf("the change at revision %d is out of order", rec.Change.Revision)
	}
	return nil
}

// Hash returns the SHA-256 of s's snapshot. Replicas at one revision have one hash.
func (s State) Hash() Digest {
	h := sha256.New()
	if _, err := s.WriteTo(h); err != nil {
		panic("fleet: a state cannot be encoded: " + err.Error()) // plain structs into a hash: only a broken type can fail
	}
	return Digest(h.Sum(nil))
}
