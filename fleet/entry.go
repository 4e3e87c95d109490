package fleet

import (
	"bytes"
	"compress/flate"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"reflect"
	"time"
)

// An Entry is one change as it stands in the log: a command and its audit record. The proposer fills in everything,
// time included, since replicas have no clock of their own when they apply it.
type Entry struct {
	Command Command
	ID      string      // of the request: a later entry with the same ID changes nothing. "" is no ID
	If      []Condition // what must hold when the command is applied
	At      time.Time   // when it was proposed, UTC
	Author  string      // the user, node or controller that proposed it
	Message string      // the author's reason, if any
}

// A Command is one kind of change to a State.
type Command interface {
	// Kind is the command's name in the log.
	Kind() string
	// apply returns the state after the command, or the reason it is refused.
	apply(s State, c entryContext) (State, error)
}

// entryContext is what a command knows of its entry.
type entryContext struct {
	rev    Revision  // of the resulting state
	at     time.Time // when the entry was proposed
	author string
}

// A commandKind describes the commands of one name.
type commandKind struct {
	since int // the first format that has them
	empty Command
}

// make returns a pointer to a new command. With a function for each kind in the table, the linker could not leave the
// table out of the first stage, which would grow with every kind.
func (k commandKind) make() Command {
	c := reflect.New(reflect.TypeOf(k.empty))
	c.Elem().Set(reflect.ValueOf(k.empty))
	return c.Interface().(Command)
}

// kinds maps the name of each kind of command in the log to its type. It is append-only: old logs hold these names.
var kinds = map[string]commandKind{
	"cluster.init":       {1, InitCluster{}},
	"image.add":          {1, AddImageVersion{}},
	"image.initramfs":    {1, SetInitramfs{}},
	"image.promote":      {1, PromoteImage{}},
	"image.delete":       {1, DeleteImage{}},
	"cluster.format":     {1, SetFormat{}},
	"token.add":          {1, AddJoinToken{}},
	"controller.join":    {1, JoinController{}},
	"controller.remove":  {1, RemoveController{}},
	"controller.replace": {1, ReplaceControllers{}},
	"discovery.set":      {1, SetDiscoverable{}},
	"discovery.claim":    {1, ClaimNode{}},
	"config.edit":        {1, Edit{}},
	KindImport:           {1, Edit{Import: true}},
	"user.add":           {1, AddCertificate{}},
	"user.delete":        {1, DeleteUser{}},
	"keys.rotate":        {1, RotateKeys{}},
	"keys.finish":        {1, RemoveOldKeys{}},
	"secret.set":         {1, SetSecretFile{}},
	"secret.delete":      {1, DeleteSecretFile{}},
	"secret.forget":      {2, ForgetSecret{}},
	"rollout.start":      {1, StartRollout{}},
	"rollout.step":       {1, StepRollout{}},
	"rollout.set":        {1, SetRollout{}},
	"node.hold":          {1, HoldNodes{}},
	"overlay.version":    {2, SetOverlayVersion{}},
	"problem.silence":    {5, SilenceProblem{}},
	"problem.unsilence":  {5, UnsilenceProblem{}},
	"image.copy":         {6, CopyImage{}},
	"image.prune":        {6, PruneImages{}},
	"prefetch.start":     {6, StartPrefetch{}},
	"prefetch.end":       {6, EndPrefetch{}},
	"disks.enable":       {6, EnableDisks{}},
	"wipe.order":         {6, OrderWipe{}},
	"wipe.cancel":        {6, CancelWipe{}},
	"wipe.finish":        {6, FinishWipe{}},
	"webhook.set":        {7, SetWebhook{}},
	"webhook.delete":     {7, DeleteWebhook{}},
	"bmc.lease":          {8, LeaseBMC{}},
	"tpm.enroll":         {9, EnrollTPM{}},
	"tpm.accept":         {9, AcceptTPMs{}},
	"tpm.cas":            {9, SetTPMCAs{}},
	"rollout.promote":    {10, PromoteRollout{}},
	"burnin.record":      {13, RecordBurnIns{}},
	"user.nodes":         {16, SetUserNodes{}},
	"sso.set":            {16, SetSSO{}},
	"sso.delete":         {16, DeleteSSO{}},
	"sso.revoke":         {16, RevokeSSO{}},
	"sso.map":            {16, MapSSOGroup{}},
	"sso.unmap":          {16, UnmapSSOGroup{}},
	"kubernetes.set":     {17, SetKubernetes{}},
	"kubernetes.delete":  {17, DeleteKubernetes{}},
	"rollout.skip":       {18, SkipNodes{}},
	"rollout.result":     {18, RecordResult{}},
	"outage.begin":       {18, BeginOutage{}},
	"repair.request":     {18, RequestReplacement{}},
	"fault.record":       {18, RecordFaults{}},
	"fault.clear":        {18, ClearFaults{}},
	"secret.stage":       {18, StageNodeSecrets{}},
	"node.secret.set":    {18, SetNodeSecrets{}},
	"node.secret.change": {18, ChangeNodeSecret{}},
	"sso.revoke-person":  {18, RevokeSSOPerson{}},
	"keys.host":          {18, RotateHostKeys{}},
	"disks.release":      {19, ReleaseDisks{}},
}

