package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/change/difference"
	"github.com/samara-hpc/samara/internal/change/offline"
	"github.com/samara-hpc/samara/internal/change/ownership"
	"github.com/samara-hpc/samara/internal/config"
	"github.com/samara-hpc/samara/internal/lib/gcdelay"
	"github.com/samara-hpc/samara/internal/lib/harm"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/lib/textfile"
	"github.com/samara-hpc/samara/internal/overlay/overlaydir"
)

func newApply(a *app) *cobra.Command {
	var f applyFlags
	var o api.ChangeOptions
	var yes bool
	cmd := &cobra.Command{
		Use:   "apply -f FILE",
		Short: "Apply configuration from files",
		Long: `Apply the configuration of nodes, profiles, networks and the cluster from YAML
files, all of it or nothing. An object in the files replaces the object in the
cluster. Objects that are not in the files stay, unless --prune is given.
Passwords that are not in the files stay as well. The format is that of "samara
export", and of Warewulf's nodes.conf.

Nodes also keep what Samara itself wrote, if the files do not mention it: the
versions of rollouts, discovered MAC addresses, fingerprints of BMCs and counted
hardware. Files that would take nodes back from the target of a rollout are
refused, even with --yes. --overwrite turns both off.

A directory can also have overlays, as "samara export --dir" writes them: the
files in overlays/NAME/rootfs, and their modes and owners in
overlays/NAME/samara-overlay.yaml.`,
		Example: `  samara apply -f site.yaml --dry-run
  samara apply -f /srv/site -m 'add GPUs to rack 3'
  samara export | sed s/rocky-9/rocky-10/ | samara apply -f -`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return a.apply(cmd, f, o, yes) },
	}
	f.add(cmd)
	yesFlag(cmd, &yes)
	changeFlags(cmd, &o)
	harmFlags(cmd, harm.Kinds()...)
	return cmd
}

func newPlan(a *app) *cobra.Command {
	var f applyFlags
	var offline bool
	cmd := &cobra.Command{
		Use:   "plan -f FILE",
		Short: "Preview the changes apply would make",
		Long: `Preview the changes "samara apply" would make with the same files, field by
field, including what nodes inherit from changed profiles. Nodes that change
alike are shown together. Fields that only take effect after a reboot of running
nodes, or only a refresh, are marked.

With --offline, the files and templates are checked without a controller, and
the result lists what could not be checked.`,
		Example: `  samara plan -f site.yaml
  samara plan -f site.yaml -o json
  samara plan -f /srv/site --offline`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if offline {
				return a.planOffline(cmd, f)
			}
			return a.apply(cmd, f, api.ChangeOptions{DryRun: true}, true)
		},
	}
	f.add(cmd)
	cmd.Flags().BoolVar(&offline, "offline", false, "only check the files and templates, without a controller")
	return cmd
}

// applyFlags are the flags that apply and plan have in common.
type applyFlags struct {
	files     []string
	prune     bool
	overwrite []string
}

func (f *applyFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringArrayVarP(&f.files, "file", "f", nil, "YAML `file`, directory of files (*.yaml, *.yml, nodes.conf), or - for standard input (repeatable)")
	cmd.Flags().BoolVar(&f.prune, "prune", false,
		"delete nodes, profiles, networks and overlays that are not in the files, but only of kinds that are in them")
	cmd.Flags().StringSliceVar(&f.overwrite, "overwrite", nil,
		"also change or remove what Samara wrote into nodes: all of it, or these `fields`, as in --overwrite=image")
	cmd.Flags().Lookup("overwrite").NoOptDefVal = ownership.All
}

func (a *app) apply(cmd *cobra.Command, f applyFlags, o api.ChangeOptions, yes bool) error {
	in, err := interruptible(cmd.Context(), func() (*applyInput, error) { return f.read(cmd) })
	if err != nil {
		return printParseErrors(cmd.ErrOrStderr(), err)
	}
	if err := in.loadOverlays(cmd.Context(), a); err != nil {
		return err
	}
	if err := printWarnings(cmd, in.warnings...); err != nil {
		return err
	}
	o.Prune, o.Overwrite = f.prune, f.overwrite
	return a.changeThatMayDelete(cmd, yes || !f.prune, "delete ", o, in.apply)
}

