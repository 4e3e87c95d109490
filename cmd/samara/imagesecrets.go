package main

// This file keeps secrets out of new image versions. The controller has the last word.

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/image/rootfs"
	"github.com/samara-hpc/samara/internal/image/secretscan"
	"github.com/samara-hpc/samara/internal/lib/harm"
)

const secretsHelp = `Every machine on the boot network can read an image. So a version is refused if
it has a recognised secret that the previous one lacks, such as the munge key or
a password's hash. --remove-secrets removes all recognised secrets from the new
version. SSH host keys and root's shell history are always left out.`

func removeSecretsFlag(cmd *cobra.Command) {
	cmd.Flags().Bool("remove-secrets", false, "remove keys and passwords from the image, and lock password hashes")
}

func removesSecrets(cmd *cobra.Command) bool {
	set, _ := cmd.Flags().GetBool("remove-secrets") // it is false for a command without the flag
	return set
}

// removeSecrets removes the secrets that nodes never use, or all of them, and says so.
func removeSecrets(tree *rootfs.Tree, all bool, progress *progressBar) error {
	notes, err := secretscan.Remove(tree, all)
	for _, note := range notes {
		progress.update(api.Progress{Note: note})
	}
	return err
}

// foreseeSecrets returns the harm for which the controller would refuse a tree after its upload. It can do so only
// where it knows the previous version: that is base, or there is none.
func (a *app) foreseeSecrets(ctx context.Context, image string, tree, base *rootfs.Tree) error {
	found, err := secretscan.InTree(tree)
	if err != nil || len(found) == 0 {
		return err
	}
	var published []secretscan.Secret
	if base != nil {
		if published, err = secretscan.InTree(base); err != nil {
			return err
		}
	} else if _, err := fetchFrom(ctx, a, api.GetImage, image); !errors.Is(err, fleet.ErrNotFound) {
		return err
	}
	return a.accepts.Check(secretscan.Harms(image, found, published)...)
}

// withSecretsPrompt is withHarmPrompt for the upload of a tree. It offers to remove secrets that are not to be exposed.
func (a *app) withSecretsPrompt(tree *rootfs.Tree, progress *progressBar, do func() error) error {
	var exposes bool
	err := a.withHarmPrompt(func() error {
		err := do()
		exposes = hasHarm(err, fleet.HarmExposeSecrets)
		return err
	})
	switch {
	case !exposes:
		return err
	case !a.isTerminal(a.root.InOrStdin()):
		return fmt.Errorf("%w; to leave them out, add --remove-secrets", err)
	}
	if err := a.confirm(a.root, false, "remove the secrets, and import the rest"); err != nil {
		return err
	}
	if err := removeSecrets(tree, true, progress); err != nil {
		return err
	}
	return a.withHarmPrompt(do)
}

// withRemovalAdvice returns the harms of a site's images for its plan. There are none if their secrets are removed.
func withRemovalAdvice(cmd *cobra.Command, harms []fleet.Harm) []fleet.Harm {
	if removesSecrets(cmd) {
		return nil
	}
	for i := range harms {
		harms[i].Text += " (--remove-secrets leaves them out)"
	}
	return harms
}

// hasHarm reports whether an error is a refusal for a harm of some kind.
func hasHarm(err error, kind fleet.HarmKind) bool {
	harms, _ := harm.Split(err)
	return slices.Contains(harm.KindsOf(harms), kind)
}
