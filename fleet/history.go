package fleet

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet/hostlist"
)

// Bounds of the history: the number of changes, and the estimated bytes of the objects before these changes. From
// format 18 on, it keeps MaxHistory routine records beside these changes: see Record.isRoutine.
const (
	MaxHistory      = 1000
	MaxHistoryBytes = 32 << 20
)

// A Record is one change of the configuration, or one Operation.
type Record struct {
	Revision Revision  `json:"revision"`          // that it resulted in
	At       time.Time `json:"at"`                // when it was proposed
	Author   string    `json:"author,omitempty"`  // see Entry
	Message  string    `json:"message,omitempty"` // see Entry
	Kind     string    `json:"kind"`              // of the command
	Changed  []Change  `json:"changed,omitempty"` // each object once, sorted by kind and name

	Operation *Operation `json:"operation,omitempty"`
}

// An Operation is a change of what is not part of the configuration: Rollback does not undo it.
type Operation struct {
	Kind   string `json:"kind"`           // image, controller, user, token, secret, rollout, format, keys, "old keys", or node for its discovery or hold
	Name   string `json:"name,omitempty"` // such as debian:4; of several nodes, a range for people
	Action string `json:"action"`         // add, set, delete, promote, rotate, start, pause, resume, abort, finish, hold, unhold, discover or "end discovery"

	Was int `json:"was,omitempty"` // the version of an image, or of the overlays, that another one replaced

	// Promoted is the image version that a rollout made current as it finished, in the place of Was.
	Promoted ImageRef `json:"promoted,omitzero" since:"10"`

	// An image also has the actions prefetch and "end prefetch", with a name such as "debian:5 on n[1-4]".
	// A problem is a kind, too, with the actions silence and unsilence.
	// So is a webhook, with add, set and delete.
	// So is an operation other than a rollout, with schedule, start, pause, resume, skip and abort.
	// A node has the actions "request replacement for" and "cancel replacement for".
	// A node also has the actions "order wipe of", "cancel wipe of", "finish wipe of" and "fail wipe of".

	// Of secret files, which also have the actions restore and forget: the version that each had before. An operation
	// on the secrets of nodes has only their paths here.
	Secrets []SecretVersion `json:"secrets,omitempty" since:"2"`

	// Those of a user; a group of single sign-on has the first two:
	Role    UserRole  `json:"role,omitempty" since:"technician=16,planner=16"`
	Nodes   string    `json:"nodes,omitempty" since:"16"`
	Serial  string    `json:"serial,omitempty"`  // of the issued certificate
	Expires time.Time `json:"expires,omitzero"`  // its expiry
	Revoked []string  `json:"revoked,omitempty"` // serial numbers
}

// Replaced returns the image version that was current until o made another one current; false if o did not, or is nil.
func (o *Operation) Replaced() (ImageRef, bool) {
	switch {
	case o == nil || o.Was == 0:
		return ImageRef{}, false
	case o.Kind == ObjectImage:
		name, _, _ := strings.Cut(o.Name, ":")
		return ImageRef{name, o.Was}, true
	}
	return ImageRef{o.Promoted.Name, o.Was}, !o.Promoted.IsZero()
}

// A Change is an object before and after a change. The zero Object means that it did not exist.
type Change struct {
	Kind   string `json:"kind"` // node, profile, network, overlay or cluster
	Name   string `json:"name,omitempty"`
	Before Object `json:"before,omitzero"`
	After  Object `json:"after,omitzero"` // not in snapshots: the next record or the state has it
}

// Ref returns the name of the object that changed.
func (c Change) Ref() Ref { return Ref{c.Kind, c.Name} }

// Action returns what was done to the object: add, set or delete.
func (c Change) Action() string {
	switch (Object{}) {
	case c.Before:
		return "add"
	case c.After:
		return "delete"
	}
	return "set"
}

