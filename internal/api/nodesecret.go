package api

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/change/nodesecrets"
	"github.com/samara-hpc/samara/internal/lib/patience"
)

// A NodeSecretFile is a secret of one node, without its content. One that is deleted has the size 0.
type NodeSecretFile struct {
	SecretFile
	Node        string `json:"node"`
	NodeDeleted bool   `json:"node_deleted,omitempty"` // it is kept for a rollback of that
}

// NodeSecretContents sets one secret of several nodes.
type NodeSecretContents struct {
	Path     string            `json:"path"`     // {node} stands for the name of each
	Contents map[string][]byte `json:"contents"` // by node

	ForAll bool `json:"for_all,omitempty"` // warn of the nodes that lack this secret afterwards
}

// validate implements validator.
func (c *NodeSecretContents) validate(*Request) error {
	if len(c.Contents) == 0 {
		return fmt.Errorf("%w secret %.100q: no node is named", fleet.ErrInvalid, c.Path)
	}
	for _, node := range slices.Sorted(maps.Keys(c.Contents)) {
		name := fmt.Sprintf("%.100s of node %.80s", c.Path, node)
		if len(c.Contents[node]) == 0 {
			return fmt.Errorf("%w secret %s: it is empty; fill its file, or leave the node out", fleet.ErrInvalid, name)
		}
		if err := CheckSecretSize(name, len(c.Contents[node])); err != nil {
			return err
		}
	}
	return fleet.CheckFilePath(c.Path)
}

// A NodeSecretChange deletes, restores or forgets one secret of the selected nodes.
type NodeSecretChange struct {
	Action fleet.SecretAction `json:"action"` // delete, restore or forget
	Path   string             `json:"path"`
	Nodes  string             `json:"nodes"` // a selection
}

// maxNodeSecrets bounds NodeSecretContents in a request: the contents in base64, and the names.
const maxNodeSecrets = fleet.MaxNodeSecretBytes/3*4 + maxNodeList

// The endpoints of the secrets of nodes.
var (
	ListNodeSecrets = Endpoint[None, []NodeSecretFile]{
		route: "GET /v1/secrets/nodes", allow: viewers, reads: consistentRead, query: []Parameter{selectParam},
		doc: "The secrets that nodes have for themselves. Without a selection, also those of deleted nodes.",
	}
	SetNodeSecrets = Endpoint[NodeSecretContents, Change]{
		route: "POST /v1/secrets/nodes", allow: operators, changes: true, edits: true, large: true, limit: maxNodeSecrets,
		doc: "Add or replace one secret of several nodes, all or none.",
	}
	ChangeNodeSecret = Endpoint[NodeSecretChange, Change]{
		route: "POST /v1/secrets/nodes/change", allow: operators, changes: true, edits: true, limit: maxNodeList,
		doc: "Delete one secret of several nodes, or restore or forget its previous content.",
	}
)

func (h SecretHandler) listNodeSecrets(_ context.Context, r *Request, _ None) ([]NodeSecretFile, error) {
	all := []NodeSecretFile{}
	add := func(n fleet.NodeSecrets) {
		for _, f := range n.Files {
			file := SecretFile{Path: f.Path, Size: f.Present.Size, Revision: f.Revision}
			if f.Previous.Size > 0 {
				file.Previous = &PreviousSecret{Size: f.Previous.Size, Until: f.Revision}
			}
			all = append(all, NodeSecretFile{SecretFile: file, Node: n.Node, NodeDeleted: n.Deleted != 0})
		}
	}
	if !r.Has(selectParam) {
		for n := range r.State.AllNodeSecrets() {
			add(n)
		}
		return all, nil
	}
	names, err := r.existingNodes(r.Param(selectParam))
	for _, name := range names {
		add(r.State.NodeSecrets(name))
	}
	return all, err
}

// existingNodes returns the nodes of a selection, and refuses a name that no node has.
func (r *Request) existingNodes(selection string) ([]string, error) {
	names, err := r.selectNodes(selection)
	if err == nil {
		_, err = r.nodesNamed(names)
	}
	return names, err
}

// NodeSecrets returns the secrets of the nodes of a selection.
func (c *Client) NodeSecrets(ctx context.Context, selection string) ([]NodeSecretFile, error) {
	return ListNodeSecrets.Query(ctx, c, selectParam.Is(selection))
}

// A Sealer encrypts and decrypts the secrets of nodes.
type Sealer interface {
	Seal(path string, content []byte) (fleet.SealedContent, error)
	// Equal reports whether a stored secret has a content.
	Equal(path string, stored fleet.SealedContent, content []byte) bool
}

// SealNodeSecrets returns the command that sets those contents which nodes do not have yet, or nil. It does not
// compare them for a viewer, who would learn about the stored ones, nor with a state that may be out of date.
func (r *Request) SealNodeSecrets(
	ctx context.Context, s Sealer, all ...NodeSecretContents,
) (*fleet.SetNodeSecrets, error) {
	if len(all) == 0 {
		return nil, nil
	}
	newest := r.readNewest(ctx)
	_, repeated := r.State.Outcome(r.ID)
	compare := newest && !repeated && r.may(operators)
	var set fleet.SetNodeSecrets
	for _, c := range all {
		for _, node := range slices.Sorted(maps.Keys(c.Contents)) {
			path := nodesecrets.StoredPath(r.State, node, c.Path)
			if f, _ := r.State.NodeSecrets(node).File(path); compare && s.Equal(path, f.Present, c.Contents[node]) {
				continue
			}
			sealed, err := s.Seal(path, c.Contents[node])
			if err != nil {
				return nil, err
			}
			set.Secrets = append(set.Secrets, fleet.NewNodeSecret{Node: node, Path: path, Content: sealed})
		}
	}
	if len(set.Secrets) == 0 {
		return nil, nil
	}
	return &set, nil
}

