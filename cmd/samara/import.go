package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/change/difference"
	"github.com/samara-hpc/samara/internal/change/ownership"
	"github.com/samara-hpc/samara/internal/config"
	"github.com/samara-hpc/samara/internal/importer/importplan"
	"github.com/samara-hpc/samara/internal/importer/migrate"
	"github.com/samara-hpc/samara/internal/importer/nodetable"
	"github.com/samara-hpc/samara/internal/overlay"
)

// An importer makes what was read from files part of the cluster.
type importer struct {
	*app
	options api.ChangeOptions
	yes     bool

	isSite, noImages, overwrite bool // see siteFlags

	importplan.Plan
	stored    api.Change                 // what storing the secrets changed, kept and warned of
	columns   []nodetable.Column         // of a table
	warnings  []string                   // about a table or a hosts file, which were printed before the plan
	foreseen  []string                   // warnings of the change that the report has as findings
	positions map[string]config.Position // of nodes
}

func (i *importer) flags(cmd *cobra.Command) {
	yesFlag(cmd, &i.yes)
	changeFlags(cmd, &i.options)
	harmFlags(cmd, settingHarms()...)
}

// siteFlags is flags for the import of a whole site.
func (i *importer) siteFlags(cmd *cobra.Command) {
	i.flags(cmd)
	harmFlags(cmd, fleet.HarmExposeSecrets, fleet.HarmRestoreAccess)
	i.isSite = true
	f := cmd.Flags()
	f.BoolVar(&i.noImages, "no-images", false,
		"do not import images; nodes whose image the cluster does not have get none")
	f.BoolVar(&i.overwrite, "overwrite", false, "also undo what was changed or deleted here since the last import")
	removeSecretsFlag(cmd)
}

// run previews the import, asks for confirmation, and makes it. prepare sets i.Edit for the current configuration.
func (i *importer) run(cmd *cobra.Command, prepare func(context.Context, *api.Client) error) error {
	if err := i.call(cmd.Context(), prepare); err != nil {
		return err
	}
	i.KeepImages()
	missing := i.AbsentImages()
	var plan api.Change
	for tried := false; !tried; {
		err := i.call(cmd.Context(), func(ctx context.Context, c *api.Client) (err error) {
			plan, err = i.change(ctx, c, missing, asDryRun(i.options))
			return err
		})
		if tried = err == nil; !tried && !i.LeaveOut(err) {
			return err
		}
	}
	secrets, err := i.trySecrets(cmd.Context())
	if err != nil {
		return err
	}
	plan.Changed = append(plan.Changed, secrets...)
	if i.isSite {
		harms, err := i.CheckImages(cmd.Context())
		if err != nil {
			return err
		}
		plan.Harms = append(plan.Harms, withRemovalAdvice(cmd, harms)...)
		if err := i.checkResult(cmd.Context()); err != nil {
			return err
		}
	}
	for _, s := range i.Secrets { // which the dry run lacks, and the change will have
		isAbout := func(warning string) bool { return strings.Contains(warning, "no secret file "+s.Path+";") }
		plan.Warnings = slices.DeleteFunc(plan.Warnings, isAbout)
	}
	// An overlay needs no import if the cluster has all of its files that it accepts.
	i.Overlays = slices.DeleteFunc(i.Overlays, func(o importplan.Overlay) bool {
		return !slices.ContainsFunc(plan.Changed, func(d api.Difference) bool { return d.Kind == fleet.ObjectOverlay && d.Name == o.Name })
	})
	if i.options.DryRun || len(plan.Changed)+len(plan.Effects)+len(i.Images) == 0 {
		return i.print(cmd, i.report(cmd, plan))
	}
	if i.output == "table" {
		if err := i.print(cmd, i.report(cmd, plan)); err != nil {
			return err
		}
	}
	if err := i.confirm(cmd, i.yes, "apply these changes"); err != nil {
		return err
	}
	if err := i.acceptHarms(plan.Harms); err != nil { // before the first image or secret is stored
		return err
	}
	for _, image := range i.Images {
		v, err := i.importSiteImage(cmd, image)
		if err != nil {
			return fmt.Errorf("image %s from %s: %w; nodes and profiles were not changed", image.Name, image.Path, err)
		}
		if err := printAside(cmd, importedText(image.Name, v)); err != nil {
			return err
		}
	}
	if err := i.storeSecrets(cmd.Context()); err != nil {
		return err
	}
	i.options.If = append(i.options.If, fleet.Condition{Revision: plan.Revision}) // the change is the one that was confirmed
	return i.show(cmd, func(ctx context.Context, c *api.Client) (result, error) {
		ch, err := i.change(ctx, c, i.Missing, i.options)
		ch.Kept, ch.Warnings = i.stored.Kept, append(i.stored.Warnings, ch.Warnings...)
		ch.Changed = append(ch.Changed, i.stored.Changed...)
		r := i.report(cmd, ch)
		shown := slices.Concat(plan.Warnings, i.foreseen)
		isShown := func(warning string) bool { return slices.Contains(shown, warning) }
		ch.Warnings = slices.DeleteFunc(slices.Clone(ch.Warnings), isShown)
		r.text = formatChange(ch)
		return r, err
	})
}

// checkResult adds findings about the files that the nodes of a site will have.
func (i *importer) checkResult(ctx context.Context) error {
	after, err := fetch(ctx, i.app, i.SiteAfter)
	if err != nil { // such as for a viewer, who may preview an import
		i.Findings = append(i.Findings,
			migrate.Finding{Outcome: migrate.Unresolved, Text: "none was checked: " + err.Error()})
		return ctx.Err()
	}
	if i.foreseen, err = i.CheckFlaws(after); err != nil {
		return err
	}
	return i.CheckNames(ctx, after, i.exchangeDNS)
}

