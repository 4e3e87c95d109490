package fleet

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"
	"unicode"
)

// A WipeDisk is a local disk that an administrator has confirmed for a wipe: an NVMe drive with all its namespaces.
type WipeDisk struct {
	Serial      string `json:"serial"`
	Model       string `json:"model,omitempty"`
	Size        int64  `json:"size"`                  // in bytes
	Fingerprint string `json:"fingerprint,omitempty"` // of what it held when it was confirmed
}

// A WipeOrder is what a manifest has of a wipe that is pending, or has failed.
type WipeOrder struct {
	ID    string     `json:"id"`
	Disks []WipeDisk `json:"disks,omitempty"`

	// Current means that the controller is sure that the order was neither carried out nor canceled. Without it, the
	// node erases nothing.
	Current bool `json:"current,omitempty"`

	// Failure is why an earlier boot could not carry it out. The node erases nothing then, and does not use its disks.
	Failure string `json:"failure,omitempty"`
}

// A WipeReport is what a boot has done about a WipeOrder. It is never modified.
type WipeReport struct {
	Order     string      `json:"order"`               // its ID
	Progress  int64       `json:"progress,omitempty"`  // grows while disks are being erased; it has no unit
	Postponed string      `json:"postponed,omitempty"` // why this boot leaves the disks alone; the order stays pending
	Result    *WipeResult `json:"result,omitempty"`    // nil before the end
}

// A WipeResult is the end of a wipe on one node.
type WipeResult struct {
	At    time.Time    `json:"at"`
	Disks []ErasedDisk `json:"disks"`

	// Skipped describes the local disks that the node found and the order does not name. They keep their data.
	Skipped []string `json:"skipped,omitempty"`
}

// An ErasedDisk is the result for one WipeDisk. It has either a method or a failure.
type ErasedDisk struct {
	Serial  string `json:"serial"`
	Method  string `json:"method,omitempty"` // such as nvme-crypto-erase or overwrite
	Seconds int64  `json:"seconds,omitempty"`
	Failure string `json:"failure,omitempty"`
}

// Failure returns which disks were not erased, and why. It is "" if all were, and for a nil result.
func (r *WipeResult) Failure() string {
	if r == nil {
		return ""
	}
	var all []string
	for _, d := range r.Disks {
		if d.Failure != "" {
			all = append(all, "disk "+d.Serial+": "+d.Failure)
		}
	}
	return strings.Join(all, "; ")
}

// A Wipe is the last order to erase the disks of a node, and its result.
type Wipe struct {
	Node    string     `json:"node"`
	ID      string     `json:"id"` // random; the nodes of one order share it
	Disks   []WipeDisk `json:"disks"`
	Skipped []string   `json:"skipped,omitempty"` // as in WipeResult, when it was ordered
	Ordered time.Time  `json:"ordered"`
	Author  string     `json:"author,omitempty"`

	Result *WipeResult `json:"result,omitempty"` // also of an order that was canceled too late

	Canceled   time.Time `json:"canceled,omitzero"`
	CanceledBy string    `json:"canceled_by,omitempty"`

	// Restored means that it was pending in a restored state, which may be older than its result.
	Restored bool `json:"restored,omitempty"`
}

// IsOpen reports whether w is pending or has failed, and was not canceled.
func (w Wipe) IsOpen() bool {
	return w.Canceled.IsZero() && (w.Result == nil || w.Result.Failure() != "")
}

// WithResult returns w with the result that its node has reported, within the bounds of the state. A disk that the
// result lacks has failed.
func (w Wipe) WithResult(r WipeResult) Wipe {
	w.Result = &WipeResult{At: r.At.UTC(), Skipped: wipeTexts(r.Skipped)}
	for _, ordered := range w.Disks {
		var d ErasedDisk
		if at := slices.IndexFunc(r.Disks, func(d ErasedDisk) bool { return d.Serial == ordered.Serial }); at >= 0 {
			d = r.Disks[at]
		}
		d = ErasedDisk{ordered.Serial, wipeText(d.Method), max(0, d.Seconds), wipeText(d.Failure)}
		if d.Method == "" || d.Failure != "" {
			d.Method, d.Failure = "", cmp.Or(d.Failure, "the node has reported no result")
		}
		w.Result.Disks = append(w.Result.Disks, d)
	}
	return w
}

// Limits on a wipe of one node.
const (
	MaxWipeDisks = 256
	maxWipeText  = 256 // bytes of each text
)

// wipeText returns text from a node as one short line.
func wipeText(text string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) || r == unicode.ReplacementChar {
			return ' '
		}
		return r
	}, text[:min(len(text), maxWipeText)])
}

func wipeTexts(texts []string) (lines []string) {
	for _, text := range texts[:min(len(texts), MaxWipeDisks)] {
		lines = append(lines, wipeText(text))
	}
	return lines
}

// Wipe returns the last wipe of a node.
func (s State) Wipe(node string) (Wipe, bool) { return found(s.wipes, node) }

// Wipes yields the last wipe of each node that has one, sorted by node.
func (s State) Wipes() iter.Seq[Wipe] { return values(s.wipes) }

