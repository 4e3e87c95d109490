// Package nodesecrets has the rules for the secrets that each node has for itself: which nodes a command is about, how
// many contents get through the log, and what a rename, a deletion or a rollback means for them.
package nodesecrets

import (
	"crypto/rand"
	"fmt"
	"maps"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/harm"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/overlay"
)

// maxPiece bounds the sealed contents, names and paths in one entry. With base64 and JSON, the entry then stays below
// fleet.MaxEntry even without compression. The largest secret fits.
const maxPiece = 320 << 10

// contentsOf returns the contents that a command sets.
func contentsOf(c fleet.Command) []fleet.NewNodeSecret {
	if edit, ok := c.(fleet.Edit); ok && edit.NodeSecrets != nil {
		c = *edit.NodeSecrets
	}
	set, _ := c.(fleet.SetNodeSecrets)
	return set.Secrets
}

// Split returns the entries that must be committed before e, in order, and e with their upload in the place of its
// contents. If the contents fit into one entry, or e has none, it returns e alone.
func Split(e fleet.Entry) (pieces []fleet.Entry, last fleet.Entry) {
	var staged []fleet.StageNodeSecrets
	upload, room := rand.Text(), 0
	for _, one := range contentsOf(e.Command) {
		const fieldNames = 64
		size := len(one.Content.Sealed) + len(one.Node) + len(one.Path) + fieldNames
		if room -= size; room < 0 {
			staged, room = append(staged, fleet.StageNodeSecrets{Upload: upload, Piece: len(staged)}), maxPiece-size
		}
		piece := &staged[len(staged)-1]
		piece.Secrets = append(piece.Secrets, one)
	}
	if len(staged) < 2 {
		return nil, e
	}
	for _, c := range staged {
		id := fmt.Sprintf("%s-%d", upload, c.Piece)
		pieces = append(pieces, fleet.Entry{Command: c, ID: id, At: e.At, Author: e.Author})
	}
	set := fleet.SetNodeSecrets{Upload: upload, Pieces: len(pieces)}
	if edit, ok := e.Command.(fleet.Edit); ok {
		edit.NodeSecrets = &set
		e.Command = edit
	} else {
		e.Command = set
	}
	return pieces, e
}

// Owners returns the nodes to which a command has given other contents between two states, by path. It leaves out
// renamed nodes.
func Owners(c fleet.Command, before, after fleet.State) map[string][]string {
	owners := map[string][]string{}
	if edit, ok := c.(fleet.Edit); ok && edit.NodeSecretsOf != 0 {
		owners = recovered(edit, before, after)
	}
	if change, ok := c.(fleet.ChangeNodeSecret); ok && change.Action != fleet.SecretForget {
		owners[change.Path] = change.Nodes
	}
	for _, one := range contentsOf(c) {
		owners[one.Path] = append(owners[one.Path], one.Node)
	}
	return owners
}

// Has reports whether a node has a secret with a path that is not deleted.
func Has(s fleet.State, node, path string) bool {
	f, _ := s.NodeSecrets(node).File(path)
	return f.Present.Size > 0
}

// Plan returns the command that applies an action to those of some nodes that have a content for it. nil stands for
// all nodes: SecretRestore then undoes only the last change, and SecretForget includes deleted nodes.
func Plan(s fleet.State, action fleet.SecretAction, path string, nodes []string) (fleet.ChangeNodeSecret, error) {
	c := fleet.ChangeNodeSecret{Action: action, Path: path}
	var last fleet.Revision
	revisions := map[string]fleet.Revision{}
	consider := func(n fleet.NodeSecrets) {
		f, has := n.File(path)
		if n.Deleted != 0 {
			c.Leftovers = c.Leftovers || has && action == fleet.SecretForget
			return
		}
		last = max(last, f.Revision)
		if action.AppliesTo(f) {
			revisions[n.Node] = f.Revision
		}
	}
	for _, name := range nodes {
		consider(s.NodeSecrets(name))
	}
	of := fleet.NodeRange(nodes)
	if nodes == nil {
		for n := range s.AllNodeSecrets() {
			consider(n)
		}
		if of = "any node"; action == fleet.SecretRestore {
			of = fmt.Sprintf("the nodes that revision %d has changed", last)
			maps.DeleteFunc(revisions, func(_ string, rev fleet.Revision) bool { return rev != last })
		}
	}
	c.Nodes = slices.Sorted(maps.Keys(revisions))
	if len(c.Nodes) == 0 && !c.Leftovers {
		return c, fmt.Errorf("secret %.100q of %s: content to %s: %w; samara secret list --nodes NODES shows what "+
			"nodes have", path, of, action, fleet.ErrNotFound)
	}
	c.Leftovers = nodes == nil && action == fleet.SecretForget
	return c, nil
}

