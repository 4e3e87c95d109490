// Package importplan computes what an import adds to a cluster: it compares what an importer has read with the cluster
// as it is, and keeps what people have changed there since the last import. It only reads from the API.
package importplan

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/config"
	"github.com/samara-hpc/samara/internal/importer/migrate"
	"github.com/samara-hpc/samara/internal/importer/warewulf"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// A Plan is what an import will do. The zero value is an empty plan.
type Plan struct {
	Target   Target // zero for a table of nodes
	Edit     fleet.Edit
	Overlays []Overlay
	Secrets  []Secret // to be stored before the edit
	Findings []migrate.Finding
	Images   []migrate.Image // to be imported before the edit
	Missing  []string        // images that objects of the edit use, and that there will not be

	// If are the conditions of the change: the cluster must still be the one that the plan was made for.
	If []fleet.Condition

	siteImages []migrate.Image // all that the site has
	warewulf   *warewulf.Site  // nil for other systems
	ownFiles   []ownFile
}

// AbsentImages returns the images that objects of the edit use, and that the cluster does not have before the import.
func (p *Plan) AbsentImages() []string {
	absent := slices.Clone(p.Missing)
	for _, image := range p.Images {
		absent = append(absent, image.Name)
	}
	return absent
}

// WithoutImages returns an edit in which no node or profile uses the given images.
func WithoutImages(e fleet.Edit, images []string) fleet.Edit {
	e.Puts = slices.Clone(e.Puts)
	for at, o := range e.Puts {
		for field, name := range o.Values() {
			if name, _, _ = strings.Cut(name, ":"); field == "image" && slices.Contains(images, name) {
				e.Puts[at] = migrate.WithoutImage(o)
			}
		}
	}
	return e
}

// A Target is the cluster that a site is imported into.
type Target struct {
	State   fleet.State    // its configuration, without images and secrets
	objects []fleet.Object // the same with images
	Edited  migrate.Edited
	images  []api.ImageView
	imports map[fleet.Revision]bool // the revisions that imports have made
}

// ReadCluster sets p.Target to the cluster as it is now, and makes the import depend on that revision. With overwrite,
// nothing counts as edited.
func (p *Plan) ReadCluster(ctx context.Context, c *api.Client, overwrite bool) error {
	cluster, err := api.GetCluster.Get(ctx, c)
	if err != nil {
		return err
	}
	all, err := c.Configuration(ctx, 0)
	if err != nil {
		return err
	}
	present, err := api.ListImages.Get(ctx, c)
	if err != nil {
		return err
	}
	documents := config.Documents{Nodes: all.Nodes, Profiles: all.Profiles, Networks: all.Networks, Cluster: &all.Cluster}
	edit := documents.Edit()
	var images []string
	for _, image := range present {
		images = append(images, image.Name)
	}
	now, err := fleet.Draft(cluster.Controllers, WithoutImages(edit, images))
	if err != nil {
		return err
	}
	status, err := c.Status(ctx)
	if err != nil {
		return err
	}
	version := fleet.SetOverlayVersion{Version: min(max(status.OverlayVersion, 1), fleet.OverlayVersion)}
	if now, err = applyToDraft(now, fleet.EnableDisks{Enabled: cluster.DisksEnabled}, version); err != nil {
		return err
	}
	history, err := wholeHistory(ctx, c)
	if err != nil {
		return err
	}
	imports := map[fleet.Revision]bool{}
	for _, h := range history {
		imports[h.Revision] = h.Kind == fleet.KindImport || h.Operation != nil && h.Operation.Action == fleet.SecretImported
	}
	var edited migrate.Edited
	if !overwrite {
		if edited, err = editedSinceImport(ctx, c, all, history); err != nil {
			return err
		}
	}
	p.If = append(p.If, fleet.Condition{Revision: all.Revision})
	p.Target = Target{now, edit.Puts, edited, present, imports}
	return nil
}

// KeepImages gives objects of the edit the images that they have in the cluster, which the importers do not see: those
// that were chosen here, or all if the files name no image.
func (p *Plan) KeepImages() {
	imageOf := func(o fleet.Object) string { return maps.Collect(o.Values())["image"] }
	namesImages := slices.ContainsFunc(p.Edit.Puts, func(o fleet.Object) bool { return imageOf(o) != "" })
	kept := map[fleet.Ref]fleet.Object{}
	for _, o := range p.Target.objects {
		if edited := p.Target.Edited; edited[o.Ref()]["image"] || edited != nil && !namesImages {
			kept[o.Ref()] = o
		}
	}
	for _, o := range p.Edit.Puts {
		if present, ok := kept[o.Ref()]; ok {
			o.CopyField(present, "image")
		}
	}
}

// AddImages plans to import the images of a site that the cluster lacks. Nodes get none that cannot be imported.
func (p *Plan) AddImages(images []migrate.Image, withImages bool) {
	p.siteImages = images
	for _, image := range images {
		switch {
		case slices.ContainsFunc(p.Target.images, func(v api.ImageView) bool { return v.Name == image.Name }):
		case withImages && image.Path != "":
			p.Images = append(p.Images, image)
		default:
			p.Missing = append(p.Missing, image.Name)
			p.Findings = slices.Insert(p.Findings, 0, migrate.Finding{
				Outcome: migrate.NotTaken,
				Field:   "image " + image.Name,
				Text: fmt.Sprintf("nodes that use it get no image; samara image import %s %s, and import again",
					phrase.ShellPath(cmp.Or(image.Path, "SOURCE")), phrase.ShellWord(image.Name)),
			})
			if image.Excludes != nil {
				p.note(migrate.NotTaken, image.Excludes.File, 0, "an image that you import yourself keeps the files in this list")
			}
		}
	}
}

// overlayFiles stands for the files of an overlay among its fields. In the result of editedSinceImport it is false if they come from an
// import, and missing if nobody has changed them since the first one.
const overlayFiles = "files"

// wholeHistory returns all changes that the cluster remembers, the newest first.
func wholeHistory(ctx context.Context, c *api.Client) ([]api.HistoryEntry, error) {
	history, err := c.History(ctx, api.HistoryQuery{Limit: fleet.MaxHistory})
	for page := history; err == nil && len(page) == fleet.MaxHistory; { // records of operations come on top of that bound
		page, err = c.History(ctx, api.HistoryQuery{Limit: fleet.MaxHistory, Before: page[len(page)-1].Revision})
		history = append(history, page...)
	}
	return history, err
}

// editedSinceImport returns which fields of the present configuration do not come from an import. What is older than the history counts
// as edited.
func editedSinceImport(
	ctx context.Context, c *api.Client, now api.Configuration, history []api.HistoryEntry,
) (_ migrate.Edited, err error) {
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
