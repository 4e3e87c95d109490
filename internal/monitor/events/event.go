// Package events records what users did to a cluster, and when nodes and problems came and went.
//
// Events do not go through Raft, since machines are also switched without a quorum. Each run of a controller is an
// origin with a random name, and numbers its events. Every controller keeps the events of all origins, and fetches new
// ones from each other controller with a Cursor. So events outlast the controller that recorded them, and a controller
// that was restored or has joined again never reuses an ID.
package events

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// An Event is one thing that happened. It holds no secrets: viewers read it.
type Event struct {
	ID         ID        `json:"id"`                   // set by Log.Record
	Time       time.Time `json:"time"`                 // by the clock of the controller that recorded it
	Kind       Kind      `json:"kind"`                 // see Kinds
	User       string    `json:"user,omitempty"`       // who did it, as in the history; "" for what was observed
	Login      string    `json:"login,omitempty"`      // on the local socket: the account that logged in, before sudo
	Controller string    `json:"controller,omitempty"` // that recorded it; "" for a change
	Nodes      Nodes     `json:"nodes,omitempty"`
	NodeCount  int       `json:"node_count,omitempty"` // set by Log.Record
	Text       string    `json:"text"`                 // what happened, in few words
	Sentence   string    `json:"sentence,omitempty"`   // the same for people; only in answers, see WithSentences

	Code    string  `json:"code,omitempty"`    // what happened, for programs: an action, a state or a problem's code
	Subject string  `json:"subject,omitempty"` // what it is about besides nodes, such as a rollout
	Outcome Outcome `json:"outcome,omitempty"` // of an action that takes time, or of a problem

	Revision fleet.Revision `json:"revision,omitempty"` // of a change
	Message  string         `json:"message,omitempty"`  // of a change

	Data string `json:"data,omitempty"` // for controllers, such as to deliver a notification; its form may change
}

// Who returns the user of an event, with the account that logged in if that is known.
func (e Event) Who() string {
	if e.Login == "" {
		return e.User
	}
	return e.User + " (" + e.Login + ")"
}

// A Kind is a class of events.
type Kind string

// The kinds of events.
const (
	KindPower   Kind = "power"   // machines or their lamps were switched
	KindReboot  Kind = "reboot"  // nodes were rebooted, by a user or a rollout, or have booted after a crash
	KindRefresh Kind = "refresh" // the files of running nodes were refreshed
	KindConsole Kind = "console" // a user attached to a serial console
	KindBackup  Kind = "backup"  // a user took a backup
	KindSession Kind = "session" // a browser or a person logged in, or out
	KindSSH     Kind = "ssh"     // a user connected to nodes with samara ssh
	KindDenied  Kind = "denied"  // a request was denied for lack of a right
	KindWipe    Kind = "wipe"    // a node has erased its disks, or has failed to
	KindRepair  Kind = "repair"  // a repair of nodes has begun; each has exactly one such event
	KindChange  Kind = "change"  // the replicated state changed
	KindNode    Kind = "node"    // nodes changed their state
	KindProblem Kind = "problem" // a problem came or went

	KindHardware     Kind = "hardware"     // a part, a firmware version or a BIOS setting of a machine has changed
	KindNotification Kind = "notification" // a message for a webhook was queued or delivered, or was not
)

// CodeCrash is the code of an event of KindReboot for nodes that have booted after a crash.
const CodeCrash = "crash"

// Kinds returns all kinds.
func Kinds() []Kind {
	return []Kind{
		KindPower, KindReboot, KindRefresh, KindConsole, KindBackup, KindChange, KindNode, KindProblem, KindWipe,
		KindNotification, KindSession, KindSSH, KindDenied, KindRepair, KindHardware,
	}
}

// An Outcome is how far an action has come. An action is recorded as Requested before it begins, and again with the
// nodes of each other outcome when it ends.
type Outcome string

// The outcomes.
const (
	Requested   Outcome = "requested"
	Done        Outcome = "done"
	Failed      Outcome = "failed"
	Interrupted Outcome = "interrupted" // the client left or the controller stopped; the action may have had its effect

	Began Outcome = "began" // of a problem
	Ended Outcome = "ended"
)

// Nodes are names of nodes as package hostlist folds them, so that an event of a whole cluster is small.
type Nodes string

