package api

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// A Status is how a controller and its cluster are.
type Status struct {
	Cluster  string         `json:"cluster"`
	ID       string         `json:"id"` // of the controller that answers
	Version  string         `json:"version"`
	Role     string         `json:"role"`   // in the Raft group: leader, follower, candidate; suspended while the disk cannot be written
	Leader   string         `json:"leader"` // the leading controller's id; "" if none is known
	Quorum   bool           `json:"quorum"` // whether changes can be committed
	Revision fleet.Revision `json:"revision"`
	Uptime   time.Duration  `json:"uptime_ns"`
	Nodes    map[string]int `json:"nodes"`    // how many nodes are in each state; see NodeView.State
	Silent   []string       `json:"silent"`   // nodes that were up and stopped reporting
	Outdated []string       `json:"outdated"` // nodes that must boot to get their new image version, or new files of system overlays
	Images   int            `json:"images"`   // image versions
	Members  int            `json:"members"`  // controllers that gossip sees alive, this one included
	Blobs    BlobUsage      `json:"blobs"`
	Disk     DiskUsage      `json:"disk"`
	Boot     BootServices   `json:"boot"`
	Seeding  Seeding        `json:"seeding"`
	Problems []Problem      `json:"problems"` // empty if all is well

	Controllers []ControllerView `json:"controllers"`  // by id, as the one that answers sees them
	Voters      int              `json:"voters"`       // controllers that have a vote
	HA          string           `json:"ha,omitempty"` // why the cluster does not outlive a controller; "" if it does
	Format      int              `json:"format"`       // of the log: what every controller is known to understand

	OverlayVersion int `json:"overlay_version,omitempty"` // see fleet.OverlayVersion
	// CheckingFiles means that the files of nodes are still being checked after a change: Problems may lack some.
	CheckingFiles bool `json:"checking_files,omitempty"`
}

// BlobUsage is what the controller's blob store holds.
type BlobUsage struct {
	Count int   `json:"count"`
	Bytes int64 `json:"bytes"`
}

// DiskUsage is the file system of the controller's blob store, in bytes.
type DiskUsage struct {
	Free int64 `json:"free"` // to an unprivileged process
	Size int64 `json:"size"`
}

// Seeding is what this controller does as an origin of swarms.
type Seeding struct {
	Torrents    int   `json:"torrents"`     // blobs seeded
	Peers       int   `json:"peers"`        // connected now
	OriginBytes int64 `json:"origin_bytes"` // payload sent to nodes since the controller started
	CopiedBytes int64 `json:"copied_bytes"` // payload sent to other controllers
}

// BootServices counts what machines that boot asked of this controller since it started.
type BootServices struct {
	Requests  uint64 `json:"requests"`  // DHCP datagrams
	Answers   uint64 `json:"answers"`   // DHCP replies
	Malformed uint64 `json:"malformed"` // DHCP datagrams that were no requests, and were dropped
	Unknown   uint64 `json:"unknown"`   // DHCP requests of machines that no node claims
	Dropped   uint64 `json:"dropped"`   // DHCP requests over the limits, of one machine or of all
	TFTP      uint64 `json:"tftp"`      // files sent
	HTTP      uint64 `json:"http"`      // requests

	HTTPFailed  uint64 `json:"http_failed"`  // of those, answered with an error or cut off by one
	Waiting     uint64 `json:"waiting"`      // machines in the queue for boot files now
	CachedFiles uint64 `json:"cached_files"` // kernels and initramfs in memory now
	CachedBytes uint64 `json:"cached_bytes"` // of those
}

// A Problem needs the attention of an administrator.
type Problem struct {
	What string `json:"what"`
	Fix  string `json:"fix"` // a command to type or a thing to do
}

func (s *Server) status(ctx context.Context, r *Request, _ None) (Status, error) {
	st := s.Status()
	state := r.State
	if c, ok := state.Cluster(); ok {
		st.Cluster = c.Name
		st.Problems = append(st.Problems, keyProblems(c, s.Now())...)
	}
	st.Revision = state.Revision()
	nodes := s.observations(state, state.ResolveAll()).Sum(state.Nodes())
	st.Nodes, st.Silent, st.Outdated = nodes.States, nodes.Silent, nodes.Outdated
	st.Images = 0
	for i := range state.Images() {
		st.Images += len(i.Versions)
	}
	files, checked := s.fileProblems(ctx, r)
	st.OverlayVersion, st.CheckingFiles = state.OverlayVersion(), !checked
	st.Problems = append([]Problem{}, slices.Concat(
		st.Problems,
		rolloutProblems(state, s.Now()),
		s.stored.problemsOf(state),
		files,
		summaryProblems(nodes),
		s.bannedPeerProblems(),
	)...)
	st.Controllers = s.Controllers()
	st.Voters, st.HA = availability(st.Controllers)
	st.Format = state.Format()
	return st, nil
}

