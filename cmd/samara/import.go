package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/config"
	"github.com/samara-hpc/samara/internal/inventory"
	"github.com/samara-hpc/samara/internal/oci"
	"github.com/samara-hpc/samara/internal/warewulf"
)

func newImportWarewulf(a *app) *cobra.Command {
	i := importer{app: a}
	var noImages, overwrite bool
	cmd := &cobra.Command{
		Use:   "warewulf DIR",
		Short: "Import nodes, profiles, overlays and images from a Warewulf server",
		Long: `Import the nodes, profiles and networks of a Warewulf 4 server, from any release
between 4.2 and 4.7, the overlays that were made or changed there, and the images
that its nodes use, which takes minutes for each. DIR is the root of its disk
("/" on the server itself), the prefix that it is installed in, or the directory
with its nodes.conf.

Templates are rendered for every node first; one that fails is left out. Files
that they include, such as /etc/munge/munge.key, are stored as secrets.

The command reports what it does not take over, what this release does not
apply, and what it changes, with file names and lines. Then it shows what would
change here, and asks for confirmation.

Nothing is changed on the Warewulf server. Import again after changes there: it
updates nodes and profiles, but not the fields that were changed here, and it
does not add again what was deleted here. The report lists both. With
--overwrite, they become what they are in Warewulf, too. Nothing is deleted here.`,
		Example: `  samara import warewulf --dry-run /
  samara import warewulf /mnt/oldhead -m 'migrate from Warewulf'`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			site, err := interruptible(cmd.Context(), func() (*warewulf.Site, error) { return warewulf.Read(args[0]) })
			if err != nil {
				return err
			}
			return i.run(cmd, func(ctx context.Context, c *api.Client) error { return i.readSite(ctx, c, site, !noImages, overwrite) })
		},
	}
	i.flags(cmd)
	cmd.Flags().BoolVar(&noImages, "no-images", false, "do not import images; nodes whose image the cluster does not have get none")
	cmd.Flags().BoolVar(&overwrite, "overwrite", false, "also undo what was changed or deleted here since the last import")
	return cmd
}

func newImportHosts(a *app) *cobra.Command {
	i := importer{app: a}
	var only string
	cmd := &cobra.Command{
		Use:   "hosts FILE",
		Short: "Import nodes and their addresses from a hosts file",
		Long: `Import nodes and their addresses from a file in the format of /etc/hosts. A name
such as n1-ib0 is another interface of n1, if n1 has a line too, and n1-bmc or
n1-ipmi is its BMC. Of existing nodes, only what is in the file is changed. New
nodes use the profile "default", if it exists.`,
		Example: `  samara import hosts /etc/hosts --only 'n[001-100]' --dry-run`,
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			var names []string
			var err error
			if only != "" {
				if names, err = hostlist.Expand(only); err != nil {
					return err
				}
			}
			var faults config.ParseErrors
			nodes, err := interruptible(cmd.Context(), func() (nodes []inventory.Node, err error) {
				f, err := readInput(cmd, args[0], config.MaxSize)
				nodes, faults = inventory.ParseHosts(f, names)
				return nodes, err
			})
			if err != nil {
				return err
			}
			for _, fault := range faults {
				if _, err := fmt.Fprintf(cmd.ErrOrStderr(), "warning: %s; the line is ignored\n", printable(fault.String())); err != nil {
					return err
				}
			}
			return i.run(cmd, func(ctx context.Context, c *api.Client) error { return i.mergeNodes(ctx, c, nodes) })
		},
	}
	i.flags(cmd)
	cmd.Flags().StringVar(&only, "only", "", "import only these `nodes`, such as n[001-100]")
	warnOfEmpty(cmd, "only")
	return cmd
}

func newImportCSV(a *app) *cobra.Command {
	i := importer{app: a}
	cmd := &cobra.Command{
		Use:   "csv FILE",
		Short: "Import nodes from a CSV file",
		Long: `Import nodes from a CSV file. The first row names the columns: name, and fields
of nodes such as mac, ip, rack, tags.owner or interfaces.ib0.ip. Empty cells are
ignored. Of existing nodes, only what is in the file is changed. New nodes use
the profile "default", if it exists and there is no column profiles.`,
		Example: `  samara import csv delivery.csv -m 'rack 7'
  samara node list --fields rack,interfaces.default.mac -o csv`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			nodes, err := interruptible(cmd.Context(), func() ([]inventory.Node, error) {
				f, err := readInput(cmd, args[0], config.MaxSize)
				if err != nil {
					return nil, err
				}
				return inventory.ParseCSV(f)
			})
			if err != nil {
				return printParseErrors(cmd.ErrOrStderr(), err)
			}
			return i.run(cmd, func(ctx context.Context, c *api.Client) error { return i.mergeNodes(ctx, c, nodes) })
		},
	}
	i.flags(cmd)
	return cmd
}

