package importplan

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/importer/migrate"
	"github.com/samara-hpc/samara/internal/importer/warewulf"
	"github.com/samara-hpc/samara/internal/overlay"
	"github.com/samara-hpc/samara/internal/overlay/overlaydir"
)

// An Overlay is an overlay that an import creates or replaces.
type Overlay struct {
	Name  string `json:"name"`
	Path  string `json:"path"`  // its directory on this machine
	Files int    `json:"files"` // without directories

	Change api.OverlayChange `json:"-"`
	size   int               // This is the sum of the sizes of its files.
}

// readOverlays adds the overlays that the people of the site have made or changed. It returns all that it could read,
// also those that the import leaves as they are.
func (p *Plan) readOverlays(ctx context.Context, c *api.Client, site *warewulf.Site, edited migrate.Edited,
	overwrite bool,
) (all []Overlay, err error) {
	var present []api.OverlayView
	if len(site.Overlays) > 0 {
		if present, err = api.ListOverlays.Get(ctx, c); err != nil {
			return nil, err
		}
		if os.Geteuid() != 0 {
			p.note(migrate.NotTaken, "", 0, "owners of files in overlays: only root can import them")
		}
	}
	var overlays []Overlay
	for _, o := range site.Overlays {
		if read, err := p.readSiteOverlay(o); err != nil {
			p.note(migrate.NotTaken, o.Path, 0, err.Error())
		} else {
			overlays = append(overlays, read)
		}
	}
	left := overlaydir.MaxContents
	for _, o := range append(overlays, p.withoutShadowFiles(site)...) {
		o.Change.Warewulf = new(site.Release())
		at := slices.IndexFunc(present, func(v api.OverlayView) bool { return v.Name == o.Name && v.Site })
		fields := edited[fleet.Ref{Kind: fleet.ObjectOverlay, Name: o.Name}]
		changed, known := fields[overlayFiles]
		same := at >= 0 && hasFiles(present[at], o.stored(map[fleet.Digest][]byte{}).Files)
		switch {
		case len(o.Change.Files) == 0:
			p.note(migrate.NotTaken, o.Path, 0, "the overlay has no file for nodes")
			continue
		case same && (present[at].Warewulf == site.Release() || fields["warewulf"]):
		case at >= 0 && !same && !overwrite && (changed || !known):
			p.note(migrate.Kept, o.Path, 0, "overlay "+o.Name)
		case fields[""]:
			p.note(migrate.Kept, o.Path, 0, fmt.Sprintf("overlay %s was deleted", o.Name))
			continue
		case o.size > left:
			p.note(migrate.NotTaken, o.Path, 0, fmt.Sprintf("the overlays of the site have more than %d MiB; import again",
				overlaydir.MaxContents>>20))
			continue
		default:
			left -= o.size
			p.Overlays = append(p.Overlays, o)
		}
		all = append(all, o)
	}
	return all, nil
}

// withoutShadowFiles returns the overlay that keeps Samara's syncuser from writing /etc/shadow or /etc/gshadow, if the
// site has its own accounts. Warewulf's syncuser writes neither, and Samara's would add the server's accounts to them.
func (p *Plan) withoutShadowFiles(site *warewulf.Site) []Overlay {
	o, listed := Overlay{Name: "syncuser", Change: api.OverlayChange{Replace: true}}, p.listedOverlays()
	for _, files := range [][2]string{{"/etc/passwd", "/etc/shadow"}, {"/etc/group", "/etc/gshadow"}} {
		at := slices.IndexFunc(site.Overlays, func(own warewulf.Overlay) bool {
			return listed[own.Name] && (own.Makes(files[0]) || own.Makes(files[1]))
		})
		if at < 0 || !slices.Contains(p.shippedOverlays(site), o.Name) {
			continue
		}
		o.Path = site.Overlays[at].Path
		absent := fleet.OverlayFile{Path: files[1] + fleet.TemplateSuffix, Type: fleet.TypeAbsent}
		o.Change.Files = append(o.Change.Files, api.OverlayContent{OverlayFile: absent})
		p.note(migrate.Changed, o.Path, 0, "it has the site's own accounts, so the overlay syncuser writes no "+files[1])
	}
	if o.Path == "" {
		return nil
	}
	return []Overlay{o}
}

// stored returns o as a cluster stores it, and adds the contents of its files to contents.
func (o Overlay) stored(contents map[fleet.Digest][]byte) fleet.Overlay {
	stored := fleet.Overlay{Name: o.Name, Warewulf: *o.Change.Warewulf}
	for _, f := range o.Change.Files {
		if len(f.Content) > 0 {
			f.Digest, f.Size = sha256.Sum256(f.Content), int64(len(f.Content))
			contents[f.Digest] = f.Content
		}
		stored.Files = append(stored.Files, f.OverlayFile)
	}
	return stored
}

