package api

import (
	"context"
	"fmt"
	"net/url"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/change/patch"
	"github.com/samara-hpc/samara/internal/change/precheck"
	"github.com/samara-hpc/samara/internal/change/rules"
	"github.com/samara-hpc/samara/internal/lib/patience"
	"github.com/samara-hpc/samara/internal/overlay"
	"github.com/samara-hpc/samara/internal/overlay/drift"
	"github.com/samara-hpc/samara/internal/overlay/driftpoll"
	"github.com/samara-hpc/samara/internal/overlay/overlaydir"
)

// An OverlayView is an overlay as nodes get it: the files that come with Samara, with those of the site in their place.
type OverlayView struct {
	fleet.Overlay
	Shipped bool     `json:"shipped"`         // an overlay of this name comes with Samara
	Site    bool     `json:"site"`            // the site has added or replaced files
	Own     []string `json:"own,omitempty"`   // paths of the site's files
	Nodes   []string `json:"nodes,omitempty"` // that have the overlay, by name
}

// An OverlayChange adds, replaces and deletes files of an overlay, which is created if it does not exist.
type OverlayChange struct {
	Files   []OverlayContent `json:"files,omitempty"`
	Delete  []string         `json:"delete,omitempty"`  // paths of the site's files
	Replace bool             `json:"replace,omitempty"` // delete all other files of the site

	Comment  *string `json:"comment,omitempty"`   // nil keeps it
	OnChange *string `json:"on_change,omitempty"` // likewise
	Warewulf *string `json:"warewulf,omitempty"`  // likewise
}

// An OverlaysChange changes several overlays together with other objects, all or none.
type OverlaysChange struct {
	Overlays map[string]OverlayChange `json:"overlays"` // by name
	Edit     fleet.Edit               `json:"edit"`

	// Prune deletes the objects and overlays that the change does not have, of the kinds that it has.
	Prune bool `json:"prune,omitempty"`

	NodeSecrets []NodeSecretContents `json:"node_secrets,omitempty"` // also of nodes that the edit adds
}

// Pruned returns c.Edit with the deletions that c.Prune makes in a state.
func (c OverlaysChange) Pruned(state fleet.State) fleet.Edit {
	edit := patch.Prune(c.Edit, state)
	for o := range state.Overlays() {
		if _, stays := c.Overlays[o.Name]; !stays && len(c.Overlays) > 0 {
			edit.Deletes = append(edit.Deletes, fleet.Ref{Kind: fleet.ObjectOverlay, Name: o.Name})
		}
	}
	return edit
}

// validate implements validator.
func (c *OverlaysChange) validate(r *Request) error {
	c.Edit = r.maskPasswords(c.Edit)
	for _, secret := range c.NodeSecrets {
		if err := secret.validate(r); err != nil {
			return err
		}
	}
	return nil
}

// An OverlayContent is a file of an overlay and its content. Without content, the file has the digest of one that an overlay of the same
// name has already.
type OverlayContent struct {
	fleet.OverlayFile
	Content []byte `json:"content,omitempty"`
}

// OverlayContents returns files that were read from a directory as an OverlayChange has them.
func OverlayContents(files []overlaydir.File) []OverlayContent {
	all := make([]OverlayContent, len(files))
	for i, f := range files {
		all[i] = OverlayContent(f)
	}
	return all
}

// MaxOverlayChange bounds an OverlayChange in a request, in bytes.
const MaxOverlayChange = 64 << 20

// A FileContent is the content of one file.
type FileContent struct {
	Content []byte `json:"content"`
}

// KeysOfParam is a query parameter of GetHostFiles: the nodes whose host keys are wanted, as package hostlist has them.
var KeysOfParam = textParameter("keys_of",
	"only the host keys of these nodes, such as n[1-9]; if it is empty, none")

// HostFiles are what a machine needs to reach all nodes by name.
type HostFiles struct {
	Hosts      string `json:"hosts"`       // lines for /etc/hosts
	KnownHosts string `json:"known_hosts"` // lines for ssh_known_hosts
}

// A RefreshRequest names running nodes.
type RefreshRequest struct {
	Nodes []string `json:"nodes"`
}

// Refreshed is the result of a refresh.
type Refreshed struct {
	Failures []RefreshFailure `json:"failures,omitempty"`
	Reboot   []string         `json:"reboot,omitempty"` // nodes that must boot to get new files of system overlays

	Repaired  []drift.Shared `json:"repaired,omitempty"`  // files that had drifted, and were written again
	Unchecked []string       `json:"unchecked,omitempty"` // nodes that have the new files, and cannot look for drift
}