// CheckLeftovers returns a harm if a command removes the secret of deleted nodes for good.
func CheckLeftovers(s fleet.State, c fleet.ChangeNodeSecret) error {
	if !c.Leftovers {
		return nil
	}
	var deleted []string
	for n := range s.AllNodeSecrets() {
		if f, _ := n.File(c.Path); n.Deleted != 0 && f.Present.Size > 0 {
			deleted = append(deleted, n.Node)
		}
	}
	if len(deleted) == 0 {
		return nil
	}
	return harm.Err(harm.New(fleet.HarmEraseData, deleted, "this also removes secret %s of the deleted %s, and no "+
		"rollback brings that back; to keep it, name other nodes with --nodes", c.Path, fleet.NodeRange(deleted)))
}

// StoredPath returns the path under which a node has, or is to get, the secret that a path means on it. So
// /etc/keytabs/n1 and /etc/keytabs/{node} are one secret of n1, and neither can hide the other.
func StoredPath(s fleet.State, node, path string) string {
	meant := overlay.SecretPathOn(node, path)
	for _, f := range s.NodeSecrets(node).Files {
		if overlay.SecretPathOn(node, f.Path) == meant {
			return f.Path
		}
	}
	if path != meant {
		return path
	}
	for _, stored := range s.NodeSecretPaths() {
		if name, ok := overlay.NodeInSecretPath(stored, path); ok && name == node {
			return stored
		}
	}
	return path
}

// A Target is a secret of some nodes.
type Target struct {
	Path  string   // as it is stored
	Nodes []string // nil stands for all, as for Plan
}

// Find returns what a path without nodes names among the secrets of nodes, of which previous contents and those of
// deleted nodes count too. A stored path names the secrets of all nodes. The path by which the templates of one node
// name its own, such as /etc/keytabs/n1, names only that, even if the node does not have it yet.
func Find(s fleet.State, path string) (_ Target, found bool) {
	for _, stored := range s.NodeSecretPaths() {
		if node, ok := overlay.NodeInSecretPath(stored, path); ok {
			if _, exists := s.Object(fleet.Ref{Kind: fleet.ObjectNode, Name: node}); exists {
				return Target{StoredPath(s, node, path), []string{node}}, true
			}
		}
	}
	for n := range s.AllNodeSecrets() {
		if _, has := n.File(path); has {
			return Target{Path: path}, true
		}
	}
	return Target{}, false
}

// LackingWarnings names the nodes that lack a secret with a path, if those in given get one.
func LackingWarnings(s fleet.State, path string, given map[string][]byte) []string {
	var lacking []string
	for n := range s.ResolveAll() {
		if given[n.Name] == nil && !Has(s, n.Name, StoredPath(s, n.Name, path)) && !n.BootsLocally() {
			lacking = append(lacking, n.Name)
		}
	}
	if len(lacking) == 0 {
		return nil
	}
	text := fmt.Sprintf("there is no own secret %s for %s", path, fleet.NodeRange(lacking))
	if _, shared := s.SecretFile(path); shared {
		text += ", where templates get the shared one"
	}
	return []string{fmt.Sprintf("%s; add it with samara secret set %s FILE --nodes NODE", text, phrase.ShellWord(path))}
}

// CheckShared refuses a new shared secret with a path at which nodes have their own: it is most likely the file of one
// node, which all nodes without one would get. If the shared one exists, it warns that those nodes do not get it.
func CheckShared(s fleet.State, path string) (warnings []string, err error) {
	own, found := Find(s, path)
	if !found {
		return nil, nil
	}
	present, none := Plan(s, fleet.SecretDelete, own.Path, own.Nodes) // it has the nodes with a content
	if none != nil {
		return nil, nil
	}
	text := fmt.Sprintf("%s: it is a secret of each node; to set that of a node: samara secret set %s FILE --nodes NODE",
		fleet.NodeRange(present.Nodes), phrase.ShellWord(own.Path))
	if _, shared := s.SecretFile(path); shared {
		return []string{"the shared secret " + path + " does not reach " + text}, nil
	}
	return nil, fmt.Errorf("%w shared secret %s for %s", fleet.ErrInvalid, path, text)
}
