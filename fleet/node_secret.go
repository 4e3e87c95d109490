package fleet

import (
	"encoding/binary"
	"iter"
	"maps"
	"slices"
)

// NodeSecrets are the secret files that belong to one node, such as its keytab. They are not part of the
// configuration. They move with a rename. After the node's deletion they are kept, for no node, for as long as the
// history can roll that back.
type NodeSecrets struct {
	Node     string       `json:"node"`
	Files    []NodeSecret `json:"files"`             // sorted by path
	Revision Revision     `json:"revision"`          // at which the node last got other contents
	Deleted  Revision     `json:"deleted,omitempty"` // at which the node was deleted; 0 while it exists

	Former    []formerOwner `json:"former,omitempty"`    // the oldest first
	Recovered Revision      `json:"recovered,omitempty"` // at which a rollback or a revert last brought them back
}

// A formerOwner is a node that had some NodeSecrets until it was renamed or deleted, or got others back.
type formerOwner struct {
	Name  string   `json:"name"`
	Since Revision `json:"since"`
	Until Revision `json:"until"`
}

// A NodeSecret is one secret file of a node. At least one of its contents is set.
type NodeSecret struct {
	Path     string        `json:"path"`              // as templates name it, with NodePlaceholder for the node's name
	Present  SealedContent `json:"present,omitzero"`  // zero if the file is deleted
	Previous SealedContent `json:"previous,omitzero"` // before the last change
	Revision Revision      `json:"revision"`          // of the last change
}

// A SealedContent is the encrypted content of a NodeSecret. The zero value is none, and no content is empty.
type SealedContent struct {
	Sealed Secret `json:"sealed"`
	Size   int    `json:"size"` // before the encryption, in bytes
}

// NodePlaceholder stands for the name of the node in the path of a NodeSecret.
const NodePlaceholder = "{node}"

// Limits on the secrets of all nodes together. Of a present and a previous content, the larger one counts.
const (
	MaxNodeSecretBytes = 96 << 20
	maxNodeSecretPaths = 32
)

// File returns the secret with a path, which may be deleted.
func (n NodeSecrets) File(path string) (NodeSecret, bool) {
	at := slices.IndexFunc(n.Files, func(f NodeSecret) bool { return f.Path == path })
	if at < 0 {
		return NodeSecret{}, false
	}
	return n.Files[at], true
}

// with returns n with f in the place of the secret with its path, or without that if f has no content.
func (n NodeSecrets) with(f NodeSecret) NodeSecrets {
	var before, after []NodeSecret
	for _, other := range n.Files {
		if other.Path < f.Path {
			before = append(before, other)
		} else if other.Path > f.Path {
			after = append(after, other)
		}
	}
	if f.Present.Size+f.Previous.Size > 0 {
		before = append(before, f)
	}
	n.Files = append(before, after...)
	return n
}

// OwnerAt returns the name that the node had at a revision, if it has been renamed or deleted since. Otherwise, and
// if the node is younger, it returns "".
func (n NodeSecrets) OwnerAt(rev Revision) string {
	at := slices.IndexFunc(n.Former, func(o formerOwner) bool { return rev < o.Until })
	if at < 0 || n.Former[at].Since > rev {
		return ""
	}
	return n.Former[at].Name
}

// key sorts the secrets of deleted nodes by the time of the deletion.
func (n NodeSecrets) key() []byte {
	if n.Deleted == 0 {
		return []byte(n.Node)
	}
	return append(binary.BigEndian.AppendUint64(nil, uint64(n.Deleted)), n.Node...)
}

// A secretStore has the secrets of all nodes. It is immutable, like a State.
type secretStore struct {
	present, deleted tree[*NodeSecrets] // by NodeSecrets.key
	paths            tree[pathUse]      // of present
	bytes            int                // as MaxNodeSecretBytes counts them
	staged           []*stagedPiece     // of one upload, in order; never modified
}

// A pathUse counts the nodes that have a secret with a path.
type pathUse struct {
	path  string
	nodes int
}

// put stores the secrets of a node in the place of those with the same key, or removes those if n has no files.
func (t secretStore) put(n NodeSecrets) secretStore {
	all := &t.present
	if n.Deleted != 0 {
		all = &t.deleted
	}
	if old, ok := all.get(n.key()); ok {
		t.count(*old, -1)
	}
	t.count(n, 1)
	if len(n.Files) == 0 {
		*all = all.drop(n.key())
	} else {
		*all = all.put(n.key(), &n)
	}
	return t
}

func (t secretStore) drop(n NodeSecrets) secretStore {
	n.Files = nil
	return t.put(n)
}

