package importplan

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/importer/migrate"
	"github.com/samara-hpc/samara/internal/overlay"
)

// An ownFile is a file of the Warewulf server that has the name of a node in its path, and that only the templates of
// this node include. It becomes a secret of that node.
type ownFile struct {
	node, path string // as the secret has it
	content    []byte
	stored     bool    // the node has such a secret already, which somebody has set here, and the import leaves alone
	read       include // the first template that includes it
}

// takeOwnFiles notes the includes that are an ownFile, and returns the others. shared has the paths of the cluster's
// shared secrets, which stay shared.
func (p *Plan) takeOwnFiles(
	ctx context.Context, c *api.Client, all []include, shared map[string]fleet.Revision, overwrite bool,
) (others []include, err error) {
	readers := map[string]string{} // "" if there are several
	for _, f := range all {
		if reader, seen := readers[f.Path]; seen && reader != f.node {
			f.node = ""
		}
		readers[f.Path] = f.node
	}
	present, err := api.ListNodeSecrets.Get(ctx, c)
	if errors.Is(err, fleet.ErrNoRoute) { // a controller of an older release has only shared secrets
		return all, nil
	} else if err != nil {
		return nil, err
	}
	secrets := map[[2]string]api.NodeSecretFile{}
	for _, f := range present {
		if !f.NodeDeleted {
			secrets[[2]string{f.Node, f.Path}] = f
		}
	}
	taken := map[string]bool{}
	for _, f := range all {
		if _, isShared := shared[f.Path]; isShared || readers[f.Path] == "" {
			others = append(others, f)
			continue
		}
		if taken[f.Path] {
			continue
		}
		taken[f.Path] = true
		own := ownFile{node: f.node, path: overlay.StoredSecretPath(f.node, f.Path), read: f}
		secret, known := secrets[[2]string{own.node, own.path}]
		switch own.content, err = readSecretFile(p.warewulf.IncludedFile(f.Path)); {
		case err != nil && !known:
			p.noteUnread(f, err, own.path, " --nodes "+own.node)
		case known && secret.Size == 0 && !overwrite:
			p.note(migrate.Kept, f.template, f.Line, "secret "+own.path+" of node "+own.node+" was deleted")
		case len(own.content) > 0: // for an empty file, the template gets the same without a secret
			own.stored = known && !overwrite && !p.Target.imports[secret.Revision]
			p.ownFiles = append(p.ownFiles, own)
		}
	}
	return others, nil
}

// NodeSecrets returns the secrets that the import stores for single nodes, together with its edit.
func (p *Plan) NodeSecrets() []api.NodeSecretContents { return p.ownContents(false) }

// ownContents returns the ownFiles that are stored already, or the others. It omits nodes that the import leaves out.
func (p *Plan) ownContents(stored bool) (all []api.NodeSecretContents) {
	isPut := map[fleet.Ref]bool{}
	for _, r := range p.Edit.Refs() {
		isPut[r] = true
	}
	for _, f := range p.ownFiles {
		node := fleet.Ref{Kind: fleet.ObjectNode, Name: f.node}
		if _, exists := p.Target.State.Object(node); f.stored != stored || !exists && !isPut[node] {
			continue
		}
		at := slices.IndexFunc(all, func(c api.NodeSecretContents) bool { return c.Path == f.path })
		if at < 0 {
			at, all = len(all), append(all, api.NodeSecretContents{Path: f.path, Contents: map[string][]byte{}})
		}
		all[at].Contents[f.node] = f.content
	}
	return all
}

// addOwnSecrets gives a site the secrets that nodes have after the import, as secretsAfter does for the shared ones.
func (p *Plan) addOwnSecrets(ctx context.Context, c *api.Client, s *overlay.Site) error {
	present, err := api.ListNodeSecrets.Get(ctx, c)
	if err != nil && !errors.Is(err, fleet.ErrNoRoute) {
		return err
	}
	own, paths := map[string]overlay.OwnSecrets{}, map[string]bool{}
	set := func(node, path string, content []byte) {
		if own[node] == nil {
			own[node] = overlay.OwnSecrets{}
		}
		own[node][path], paths[path] = content, true
	}
	for _, f := range present {
		if f.Size > 0 && !f.NodeDeleted {
			set(f.Node, f.Path, []byte(unknownSecret))
		}
	}
	stored := p.ownContents(true)
	for _, secret := range stored {
		plan, err := api.SetNodeSecrets.Send(ctx, c, secret, api.ChangeOptions{DryRun: true})
		if err != nil {
			return fmt.Errorf("secret %s: %w", secret.Path, err)
		}
		for _, d := range plan.Changed {
			differing, _ := hostlist.Expand(d.Nodes) // a controller has folded them
			for _, node := range differing {
				delete(secret.Contents, node)
			}
			at := slices.IndexFunc(p.ownFiles, func(f ownFile) bool { return f.path == secret.Path })
			p.note(migrate.Kept, p.ownFiles[at].read.template, p.ownFiles[at].read.Line,
				"secret "+secret.Path+" of "+fleet.NodeRange(differing)+" has another content in Warewulf")
		}
	}
	for _, secret := range append(stored, p.NodeSecrets()...) {
		for node, content := range secret.Contents {
			set(node, secret.Path, content)
		}
	}
	s.OwnPaths = slices.Sorted(maps.Keys(paths))
	s.OwnSecrets = func(node string, _ int) (overlay.OwnSecrets, error) { return own[node], nil }
	return nil
}
