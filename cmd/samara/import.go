package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/config"
	"github.com/samara-hpc/samara/internal/image/oci"
	"github.com/samara-hpc/samara/internal/importer/migrate"
	"github.com/samara-hpc/samara/internal/importer/nodetable"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// An importer makes what was read from files part of the cluster.
type importer struct {
	*app
	options api.ChangeOptions
	yes     bool

	target    importTarget // of a site
	edit      fleet.Edit
	overlays  []importedOverlay
	secrets   []importedSecret // to be stored before the edit
	stored    api.Change       // what storing them kept and warned of
	findings  []migrate.Finding
	columns   []nodetable.Column         // of a table
	images    []migrate.Image            // to be imported before the edit
	missing   []string                   // images that objects of the edit use, and that there will not be
	positions map[string]config.Position // of nodes
}

func (i *importer) flags(cmd *cobra.Command) {
	yesFlag(cmd, &i.yes)
	changeFlags(cmd, &i.options)
}

// run previews the import, asks for confirmation, and makes it. prepare sets i.edit for the current configuration.
func (i *importer) run(cmd *cobra.Command, prepare func(context.Context, *api.Client) error) error {
	where := func(_, name, _ string) (config.Position, bool) {
		at, ok := i.positions[name]
		return at, ok
	}
	if err := i.call(cmd.Context(), prepare); err != nil {
		return err
	}
	i.keepImages()
	missing := slices.Clone(i.missing)
	for _, image := range i.images {
		missing = append(missing, image.Name)
	}
	try := i.options
	try.DryRun = true
	var plan api.Change
	for tried := false; !tried; {
		err := i.call(cmd.Context(), func(ctx context.Context, c *api.Client) (err error) {
			plan, err = i.change(ctx, c, missing, try, where)
			return err
		})
		if tried = err == nil; !tried && !i.leaveOut(err) {
			return err
		}
	}
	for _, s := range i.secrets { // which the dry run lacks, and the change will have
		isAbout := func(warning string) bool { return strings.Contains(warning, "no secret file "+s.Path+";") }
		plan.Warnings = slices.DeleteFunc(plan.Warnings, isAbout)
	}
	i.overlays = slices.DeleteFunc(i.overlays, func(o importedOverlay) bool { // of which the cluster has all files that it accepts
		return !slices.ContainsFunc(plan.Changed, func(d api.Difference) bool { return d.Kind == fleet.ObjectOverlay && d.Name == o.Name })
	})
	if i.options.DryRun || len(plan.Changed)+len(plan.Effects)+len(i.images) == 0 {
		return i.print(cmd, i.report(plan))
	}
	if i.output == "table" {
		if err := i.print(cmd, i.report(plan)); err != nil {
			return err
		}
	}
	if err := i.confirm(cmd, i.yes, "apply these changes"); err != nil {
		return err
	}
	for _, image := range i.images {
		v, err := i.importImage(cmd, image.Path, image.Name, i.options.Message, api.ImageSource{}, oci.Options{})
		if err != nil {
			return fmt.Errorf("image %s from %s: %w; nodes and profiles were not changed", image.Name, image.Path, err)
		}
		if err := printAside(cmd, importedText(image.Name, v)); err != nil {
			return err
		}
	}
	if err := i.call(cmd.Context(), i.storeSecrets); err != nil {
		return err
	}
	i.options.If = append(i.options.If, fleet.Condition{Revision: plan.Revision}) // the change is the one that was confirmed
	return i.show(cmd, func(ctx context.Context, c *api.Client) (result, error) {
		ch, err := i.change(ctx, c, i.missing, i.options, where)
		ch.Kept, ch.Warnings = i.stored.Kept, append(i.stored.Warnings, ch.Warnings...)
		r := i.report(ch)
		isShown := func(warning string) bool { return slices.Contains(plan.Warnings, warning) }
		ch.Warnings = slices.DeleteFunc(slices.Clone(ch.Warnings), isShown)
		r.text = formatChange(ch)
		return r, err
	})
}

// change makes the edit without images that the cluster does not have, and with the overlays.
func (i *importer) change(ctx context.Context, c *api.Client, missing []string, o api.ChangeOptions, where func(kind, name, path string) (config.Position, bool)) (api.Change, error) {
	edit := withoutImages(i.edit, missing)
	if len(i.overlays) == 0 {
		return editFromFiles(ctx, c, edit, o, where)
	}
	all := api.OverlaysChange{Edit: edit, Overlays: map[string]api.OverlayChange{}}
	for _, one := range i.overlays {
		all.Overlays[one.Name] = one.change
	}
	ch, err := c.ChangeOverlays(ctx, all, o)
	return ch, withPosition(err, where)
}