// A RefreshFailure is why a node does not have the newest files.
type RefreshFailure struct {
	Node   string `json:"node"`
	Reason string `json:"reason"`
}

var (
	pathParam   = textParameter("path", "the path of a file")
	digestParam = textParameter("digest", "the SHA-256 of the content, which may be that of an earlier revision")
)

// The endpoints of overlays.
var (
	ListOverlays = Endpoint[None, []OverlayView]{route: "GET /v1/overlays", allow: planners, reads: consistentRead,
		doc: "All overlays, by name."}
	GetOverlayFile = Endpoint[None, FileContent]{route: "GET /v1/overlays/{overlay}/file", allow: operators,
		reads: consistentRead, query: []Parameter{pathParam, digestParam},
		doc: "The content of a file of an overlay."}
	ChangeOverlay = Endpoint[OverlayChange, Change]{route: "POST /v1/overlays/{overlay}", allow: operators, changes: true,
		edits: true, limit: MaxOverlayChange,
		doc: "Add, replace and delete files of an overlay, all or none."}
	ChangeOverlays = Endpoint[OverlaysChange, Change]{route: "POST /v1/overlays", allow: operators, plans: true,
		changes: true, edits: true, large: true, limit: MaxOverlayChange + maxNodeSecrets,
		query: []Parameter{overwriteParam},
		doc:   "Change several overlays together with nodes, profiles and networks, all or none."}
	CheckOverlays = ProgressEndpoint[None, []*overlay.Failure]{route: "POST /v1/overlays/check", allow: operators,
		readOnly: true,
		doc:      "Render the overlays of all nodes, and return what fails. The answer is lines of JSON."}
	GetNodeFiles = Endpoint[None, fleet.NodeFiles]{route: "GET /v1/nodes/{node}/files", allow: operators,
		reads: consistentRead,
		doc:   "The files that overlays put into the root of a node at its next boot."}
	GetAppliedFiles = Endpoint[None, fleet.NodeFiles]{route: "GET /v1/nodes/{node}/files/applied", allow: operators,
		reads: consistentRead,
		doc:   "The files of overlays that a running node has."}
	RefreshNodes = ProgressEndpoint[RefreshRequest, Refreshed]{
		route: "POST /v1/refresh", allow: operators, limit: maxNodeList,
		doc: "Give running nodes the newest runtime files now, and repair drift. The answer is lines of JSON.",
	}
	GetHostFiles = Endpoint[None, HostFiles]{route: "GET /v1/hosts", allow: viewers, reads: consistentRead,
		query: []Parameter{KeysOfParam},
		doc:   "The names and SSH host keys of all nodes."}
	AgentFiles = Endpoint[fleet.FilesRequest, fleet.NodeFiles]{route: "POST " + fleet.AgentFilesPath, allow: nodes,
		limit: fleet.MaxAgentRequest,
		doc:   "The files that overlays put into the node's root."}
	SetOverlayVersion = Endpoint[fleet.SetOverlayVersion, OverlayUpgrade]{
		route: "POST /v1/cluster/overlay-version", allow: operators, reads: consistentRead, changes: true, edits: true,
		doc: "Change the overlay version of the cluster. A dry run returns how the files of nodes would differ.",
	}
)

// An OverlayVersionHandler changes the overlay version. The controller answers the other routes of overlays.
type OverlayVersionHandler struct {
	Changer *Changer
	Files   precheck.FileChecker // compares the files of nodes; it may be nil
}

// Routes implements Handler.
func (h OverlayVersionHandler) Routes() []Route {
	return []Route{SetOverlayVersion.Bind(h.setOverlayVersion)}
}

// An OverlayUpgrade is the result of a change of the overlay version.
type OverlayUpgrade struct {
	Change
	Was   int                  `json:"was"`             // the version before
	Files []overlay.FileChange `json:"files,omitempty"` // that differ for nodes; only in the dry run of an operator
}