// WithoutSecrets returns r without the fields that can be written and not read.
func (r Record) WithoutSecrets() Record {
	r.Changed = slices.Clone(r.Changed)
	for at := range r.Changed {
		c := &r.Changed[at]
		c.Before, c.After = c.Before.WithoutSecrets(), c.After.WithoutSecrets()
	}
	return r
}

// Concerns reports whether r changed an object, of the configuration or not. An image is changed with each of its versions.
func (r Record) Concerns(object Ref) bool {
	if o := r.Operation; o != nil && o.Kind == object.Kind {
		if names, err := hostlist.Expand(o.Name); slices.Contains(names, object.Name) && err == nil || strings.HasPrefix(o.Name, object.Name+":") || o.Name == object.Name {
			return true
		}
		if o.Kind == ObjectImage && strings.Contains(o.Name, ","+object.Name+":") { // see joinRefs
			return true
		}
		if slices.ContainsFunc(o.Secrets, func(v SecretVersion) bool { return v.Path == object.Name }) {
			return true
		}
	}
	if was, ok := r.Operation.Replaced(); ok && object == (Ref{ObjectImage, was.Name}) {
		return true
	}
	return slices.ContainsFunc(r.Changed, func(c Change) bool { return c.Ref() == object })
}

// isRoutine reports whether r is of daily work with nodes, and no way back to an earlier revision needs it.
func (r Record) isRoutine() bool {
	subject, _, _ := strings.Cut(r.Kind, ".")
	routine := []string{"rollout", "outage", "repair", "problem", "prefetch", "wipe", "discovery", "node"}
	_, promotes := r.Operation.Replaced()
	return len(r.Changed) == 0 && !promotes && slices.Contains(routine, subject)
}

// A history is the latest changes of the configuration. It is immutable, like a State.
type history struct {
	records queue[*historyRecord]
	bytes   int      // of all records, estimated
	routine int      // how many of the records are routine
	since   Revision // the records are complete after that revision; 0: there is no history yet
}

// A historyRecord is a Record without Change.After.
type historyRecord struct {
	Record
	bytes   int // of Change.Before, estimated
	routine int // 1 if it is routine
}

// last returns the revision of the latest change.
func (h history) last() Revision {
	if r, ok := h.records.last(); ok {
		return r.Revision
	}
	return h.since
}

// lastEdit returns the revision of the last change of the configuration.
func (h history) lastEdit() Revision {
	for r := range h.records.backward() {
		if len(r.Changed) > 0 {
			return r.Revision
		}
	}
	return h.since
}

// add returns h with one more record.
func (h history) add(p *historyRecord) history {
	h.records = h.records.push(p)
	h.bytes += p.bytes
	h.routine += p.routine
	return h
}

// routineFormat is the first format in which routine records have a bound of their own.
const routineFormat = 18

// exceeds reports whether h is larger than a multiple of its bounds in a format.
func (h history) exceeds(times, format int) bool {
	count := h.records.count
	if format >= routineFormat {
		count -= h.routine
	}
	return count > times*MaxHistory || h.bytes > times*MaxHistoryBytes
}

// maxRoutine returns the bound of the routine records. The abort of a revision's rollout reads from them where its
// nodes were held, so more are kept while it lasts.
func (s State) maxRoutine() int {
	for r := range s.Rollouts() {
		if r.Config != 0 && !r.State.Ended() {
			return heldHistory * MaxHistory
		}
	}
	return MaxHistory
}

// trim returns h without its oldest records while it exceeds its bounds. It still goes back to the revision keep.
func (h history) trim(keep Revision, maxRoutine, format int) history {
	if excess := h.routine - maxRoutine; excess > 0 && format >= routineFormat {
		rest := history{since: h.since}
		for p := range h.records.all() {
			if excess -= p.routine; excess >= 0 && p.routine > 0 {
				continue
			}
			rest = rest.add(p)
		}
		h = rest
	}
	for h.exceeds(1, format) {
		oldest, rest := h.records.pop()
		if oldest.Revision > keep {
			break
		}
		h = history{rest, h.bytes - oldest.bytes, h.routine - oldest.routine, oldest.Revision}
	}
	return h
}