// Limits on an entry.
const (
	MaxEntry        = 512 << 10 // bytes, encoded, that leaders of every release accept
	MaxCompressed   = 8 << 20   // bytes, encoded: enough to change all nodes; replicas of every release read it
	MaxUncompressed = 64 << 20  // bytes of a compressed entry before it was compressed
	MaxID           = 64        // characters of an entry's ID
	MaxConditions   = 64
)

// compressAbove is the size in bytes from which on entries are compressed.
const compressAbove = 64 << 10

// compressedByte is the first byte of a compressed entry; DEFLATE (RFC 1951) follows. All others begin with an opening brace.
const compressedByte = 'D'

var (
	// ErrUndecodable means that an entry was written by a newer or a broken controller. A replica that meets one must
	// stop: to skip the entry would fork it.
	ErrUndecodable = errors.New("undecodable entry")

	// errUnreleased means that data was written before the first release. It is wrapped by ErrUndecodable or ErrSnapshot.
	errUnreleased = errors.New("written by a development version of samara from before its first release; " +
		"start that version again and run samara backup FILE --blobs, then stop it, move its directory away, " +
		"and run samara restore FILE with this release")
)

// An encoded entry is two JSON values in a row: an entryHead and the command. Entries from before the first release are one
// value, without a format.
type entryHead struct {
	Format  int         `json:"format"`
	Draft   string      `json:"draft,omitempty" since:"18"` // the draft of Format; see Drafts
	Kind    string      `json:"kind"`
	At      time.Time   `json:"at"`
	Author  string      `json:"author,omitempty"`
	Message string      `json:"message,omitempty"`
	ID      string      `json:"id,omitempty"`
	If      []Condition `json:"if,omitempty"`
}

// EncodeEntry returns e's bytes for the log of a cluster of that format, which is State.Format of its present state,
// be it empty. The error is ErrFormat if e uses something that the format does not have (see Entry.Format), and
// ErrInvalid if e is malformed or over a limit.
func EncodeEntry(e Entry, format int) ([]byte, error) {
	if err := e.check(); err != nil {
		return nil, err
	}
	if r, ok := e.Command.(formatRaiser); ok {
		format = max(format, r.raisesTo())
	}
	if err := e.checkFormat(format); err != nil {
		return nil, err
	}
	kind := e.Command.Kind()
	b, err := json.Marshal(entryHead{
		Format: format, Draft: draftOf(format, Drafts),
		Kind: kind, At: e.At.UTC(), Author: e.Author, Message: e.Message, ID: e.ID, If: e.If,
	})
	if err != nil {
		return nil, fmt.Errorf("encode %s: %w", kind, err)
	}
	command, err := json.Marshal(e.Command)
	if err != nil {
		return nil, fmt.Errorf("encode %s: %w", kind, err)
	}
	b = append(b, command...)
	if len(b) > compressAbove {
		return compress(kind, b)
	}
	return b, nil
}

// check validates everything but the command.
func (e Entry) check() error {
	if err := checkText("message", e.Message, 1024); err != nil {
		return err
	}
	if e.ID != "" {
		if err := checkID("request", e.ID); err != nil {
			return err
		}
	}
	if len(e.If) > MaxConditions {
		return fmt.Errorf("%w change: %d conditions, at most %d", ErrInvalid, len(e.If), MaxConditions)
	}
	for _, c := range e.If {
		if err := c.check(); err != nil {
			return err
		}
	}
	return nil
}

// checkID refuses IDs that are empty, long, or need quoting anywhere.
func checkID(what, s string) error {
	if s == "" || len(s) > MaxID {
		return fmt.Errorf("%w %s id %.80q: want 1 to %d characters", ErrInvalid, what, s, MaxID)
	}
	for i, r := range s {
		switch {
		case r >= 'a' && r <= 'z', r >= 'A' && r <= 'Z', r >= '0' && r <= '9', r == '-', r == '_':
		default:
			return fmt.Errorf("%w %s id %q: %q at position %d; want letters, digits, - and _", ErrInvalid, what, s, r, i+1)
		}
	}
	return nil
}

// DecodeEntry reads what EncodeEntry wrote. format is the newest format that the caller reads: Format, but in tests that
// run another release. The error wraps ErrUndecodable and says what to do.
func DecodeEntry(b []byte, format int) (Entry, error) { return new(EntryDecoder).Decode(b, format) }

