package overlays

import (
	"context"
	"crypto/subtle"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/lib/identity"
)

func (o *Service) secrets(_ context.Context, r *api.Request, _ api.None) ([]api.SecretFile, error) {
	all := []api.SecretFile{}
	for f := range r.State.SecretFiles() {
		all = append(all, api.SecretFileOf(r.State, f.Path))
	}
	return all, nil
}

func (o editor) setSecret(ctx context.Context, r *api.Request, c api.SecretContent) (api.Change, error) {
	key, err := o.SealKey()
	if err != nil {
		return api.Change{}, err
	}
	sealed, err := identity.Seal(key, c.Content, identity.AboutSecretFile+c.Path)
	if err != nil {
		return api.Change{}, err
	}
	equal := func(stored fleet.SecretFile) bool {
		content, err := identity.Unseal(key, stored.Sealed, identity.AboutSecretFile+c.Path)
		return err == nil && subtle.ConstantTimeCompare(content, c.Content) == 1
	}
	return o.server.SetSecretFile(ctx, r, fleet.SecretFile{Path: c.Path, Sealed: sealed, Size: len(c.Content)}, equal)
}

func (o editor) deleteSecret(ctx context.Context, r *api.Request, _ api.None) (api.Change, error) {
	return o.server.DeleteSecretFile(ctx, r, r.PathParam())
}