// An importer makes what was read from files part of the cluster.
type importer struct {
	*app
	options api.ChangeOptions
	yes     bool

	edit      fleet.Edit
	overlays  []importedOverlay
	secrets   []importedSecret // to be stored before the edit
	stored    api.Change       // what storing them kept and warned of
	findings  []warewulf.Finding
	images    []warewulf.Image           // to be imported before the edit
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
	_ = warewulf.WriteReport(&b, i.findings) // a Builder never fails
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
		Findings []warewulf.Finding `json:"findings,omitempty"`
		Images   []warewulf.Image   `json:"images,omitempty"`
		Overlays []importedOverlay  `json:"overlays,omitempty"`
		Secrets  []importedSecret   `json:"secrets,omitempty"`
		Change   api.Change         `json:"change"`
	}{i.findings, i.images, i.overlays, i.secrets, ch}}
}

// withoutImages returns an edit in which no node or profile uses the given images.
func withoutImages(e fleet.Edit, images []string) fleet.Edit {
	e.Puts = slices.Clone(e.Puts)
	for at, o := range e.Puts {
		for field, name := range o.Values() {
			if field == "image" && slices.Contains(images, name) {
				e.Puts[at] = o.Renamed(o.Ref().Name)
				_ = e.Puts[at].Set("image", "") // it has the field
			}
		}
	}
	return e
}

// readSite computes the edit that adds all objects of a site, and updates those that exist.
func (i *importer) readSite(ctx context.Context, c *api.Client, site *warewulf.Site, withImages, overwrite bool) error {
	cluster, err := c.Cluster(ctx)
	if err != nil {
		return err
	}
	all, err := c.Configuration(ctx, 0)
	if err != nil {
		return err
	}
	present, err := c.Images(ctx)
	if err != nil {
		return err
	}
	edit := config.Documents{Nodes: all.Nodes, Profiles: all.Profiles, Networks: all.Networks}.Edit()
	now, err := fleet.Draft(cluster.Controllers, withoutImages(edit, mapSlice(present, func(i api.ImageView) string { return i.Name })))
	if err != nil {
		return err
	}
	now, err = now.Apply(fleet.Entry{Command: fleet.EnableDisks{Enabled: cluster.DisksEnabled}}, now.Revision()+1)
	if err != nil {
		return err
	}
	var edited warewulf.Edited
	if !overwrite {
		if edited, err = editedSinceImport(ctx, c, all); err != nil {
			return err
		}
	}
	i.options.If = append(i.options.If, fleet.Condition{Revision: all.Revision})
	i.edit, i.findings = site.Edit(now, edited)
	for _, image := range site.Images {
		switch {
		case slices.ContainsFunc(present, func(p api.ImageView) bool { return p.Name == image.Name }):
		case withImages && image.Path != "":
			i.images = append(i.images, image)
		default:
			i.missing = append(i.missing, image.Name)
			source := image.Path
			if source == "" {
				source = "SOURCE"
			}
			i.findings = slices.Insert(i.findings, 0, warewulf.Finding{Outcome: warewulf.NotTaken, Field: "image " + image.Name,
				Text: fmt.Sprintf("nodes that use it get no image; samara image import %s %s, and import again", source, image.Name)})
		}
	}
	return i.readOverlays(ctx, c, site, edited, overwrite)
}

// overlayFiles stands for the files of an overlay among its fields. In the result of editedSinceImport it is false if they come from an
// import, and missing if nobody has changed them since the first one.
const overlayFiles = "files"

// editedSinceImport returns which fields of the present configuration do not come from an import. What is older than the history counts
// as edited.
func editedSinceImport(ctx context.Context, c *api.Client, now api.Configuration) (warewulf.Edited, error) {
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
	edited := warewulf.Edited{}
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
			set(of, "", edits && o.Action == "delete")
			for _, f := range o.Fields {
				set(of, f.Name, edits)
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

// mergeNodes computes the edit that adds new nodes, and sets on existing nodes only what a file has of them.
func (i *importer) mergeNodes(ctx context.Context, c *api.Client, nodes []inventory.Node) error {
	now, err := c.Configuration(ctx, 0)
	if err != nil {
		return err
	}
	i.options.If = append(i.options.If, fleet.Condition{Revision: now.Revision})
	existing := make(map[string]fleet.Node, len(now.Nodes))
	for _, n := range now.Nodes {
		existing[n.Name] = n
	}
	var profiles []string
	if slices.ContainsFunc(now.Profiles, func(p fleet.Profile) bool { return p.Name == "default" }) {
		profiles = []string{"default"}
	}
	i.positions = map[string]config.Position{}
	for _, read := range nodes {
		if err := ctx.Err(); err != nil {
			return err
		}
		i.positions[read.Name] = read.Position
		n, ok := existing[read.Name]
		if !ok {
			n = fleet.Node{Name: read.Name, Profiles: profiles}
		}
		for _, f := range read.Fields {
			if err := n.Set(f.Path, f.Value); err != nil {
				return fmt.Errorf("%s: node %s: %w", read.Position, n.Name, err)
			}
		}
		i.edit.Puts = append(i.edit.Puts, fleet.Object{Node: &n})
	}
	return nil
}