// Fold returns the Nodes with these names. It leaves out what cannot be the name of a node.
func Fold(names []string) Nodes {
	invalid := func(name string) bool { return fleet.CheckName(fleet.ObjectNode, name) != nil }
	return Nodes(hostlist.Fold(slices.DeleteFunc(slices.Clone(names), invalid)))
}

// ExistingNodes returns those names of a request that are nodes.
func ExistingNodes(state fleet.State, names []string) Nodes {
	return Fold(slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		_, exists := state.Node(name)
		return !exists
	}))
}

// Names returns the names of the nodes, and none if n is no list.
func (n Nodes) Names() []string {
	names, _ := hostlist.Expand(string(n))
	return names
}

// maxText bounds each text of an event, in bytes.
const maxText = 1024

// cleaned returns e with texts that are bounded and cannot control a terminal. They may come from nodes and BMCs.
func (e Event) cleaned() Event {
	for _, text := range []*string{&e.User, &e.Login, &e.Controller, &e.Text, &e.Code, &e.Subject, &e.Message} {
		*text = phrase.Shorten(phrase.Blank(*text, ""), maxText, "...")
	}
	e.Time = e.Time.UTC()
	return e
}

// An ID names an event, and is the same on all controllers.
type ID struct {
	Origin string // a run of a controller, or changesOrigin
	Seq    uint64 // counts the events of the origin, from 1
}

// String returns "ORIGIN.SEQ".
func (id ID) String() string { return id.Origin + "." + strconv.FormatUint(id.Seq, 10) }

// MarshalText implements encoding.TextMarshaler.
func (id ID) MarshalText() ([]byte, error) { return []byte(id.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (id *ID) UnmarshalText(text []byte) (err error) {
	*id, err = parseID(string(text))
	return err
}

const maxOriginLength = 16

func parseID(text string) (ID, error) {
	origin, number, _ := strings.Cut(text, ".")
	seq, err := strconv.ParseUint(number, 10, 63)
	alphanumeric := strings.Trim(origin, "abcdefghijklmnopqrstuvwxyz0123456789") == ""
	if err != nil || origin == "" || len(origin) > maxOriginLength || !alphanumeric {
		return ID{}, fmt.Errorf("%w event id %.40q: want one of an earlier answer", fleet.ErrInvalid, text)
	}
	return ID{origin, seq}, nil
}

// A Position is the place of an event in a list by time. The zero value is after all events.
type Position struct {
	time time.Time
	id   ID
}

func (p Position) compare(q Position) int {
	return cmp.Or(p.time.Compare(q.time), cmp.Compare(p.id.Origin, q.id.Origin), cmp.Compare(p.id.Seq, q.id.Seq))
}

// String returns the form that ParsePosition reads.
func (p Position) String() string { return p.time.UTC().Format(time.RFC3339Nano) + "_" + p.id.String() }

// ParsePosition reads what Position.String wrote. The error wraps fleet.ErrInvalid.
func ParsePosition(text string) (p Position, err error) {
	at, id, _ := strings.Cut(text, "_")
	if p.time, err = time.Parse(time.RFC3339Nano, at); err != nil {
		return p, fmt.Errorf("%w position %.80q: want one of an earlier answer", fleet.ErrInvalid, text)
	}
	p.id, err = parseID(id)
	return p, err
}

// A Cursor has the number of the last event that a reader has of each origin. It is valid at every controller. Unlike
// a time, it does not skip events that arrive late.
type Cursor map[string]uint64

// String returns the form that ParseCursor reads: IDs between underscores.
func (c Cursor) String() string {
	ids := make([]string, 0, len(c))
	for _, origin := range slices.Sorted(maps.Keys(c)) {
		ids = append(ids, ID{origin, c[origin]}.String())
	}
	return strings.Join(ids, "_")
}

// ParseCursor reads what Cursor.String wrote; "" is before all events. The error wraps fleet.ErrInvalid.
func ParseCursor(text string) (Cursor, error) {
	c := Cursor{}
	for item := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == '_' }) {
		id, err := parseID(item)
		if err != nil {
			return nil, err
		}
		c[id.Origin] = id.Seq
	}
	return c, nil
}
