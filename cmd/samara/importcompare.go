package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/importer/importplan"
	"github.com/samara-hpc/samara/internal/importer/warewulf"
	"github.com/samara-hpc/samara/internal/importer/warewulfdiff"
	"github.com/samara-hpc/samara/internal/overlay"
)

// compareSite shows how the files that nodes would get after an import differ from those that Warewulf has built.
// It renders them in this process, since the cluster has neither the images nor the secrets yet.
func (i *importer) compareSite(cmd *cobra.Command, site *warewulf.Site) error {
	if _, err := site.Built(); err != nil {
		return err
	}
	var imported *overlay.Site
	err := i.call(cmd.Context(), func(ctx context.Context, c *api.Client) error {
		err := i.ReadWarewulf(ctx, c, site, !i.noImages, i.overwrite)
		if err == nil {
			err = i.leaveOutRejected(ctx, c)
		}
		if err == nil {
			imported, err = i.SiteAfter(ctx, c, site)
		}
		return err
	})
	if err != nil {
		return err
	}
	if err := printWarnings(cmd, importplan.ImageWarnings(imported.State, site)...); err != nil {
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
	missing := i.AbsentImages()
	for {
		if _, err := i.change(ctx, c, missing, asDryRun(i.options)); err == nil || !i.LeaveOut(err) {
			return err
		}
	}
}
