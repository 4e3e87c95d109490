package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/overlay"
	"github.com/samara-hpc/samara/internal/overlaydir"
	"github.com/samara-hpc/samara/internal/warewulf"
)

// An importedOverlay is an overlay that an import creates or replaces.
type importedOverlay struct {
	Name  string `json:"name"`
	Path  string `json:"path"`  // its directory on this machine
	Files int    `json:"files"` // without directories

	change api.OverlayChange
}

// An importedSecret is a file that templates of the site include.
type importedSecret struct {
	Path string `json:"path"`
	File string `json:"file"` // on this machine
}

// readOverlays adds the overlays that the people of the site have made or changed, and the files of the server that templates include.
func (i *importer) readOverlays(ctx context.Context, c *api.Client, site *warewulf.Site, edited warewulf.Edited, overwrite bool) error {
	var present []api.OverlayView
	if len(site.Overlays) > 0 {
		var err error
		if present, err = c.Overlays(ctx); err != nil {
			return err
		}
		if os.Geteuid() != 0 {
			i.note(warewulf.NotTaken, "", 0, "owners of files in overlays: only root can import them")
		}
	}
	var all []includes
	left := overlaydir.MaxContents
	for _, o := range site.Overlays {
		read, size, err := i.readSiteOverlay(o)
		if err != nil {
			i.note(warewulf.NotTaken, o.Path, 0, err.Error())
			continue
		}
		at := slices.IndexFunc(present, func(p api.OverlayView) bool { return p.Name == o.Name && p.Site })
		fields := edited[fleet.Ref{Kind: fleet.ObjectOverlay, Name: o.Name}]
		changed, known := fields[overlayFiles]
		switch {
		case read.Files == 0 || at >= 0 && hasFiles(present[at], read.change.Files):
			continue
		case at >= 0 && !overwrite && (changed || !known):
			i.note(warewulf.Kept, o.Path, 0, "overlay "+o.Name)
			continue
		case fields[""]:
			i.note(warewulf.Kept, o.Path, 0, fmt.Sprintf("overlay %s was deleted", o.Name))
			continue
		case size > left:
			i.note(warewulf.NotTaken, o.Path, 0, fmt.Sprintf("the overlays of the site have more than %d MiB; import again",
				overlaydir.MaxContents>>20))
			continue
		}
		left -= size
		for _, f := range read.change.Files {
			if f.IsTemplate() {
				all = append(all, includes{overlaydir.Root(o.Path) + f.Path, overlay.Includes(string(f.Content))})
			}
		}
		i.overlays = append(i.overlays, read)
	}
	for _, name := range i.shippedOverlays(site) {
		for _, f := range overlay.Shipped(1)[name].Files { // the templates of version 1 name the secrets that they read
			content, err := overlay.ShippedContent(1, name, f.Path)
			if err == nil && f.IsTemplate() && f.Path != "/etc/shadow.ww" { // Warewulf does not copy passwords
				all = append(all, includes{"overlay " + name, overlay.Includes(string(content))})
			}
		}
	}
	return i.readIncluded(ctx, c, site, all, overwrite)
}

// includes are the files that a template of the site or of Samara includes.
type includes struct {
	template string
	files    []overlay.Include
}

// shippedOverlays returns the overlays in the lists of imported nodes and profiles that come with Samara, and that the site does not replace.
func (i *importer) shippedOverlays(site *warewulf.Site) []string {
	names := map[string]bool{}
	for _, o := range i.edit.Puts {
		for field, list := range o.Values() {
			if field == "system_overlays" || field == "runtime_overlays" {
				for name := range strings.FieldsSeq(list) {
					names[name] = true
				}
			}
		}
	}
	for _, o := range site.Overlays {
		delete(names, o.Name)
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(names)), func(name string) bool {
		return !slices.Contains(fleet.ShippedOverlays[:], name)
	})
}

// readSiteOverlay returns an overlay of the site and the size of its contents.
func (i *importer) readSiteOverlay(o warewulf.Overlay) (read importedOverlay, size int, err error) {
	read = importedOverlay{Name: o.Name, Path: o.Path}
	tree, err := overlaydir.Scan(overlaydir.Root(o.Path), overlaydir.Filter{
		Takes:   o.Imports,
		Refused: func(name string, why error) { i.note(warewulf.NotTaken, name, 0, why.Error()) },
	})
	if err == nil {
		err = tree.Read()
	}
	if err != nil {
		return read, 0, err
	}
	// Warewulf gives nodes the modes and the numbers of owners that are on its disk.
	files, notes := tree.Import(fleet.Overlay{Name: o.Name}, overlaydir.Options{Modes: true, Owners: os.Geteuid() == 0})
	read.change = api.OverlayChange{Replace: true, Files: overlayContents(files)}
	for _, text := range notes {
		i.note(warewulf.Changed, o.Path, 0, text)
	}
	var started []string // by Warewulf
	for _, f := range read.change.Files {
		if f.Type == fleet.TypeDirectory {
			continue
		}
		read.Files++
		size += len(f.Content)
		if dir := path.Dir(f.Path); f.Path == "/init" || dir == "/warewulf/init.d" || dir == "/warewulf/wwinit.d" {
			started = append(started, f.Path)
		}
	}
	if len(started) > 0 {
		i.note(warewulf.NotApplied, o.Path, 0, "scripts that Warewulf runs when a node boots, and Samara does not: "+strings.Join(started, " ")+"; a systemd unit can run them")
	}
	if read.Files == 0 || !o.Replaces() {
		return read, size, nil
	}
	var replaced []string
	for _, f := range overlay.Shipped(fleet.OverlayVersion)[o.Name].Files {
		made := strings.TrimSuffix(f.Path, fleet.TemplateSuffix)
		if !slices.ContainsFunc(read.change.Files, func(own api.OverlayContent) bool { return strings.TrimSuffix(own.Path, fleet.TemplateSuffix) == made }) {
			read.change.Files = append(read.change.Files, api.OverlayContent{OverlayFile: fleet.OverlayFile{Path: made + fleet.TemplateSuffix, Type: fleet.TypeAbsent}})
			replaced = append(replaced, made)
		}
	}
	if len(replaced) > 0 {
		i.note(warewulf.Changed, o.Path, 0, fmt.Sprintf("overlay %s replaces the one that comes with Samara, which also has %s; samara overlay delete %s restores that", o.Name, strings.Join(replaced, " "), o.Name))
	}
	return read, size, nil
}