// until returns h as it was at a revision that is not before h.since.
func (h history) until(rev Revision) history {
	then := history{since: h.since}
	for p := range h.records.all() {
		if p.Revision <= rev {
			then = then.add(p)
		}
	}
	return then
}

// newHistoryRecord estimates the size of r: half a kibibyte for each object, and its resources, which can be large.
func newHistoryRecord(r Record) *historyRecord {
	p := &historyRecord{Record: r}
	if r.isRoutine() {
		p.routine = 1
	}
	for _, c := range r.Changed {
		var resources map[string]Resource
		switch {
		case c.Before.Node != nil:
			resources = c.Before.Node.Resources
		case c.Before.Profile != nil:
			resources = c.Before.Profile.Resources
		case c.Before.Overlay != nil:
			p.bytes += 256 * len(c.Before.Overlay.Files)
		}
		p.bytes += 512 + 128*len(c.Before.Managed())
		for _, value := range resources {
			p.bytes += len(value)
		}
	}
	if r.Operation != nil {
		for _, v := range r.Operation.Secrets {
			p.bytes += len(v.Path)
		}
	}
	return p
}

// recordHistory returns next, the state after e, with a record of the changes since s.
func (s State) recordHistory(next State, e Entry) State {
	changed := next.pending.values()
	operation := next.operation
	next.pending, next.operation = nil, nil
	if next.history.since == 0 {
		next.history.since = next.rev // the first entry
		return next
	}
	if was, is := s.settings(), next.settings(); s.cluster != next.cluster && !was.same(is) {
		changed = append(changed, Change{Kind: ObjectCluster, Before: Object{Cluster: &was}})
	}
	slices.Reverse(changed) // now the first comes first: of an object that changed twice, it has the original
	slices.SortStableFunc(changed, func(a, b Change) int { return a.Ref().compare(b.Ref()) })
	changed = slices.CompactFunc(changed, func(a, b Change) bool { return a.Ref() == b.Ref() })
	if e.Command.Kind() != (Edit{}).Kind() { // which stores only objects that differ
		changed = slices.DeleteFunc(changed, func(c Change) bool { // such as a node that became discoverable
			now, _ := next.Object(c.Ref())
			return c.Before.same(now)
		})
	}
	if len(changed) == 0 && operation == nil {
		return next
	}
	next.history = next.history.add(newHistoryRecord(Record{Revision: next.rev, At: e.At.UTC(), Author: e.Author, Message: e.Message, Kind: e.Command.Kind(), Changed: changed, Operation: operation}))
	next.history = next.history.trim(next.oldestHold(), s.maxRoutine(), next.Format())
	return next
}

func (s State) settings() ClusterSettings {
	if s.cluster == nil {
		return ClusterSettings{}
	}
	return s.cluster.Settings()
}

// recordBefore records an object of s that is about to change.
func (s State) recordBefore(r Ref) State {
	if s.history.since == 0 {
		return s
	}
	before, _ := s.Object(r)
	s.pending = &cell[Change]{Change{Kind: r.Kind, Name: r.Name, Before: before}, s.pending}
	return s
}

// History yields the recorded changes, the latest first.
func (s State) History() iter.Seq[Record] {
	return func(yield func(Record) bool) {
		later := map[Ref]Object{}
		for r := range s.history.records.backward() {
			record := r.Record
			record.Changed = slices.Clone(r.Changed)
			for at := range record.Changed {
				c := &record.Changed[at]
				after, known := later[c.Ref()]
				if !known {
					after, _ = s.Object(c.Ref())
				}
				c.After, later[c.Ref()] = after, c.Before
			}
			if !yield(record) {
				return
			}
		}
	}
}

