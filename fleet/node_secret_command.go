package fleet

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// A NewNodeSecret is a content for one secret of one node.
type NewNodeSecret struct {
	Node    string        `json:"node"`
	Path    string        `json:"path"`
	Content SealedContent `json:"content"`
}

func (c NewNodeSecret) check() error {
	if err := CheckFilePath(c.Path); err != nil {
		return err
	}
	if size := c.Content.Size; size <= 0 || size > MaxSecretFile || len(c.Content.Sealed) > size+1024 {
		return fmt.Errorf("%w secret %s of node %.80s: %d bytes, want 1 to %d", ErrInvalid, c.Path, c.Node, size,
			MaxSecretFile)
	}
	return nil
}

// StageNodeSecrets stores one piece of contents that are too many for one entry. No node gets them before
// SetNodeSecrets names their upload, and the history has no record of them. A state has one upload: the first piece of
// another one replaces it.
type StageNodeSecrets struct {
	Upload  string          `json:"upload"` // an id
	Piece   int             `json:"piece"`  // counted from 0
	Secrets []NewNodeSecret `json:"secrets"`
}

// A stagedPiece is a StageNodeSecrets that was applied.
type stagedPiece struct {
	StageNodeSecrets
	Revision Revision `json:"revision"`
}

// Kind implements Command.
func (StageNodeSecrets) Kind() string { return "secret.stage" }

// maxStagedPieces bounds an upload. MaxNodeSecretBytes take fewer than a quarter as many.
const maxStagedPieces = 4096

func (c StageNodeSecrets) apply(s State, a entryContext) (State, error) {
	if err := checkID("upload", c.Upload); err != nil {
		return s, err
	}
	if c.Piece >= maxStagedPieces {
		return s, fmt.Errorf("%w secrets: more than %d pieces; store fewer at a time", ErrInvalid, maxStagedPieces)
	}
	earlier, err := s.stagedPieces(c.Upload, c.Piece)
	if err != nil {
		return s, err
	}
	s.nodeSecrets.staged = append(slices.Clip(earlier), &stagedPiece{c, a.rev})
	return s, nil
}

// stagedPieces returns the pieces of an upload, which must have that many.
func (s State) stagedPieces(upload string, count int) ([]*stagedPiece, error) {
	switch staged := s.nodeSecrets.staged; {
	case count == 0:
		return nil, nil
	case len(staged) == count && staged[0].Upload == upload:
		return staged, nil
	}
	return nil, fmt.Errorf("the upload of secrets %w: another command has stored or forgotten some at the same time, "+
		"so this one has stored none; repeat it", ErrConflict)
}

// SetNodeSecrets adds or replaces secrets of nodes, all or none: those in the pieces of an upload, and its own. What
// they replace becomes their previous content.
type SetNodeSecrets struct {
	Upload  string          `json:"upload,omitempty"`
	Pieces  int             `json:"pieces,omitempty"`
	Secrets []NewNodeSecret `json:"secrets,omitempty"`
}

// Kind implements Command.
func (SetNodeSecrets) Kind() string { return "node.secret.set" }

func (c SetNodeSecrets) apply(s State, a entryContext) (State, error) {
	pieces, err := s.stagedPieces(c.Upload, c.Pieces)
	if err != nil {
		return s, err
	}
	all := slices.Clip(c.Secrets)
	for _, piece := range pieces {
		all, s.nodeSecrets.staged = append(all, piece.Secrets...), nil
	}
	before, nodes, paths := s.nodeSecrets, map[string]bool{}, map[string]bool{}
	for _, one := range all {
		if err := one.check(); err != nil {
			return s, err
		}
		if _, exists := s.nodes.get([]byte(one.Node)); !exists {
			return s, fmt.Errorf("node %.80q: %w", one.Node, ErrNotFound)
		}
		n := s.NodeSecrets(one.Node)
		f, _ := n.File(one.Path)
		if f.Revision == a.rev {
			return s, fmt.Errorf("%w change: it names secret %s of node %s twice", ErrInvalid, one.Path, one.Node)
		}
		if f.Present.Size > 0 {
			f.Previous = f.Present
		}
		f.Path, f.Present, f.Revision, n.Revision = one.Path, one.Content, a.rev, a.rev
		s.nodeSecrets, nodes[one.Node], paths[one.Path] = s.nodeSecrets.put(n.with(f)), true, true
	}
	switch after, pathsAfter := s.nodeSecrets, len(s.NodeSecretPaths()); {
	case len(all) == 0:
		return s, fmt.Errorf("%w change: it has no secret", ErrInvalid)
	case pathsAfter > max(maxNodeSecretPaths, before.paths.len()):
		return s, fmt.Errorf("%w change: the secrets of nodes would have %d paths, and may have %d; write %s for a "+
			"node's name in a path, or delete and forget others",
			ErrInvalid, pathsAfter, maxNodeSecretPaths, NodePlaceholder)
	case after.bytes > max(MaxNodeSecretBytes, before.bytes):
		return s, fmt.Errorf("%w change: the secrets of nodes would have %d MiB together, and may have %d; store "+
			"what nodes share only once, or delete and forget others", ErrInvalid, after.bytes>>20+1,
			MaxNodeSecretBytes>>20)
	}
	s.operation = nodeSecretOperation("set", slices.Collect(maps.Keys(nodes)), slices.Sorted(maps.Keys(paths))...)
	return s, nil
}

