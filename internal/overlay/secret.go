package overlay

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"strings"
	"unicode"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// OwnSecrets are the contents of the secrets of one node, by their paths as they are stored.
type OwnSecrets map[string][]byte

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

// ownSecrets returns the secrets of some nodes, by node.
func (s *Site) ownSecrets(nodes []NodeImage) (all map[string]OwnSecrets, err error) {
	if len(s.OwnPaths) == 0 {
		return nil, nil
	}
	all = make(map[string]OwnSecrets, len(nodes))
	for _, n := range nodes {
		if all[n.Node], err = s.OwnSecrets(n.Node); err != nil {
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
		if content, ok := d.own[stored]; ok {
			return content, true
		}
	}
	if content, ok := d.site.Secrets[path]; ok {
		return content, true
	}
	return d.trace(ReadFile, path)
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