// formatPreserved returns the fields that an apply keeps although its files lack them.
func formatPreserved(all []ownership.ManagedGroup) string {
	if len(all) == 0 {
		return ""
	}
	t := table{}
	for _, g := range all {
		field := g.Field
		if g.Value != "" && field != "bmc.certificate" { // a fingerprint would fill the line
			field += " " + g.Value
		}
		t.add("    "+g.Objects(), field, "by "+g.Describe())
	}
	return "kept, because Samara wrote them (to remove them, unset them or add --overwrite):\n" + t.String()
}

func printWarnings(cmd *cobra.Command, warnings ...string) error {
	for _, w := range warnings {
		if _, err := fmt.Fprintf(cmd.ErrOrStderr(), "warning: %s\n", printable(w)); err != nil {
			return err
		}
	}
	return nil
}

// An applyInput is the configuration in the files of apply or plan.
type applyInput struct {
	documents config.Documents
	overlays  []*overlaydir.Declared
	warnings  []string
}

// loadOverlays reads the files of the overlays.
func (in *applyInput) loadOverlays(ctx context.Context, a *app) error {
	if len(in.overlays) == 0 {
		return nil
	}
	views, err := fetchFrom(ctx, a, api.ListOverlays)
	if err != nil {
		return err
	}
	present := map[string]fleet.Overlay{}
	for _, v := range views {
		v.Files = slices.DeleteFunc(v.Files, func(f fleet.OverlayFile) bool { return !isOwn(v, f.Path) })
		present[v.Name] = v.Overlay
	}
	warnings, err := overlaydir.Load(in.overlays, present)
	in.warnings = append(in.warnings, warnings...)
	return err
}

// apply makes the change. Errors name the position of the rejected field.
func (in *applyInput) apply(ctx context.Context, c *api.Client, o api.ChangeOptions) (api.Change, error) {
	if len(in.overlays) == 0 {
		return editFromFiles(ctx, c, in.documents.Edit(), o, in.where)
	}
	all := api.OverlaysChange{Edit: in.documents.Edit(), Overlays: map[string]api.OverlayChange{}, Prune: o.Prune}
	for _, d := range in.overlays {
		all.Overlays[d.Name] = declaredChange(d)
	}
	o.Prune = false // the request has it
	ch, err := c.ChangeOverlays(ctx, all, o)
	return ch, withPosition(err, in.where)
}

// declaredChange returns the change that makes an overlay what a directory declares.
func declaredChange(d *overlaydir.Declared) api.OverlayChange {
	return api.OverlayChange{
		Replace: true, Files: api.OverlayContents(d.Files), Comment: &d.Comment, OnChange: &d.OnChange, Warewulf: d.Warewulf,
	}
}

func (in *applyInput) where(kind, name, path string) (config.Position, bool) {
	if d := in.overlay(name); d != nil && kind == fleet.ObjectOverlay {
		return d.Where(path), true
	}
	return in.documents.Where(kind, name, path)
}

// overlay returns the overlay with that name, or nil.
func (in *applyInput) overlay(name string) *overlaydir.Declared {
	if i := slices.IndexFunc(in.overlays, func(d *overlaydir.Declared) bool { return d.Name == name }); i >= 0 {
		return in.overlays[i]
	}
	return nil
}

