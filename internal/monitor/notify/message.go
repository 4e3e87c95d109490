package notify

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/monitor/events"
	"github.com/samara-hpc/samara/internal/monitor/problem"
)

// A Message is the body of a request to a webhook. Its fields are a promise to receivers: see
// docs/how-to/notifications.md. None may be called type, channel, username or priority, which have a meaning to
// Mattermost.
type Message struct {
	ID       string    `json:"id"` // the same in each attempt, by any controller
	Cluster  string    `json:"cluster"`
	Time     time.Time `json:"time"` // when it was queued
	Test     bool      `json:"test,omitempty"`
	Problems []Notice  `json:"problems"`

	// The controller that sends it sets these:
	Text      string `json:"text,omitempty"` // for chat programs
	Dashboard string `json:"dashboard,omitempty"`
}

// A Notice is the beginning or the end of a problem.
type Notice struct {
	ID         string           `json:"id"` // an end has that of its beginning
	Status     Status           `json:"status"`
	Code       problem.Code     `json:"code"`
	Severity   problem.Severity `json:"severity"`
	Subject    string           `json:"subject,omitempty"`
	Controller string           `json:"controller,omitempty"` // see problem.Key
	Nodes      events.Nodes     `json:"nodes,omitempty"`      // on which it has begun or ended
	NodeCount  int              `json:"node_count,omitempty"`
	Remaining  int              `json:"remaining,omitempty"` // nodes that still have it, if it has partly ended
	Reason     string           `json:"reason"`              // as it was at the beginning
	Fix        string           `json:"fix"`
	Began      time.Time        `json:"began"`
	Ended      time.Time        `json:"ended,omitzero"`
}

// A Status is what has happened to a problem.
type Status string

// The statuses.
const (
	Began       Status = "began"
	PartlyEnded Status = "partly_ended" // on some of its nodes
	Ended       Status = "ended"        // on the last of them
)

// Limits of a message.
const (
	maxNotices  = 40   // beginnings, and as many ends; more wait for the next message
	maxReason   = 1000 // characters
	maxTexts    = 10   // notices in Text, so that it fits into one post of Mattermost
	maxTextPart = 300  // characters of a reason or a fix in Text
)

// newID returns a random id. Standard Webhooks forbids full stops in it.
func (n *Notifier) newID(prefix string) string {
	return prefix + "_" + strings.ToLower(n.Environment.Random()[:20])
}

// newMessage returns a message with notices, and gives an id to those that have none.
func (n *Notifier) newMessage(state fleet.State, notices []Notice) Message {
	for i := range notices {
		if notices[i].ID == "" {
			notices[i].ID = n.newID("prb")
		}
	}
	cluster, _ := state.Cluster()
	return Message{ID: n.newID("msg"), Cluster: cluster.Name, Time: n.now().UTC(), Problems: notices}
}

// key returns the key of the problem on one of its nodes.
func (n Notice) key(node string) problem.Key {
	return problem.Key{Code: n.Code, Subject: n.Subject, Node: node, Controller: n.Controller}
}

// members returns the nodes of n, or "" in their place if it has none.
func (n Notice) members() []string {
	if n.Nodes == "" {
		return []string{""}
	}
	return n.Nodes.Names()
}

// headline returns "node-silent ended on n[1-4], 2 still have it".
func (n Notice) headline() string {
	text := string(n.Code)
	if n.Subject != "" {
		text += " of " + n.Subject
	}
	if n.Status == Began {
		text += " began"
	} else {
		text += " ended"
	}
	if n.Nodes != "" {
		text += " on " + fleet.FoldNames(n.Nodes.Names())
	}
	if n.Remaining > 0 {
		text += fmt.Sprintf(" (%d remaining)", n.Remaining)
	}
	if n.Controller != "" && n.Controller != n.Subject {
		text += " at controller " + n.Controller
	}
	return text
}

// summary returns one line about m, for the events.
func (m Message) summary() string {
	text := m.Problems[0].headline()
	if more := len(m.Problems) - 1; more > 0 {
		text += fmt.Sprintf(", and %d more", more)
	}
	return text
}

// withText returns m as it is sent. dashboard is "" if there is none.
func (m Message) withText(dashboard string) Message {
	m.Problems = slices.Clone(m.Problems)
	for i, n := range m.Problems { // earlier releases have queued the text of nodes as it came
		m.Problems[i].Reason, m.Problems[i].Fix = phrase.Blank(n.Reason, ""), phrase.Blank(n.Fix, "")
	}
	var lines []string
	if m.Test {
		lines = append(lines, "["+m.Cluster+"] This is a test of Samara's notifications.")
	}
	for _, n := range m.Problems[:min(len(m.Problems), maxTexts)] {
		label := "OK"
		if n.Status != Ended {
			label = strings.ToUpper(string(n.Severity))
		}
		lines = append(lines, fmt.Sprintf("[%s] %s: %s", m.Cluster, label, plain(n.headline())))
		if n.Status == Began {
			lines = append(lines, "> "+plain(n.Reason), "> fix: "+plain(n.Fix), "")
		}
	}
	if more := len(m.Problems) - maxTexts; more > 0 {
		lines = append(lines, fmt.Sprintf("and %d more; see samara problem list", more))
	}
	m.Text, m.Dashboard = strings.TrimSpace(strings.Join(append(lines, dashboard), "\n")), dashboard
	return m
}

var mention = regexp.MustCompile(`\B@\b`)

// plain returns a text that may come from a node as one line, in which Slack and Mattermost find no mention and no link
// with another label.
func plain(text string) string {
	text = phrase.Abbreviate(strings.Join(strings.Fields(text), " "), maxTextPart, "...")
	text = mention.ReplaceAllString(text, "@\u200b")
	return strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;", "](", "] (").Replace(text)
}

// compareNotices orders critical problems first, and then the oldest.
func compareNotices(a, b Notice) int {
	return cmp.Or(cmp.Compare(a.Severity, b.Severity), a.Began.Compare(b.Began), cmp.Compare(a.ID, b.ID))
}