// readSiteOverlay returns an overlay of the site.
func (p *Plan) readSiteOverlay(o warewulf.Overlay) (read Overlay, err error) {
	read = Overlay{Name: o.Name, Path: o.Path}
	tree, err := overlaydir.Scan(overlaydir.Root(o.Path), overlaydir.Filter{
		Takes:   o.Imports,
		Refused: func(name string, why error) { p.note(migrate.NotTaken, name, 0, why.Error()) },
	})
	if err == nil {
		err = tree.Read()
	}
	if err != nil {
		return read, err
	}
	// Warewulf gives nodes the modes and the numbers of owners that are on its disk.
	files, notes := tree.Import(fleet.Overlay{Name: o.Name}, overlaydir.Options{Modes: true, Owners: os.Geteuid() == 0})
	read.Change = api.OverlayChange{Replace: true, Files: api.OverlayContents(files)}
	for _, text := range notes {
		p.note(migrate.Changed, o.Path, 0, text)
	}
	var started []string // by Warewulf
	for _, f := range read.Change.Files {
		if f.Type == fleet.TypeDirectory {
			continue
		}
		read.Files++
		read.size += len(f.Content)
		if dir := path.Dir(f.Path); f.Path == "/init" || dir == "/warewulf/init.d" || dir == "/warewulf/wwinit.d" {
			started = append(started, f.Path)
		}
	}
	if len(started) > 0 {
		p.note(migrate.NotApplied, o.Path, 0, "scripts that Warewulf runs when a node boots, and Samara does not: "+
			strings.Join(started, " ")+"; a systemd unit can run them")
	}
	if len(read.Change.Files) == 0 || !o.Replaces() {
		return read, nil
	}
	var replaced []string
	for _, f := range overlay.Shipped(fleet.OverlayVersion)[o.Name].Files {
		made := strings.TrimSuffix(f.Path, fleet.TemplateSuffix)
		makes := func(own api.OverlayContent) bool { return strings.TrimSuffix(own.Path, fleet.TemplateSuffix) == made }
		if !slices.ContainsFunc(read.Change.Files, makes) {
			absent := fleet.OverlayFile{Path: made + fleet.TemplateSuffix, Type: fleet.TypeAbsent}
			read.Change.Files = append(read.Change.Files, api.OverlayContent{OverlayFile: absent})
			replaced = append(replaced, made)
		}
	}
	if len(replaced) > 0 {
		p.note(migrate.Changed, o.Path, 0, fmt.Sprintf(
			"overlay %s replaces the one that comes with Samara, which also has %s; samara overlay delete %s restores that",
			o.Name, strings.Join(replaced, " "), o.Name))
	}
	return read, nil
}

// hasFiles reports whether the site's files of an overlay are these.
func hasFiles(present api.OverlayView, files []fleet.OverlayFile) bool {
	return len(present.Own) == len(files) && !slices.ContainsFunc(files, func(f fleet.OverlayFile) bool {
		own, ok := present.File(f.Path)
		return !ok || own != f
	})
}

// LeaveOut removes the file or the overlay from the import that the cluster rejects, such as a template that fails for
// a node. It returns false if err is about something else.
func (p *Plan) LeaveOut(err error) bool {
	var r *fleet.Refusal
	if !errors.As(err, &r) || r.Object.Kind != fleet.ObjectOverlay {
		return false
	}
	at := slices.IndexFunc(p.Overlays, func(o Overlay) bool { return o.Name == r.Object.Name })
	if at < 0 {
		return false
	}
	o := &p.Overlays[at]
	file := slices.IndexFunc(o.Change.Files, func(f api.OverlayContent) bool {
		field := overlaydir.FieldOf(f.Path)
		return r.Field == field || strings.HasPrefix(r.Field, field+".")
	})
	if file < 0 {
		p.note(migrate.NotTaken, o.Path, 0, r.Err.Error())
		p.Overlays = slices.Delete(p.Overlays, at, at+1)
		return true
	}
	p.note(migrate.NotTaken, overlaydir.Root(o.Path)+o.Change.Files[file].Path, 0, r.Err.Error())
	if o.Change.Files[file].Type != fleet.TypeDirectory {
		o.Files--
	}
	o.Change.Files = slices.Delete(o.Change.Files, file, file+1)
	if !slices.ContainsFunc(o.Change.Files, func(f api.OverlayContent) bool { return f.Type != fleet.TypeAbsent }) {
		p.Overlays = slices.Delete(p.Overlays, at, at+1)
	}
	return true
}

func (p *Plan) note(outcome migrate.Outcome, file string, line int, text string) {
	p.Findings = append(p.Findings, migrate.Finding{Outcome: outcome, File: file, Line: line, Text: text})
}