// importSiteImage adds the first version of an image, without the files that the site excludes.
func (i *importer) importSiteImage(cmd *cobra.Command, image migrate.Image) (v fleet.ImageVersion, err error) {
	progress := i.newProgressBar(cmd)
	defer progress.close()
	progress.update(api.Progress{Step: "scan"})
	tree, _, err := importplan.ReadImage(cmd.Context(), image)
	if err != nil {
		return v, err
	}
	for _, flaw := range tree.Flaws() { // the plan has named those that remain with the nodes' overlays
		progress.omitted = append(progress.omitted, flaw.String())
	}
	return i.importTree(cmd, tree, nil, image.Name, i.options.Message, api.ImageSource{Name: image.Path}, progress)
}

// change makes the edit without images that the cluster does not have, and with the overlays and the secrets of nodes.
func (i *importer) change(
	ctx context.Context, c *api.Client, missing []string, o api.ChangeOptions,
) (api.Change, error) {
	where := func(_, name, _ string) (config.Position, bool) {
		at, ok := i.positions[name]
		return at, ok
	}
	edit := importplan.WithoutImages(i.Edit, missing)
	o.If = slices.Concat(o.If, i.If)
	o.Overwrite = []string{ownership.All} // an import starts from the present nodes
	all := api.OverlaysChange{Edit: edit, Overlays: map[string]api.OverlayChange{}, NodeSecrets: i.NodeSecrets()}
	if len(i.Overlays)+len(all.NodeSecrets) == 0 {
		return editFromFiles(ctx, c, edit, o, where)
	}
	for _, one := range i.Overlays {
		all.Overlays[one.Name] = one.Change
	}
	ch, err := c.ChangeOverlays(ctx, all, o)
	return ch, withPosition(err, where)
}

// report returns what the import found, and a change.
func (i *importer) report(cmd *cobra.Command, ch api.Change) result {
	var findings, b strings.Builder
	_ = migrate.WriteReport(&findings, i.Findings) // a Builder never fails
	for _, image := range i.Images {
		fmt.Fprintf(&b, "image %s: to be imported from %s\n", image.Name, image.Path)
	}
	for _, o := range i.Overlays {
		fmt.Fprintf(&b, "overlay %s: %s from %s\n", o.Name, count(o.Files, "file"), o.Path)
	}
	for _, s := range i.Secrets {
		fmt.Fprintf(&b, "secret %s: to be stored from %s\n", s.Path, s.File)
	}
	brief := ch
	brief.Changed = slices.Clone(ch.Changed)
	for at, d := range brief.Changed {
		if d.Kind == fleet.ObjectOverlay && d.Action == "add" {
			brief.Changed[at].Fields, brief.Changed[at].Files = nil, nil // several lines for each file
		}
		if d.Kind == fleet.ObjectProfile && d.Action == "add" { // a finding names the copy of warewulf.conf
			brief.Changed[at].Fields = slices.DeleteFunc(slices.Clone(d.Fields), func(f difference.Field) bool {
				return strings.HasPrefix(f.Name+".", "resources."+overlay.WarewulfResource+".")
			})
		}
	}
	columns := formatColumns(i.columns)
	text := withBlankLine(columns+findings.String()+b.String()) + formatChange(brief)
	text = i.foldPlan(cmd, text, func() string {
		return withBlankLine(columns+b.String()) + foldDifferences(brief) + findings.String() +
			formatOutcome(brief) + firstLines(warningLines(i.warnings))
	})
	return result{text: text, data: struct {
		Columns  []nodetable.Column   `json:"columns,omitempty"`
		Findings []migrate.Finding    `json:"findings,omitempty"`
		Images   []migrate.Image      `json:"images,omitempty"`
		Overlays []importplan.Overlay `json:"overlays,omitempty"`
		Secrets  []importplan.Secret  `json:"secrets,omitempty"`
		Change   api.Change           `json:"change"`
	}{i.columns, i.Findings, i.Images, i.Overlays, i.Secrets, ch}}
}

// withBlankLine returns text and an empty line, or "" if text is empty.
func withBlankLine(text string) string {
	if text == "" {
		return ""
	}
	return text + "\n"
}

// setSecret sends one shared file that templates include, with its own timeout.
func (i *importer) setSecret(ctx context.Context, s importplan.Secret, o api.ChangeOptions) (api.Change, error) {
	content, err := os.ReadFile(s.File)
	if err != nil {
		return api.Change{}, err
	}
	return send(ctx, i.app, api.SetSecret, api.SecretContent{Path: s.Path, Content: content, Import: true}, o)
}

// trySecrets returns what storing the shared files would change, or why the cluster would refuse one of them.
func (i *importer) trySecrets(ctx context.Context) (changed []api.Difference, _ error) {
	for _, s := range i.Secrets {
		plan, err := i.setSecret(ctx, s, api.ChangeOptions{DryRun: true})
		if err != nil {
			return nil, fmt.Errorf("secret %s from %s: %w; nothing was changed", s.Path, s.File, err)
		}
		changed = append(changed, plan.Changed...)
	}
	return changed, nil
}

// storeSecrets stores the shared files that templates include.
func (i *importer) storeSecrets(ctx context.Context) error {
	for _, s := range i.Secrets {
		done, err := i.setSecret(ctx, s, api.ChangeOptions{Message: i.options.Message})
		if err != nil {
			return fmt.Errorf("secret %s: %w; nodes and profiles were not changed", s.Path, err)
		}
		i.stored.Changed = append(i.stored.Changed, done.Changed...)
		i.stored.Kept = append(i.stored.Kept, done.Kept...)
		i.stored.Warnings = append(i.stored.Warnings, done.Warnings...)
	}
	return nil
}