// nodeSecretOperation returns the record of an action. Its Secrets are the paths at which nodes get other contents.
func nodeSecretOperation(action SecretAction, nodes []string, paths ...string) *Operation {
	what := fmt.Sprintf("%s secret %s of", action, strings.Join(paths, ","))
	o := &Operation{Kind: ObjectNode, Name: FoldNames(nodes), Action: what}
	if action == SecretForget {
		return o
	}
	for _, path := range paths {
		o.Secrets = append(o.Secrets, SecretVersion{Path: path})
	}
	return o
}

// A SecretAction is what ChangeNodeSecret does.
type SecretAction string

// The actions.
const (
	SecretDelete  SecretAction = "delete"  // the present content becomes the previous one
	SecretRestore SecretAction = "restore" // the present and the previous content change places
	SecretForget  SecretAction = "forget"  // the previous content is removed
)

// AppliesTo reports whether a secret has the content that an action needs.
func (a SecretAction) AppliesTo(f NodeSecret) bool {
	if a == SecretDelete {
		return f.Present.Size > 0
	}
	return f.Previous.Size > 0
}

// ChangeNodeSecret deletes, restores or forgets the secret with one path of some nodes, all or none.
type ChangeNodeSecret struct {
	Action SecretAction `json:"action"`
	Path   string       `json:"path"`
	Nodes  []string     `json:"nodes,omitempty"`

	// Leftovers also removes the secrets with that path of deleted nodes, and the pieces of an upload.
	Leftovers bool `json:"leftovers,omitempty"`
}

// Kind implements Command.
func (ChangeNodeSecret) Kind() string { return "node.secret.change" }

func (c ChangeNodeSecret) apply(s State, a entryContext) (State, error) {
	if !slices.Contains([]SecretAction{SecretDelete, SecretRestore, SecretForget}, c.Action) {
		return s, fmt.Errorf("%w action %.20q: want delete, restore or forget", ErrInvalid, c.Action)
	}
	for _, name := range c.Nodes {
		n := s.NodeSecrets(name)
		f, _ := n.File(c.Path)
		if !c.Action.AppliesTo(f) {
			return s, fmt.Errorf("secret %.100q of node %.80q: content to %s: %w", c.Path, name, c.Action, ErrNotFound)
		}
		if c.Action != SecretRestore {
			f.Previous = SealedContent{}
		}
		if c.Action != SecretForget {
			f.Present, f.Previous, f.Revision, n.Revision = f.Previous, f.Present, a.rev, a.rev
		}
		s.nodeSecrets = s.nodeSecrets.put(n.with(f))
	}
	nodes := slices.Clip(c.Nodes)
	if c.Leftovers {
		s.nodeSecrets.staged = nil
		for n := range values(s.nodeSecrets.deleted) {
			if _, has := n.File(c.Path); has {
				s.nodeSecrets, nodes = s.nodeSecrets.put(n.with(NodeSecret{Path: c.Path})), append(nodes, n.Node)
			}
		}
	}
	if len(nodes) > 0 {
		s.operation = nodeSecretOperation(c.Action, nodes, c.Path)
	}
	return s, nil
}
