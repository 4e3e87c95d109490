package overlay

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"text/template"
	"text/template/parse"
	"unicode"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/rootfs"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// OwnSecrets are the contents of the secrets of one node, by their paths as they are stored. No secret is empty: an
// empty content is one that a check has left out.
type OwnSecrets map[string][]byte

// checkedFrom is the size from which on a check reads every secret of a node. A smaller one has no part in the limit on
// a node's files, so its content matters only to a template that does more than copy it. A change of all nodes then
// need not decrypt, send and hash all their keytabs.
const checkedFrom = 64 << 10

// missingSecrets is what a check lacks if it needs the contents that were left out.
var missingSecrets = MissingFile{Path: "the secrets of the node"}

func (o OwnSecrets) digest() fleet.Digest {
	h := sha256.New()
	for _, path := range sortedKeys(o) {
		h.Write(binary.AppendUvarint(append([]byte(path), 0), uint64(len(o[path]))))
		h.Write(o[path])
	}
	return fleet.Digest(h.Sum(nil))
}

// SecretPathOn returns the path by which the templates of a node name a secret of its own.
func SecretPathOn(node, stored string) string {
	return strings.ReplaceAll(stored, fleet.NodePlaceholder, node)
}

// NodeInSecretPath returns the name for which SecretPathOn makes a path of a stored one with fleet.NodePlaceholder.
func NodeInSecretPath(stored, path string) (node string, ok bool) {
	names, inNames := strings.Count(stored, fleet.NodePlaceholder), len(path)-len(SecretPathOn("", stored))
	if names == 0 || inNames <= 0 {
		return "", false
	}
	node = path[strings.Index(stored, fleet.NodePlaceholder):][:inNames/names]
	return node, SecretPathOn(node, stored) == path
}

// StoredSecretPath is the reverse of SecretPathOn. It replaces the name only where it is not a part of a longer word.
func StoredSecretPath(node, path string) string {
	inWord := func(at int) bool {
		return at >= 0 && at < len(path) && (unicode.IsLetter(rune(path[at])) || unicode.IsDigit(rune(path[at])))
	}
	var stored strings.Builder
	for at := 0; at < len(path); at++ {
		if strings.HasPrefix(path[at:], node) && !inWord(at-1) && !inWord(at+len(node)) {
			stored.WriteString(fleet.NodePlaceholder)
			at += len(node) - 1
		} else {
			stored.WriteByte(path[at])
		}
	}
	return stored.String()
}

// ownSecrets returns the secrets of the nodes of a request, by node. A check gets small ones only once it has asked.
func (s *Site) ownSecrets(r request) (all map[string]OwnSecrets, err error) {
	if len(s.OwnPaths) == 0 {
		return nil, nil
	}
	from := 0
	if _, asked := r.Files[missingSecrets]; r.Wants == wantsCheck && !asked {
		from = checkedFrom
	}
	all = make(map[string]OwnSecrets, len(r.Nodes))
	for _, n := range r.Nodes {
		if all[n.Node], err = s.OwnSecrets(n.Node, from); err != nil {
			return nil, fmt.Errorf("node %s: %w", n.Node, err)
		}
	}
	return all, nil
}

// secret returns the bytes of a secret file, and whether there is one. The node's own comes before a shared one.
func (d *root) secret(path string) ([]byte, bool) {
	d.reads(inSecrets)
	for _, stored := range d.ownPaths(path) {
		d.reads(inOwnSecrets)
		if content, ok := d.own[stored]; ok && len(content) == 0 {
			d.guessed = true
			return []byte("secret"), true
		} else if ok {
			return content, true
		}
	}
	if content, ok := d.site.Secrets[path]; ok {
		return content, true
	}
	return d.trace(ReadFile, path)
}

// needsSecrets reports whether a check of the files that a template has made depends on contents that were left out.
func (c *compiled) needsSecrets(of *root, files []fleet.NodeFile) bool {
	return of.guessed && (!c.copiesSecrets || slices.ContainsFunc(files, func(f fleet.NodeFile) bool {
		return rootfs.InspectsRendered(f.Path) || slices.Contains([]string{usersFile, groupsFile, slurmConfFile}, f.Path)
	}))
}

// copiesSecrets reports whether a template does nothing with secrets but write them out, as {{ Secret PATH }} does.
func copiesSecrets(t *template.Template, content string) bool {
	isRead := func(n parse.Node) bool {
		id, ok := n.(*parse.IdentifierNode)
		return ok && slices.Contains([]string{"Secret", "Include", "IncludeBlock"}, id.Ident)
	}
	reads, copies := 0, 0
	for _, one := range t.Templates() {
		eachNode(one.Root, func(n parse.Node) {
			if isRead(n) {
				reads++
			}
			if action, ok := n.(*parse.ActionNode); ok && len(action.Pipe.Decl) == 0 &&
				isRead(action.Pipe.Cmds[len(action.Pipe.Cmds)-1].Args[0]) {
				copies++
			}
		})
	}
	mergesAccounts := func(method string) bool { return strings.Contains(content, method) }
	return reads == copies && !slices.ContainsFunc([]string{".Passwd", ".Groups", ".Shadow", ".GShadow"}, mergesAccounts)
}

// ownPaths returns the stored paths of secrets of nodes that a path means on this node. For most paths there are none,
// and the result of the template is then still shared with other nodes.
func (d *root) ownPaths(path string) (all []string) {
	for _, stored := range d.site.OwnPaths {
		start, _, hasName := strings.Cut(stored, fleet.NodePlaceholder)
		if stored == path || hasName && strings.HasPrefix(path, start) &&
			SecretPathOn(d.reads(inName).id, stored) == path {
			all = append(all, stored)
		}
	}
	return all
}

// noSecret describes a secret file that does not exist.
func (d *root) noSecret(path string) string {
	if own := d.ownPaths(path); len(own) > 0 {
		return fmt.Sprintf("each node needs its own secret %s; set it with samara secret set %s FILE --nodes NODE",
			own[0], phrase.ShellPath(own[0]))
	}
	return fmt.Sprintf("there is no secret file %s; set it with samara secret set %s FILE%s",
		path, phrase.ShellPath(path), phrase.Hint(path, sortedKeys(d.site.Secrets)))
}