// report returns what the import found, and a change.
func (i *importer) report(ch api.Change) result {
	var b strings.Builder
	b.WriteString(formatColumns(i.columns))
	_ = migrate.WriteReport(&b, i.findings) // a Builder never fails
	for _, image := range i.images {
		fmt.Fprintf(&b, "image %s: to be imported from %s\n", image.Name, image.Path)
	}
	for _, o := range i.overlays {
		fmt.Fprintf(&b, "overlay %s: %s from %s\n", o.Name, count(o.Files, "file"), o.Path)
	}
	for _, s := range i.secrets {
		fmt.Fprintf(&b, "secret %s: to be stored from %s\n", s.Path, s.File)
	}
	if b.Len() > 0 {
		b.WriteByte('\n')
	}
	brief := ch
	brief.Changed = slices.Clone(ch.Changed)
	for at, d := range brief.Changed {
		if d.Kind == fleet.ObjectOverlay && d.Action == "add" {
			brief.Changed[at].Fields, brief.Changed[at].Files = nil, nil // several lines for each file
		}
	}
	b.WriteString(formatChange(brief))
	return result{text: b.String(), data: struct {
		Columns  []nodetable.Column `json:"columns,omitempty"`
		Findings []migrate.Finding  `json:"findings,omitempty"`
		Images   []migrate.Image    `json:"images,omitempty"`
		Overlays []importedOverlay  `json:"overlays,omitempty"`
		Secrets  []importedSecret   `json:"secrets,omitempty"`
		Change   api.Change         `json:"change"`
	}{i.columns, i.findings, i.images, i.overlays, i.secrets, ch}}
}

// withoutImages returns an edit in which no node or profile uses the given images.
func withoutImages(e fleet.Edit, images []string) fleet.Edit {
	e.Puts = slices.Clone(e.Puts)
	for at, o := range e.Puts {
		for field, name := range o.Values() {
			if name, _, _ = strings.Cut(name, ":"); field == "image" && slices.Contains(images, name) {
				e.Puts[at] = o.Renamed(o.Ref().Name)
				_ = e.Puts[at].Set("image", "") // it has the field
			}
		}
	}
	return e
}

// An importTarget is the cluster that a site is imported into.
type importTarget struct {
	state   fleet.State    // its configuration, without images and secrets
	objects []fleet.Object // the same with images
	edited  migrate.Edited
	images  []api.ImageView
}

// readCluster returns the cluster as it is now, and makes the import depend on that revision. With overwrite, nothing
// counts as edited.
func (i *importer) readCluster(ctx context.Context, c *api.Client, overwrite bool) (importTarget, error) {
	cluster, err := c.Cluster(ctx)
	if err != nil {
		return importTarget{}, err
	}
	all, err := c.Configuration(ctx, 0)
	if err != nil {
		return importTarget{}, err
	}
	present, err := c.Images(ctx)
	if err != nil {
		return importTarget{}, err
	}
	documents := config.Documents{Nodes: all.Nodes, Profiles: all.Profiles, Networks: all.Networks, Cluster: &all.Cluster}
	edit := documents.Edit()
	images := mapSlice(present, func(i api.ImageView) string { return i.Name })
	now, err := fleet.Draft(cluster.Controllers, withoutImages(edit, images))
	if err != nil {
		return importTarget{}, err
	}
	now, err = now.Apply(fleet.Entry{Command: fleet.EnableDisks{Enabled: cluster.DisksEnabled}}, now.Revision()+1)
	if err != nil {
		return importTarget{}, err
	}
	status, err := c.Status(ctx)
	if err != nil {
		return importTarget{}, err
	}
	version := fleet.SetOverlayVersion{Version: min(max(status.OverlayVersion, 1), fleet.OverlayVersion)}
	if now, err = applyToDraft(now, version); err != nil {
		return importTarget{}, err
	}
	var edited migrate.Edited
	if !overwrite {
		if edited, err = editedSinceImport(ctx, c, all); err != nil {
			return importTarget{}, err
		}
	}
	i.options.If = append(i.options.If, fleet.Condition{Revision: all.Revision})
	i.target = importTarget{now, edit.Puts, edited, present}
	return i.target, nil
}