// addDirectory adds the overlays of a directory without reading their files, and returns its files of configuration.
// named are all the arguments of -f.
func (in *applyInput) addDirectory(dir string, named []string) ([]string, error) {
	if overlaydir.IsDeclared(dir) {
		return nil, usagef("%s is one overlay; name the directory that has overlays/%s", dir, filepath.Base(dir))
	}
	overlays, warnings, err := overlaydir.Find(dir)
	if err != nil {
		return nil, err
	}
	for _, d := range overlays {
		if first := in.overlay(d.Name); first != nil {
			return nil, usagef("%s: overlay %s is already defined in %s; define it in one place", d.Dir, d.Name, first.Dir)
		}
	}
	in.overlays, in.warnings = append(in.overlays, overlays...), append(in.warnings, warnings...)
	isNamed := func(sub string) bool {
		return slices.ContainsFunc(named, func(name string) bool { return filepath.Clean(name) == sub })
	}
	nested := slices.DeleteFunc(directoriesWithConfigIn(dir), isNamed)
	if len(nested) > 0 {
		in.warnings = append(in.warnings, "not applied: the YAML files in "+phrase.List(nested, 5)+
			"; name each directory with its own -f")
	}
	names, err := configFilesIn(dir)
	if err != nil || len(names)+len(overlays) > 0 {
		return names, err
	}
	elsewhere := "and no overlays/NAME below it"
	if len(nested) > 0 {
		elsewhere = "only in " + phrase.List(nested, 5) + "; name each directory with its own -f"
	}
	return nil, usagef("%s: no *.yaml, *.yml or nodes.conf in this directory, %s", dir, elsewhere)
}

// directoriesWithConfigIn returns the directories below dir that have files like those of a configuration. It leaves
// out hidden ones, and the overlays.
func directoriesWithConfigIn(dir string) (found []string) {
	entries, _ := os.ReadDir(dir) // one that cannot be read has nothing to warn of
	for _, e := range entries {
		if sub := filepath.Join(dir, e.Name()); e.IsDir() && e.Name() != "overlays" && e.Name()[0] != '.' {
			if names, _ := configFilesIn(sub); len(names) > 0 {
				found = append(found, sub)
			}
			found = append(found, directoriesWithConfigIn(sub)...)
		}
	}
	return found
}

// foldRefs returns "profile gpu, node n[4-6]".
func foldRefs(refs []fleet.Ref) string {
	names := map[string][]string{}
	for _, r := range refs {
		names[r.Kind] = append(names[r.Kind], r.Name)
	}
	var parts []string
	for _, kind := range difference.Kinds {
		if len(names[kind]) > 0 {
			parts = append(parts, kind+" "+foldNames(kind, names[kind]))
		}
	}
	return strings.Join(parts, ", ")
}

// editFromFiles makes an edit that was read from files. Errors name the position of the rejected field.
func editFromFiles(ctx context.Context, c *api.Client, e fleet.Edit, o api.ChangeOptions, where func(kind, name, path string) (config.Position, bool)) (api.Change, error) {
	if len(e.Puts)+len(e.Deletes) == 0 {
		return api.Change{DryRun: o.DryRun, Changed: []api.Difference{}}, nil
	}
	ch, err := c.Edit(ctx, e, o)
	return ch, withPosition(err, where)
}

// withPosition adds to err the position of the object and field that it is about.
func withPosition(err error, where func(kind, name, path string) (config.Position, bool)) error {
	if r, ok := errors.AsType[*fleet.Refusal](err); ok {
		if at, ok := where(r.Object.Kind, r.Object.Name, r.Field); ok {
			return fmt.Errorf("%s: %w", at, err)
		}
	}
	return err
}

// parseGCPercent makes garbage collections rare while files are parsed, since most of that memory stays in use.
const parseGCPercent = 400

// read parses the files as one configuration. The error is config.ParseErrors if their contents are invalid.
func (f *applyFlags) read(cmd *cobra.Command) (*applyInput, error) {
	if len(f.files) == 0 {
		return nil, usagef("%s: --file is missing; want a file, a directory, or - for standard input", cmd.Name())
	}
	in := &applyInput{}
	var files []config.File
	left := int64(config.MaxSize)
	for _, name := range f.files {
		names := []string{name}
		if info, err := os.Stat(name); name != "-" && err == nil && info.IsDir() {
			if names, err = in.addDirectory(name, f.files); err != nil {
				return nil, err
			}
		}
		for _, name := range names {
			file, err := readInput(cmd, name, left)
			if _, tooLarge := errors.AsType[*textfile.Error](err); tooLarge {
				return nil, usagef("%s: too large; all files together may have %s", name, size(config.MaxSize))
			}
			if err != nil {
				return nil, err
			}
			left -= int64(len(file.Data))
			files = append(files, file)
		}
	}
	gcdelay.End()
	defer debug.SetGCPercent(debug.SetGCPercent(parseGCPercent))
	documents, err := config.Parse(files...)
	in.documents, in.warnings = documents, append(in.warnings, mapSlice(documents.Warnings, config.ParseError.String)...)
	return in, err
}