// hasFiles reports whether the site's files of an overlay are these.
func hasFiles(present api.OverlayView, files []api.OverlayContent) bool {
	return len(present.Own) == len(files) && !slices.ContainsFunc(files, func(f api.OverlayContent) bool {
		if len(f.Content) > 0 {
			f.Digest, f.Size = sha256.Sum256(f.Content), int64(len(f.Content))
		}
		own, ok := present.File(f.Path)
		return !ok || own != f.OverlayFile
	})
}

// readIncluded adds the files that templates include to the secrets that the cluster does not have.
func (i *importer) readIncluded(ctx context.Context, c *api.Client, site *warewulf.Site, all []includes, overwrite bool) error {
	if !slices.ContainsFunc(all, func(t includes) bool { return len(t.files) > 0 }) {
		return nil
	}
	secrets, err := c.Secrets(ctx)
	if err != nil {
		return err
	}
	seen := map[string]bool{}
	for _, s := range secrets {
		seen[s.Path] = !overwrite
	}
	for _, t := range all {
		for _, f := range t.files {
			if f.Path == "" {
				i.note(warewulf.NotTaken, t.template, f.Line, "it includes files whose names it computes; for each of them: samara secret set PATH")
			}
			if f.Path == "" || seen[f.Path] {
				continue
			}
			seen[f.Path] = true
			from := site.IncludedFile(f.Path)
			if err := checkSecret(from); err == nil {
				i.secrets = append(i.secrets, importedSecret{f.Path, from})
			} else if from == "" || !errors.Is(err, fs.ErrNotExist) { // else the template gets an empty text there, too
				i.note(warewulf.NotTaken, t.template, f.Line, fmt.Sprintf("it includes %s: %v; with a copy: samara secret set %s FILE", f.Path, err, f.Path))
			}
		}
	}
	return nil
}

// checkSecret reports why a file cannot be stored as a secret.
func checkSecret(name string) error {
	if name == "" {
		return errors.New("the disk of the Warewulf server is not here")
	}
	info, err := os.Stat(name)
	switch {
	case err != nil:
		return err
	case !info.Mode().IsRegular():
		return errors.New("not a file")
	case info.Size() > fleet.MaxSecretFile:
		return fmt.Errorf("it has %d KiB, at most %d in a secret", info.Size()>>10, fleet.MaxSecretFile>>10)
	}
	f, err := os.Open(name)
	if err == nil {
		err = f.Close()
	}
	return err
}

// storeSecrets stores the files that templates include.
func (i *importer) storeSecrets(ctx context.Context, c *api.Client) error {
	for _, s := range i.secrets {
		content, err := os.ReadFile(s.File)
		var done api.Change
		if err == nil {
			done, err = c.SetSecret(ctx, s.Path, content, api.ChangeOptions{Message: i.options.Message})
		}
		if err != nil {
			return fmt.Errorf("secret %s: %w; nodes and profiles were not changed", s.Path, err)
		}
		i.stored.Kept = append(i.stored.Kept, done.Kept...)
		i.stored.Warnings = append(i.stored.Warnings, done.Warnings...)
	}
	return nil
}

// leaveOut removes the file or the overlay from the import that the cluster rejects, such as a template that fails for a node. It returns
// false if err is about something else.
func (i *importer) leaveOut(err error) bool {
	var r *fleet.Refusal
	if !errors.As(err, &r) || r.Object.Kind != fleet.ObjectOverlay {
		return false
	}
	at := slices.IndexFunc(i.overlays, func(o importedOverlay) bool { return o.Name == r.Object.Name })
	if at < 0 {
		return false
	}
	o := &i.overlays[at]
	file := slices.IndexFunc(o.change.Files, func(f api.OverlayContent) bool {
		field := overlaydir.FieldOf(f.Path)
		return r.Field == field || strings.HasPrefix(r.Field, field+".")
	})
	if file < 0 {
		i.note(warewulf.NotTaken, o.Path, 0, r.Err.Error())
		i.overlays = slices.Delete(i.overlays, at, at+1)
		return true
	}
	i.note(warewulf.NotTaken, overlaydir.Root(o.Path)+o.change.Files[file].Path, 0, r.Err.Error())
	o.change.Files = slices.Delete(o.change.Files, file, file+1)
	if o.Files--; o.Files == 0 {
		i.overlays = slices.Delete(i.overlays, at, at+1)
	}
	return true
}

func (i *importer) note(outcome warewulf.Outcome, file string, line int, text string) {
	i.findings = append(i.findings, warewulf.Finding{Outcome: outcome, File: file, Line: line, Text: text})
}