// count adds the secrets of a node to the totals, or subtracts them if sign is -1.
func (t *secretStore) count(n NodeSecrets, sign int) {
	for _, f := range n.Files {
		t.bytes += sign * max(f.Present.Size, f.Previous.Size)
		if n.Deleted != 0 {
			continue
		}
		if use, _ := t.paths.get([]byte(f.Path)); use.nodes+sign == 0 {
			t.paths = t.paths.drop([]byte(f.Path))
		} else {
			t.paths = t.paths.put([]byte(f.Path), pathUse{f.Path, use.nodes + sign})
		}
	}
}

// expire removes the secrets of deleted nodes, and an abandoned upload, once the history begins after them.
func (t secretStore) expire(since Revision) secretStore {
	for n := range t.deleted.all() {
		if n.Deleted > since {
			break
		}
		t = t.drop(*n)
	}
	if len(t.staged) > 0 && t.staged[0].Revision <= since {
		t.staged = nil
	}
	return t
}

// NodeSecrets returns the secrets of a node. Without any, only Node is set.
func (s State) NodeSecrets(node string) NodeSecrets {
	n, _ := found(s.nodeSecrets.present, node)
	n.Node = node
	return n
}

// AllNodeSecrets yields the secrets of the nodes that have some, by name, and then those of deleted nodes.
func (s State) AllNodeSecrets() iter.Seq[NodeSecrets] {
	return func(yield func(NodeSecrets) bool) {
		visit := func(e *treeEntry[*NodeSecrets]) bool { return yield(*e.value) }
		_ = s.nodeSecrets.present.root.ascend(nil, visit) && s.nodeSecrets.deleted.root.ascend(nil, visit)
	}
}

// NodeSecretPaths returns the paths of the secrets that any node has or can restore, sorted.
func (s State) NodeSecretPaths() []string {
	return slices.Collect(mapSeq(s.nodeSecrets.paths.all(), func(use pathUse) string { return use.path }))
}

// moveNodeSecrets gives renamed nodes their secrets, and applies Edit.NodeSecretsOf. It puts aside the secrets of the
// nodes that an edit deletes, and those that others replace.
func (e *editor) moveNodeSecrets(c Edit) {
	for _, r := range c.Deletes {
		if r.Kind == ObjectNode {
			e.putSecretsAside(r.Name)
		}
	}
	arriving, renamed := map[string]NodeSecrets{}, map[string]bool{} // by the new and by the old name
	for _, r := range c.Renames {
		e.putSecretsAside(r.To)
		e.putSecretsAside(r.From)
		if n, ok := e.nodeSecrets.deleted.get(NodeSecrets{Node: r.From, Deleted: e.rev}.key()); ok {
			arriving[r.To], renamed[r.From] = *n, true
		}
	}
	recovered := e.recoverableSecrets(c, renamed)
	for owner, n := range recovered {
		e.putSecretsAside(owner) // they may be those of another machine
		n.Recovered = e.rev
		arriving[owner] = n
	}
	for owner, n := range arriving {
		e.nodeSecrets = e.nodeSecrets.drop(n)
		n.Node, n.Deleted, n.Revision = owner, 0, e.rev
		e.nodeSecrets = e.nodeSecrets.put(n)
	}
	if len(recovered) > 0 && e.pending == nil { // otherwise the history has the change already
		owners := FoldNames(slices.Sorted(maps.Keys(recovered)))
		e.operation = &Operation{Kind: ObjectNode, Name: owners, Action: "recover secrets of"}
	}
}

// putSecretsAside takes from a node the secrets that it had before the edit, and keeps them as those of a deleted node.
func (e *editor) putSecretsAside(name string) {
	n := e.NodeSecrets(name)
	if len(n.Files) == 0 {
		return
	}
	e.nodeSecrets = e.nodeSecrets.drop(n)
	node, _ := e.before.Node(name)
	owner := formerOwner{Name: name, Since: max(node.Created, n.Recovered), Until: e.rev}
	expired := func(o formerOwner) bool { return o.Until <= e.history.since }
	n.Former, n.Deleted = append(slices.DeleteFunc(slices.Clone(n.Former), expired), owner), e.rev
	e.nodeSecrets = e.nodeSecrets.put(n)
}

// recoverableSecrets returns the secrets that Edit.NodeSecretsOf brings back, by node. They do not include those that
// follow one of the renamed nodes.
func (e *editor) recoverableSecrets(c Edit, renamed map[string]bool) map[string]NodeSecrets {
	if c.NodeSecretsOf == 0 {
		return nil
	}
	lacks := map[string]bool{}
	for _, o := range c.Puts {
		if o.Node != nil {
			lacks[o.Node.Name] = true
		}
	}
	all := map[string]NodeSecrets{}
	for n := range values(e.nodeSecrets.deleted) {
		follows := n.Deleted == e.rev && renamed[n.Node]
		if owner := n.OwnerAt(c.NodeSecretsOf); lacks[owner] && !follows {
			all[owner], lacks[owner] = n, false
		}
	}
	return all
}