func configFilesIn(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var names []string
	for _, e := range entries {
		isConfig := slices.Contains([]string{".yaml", ".yml"}, strings.ToLower(filepath.Ext(e.Name()))) ||
			e.Name() == "nodes.conf"
		if isConfig && !e.IsDir() && !strings.HasPrefix(e.Name(), ".") {
			names = append(names, filepath.Join(dir, e.Name()))
		}
	}
	return names, nil
}

// readInput reads at most limit bytes of a file, or of standard input if name is "-".
func readInput(cmd *cobra.Command, name string, limit int64) (config.File, error) {
	in := io.NopCloser(cmd.InOrStdin())
	if name == "-" {
		name = "standard input"
	} else {
		f, err := os.Open(name)
		if err != nil {
			return config.File{}, err
		}
		in = f
	}
	data, err := textfile.ReadBytes(in, limit)
	if _, tooLarge := errors.AsType[*textfile.Error](err); tooLarge {
		err = usageError{err}
	}
	if err := errors.Join(err, in.Close()); err != nil {
		return config.File{}, fmt.Errorf("%s: %w", name, err)
	}
	return config.File{Name: name, Data: data}, nil
}

// printParseErrors prints several faults of files one per line, and returns the error for the command to end with.
func printParseErrors(stderr io.Writer, err error) error {
	var faults config.ParseErrors
	if !errors.As(err, &faults) || len(faults) < 2 {
		return err
	}
	if _, err := io.WriteString(stderr, formatLines(mapSlice(faults, config.ParseError.String))); err != nil {
		return err
	}
	return usagef("%d errors; nothing was changed", len(faults))
}

// parseRevision parses the revision in a flag or an argument; "" is 0, the current one.
func parseRevision(s string) (fleet.Revision, error) {
	if s == "" {
		return 0, nil
	}
	return requireRevision(s)
}

// requireRevision is parseRevision for a revision that cannot be left out.
func requireRevision(s string) (fleet.Revision, error) {
	n, err := strconv.ParseUint(s, 10, 64)
	if err != nil || n == 0 {
		return 0, usagef("revision %q: want a number from samara history", s)
	}
	return fleet.Revision(n), nil
}

// planOffline checks the files of a plan without a controller.
func (a *app) planOffline(cmd *cobra.Command, f applyFlags) error {
	in, err := interruptible(cmd.Context(), func() (*applyInput, error) { return f.read(cmd) })
	if err != nil {
		return printParseErrors(cmd.ErrOrStderr(), err)
	}
	var errs []error
	report, err := interruptible(cmd.Context(), func() (report offline.Report, err error) {
		warnings, err := overlaydir.LoadEach(in.overlays)
		if err == nil {
			report, errs = offline.Check(in.documents.Edit(), in.overlays, f.prune)
			report.Warnings = append(append(in.warnings, warnings...), report.Warnings...)
		}
		return report, err
	})
	if err != nil {
		return err
	}
	if err := printWarnings(cmd, report.Warnings...); err != nil {
		return err
	}
	if len(errs) > 0 {
		return printInputErrors(cmd, mapSlice(errs, func(err error) error { return withPosition(err, in.where) }))
	}
	text := fmt.Sprintf("no errors in %s and %s\n\nnot checked without a controller:\n",
		count(report.Objects, "object"), count(report.Templates, "template"))
	for _, line := range report.Unchecked {
		text += "  " + line + "\n"
	}
	return a.print(cmd, result{data: report, text: text})
}

// printInputErrors prints several errors one per line, and returns the error for the command to end with.
func printInputErrors(cmd *cobra.Command, errs []error) error {
	if len(errs) == 1 {
		return usageError{errs[0]}
	}
	if err := printAside(cmd, firstLines(formatLines(mapSlice(errs, error.Error)))); err != nil {
		return err
	}
	return usagef("%d errors in the files", len(errs))
}
