package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/config"
	"github.com/samara-hpc/samara/internal/importer/warewulf"
	"github.com/samara-hpc/samara/internal/importer/warewulfdiff"
	"github.com/samara-hpc/samara/internal/overlay"
)

// compareSite shows how the files that nodes would get after an import differ from those that Warewulf has built.
// It renders them in this process, since the cluster has neither the images nor the secrets yet.
func (i *importer) compareSite(cmd *cobra.Command, site *warewulf.Site, withImages, overwrite bool) error {
	if _, err := site.Built(); err != nil {
		return err
	}
	var imported *overlay.Site
	err := i.call(cmd.Context(), func(ctx context.Context, c *api.Client) error {
		now, err := i.readSite(ctx, c, site, withImages, overwrite)
		if err == nil {
			err = i.leaveOutRejected(ctx, c)
		}
		if err == nil {
			imported, err = i.importedSite(ctx, c, site, now)
		}
		return err
	})
	if err != nil {
		return err
	}
	bar := i.newProgressBar(cmd)
	r, err := warewulfdiff.Compare(cmd.Context(), site, imported, func(done, total int) {
		if done > 0 && done%100 == 0 {
			bar.update(api.Progress{Step: "compare", Note: fmt.Sprintf("%d of %d nodes", done, total)})
		}
	})
	bar.close()
	if err == nil {
		err = i.print(cmd, result{data: r, text: r.String()})
	}
	switch {
	case err != nil || r.Matches():
		return err
	case len(r.Failures) > 0:
		return errors.New("some nodes were not compared")
	}
	return errors.New("files of the site differ; import with --dry-run to see what is not taken over")
}

// leaveOutRejected removes the files and overlays that the cluster would reject, as an import does.
func (i *importer) leaveOutRejected(ctx context.Context, c *api.Client) error {
	missing := slices.Concat(i.missing, mapSlice(i.images, func(image warewulf.Image) string { return image.Name }))
	try := i.options
	try.DryRun = true
	nowhere := func(_, _, _ string) (config.Position, bool) { return config.Position{}, false }
	for {
		if _, err := i.change(ctx, c, missing, try, nowhere); err == nil || !i.leaveOut(err) {
			return err
		}
	}
}

// importedSite returns what templates would read after the import. Files of images are those on the Warewulf server.
func (i *importer) importedSite(ctx context.Context, c *api.Client, site *warewulf.Site, now importTarget) (
	*overlay.Site, error,
) {
	overlays, contents, err := i.overlaysAfter(ctx, c)
	if err != nil {
		return nil, err
	}
	s := &overlay.Site{
		HostKeySeed: []byte(rand.Text()), // the keys differ from Warewulf's with any seed
		Content:     func(d fleet.Digest) ([]byte, error) { return contents[d], nil },
		ImageFile: func(ref fleet.ImageRef, name string) ([]byte, error) {
			for _, image := range site.Images {
				if image.Name == ref.Name && image.Path != "" {
					return os.ReadFile(warewulf.ImageFile(image, name))
				}
			}
			return nil, fs.ErrNotExist
		},
	}
	if s.State, err = i.draft(now, overlays); err != nil {
		return nil, err
	}
	s.Secrets, err = i.secretsAfter(ctx, c, site)
	return s, err
}

// overlaysAfter returns the overlays that the cluster has after the import, and the contents of their files.
func (i *importer) overlaysAfter(ctx context.Context, c *api.Client) ([]fleet.Overlay, map[fleet.Digest][]byte, error) {
	present, err := c.Configuration(ctx, 0)
	if err != nil {
		return nil, nil, err
	}
	all, contents := map[string]fleet.Overlay{}, map[fleet.Digest][]byte{}
	for _, o := range i.overlays {
		all[o.Name] = o.stored(contents)
	}
	for _, o := range present.Overlays {
		if _, replaced := all[o.Name]; replaced {
			continue
		}
		all[o.Name] = o
		for _, f := range o.Files {
			if f.Size == 0 || contents[f.Digest] != nil {
				continue
			}
			if contents[f.Digest], err = c.OverlayContent(ctx, o.Name, f); err != nil {
				return nil, nil, fmt.Errorf("overlay %s: %s: %w", o.Name, f.Path, err)
			}
		}
	}
	return slices.Collect(maps.Values(all)), contents, nil
}

// secretsAfter returns the secret files that the cluster has after the import. No controller hands one out, but a dry
// run tells whether it is the file on the Warewulf server. Any other gets a content that makes its readers differ.
func (i *importer) secretsAfter(ctx context.Context, c *api.Client, site *warewulf.Site) (map[string][]byte, error) {
	present, err := c.Secrets(ctx)
	if err != nil {
		return nil, err
	}
	all := map[string][]byte{}
	for _, s := range present {
		all[s.Path] = []byte("# a secret of the cluster\n")
		content, err := readSecretFile(site.IncludedFile(s.Path))
		if err != nil {
			continue
		}
		plan, err := c.SetSecret(ctx, s.Path, content, api.ChangeOptions{DryRun: true})
		if err != nil && !errors.Is(err, fleet.ErrInvalid) { // a content that the cluster refuses is not the present one
			return nil, fmt.Errorf("secret %s: %w", s.Path, err)
		}
		if err == nil && len(plan.Changed) == 0 {
			all[s.Path] = content
		}
	}
	for _, s := range i.secrets {
		if all[s.Path], err = readSecretFile(s.File); err != nil {
			return nil, fmt.Errorf("secret %s: %w", s.Path, err)
		}
	}
	return all, nil
}