// An EntryDecoder keeps its buffers from one entry to the next. The zero value is ready for one goroutine, and must not be copied after use.
type EntryDecoder struct {
	input bytes.Reader
	idle  *json.Decoder // has consumed all of input without an error; or nil
}

// Decode does what DecodeEntry does.
func (r *EntryDecoder) Decode(b []byte, format int) (Entry, error) {
	e, err := r.decode(b, format)
	switch {
	case errors.Is(err, errUnreleased):
		return Entry{}, fmt.Errorf("%w: %w", ErrUndecodable, err)
	case errors.Is(err, ErrDraft):
		return Entry{}, fmt.Errorf("%w: it %w; %s", ErrUndecodable, err, draftAdvice)
	case err != nil:
		return Entry{}, fmt.Errorf("%w: %w; upgrade samara on this controller to the release that the leader runs and start it again", ErrUndecodable, err)
	}
	return e, nil
}

func (r *EntryDecoder) decode(b []byte, format int) (Entry, error) {
	b, err := uncompress(b)
	if err != nil {
		return Entry{}, err
	}
	d := r.idle
	if r.idle = nil; d == nil {
		d = json.NewDecoder(&r.input)
		d.DisallowUnknownFields() // a field that this release would drop is a change it would lose
	}
	r.input.Reset(b)
	end := d.InputOffset() + int64(len(b))
	var head entryHead
	err = d.Decode(&head)
	if err != nil { // it may have fields of another format
		head = entryHead{}
		_ = json.NewDecoder(bytes.NewReader(b)).Decode(&head)
	}
	switch otherDraft := CheckDraft(head.Format, head.Draft); {
	case otherDraft != nil:
		return Entry{}, otherDraft
	case head.Format > format:
		return Entry{}, fmt.Errorf("%s of format %d: this release reads up to %d", head.Kind, head.Format, format)
	case head.Format < 1 && head.Kind != "":
		return Entry{}, errUnreleased
	case err != nil:
		return Entry{}, err
	}
	k, ok := kinds[head.Kind]
	if !ok || k.since > format {
		return Entry{}, fmt.Errorf("kind %q is not known to this release", head.Kind)
	}
	c := k.make()
	if err := d.Decode(c); err != nil {
		return Entry{}, fmt.Errorf("%s: %w", head.Kind, err)
	}
	if d.InputOffset() != end {
		return Entry{}, fmt.Errorf("%s: more than a head and a command", head.Kind)
	}
	if len(b) <= compressAbove { // or its buffer is too large to keep
		r.idle = d
	}
	if edit, ok := c.(*Edit); ok && head.Format < Format {
		edit.oldFormat = head.Format
	}
	e := Entry{Command: c, ID: head.ID, If: head.If, At: head.At, Author: head.Author, Message: head.Message}
	if err := e.check(); err != nil { // snapshots keep parts of it
		return Entry{}, fmt.Errorf("%s: %w", head.Kind, err)
	}
	return e, nil
}

// compress returns the compressed form of an encoded entry.
func compress(kind string, b []byte) ([]byte, error) {
	if len(b) > MaxUncompressed {
		return nil, fmt.Errorf("%w %s: %d bytes in one change, at most %d; change fewer objects at a time", ErrInvalid, kind, len(b), MaxUncompressed)
	}
	var out bytes.Buffer
	for _, level := range [...]int{flate.DefaultCompression, flate.BestCompression} { // the second is much slower
		out.Reset()
		out.WriteByte(compressedByte)
		w, err := flate.NewWriter(&out, level)
		if err != nil {
			return nil, fmt.Errorf("encode %s: %w", kind, err)
		}
		_, err = w.Write(b)
		if err := errors.Join(err, w.Close()); err != nil {
			return nil, fmt.Errorf("encode %s: %w", kind, err)
		}
		if out.Len() <= MaxCompressed {
			return out.Bytes(), nil
		}
	}
	return nil, fmt.Errorf("%w %s: %d bytes in one change, %d compressed, at most %d; "+
		"change fewer objects at a time", ErrInvalid, kind, len(b), out.Len(), MaxCompressed)
}

// uncompress undoes compress, if that was done.
func uncompress(b []byte) ([]byte, error) {
	if len(b) == 0 || b[0] != compressedByte {
		return b, nil
	}
	from := bytes.NewReader(b[1:])
	entry, err := io.ReadAll(io.LimitReader(flate.NewReader(from), MaxUncompressed+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("compressed: %w", err)
	case len(entry) > MaxUncompressed:
		return nil, fmt.Errorf("compressed: over %d bytes", MaxUncompressed)
	case from.Len() > 0:
		return nil, fmt.Errorf("compressed: %d bytes follow", from.Len())
	}
	return entry, nil
}