// keepImages gives objects of the edit the images that they have in the cluster, which the importers do not see: those
// that were chosen here, or all if the files name no image.
func (i *importer) keepImages() {
	imageOf := func(o fleet.Object) string { return maps.Collect(o.Values())["image"] }
	namesImages := slices.ContainsFunc(i.edit.Puts, func(o fleet.Object) bool { return imageOf(o) != "" })
	kept := map[fleet.Ref]fleet.Object{}
	for _, o := range i.target.objects {
		if edited := i.target.edited; edited[o.Ref()]["image"] || edited != nil && !namesImages {
			kept[o.Ref()] = o
		}
	}
	for _, o := range i.edit.Puts {
		if present, ok := kept[o.Ref()]; ok {
			o.CopyField(present, "image")
		}
	}
}

// addImages plans to import the images of a site that the cluster lacks. Nodes get none that cannot be imported.
func (i *importer) addImages(images []migrate.Image, now importTarget, withImages bool) {
	for _, image := range images {
		switch {
		case slices.ContainsFunc(now.images, func(p api.ImageView) bool { return p.Name == image.Name }):
		case withImages && image.Path != "":
			i.images = append(i.images, image)
		default:
			i.missing = append(i.missing, image.Name)
			i.findings = slices.Insert(i.findings, 0, migrate.Finding{
				Outcome: migrate.NotTaken,
				Field:   "image " + image.Name,
				Text: fmt.Sprintf("nodes that use it get no image; samara image import %s %s, and import again",
					phrase.ShellPath(cmp.Or(image.Path, "SOURCE")), phrase.ShellWord(image.Name)),
			})
		}
	}
}

// overlayFiles stands for the files of an overlay among its fields. In the result of editedSinceImport it is false if they come from an
// import, and missing if nobody has changed them since the first one.
const overlayFiles = "files"

// editedSinceImport returns which fields of the present configuration do not come from an import. What is older than the history counts
// as edited.
func editedSinceImport(ctx context.Context, c *api.Client, now api.Configuration) (migrate.Edited, error) {
	history, err := c.History(ctx, api.HistoryQuery{Limit: fleet.MaxHistory})
	if err != nil {
		return nil, err
	}
	history = slices.DeleteFunc(history, func(h api.HistoryEntry) bool { return h.Kind != fleet.KindImport })
	slices.Reverse(history)
	first := now
	if len(history) > 0 {
		if first, err = c.Configuration(ctx, history[0].Revision-1); err != nil {
			return nil, err
		}
	}
	edited := migrate.Edited{}
	set := func(of fleet.Ref, field string, is bool) {
		if edited[of] == nil {
			edited[of] = map[string]bool{}
		}
		if edited[of][field] = is; !is {
			delete(edited[of], field)
		}
	}
	for _, o := range (config.Documents{Nodes: first.Nodes, Profiles: first.Profiles}).Edit().Puts {
		for field := range o.Values() {
			set(o.Ref(), field, true)
		}
	}
	for _, s := range first.Secrets {
		set(fleet.Ref{Kind: s.Kind, Name: s.Name}, s.Field, true)
	}
	compare := func(from, to fleet.Revision, edits bool) error {
		if from == to {
			return nil
		}
		d, err := c.Compare(ctx, from, to)
		for _, o := range d.Changed {
			of := fleet.Ref{Kind: o.Kind, Name: o.Name}
			if o.Kind == fleet.ObjectCluster {
				of.Name = ""
			}
			set(of, "", edits && o.Action == "delete")
			for _, f := range o.Fields {
				set(of, f.Name, edits)
				if f.Name != migrate.Records {
					continue
				}
				records, err := changedRecords(ctx, c, from, to)
				if err != nil {
					return err
				}
				for _, record := range records {
					set(of, record, edits)
				}
			}
			if o.Kind == fleet.ObjectOverlay {
				edited[of][overlayFiles] = edits
			}
		}
		return err
	}
	for at, h := range history {
		next := now.Revision
		if at+1 < len(history) {
			next = history[at+1].Revision - 1
		}
		if err := compare(h.Revision-1, h.Revision, false); err != nil {
			return nil, err
		}
		if err := compare(h.Revision, next, true); err != nil {
			return nil, err
		}
	}
	return edited, nil
}

// changedRecords returns the DNS records that the cluster has at only one of two revisions.
func changedRecords(ctx context.Context, c *api.Client, from, to fleet.Revision) ([]string, error) {
	before, err := c.Configuration(ctx, from)
	if err != nil {
		return nil, err
	}
	after, err := c.Configuration(ctx, to)
	was, is := before.Cluster.DNS.Records, after.Cluster.DNS.Records
	return slices.DeleteFunc(slices.Concat(was, is), func(record string) bool {
		return slices.Contains(was, record) && slices.Contains(is, record)
	}), err
}