// SetNodeSecrets adds or replaces one secret of several nodes.
func (ch *Changer) SetNodeSecrets(ctx context.Context, r *Request, c NodeSecretContents, s Sealer) (Change, error) {
	set, err := r.SealNodeSecrets(ctx, s, c)
	if err != nil {
		return Change{}, err
	}
	unknown := slices.DeleteFunc(slices.Collect(maps.Keys(c.Contents)), func(name string) bool {
		_, exists := r.State.Object(fleet.Ref{Kind: fleet.ObjectNode, Name: name})
		return exists
	})
	if len(unknown) > 0 {
		return Change{}, fmt.Errorf("%.200s: %w, so no secret was stored; add the nodes first, or leave their files out",
			fleet.NodeRange(unknown), fleet.ErrNotFound)
	}
	done := r.unchanged()
	if set != nil {
		done, err = ch.Change(ctx, r, *set)
	}
	if c.ForAll {
		done.Warnings = append(done.Warnings, nodesecrets.LackingWarnings(r.State, c.Path, c.Contents)...)
	}
	return done, err
}

// stage commits the pieces of an entry with more secrets than fit into it, and returns the entry that remains.
// It stages nothing if the trial of the change fails.
func (ch *Changer) stage(ctx context.Context, e fleet.Entry, trial func() (fleet.State, error)) (fleet.Entry, error) {
	pieces, last := nodesecrets.Split(e)
	if _, repeated := ch.Store.State().Outcome(e.ID); repeated || len(pieces) == 0 {
		return last, nil
	}
	if _, err := trial(); err != nil {
		return last, err
	}
	progress, staged := patience.Count(ctx, "store the secrets", "pieces")
	defer staged()
	for done, piece := range pieces {
		if _, err := ch.Store.Propose(ctx, piece); fleet.IsRefusal(err) {
			return last, err
		} else if err != nil { // whatever became of the piece, no node gets it
			return last, fmt.Errorf("%w: nothing was changed, since piece %d of %d was not stored: %s; repeat the command",
				fleet.ErrUnavailable, done+1, len(pieces), err.Error())
		}
		progress(done+1, len(pieces))
	}
	return last, nil
}

func (h SecretHandler) changeNodeSecret(ctx context.Context, r *Request, c NodeSecretChange) (Change, error) {
	r.readNewest(ctx)
	nodes, err := r.existingNodes(c.Nodes)
	if err != nil {
		return Change{}, err
	}
	if len(nodes) == 1 {
		c.Path = nodesecrets.StoredPath(r.State, nodes[0], c.Path)
	}
	return h.Changer.changeNodeSecret(ctx, r, c.Action, nodesecrets.Target{Path: c.Path, Nodes: nodes})
}

// changeNodeSecret makes the change of nodesecrets.Plan.
func (ch *Changer) changeNodeSecret(
	ctx context.Context, r *Request, action fleet.SecretAction, of nodesecrets.Target,
) (Change, error) {
	if outcome, repeated := r.State.Outcome(r.ID); repeated && !r.DryRun {
		return Change{Revision: outcome.Revision, Changed: []Difference{}}, outcome.Err()
	}
	c, err := nodesecrets.Plan(r.State, action, of.Path, of.Nodes)
	if err != nil {
		return Change{}, err
	}
	done, err := ch.Change(ctx, r, c)
	if action == fleet.SecretForget {
		nodes := cmp.Or(hostlist.Fold(c.Nodes), "deleted nodes")
		done.Changed = []Difference{{Kind: "previous secret", Name: c.Path, Action: "delete", Nodes: nodes}}
	}
	return done, err
}

// recordedNodeSecrets returns the secrets of nodes that the history has changed between two revisions.
func recordedNodeSecrets(state fleet.State, from, to fleet.Revision) (all []Difference) {
	seen := map[[2]string]bool{}
	for r := range state.Records() {
		o := r.Operation
		if o == nil || o.Kind != fleet.ObjectNode || r.Revision <= min(from, to) || r.Revision > max(from, to) {
			continue
		}
		for _, v := range o.Secrets {
			if key := [2]string{v.Path, o.Name}; !seen[key] {
				seen[key] = true
				all = append(all, Difference{Kind: fleet.ObjectSecret, Name: v.Path, Action: "set", Nodes: o.Name})
			}
		}
	}
	return all
}

// nodeSecretDifferences returns the secrets of nodes that a command has changed between two states.
func nodeSecretDifferences(c fleet.Command, before, after fleet.State) []Difference {
	all := []Difference{}
	owners := nodesecrets.Owners(c, before, after)
	for _, path := range slices.Sorted(maps.Keys(owners)) {
		nodes := map[string][]string{}
		for _, node := range owners[path] {
			action := actionOf(nodesecrets.Has(before, node, path), nodesecrets.Has(after, node, path))
			nodes[action] = append(nodes[action], node)
		}
		for _, action := range slices.Sorted(maps.Keys(nodes)) {
			folded := hostlist.Fold(nodes[action])
			all = append(all, Difference{Kind: fleet.ObjectSecret, Name: path, Action: action, Nodes: folded})
		}
	}
	return all
}