func (s State) putWipe(w Wipe) State {
	s.wipes = s.wipes.put([]byte(w.Node), &w)
	return s
}

// markWipesRestored sets Wipe.Restored of the wipes that have no result. It ends the releases of disks, which may
// have been canceled since.
func (s State) markWipesRestored() State {
	s.releases = tree[*DiskRelease]{}
	for w := range s.Wipes() {
		if w.Result == nil {
			w.Restored = true
			s = s.putWipe(w)
		}
	}
	return s
}

// OrderWipe has nodes erase disks at their next boot. It replaces their earlier wipes.
type OrderWipe struct {
	ID    string     `json:"id"`
	Nodes []NodeWipe `json:"nodes"`
}

// A NodeWipe is the part of an OrderWipe for one node. Its fields are those of Wipe.
type NodeWipe struct {
	Node    string     `json:"node"`
	Disks   []WipeDisk `json:"disks"`
	Skipped []string   `json:"skipped,omitempty"`
}

// Kind implements Command.
func (OrderWipe) Kind() string { return "wipe.order" }

func (c OrderWipe) apply(s State, e entryContext) (State, error) {
	if err := checkID("wipe", c.ID); err != nil {
		return s, err
	}
	if len(c.Nodes) == 0 {
		return s, fmt.Errorf("%w wipe: it names no node", ErrInvalid)
	}
	var names []string
	for _, n := range c.Nodes {
		if _, ok := s.Node(n.Node); !ok {
			return s, fmt.Errorf("node %s: %w", n.Node, ErrNotFound)
		}
		if last, _ := s.Wipe(n.Node); last.ID == c.ID {
			return s, fmt.Errorf("wipe %s of node %s: %w", c.ID, n.Node, ErrExists)
		}
		if err := n.check(); err != nil {
			return s, fmt.Errorf("node %s: %w", n.Node, err)
		}
		w := Wipe{Node: n.Node, ID: c.ID, Skipped: wipeTexts(n.Skipped), Ordered: e.at.UTC(), Author: e.author}
		for _, d := range n.Disks {
			w.Disks = append(w.Disks, WipeDisk{d.Serial, wipeText(d.Model), d.Size, wipeText(d.Fingerprint)})
		}
		s, names = s.putWipe(w), append(names, n.Node)
	}
	s.operation = &Operation{Kind: ObjectNode, Name: FoldNames(names), Action: "order wipe of"}
	return s, nil
}

func (n NodeWipe) check() error {
	if len(n.Disks) == 0 || len(n.Disks) > MaxWipeDisks {
		return fmt.Errorf("%w wipe: %d disks, want 1 to %d", ErrInvalid, len(n.Disks), MaxWipeDisks)
	}
	seen := map[string]bool{"": true}
	for _, d := range n.Disks {
		if err := checkText("serial number", d.Serial, maxWipeText); err != nil {
			return err
		}
		if seen[d.Serial] {
			return fmt.Errorf("%w serial number %q: it is empty, or there twice", ErrInvalid, d.Serial)
		}
		seen[d.Serial] = true
	}
	return nil
}

// CancelWipe ends the open wipes of nodes. It is refused if none of them has one.
type CancelWipe struct {
	Nodes []string `json:"nodes"`
}

// Kind implements Command.
func (CancelWipe) Kind() string { return "wipe.cancel" }

func (c CancelWipe) apply(s State, e entryContext) (State, error) {
	var names []string
	for _, name := range c.Nodes {
		if w, ok := s.Wipe(name); ok && w.IsOpen() {
			w.Canceled, w.CanceledBy = e.at.UTC(), e.author
			s, names = s.putWipe(w), append(names, name)
		}
	}
	if len(names) == 0 {
		return s, fmt.Errorf("pending or failed wipe of %s: %w; samara node wipe NODES --status shows the last one",
			NodeRange(c.Nodes), ErrNotFound)
	}
	s.operation = &Operation{Kind: ObjectNode, Name: FoldNames(names), Action: "cancel wipe of"}
	return s, nil
}

// FinishWipe records results. It ignores those of wipes that were replaced, or have a result already.
type FinishWipe struct {
	Results []NodeWipeResult `json:"results"`
}

// A NodeWipeResult is the part of a FinishWipe for one node.
type NodeWipeResult struct {
	Node   string     `json:"node"`
	ID     string     `json:"id"` // of the order
	Result WipeResult `json:"result"`
}

// Kind implements Command.
func (FinishWipe) Kind() string { return "wipe.finish" }

func (c FinishWipe) apply(s State, _ entryContext) (State, error) {
	var names []string
	action := "finish wipe of"
	for _, r := range c.Results {
		if w, ok := s.Wipe(r.Node); ok && w.ID == r.ID && w.Result == nil {
			w = w.WithResult(r.Result)
			s, names = s.putWipe(w), append(names, r.Node)
			if w.Result.Failure() != "" {
				action = "fail wipe of"
			}
		}
	}
	if len(names) > 0 {
		s.operation = &Operation{Kind: ObjectNode, Name: FoldNames(names), Action: action}
	}
	return s, nil
}