func (s *Server) cluster(_ context.Context, r *Request, _ None) (ClusterView, error) {
	c, ok := r.State.Cluster()
	if !ok {
		return ClusterView{}, fmt.Errorf("cluster: %w: this controller has no state yet", fleet.ErrNotFound)
	}
	keys, err := s.keys(r.State)
	return viewCluster(c, keys), err
}

// availability returns the number of voters, and why the cluster does not tolerate the loss of another one; "" if it does.
func availability(all []ControllerView) (voters int, why string) {
	var down []string
	waiting := 0
	for _, c := range all {
		switch {
		case c.Role != RoleLeader && c.Role != RoleVoter:
			waiting++
		case !c.Voting():
			down = append(down, c.ID)
			fallthrough
		default:
			voters++
		}
	}
	spare := (voters - 1) / 2
	const still = "known nodes still boot from any controller that is left"
	switch {
	case voters == 0:
		return 0, ""
	case len(down) > spare:
		return voters, fmt.Sprintf("%s down, %d of %d votes left: nothing can be changed; %s", isAre(down), voters-len(down), voters, still)
	case voters == 1:
		why = "one controller alone: while it is down nothing can be changed and no machine boots"
	case voters == 2:
		why = "two controllers are not high availability: if either is down nothing can be changed; " + still
	case len(down) == spare:
		return voters, fmt.Sprintf("%s down: if one more of %d goes down nothing can be changed; %s", isAre(down), voters, still)
	default:
		return voters, ""
	}
	if waiting > 0 {
		return voters, why + fmt.Sprintf("; %d more will have a vote once caught up", waiting)
	}
	return voters, why + "; samara controller token lets another join, and three outlive the loss of any one"
}

// isAre joins names with the verb that fits them.
func isAre(names []string) string {
	verb := " is"
	if len(names) > 1 {
		verb = " are"
	}
	return strings.Join(names, ", ") + verb
}

// maxNodeProblems bounds the problems that a status has of nodes, so that they fit on a screen.
const maxNodeProblems = 8

// nodeProblems returns what is wrong with nodes: one problem for all nodes with the same reason, those of most nodes first.
func nodeProblems(views []NodeView) []Problem {
	type group struct {
		reason string // as it stands for the first node
		nodes  []string
	}
	groups := map[string]group{} // by the reason without what is the node's own
	for _, v := range views {
		reasons := v.Warnings
		if v.Failure != "" {
			reasons = append([]string{v.Failure}, reasons...)
		}
		for _, reason := range reasons {
			if !strings.HasPrefix(reason, "node "+v.Name) && !strings.HasPrefix(reason, v.Name+" ") {
				reason = v.Name + ": " + reason
			}
			common := replaceWord(reason, v.Name, nodesMark)
			for _, i := range v.Interfaces {
				common = replaceWord(replaceWord(common, i.MAC.String(), "MAC"), i.IP.String(), "ADDRESS")
			}
			g := groups[common]
			groups[common] = group{cmp.Or(g.reason, reason), append(g.nodes, v.Name)}
		}
	}
	order := slices.SortedFunc(maps.Keys(groups), func(a, b string) int {
		return cmp.Or(len(groups[b].nodes)-len(groups[a].nodes), cmp.Compare(groups[a].nodes[0], groups[b].nodes[0]), cmp.Compare(a, b))
	})
	var all []Problem
	more := 0
	for at, common := range order {
		switch g := groups[common]; {
		case at >= maxNodeProblems:
			more += len(g.nodes)
		case len(g.nodes) == 1:
			all = append(all, Problem{What: g.reason})
		default:
			all = append(all, Problem{What: strings.ReplaceAll(common, nodesMark, fleet.FoldNames(g.nodes))})
		}
	}
	if more > 0 {
		all = append(all, Problem{What: fmt.Sprintf("%d more nodes fail to boot or are stuck, for other reasons", more), Fix: "samara node list"})
	}
	return all
}

// nodesMark stands for the names of all nodes with one reason.
const nodesMark = "\x00"

// replaceWord replaces word in text where it is no part of a longer name or address.
func replaceWord(text, word, by string) string {
	if word == "" {
		return text
	}
	inName := func(s string, at int) bool {
		return at >= 0 && at < len(s) && (s[at] == '-' || s[at] == '_' || '0' <= s[at] && s[at] <= '9' || 'a' <= s[at]|0x20 && s[at]|0x20 <= 'z')
	}
	var b strings.Builder
	for from := 0; ; {
		at := strings.Index(text[from:], word)
		if at < 0 {
			b.WriteString(text[from:])
			return b.String()
		}
		at += from
		end := at + len(word)
		b.WriteString(text[from:at])
		if inName(text, at-1) || inName(text, end) {
			b.WriteString(word)
		} else {
			b.WriteString(by)
		}
		from = end
	}
}