// Records is History without Change.After, so that its cost does not depend on the size of the changes.
func (s State) Records() iter.Seq[Record] {
	return mapSeq(s.history.records.backward(), func(r *historyRecord) Record { return r.Record })
}

// changesSince returns the changes that lead back to a revision, sorted by object: Before is the object at that revision, After the
// present one.
func (s State) changesSince(rev Revision) ([]Change, error) {
	switch since := s.history.since; {
	case rev > s.rev:
		return nil, fmt.Errorf("revision %d: %w; the state is at %d", rev, ErrNotFound, s.rev)
	case rev < since:
		return nil, fmt.Errorf("revision %d: %w: the history goes back to %d", rev, ErrNotFound, since)
	}
	was := map[Ref]Object{}
	for r := range s.history.records.backward() {
		if r.Revision <= rev {
			break
		}
		for _, c := range r.Changed {
			was[c.Ref()] = c.Before
		}
	}
	changes := make([]Change, 0, len(was))
	for ref, before := range was {
		after, _ := s.Object(ref)
		changes = append(changes, Change{Kind: ref.Kind, Name: ref.Name, Before: before, After: after})
	}
	slices.SortFunc(changes, func(a, b Change) int { return a.Ref().compare(b.Ref()) })
	return changes, nil
}

// At returns s with the configuration of revision rev: its nodes, profiles, networks, overlays, overlay version and
// cluster settings. Everything else, such as images, is the present one. The error is ErrNotFound if rev is in the
// future or older than the history.
func (s State) At(rev Revision) (State, error) {
	changes, err := s.changesSince(rev)
	if err != nil {
		return State{}, err
	}
	then := s.withOverlayVersionAt(rev)
	for _, c := range changes { // the index of discoverable nodes depends on the present networks
		if n := c.After.Node; n != nil {
			then = then.unindexDiscoverable(*n).unindexAddresses(*n).unindexProfiles(*n).unindexPassword(*n)
		}
	}
	for _, c := range changes {
		then = then.replace(c.Ref(), c.Before)
	}
	moved := slices.ContainsFunc(changes, func(c Change) bool { return c.Kind == ObjectNetwork })
	if moved {
		then.discoverable = tree[string]{}
		for n := range then.Nodes() {
			then = then.indexDiscoverable(n)
		}
	}
	for _, c := range changes {
		if n := c.Before.Node; n != nil {
			then = then.indexAddresses(*n).indexProfiles(*n).indexDiscoverable(*n).indexPassword(*n)
		}
	}
	then.history = s.history.until(rev)
	return then.Advance(rev), nil
}

// NodeAt is At for questions about one node, at a cost that does not grow with the number of nodes. In the result, that
// node can be resolved by its name, and disks are on or off as they were. Other nodes and all indexes are the present
// ones. If rev is older than the history, the result has the oldest configuration that the history knows.
func (s State) NodeAt(rev Revision, node string) State {
	then, was := s.withOverlayVersionAt(rev), map[Ref]Object{}
	for r := range s.history.records.backward() {
		if r.Revision <= rev {
			break
		}
		if r.Kind == (EnableDisks{}).Kind() {
			then, _ = EnableDisks{Enabled: !then.DisksEnabled()}.apply(then, entryContext{}) // it has a cluster
		}
		find := func(name string) (int, bool) {
			byRef := func(c Change, to Ref) int { return c.Ref().compare(to) }
			return slices.BinarySearchFunc(r.Changed, Ref{ObjectNode, name}, byRef)
		}
		firstNode, _ := find("")
		afterNodes, _ := find("\xff")
		for _, c := range slices.Concat(r.Changed[:firstNode], r.Changed[afterNodes:]) {
			was[c.Ref()] = c.Before
		}
		if at, changed := find(node); changed {
			was[r.Changed[at].Ref()] = r.Changed[at].Before
		}
	}
	for ref, before := range was {
		then = then.replace(ref, before)
	}
	return then.WithoutHistory()
}