func (h OverlayVersionHandler) setOverlayVersion(
	ctx context.Context, r *Request, c fleet.SetOverlayVersion,
) (OverlayUpgrade, error) {
	done := OverlayUpgrade{Was: r.State.OverlayVersion()}
	if done.Was == c.Version { // which must not raise the format
		done.Change = r.unchanged()
		return done, nil
	}
	var err error
	if done.Change, err = h.Changer.Change(ctx, r, c); err != nil {
		return done, err
	}
	field := Field{Name: "overlay_version", Was: fmt.Sprint(done.Was), Is: fmt.Sprint(c.Version)}
	done.Changed = []Difference{{Kind: fleet.ObjectCluster, Action: "set", Fields: []Field{field}}}
	if !r.DryRun || !r.may(operators) || h.Files == nil {
		return done, nil
	}
	change, err := rules.NewChange(r.State, fleet.Entry{Command: c})
	if err != nil {
		return done, err
	}
	progress, compared := patience.Count(ctx, "compare files", "nodes")
	defer compared()
	done.Files, err = h.Files.Compare(ctx, change, progress)
	return done, err
}

// PathParam returns the path in the query of r.
func (r *Request) PathParam() string { return r.Param(pathParam) }

// DigestParam returns the digest in the query of r; zero if it has none.
func (r *Request) DigestParam() (fleet.Digest, error) {
	if text := r.Param(digestParam); text != "" {
		return fleet.ParseDigest(text)
	}
	return fleet.Digest{}, nil
}

// OverlayFile returns the content of a file of an overlay.
func (c *Client) OverlayFile(ctx context.Context, overlay, path string) ([]byte, error) {
	f, err := GetOverlayFile.Query(ctx, c, pathParam.Is(path), overlay)
	return f.Content, err
}

// OverlayContent returns the content of a file that the site has in an overlay, or had at a revision of the history.
func (c *Client) OverlayContent(ctx context.Context, overlay string, file fleet.OverlayFile) ([]byte, error) {
	query := url.Values{pathParam.Name: {file.Path}, digestParam.Name: {file.Digest.String()}}
	f, err := GetOverlayFile.Query(ctx, c, query, overlay)
	return f.Content, err
}

// ChangeOverlays changes several overlays together with other objects.
func (c *Client) ChangeOverlays(ctx context.Context, edit OverlaysChange, o ChangeOptions) (Change, error) {
	return sendEdit(edit.Edit, func(e fleet.Edit) (Change, error) {
		edit.Edit = e
		return ChangeOverlays.Send(ctx, c, edit, o)
	})
}

// HostFilesOf is HostFiles for a caller that needs the keys of some nodes only, since deriving all of them takes long.
// The answer may have more.
func (c *Client) HostFilesOf(ctx context.Context, nodes []string) (HostFiles, error) {
	list := hostlist.Fold(nodes)
	if len(list) > maxHeaderBytes/4 { // escaping can triple it
		return GetHostFiles.Get(ctx, c)
	}
	return GetHostFiles.Query(ctx, c, KeysOfParam.Is(list))
}

// A DiffRequest names nodes whose disks are to be compared with their overlays.
type DiffRequest struct {
	Nodes []string `json:"nodes"`
	All   bool     `json:"all,omitempty"` // also list everything else that was written over the image
}

// NodeDiffs are what nodes have found on their disks.
type NodeDiffs struct {
	Differences []drift.Shared   `json:"differences"`          // by path
	Clean       []string         `json:"clean,omitempty"`      // nodes that were compared, and have no drift
	Incomplete  []string         `json:"incomplete,omitempty"` // nodes that have more differences than are listed
	Unchecked   []RefreshFailure `json:"unchecked,omitempty"`  // nodes that were not compared, or only in part
}

// The endpoints of drift.
var (
	DiffNodes = ProgressEndpoint[DiffRequest, NodeDiffs]{
		route: "POST /v1/drift", allow: operators, readOnly: true, limit: maxNodeList,
		doc: "Compare the disks of running nodes with the files of their overlays now. The answer is lines of JSON.",
	}
	PeerInspect = Endpoint[driftpoll.Poll, map[string]drift.Result]{
		route: "POST /v1/peer/inspect", allow: controllers,
		doc: "Pass an inspection on to the nodes that report to this controller, and return their results so far.",
	}
	AgentInspection = Endpoint[drift.Result, None]{
		route: "POST " + drift.AgentPath, allow: nodes, limit: drift.MaxResult,
		doc: "Deliver what the node has found on its disk.",
	}
)

// Inspect polls the driftpoll.Broker of another controller.
func (c *PeerClient) Inspect(ctx context.Context, address string, p driftpoll.Poll) (map[string]drift.Result, error) {
	return callPeer[map[string]drift.Result](ctx, c.calls, address, newRequest(PeerInspect, p, nil))
}
