package nodesecrets

import (
	"bytes"
	"fmt"
	"maps"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// Recover returns an edit that also gives the nodes which it puts the secrets that they had at a revision, and have
// lost by a deletion. With others, it also puts nodes that were added again without them. An edit that recovers nothing
// stays as it is, and so raises no format.
func Recover(s fleet.State, edit fleet.Edit, rev fleet.Revision, others bool) fleet.Edit {
	named := map[fleet.Ref]bool{}
	for _, r := range edit.Refs() {
		named[r] = true
	}
	edit.Puts = slices.Clip(edit.Puts)
	for n := range s.AllNodeSecrets() {
		owner := fleet.Ref{Kind: fleet.ObjectNode, Name: n.OwnerAt(rev)}
		if owner.Name == "" {
			continue
		}
		if o, exists := s.Object(owner); others && exists && n.Deleted != 0 && !named[owner] {
			edit.Puts, named[owner] = append(edit.Puts, o), true
		}
		if named[owner] { // the edit itself may delete the node that has them now
			edit.NodeSecretsOf = rev
		}
	}
	return edit
}

// recovered returns the nodes that have got secrets back by the result of Recover, by path.
func recovered(edit fleet.Edit, before, after fleet.State) map[string][]string {
	owners, isRenamed := map[string][]string{}, map[string]bool{}
	for _, r := range edit.Renames {
		isRenamed[r.To] = true
	}
	for _, o := range edit.Puts {
		if o.Node == nil || isRenamed[o.Node.Name] {
			continue
		}
		was, is := before.NodeSecrets(o.Node.Name), after.NodeSecrets(o.Node.Name)
		for _, f := range is.Files {
			if old, _ := was.File(f.Path); !bytes.Equal(old.Present.Sealed, f.Present.Sealed) {
				owners[f.Path] = append(owners[f.Path], is.Node)
			}
		}
	}
	return owners
}

// EditWarnings names the nodes with secrets that an edit of a state deletes or renames.
func EditWarnings(s fleet.State, edit fleet.Edit) (warnings []string) {
	newNames := map[string]string{} // "" for a node that is deleted, or replaced by a renamed one
	for _, r := range edit.Deletes {
		if r.Kind == fleet.ObjectNode {
			newNames[r.Name] = ""
		}
	}
	for _, r := range edit.Renames {
		newNames[r.To] = ""
	}
	for _, r := range edit.Renames {
		newNames[r.From] = r.To
	}
	var deleted, renamed []string
	for name, to := range newNames {
		switch {
		case len(s.NodeSecrets(name).Files) == 0:
		case to == "":
			deleted = append(deleted, name)
		default:
			renamed = append(renamed, to)
		}
	}
	if len(deleted) > 0 {
		warnings = append(warnings, "the secrets of "+fleet.NodeRange(deleted)+" are deleted too; a rollback or a revert "+
			"brings them back, but a new node of the same name does not get them")
	}
	if len(renamed) > 0 {
		warnings = append(warnings, "the secrets of "+fleet.NodeRange(renamed)+" follow the rename; replace those that "+
			"are made for one name, such as a keytab, with samara secret set PATH FILE --nodes NODE")
	}
	return warnings
}

// RevertWarnings names the nodes of a revert's edit that may get the secrets of another machine. A revert knows
// machines only by their names, and a rollback may since have given a name to another one.
func RevertWarnings(s fleet.State, edit fleet.Edit, reverted fleet.Revision) []string {
	var unsure []string
	for _, r := range edit.Refs() {
		n := s.NodeSecrets(r.Name)
		isRenamed := n.OwnerAt(reverted) != ""
		if r.Kind == fleet.ObjectNode && (n.Recovered > reverted || n.Recovered == reverted && isRenamed) {
			unsure = append(unsure, r.Name)
		}
	}
	if len(unsure) == 0 {
		return nil
	}
	return []string{"the secrets of " + fleet.NodeRange(unsure) + " came back by a rollback or a revert, and may not " +
		"fit the machine after this one; check them, or roll back instead"}
}

// RollbackWarnings names the secrets of nodes that were changed after a revision, since no rollback undoes that.
func RollbackWarnings(s fleet.State, rev fleet.Revision) (warnings []string) {
	owned := map[string]fleet.NodeSecrets{} // after the rollback
	for n := range s.AllNodeSecrets() {
		if owner := n.OwnerAt(rev); owner != "" {
			owned[owner] = n
		} else if _, taken := owned[n.Node]; n.Deleted == 0 && !taken {
			owned[n.Node] = n
		}
	}
	changed := map[string][]string{}
	for owner, n := range owned {
		if node, exists := s.Node(owner); exists && node.Created > rev && n.OwnerAt(rev) == "" {
			continue // the rollback deletes it
		}
		for _, f := range n.Files {
			if f.Revision > rev && f.Previous.Size > 0 {
				changed[f.Path] = append(changed[f.Path], owner)
			}
		}
	}
	for _, path := range slices.Sorted(maps.Keys(changed)) {
		warnings = append(warnings, fmt.Sprintf("secret %s of %s was changed after revision %d and stays so; for its "+
			"previous content: samara secret restore %s --nodes NODES", path, fleet.NodeRange(changed[path]), rev,
			phrase.ShellWord(path)))
	}
	return warnings
}