// replace stores an object without checks, or deletes it if o is the zero Object.
func (s State) replace(r Ref, o Object) State {
	switch key := []byte(r.Name); r.Kind {
	case ObjectNode:
		s = s.withNode(r.Name, o.Node)
	case ObjectProfile:
		s.profiles = replaced(s.profiles, key, o.Profile)
	case ObjectNetwork:
		s.networks = replaced(s.networks, key, o.Network)
	case ObjectOverlay:
		s.overlays = replaced(s.overlays, key, o.Overlay)
	case ObjectCluster:
		cluster := *s.cluster
		cluster.AuthorizedKeys, cluster.Seeding = o.Cluster.AuthorizedKeys, o.Cluster.Seeding
		cluster.ImageHash, cluster.Services, cluster.Limits = o.Cluster.ImageHash, o.Cluster.Services, o.Cluster.Limits
		s.cluster = &cluster
	}
	return s
}

// Rollback returns the Edit that restores the configuration of revision rev. It is empty if the configuration is the same. The
// error is ErrNotFound as for At.
func (s State) Rollback(rev Revision) (Edit, error) {
	changes, err := s.changesSince(rev)
	if err != nil {
		return Edit{}, err
	}
	var back Edit
	for _, c := range changes {
		switch gone := c.Before == (Object{}); {
		case gone && c.After != (Object{}):
			back.Deletes = append(back.Deletes, c.Ref())
		case !gone && !c.Before.same(c.After):
			put := c.Before.asReplacement()
			if put.Cluster != nil {
				put.Cluster.Services = put.Cluster.replacing(s.Services())
			}
			back.Puts = append(back.Puts, put)
		}
	}
	return back, nil
}

// PromotedSince returns the version that was current at a revision of each image that has another one now. An
// image for two architectures may have two.
func (s State) PromotedSince(rev Revision) []ImageRef {
	was := map[string]ImageRef{} // by image and, if it is the other one, architecture
	for r := range s.history.records.backward() {
		if r.Revision <= rev {
			break
		}
		if ref, ok := r.Operation.Replaced(); ok {
			img, v, _ := s.ImageVersion(ref)
			if s.currentSlot(&img, v.Arch) == &img.OtherCurrent {
				was[ref.Name+" "+v.Arch] = ref
			} else {
				was[ref.Name] = ref
			}
		}
	}
	var all []ImageRef
	for _, key := range slices.Sorted(maps.Keys(was)) {
		ref := was[key]
		if img, _, err := s.ImageVersion(ref); err == nil && !img.IsCurrent(ref.Version) {
			all = append(all, ref)
		}
	}
	return all
}

// ConfigHash returns the SHA-256 of the configuration: nodes, profiles, networks, overlays and cluster settings, without revisions and
// discoverable nodes.
func (s State) ConfigHash() Digest {
	h := sha256.New()
	enc := json.NewEncoder(h)
	put := func(o Object) {
		if err := enc.Encode(o); err != nil {
			panic("fleet: an object cannot be encoded: " + err.Error()) // as in Hash
		}
	}
	settings := s.settings()
	put(Object{Cluster: &settings})
	for n := range s.Networks() {
		n.Revision = 0
		put(Object{Network: &n})
	}
	for p := range s.Profiles() {
		p.Revision, p.Managed = 0, nil
		put(Object{Profile: &p})
	}
	for o := range s.Overlays() {
		o.Changed, o.Revision = time.Time{}, 0
		put(Object{Overlay: &o})
	}
	for n := range s.Nodes() {
		n.Discover, n.Revision, n.Created, n.Managed = time.Time{}, 0, 0, nil
		put(Object{Node: &n})
	}
	return Digest(h.Sum(nil))
}

// replaced returns t with v under a key, or without the key if v is nil.
func replaced[T any](t tree[*T], key []byte, v *T) tree[*T] {
	if v == nil {
		return t.drop(key)
	}
	return t.put(key, v)
}
