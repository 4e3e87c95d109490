// Package offline checks documents and their overlays without a cluster, with the rules that a controller applies.
//
// Documents may refer to objects that only the cluster has. That is no error: such a node or profile is checked by
// itself, and the report lists what it lacks.
package offline

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rules"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/overlay"
	"github.com/samara-hpc/samara/internal/overlay/overlaydir"
)

// A Report is the result of a check that found no error.
type Report struct {
	Objects   int      `json:"objects"` // with the overlays
	Templates int      `json:"templates"`
	Unchecked []string `json:"unchecked"` // what only a controller can check
	Warnings  []string `json:"warnings,omitempty"`
}

// maxListed bounds the names in one line of a report.
const maxListed = 10

// Check returns the errors in the objects of an edit and in loaded overlays, each a *fleet.Refusal, or else a report.
// With prune, the cluster has no other objects of the kinds that the documents have.
func Check(edit fleet.Edit, overlays []*overlaydir.Declared, prune bool) (Report, []error) {
	report := Report{Objects: len(edit.Puts) + len(overlays)}
	var errs []error
	puts := slices.Clone(edit.Puts)
	for _, d := range overlays {
		o, sources := overlayOf(d)
		puts, report.Templates = append(puts, fleet.Object{Overlay: &o}), report.Templates+len(sources)
		for _, s := range sources {
			errs = append(errs, s.Parse())
		}
	}
	for _, o := range edit.Puts {
		errs = append(errs, o.Check())
	}
	errs = slices.DeleteFunc(append(errs, checkAddresses(edit.Puts)), func(err error) bool { return err == nil })
	if len(errs) > 0 {
		return report, errs
	}
	s := newScope(puts, prune)
	draft := s.selfContained()
	var err error
	if report.Warnings, err = checkTogether(draft); err != nil {
		return report, []error{err}
	}
	report.Unchecked = s.unchecked()
	return report, nil
}

// overlayOf returns a declared overlay as a controller would store it, and its templates.
func overlayOf(d *overlaydir.Declared) (o fleet.Overlay, sources []overlay.Source) {
	o = fleet.Overlay{Name: d.Name, Comment: d.Comment, OnChange: d.OnChange}
	if d.Warewulf != nil {
		o.Warewulf = *d.Warewulf
	}
	for _, f := range d.Files {
		if len(f.Content) > 0 {
			f.Size, f.Digest = int64(len(f.Content)), sha256.Sum256(f.Content)
		}
		o.Files = append(o.Files, f.OverlayFile)
		if f.IsTemplate() {
			source := overlay.Source{Overlay: o.Name, Warewulf: o.Warewulf, Path: f.Path, Content: f.Content}
			sources = append(sources, source)
		}
	}
	slices.SortFunc(o.Files, func(a, b fleet.OverlayFile) int { return cmp.Compare(a.Path, b.Path) })
	return o, sources
}

// checkAddresses returns an error if two nodes have the same address, even nodes that checkTogether leaves out.
func checkAddresses(puts []fleet.Object) error {
	holders := map[string]string{}
	for _, o := range puts {
		if o.Node == nil {
			continue
		}
		for path, value := range o.Values() {
			f, _ := fleet.FieldByPath(path)
			if !f.NodeOnly || f.Kind != fleet.KindMAC && f.Kind != fleet.KindAddress {
				continue
			}
			if holder, taken := holders[value]; taken {
				err := fmt.Errorf("address %s %w: node %s has it", value, fleet.ErrExists, holder)
				return &fleet.Refusal{Object: o.Ref(), Field: path, Err: err}
			}
			holders[value] = o.Node.Name
		}
	}
	return nil
}

// checkTogether applies objects to an empty cluster that has every feature of this release.
func checkTogether(puts []fleet.Object) (warnings []string, err error) {
	if len(puts) == 0 {
		return nil, nil
	}
	const controller = "(offline)" // no node can have this name
	state, err := fleet.Draft([]fleet.Controller{{ID: controller}}, fleet.Edit{})
	for _, c := range []fleet.Command{
		fleet.SetFormat{Format: fleet.Format}, fleet.SetOverlayVersion{Version: fleet.OverlayVersion},
	} {
		if err == nil {
			state, err = state.Apply(fleet.Entry{Command: c}, state.Revision()+1)
		}
	}
	if err != nil {
		return nil, err
	}
	change, err := rules.NewChange(state, fleet.Entry{Command: fleet.Edit{Puts: puts, Holders: []string{controller}}})
	if err != nil {
		return nil, err
	}
	return rules.Check(change)
}

// A scope separates what documents define from what they expect of the cluster.
type scope struct {
	puts     []fleet.Object
	defined  map[fleet.Ref]fleet.Object
	complete map[string]bool // the kinds of which the cluster has only those of the documents
	networks []fleet.Network

	images, missing map[string]bool // names of images, and descriptions of other things that the documents lack
	partial         map[fleet.Ref]bool
}

func newScope(puts []fleet.Object, prune bool) *scope {
	s := &scope{
		puts:     puts,
		defined:  map[fleet.Ref]fleet.Object{},
		complete: map[string]bool{},
		images:   map[string]bool{},
		missing:  map[string]bool{},
		partial:  map[fleet.Ref]bool{},
	}
	for _, o := range puts {
		s.defined[o.Ref()], s.complete[o.Ref().Kind] = o, prune
		if o.Network != nil {
			s.networks = append(s.networks, *o.Network)
		}
	}
	return s
}

// selfContained returns the objects that need nothing from the cluster but images, without their images.
func (s *scope) selfContained() (puts []fleet.Object) {
	for _, o := range s.puts {
		if s.isPartial(o) {
			continue
		}
		if o.Node != nil || o.Profile != nil {
			o = o.Renamed(o.Ref().Name) // a copy
			o.CopyField(fleet.NewObject(o.Ref()), "image")
		}
		puts = append(puts, o)
	}
	return puts
}

// isPartial reports whether an object, or one of its profiles, refers to something that only the cluster can have.
func (s *scope) isPartial(o fleet.Object) bool {
	partial, known := s.partial[o.Ref()]
	if known || o.Node == nil && o.Profile == nil {
		return partial
	}
	s.partial[o.Ref()] = false // profiles may form a cycle, which checkTogether refuses
	lacks := func(kind, what string) {
		if !s.complete[kind] { // otherwise checkTogether refuses it
			partial, s.missing[what] = true, true
		}
	}
	settings := o.Settings()
	if !settings.Image.IsZero() {
		s.images[settings.Image.String()] = true
	}
	for _, name := range o.Profiles() {
		name = strings.TrimPrefix(name, "~")
		if p, ok := s.defined[fleet.Ref{Kind: fleet.ObjectProfile, Name: name}]; !ok {
			lacks(fleet.ObjectProfile, "profile "+name)
		} else if s.isPartial(p) {
			partial = true
		}
	}
	for _, name := range slices.Concat(settings.SystemOverlays, settings.RuntimeOverlays) {
		ref := fleet.Ref{Kind: fleet.ObjectOverlay, Name: strings.TrimPrefix(name, "~")}
		if _, ok := s.defined[ref]; !ok && !slices.Contains(fleet.AllShippedOverlays(), ref.Name) {
			lacks(ref.Kind, ref.String())
		}
	}
	hasIPv4 := slices.ContainsFunc(settings.Interfaces, func(i fleet.Interface) bool { return i.IP.IsValid() })
	for _, i := range settings.Interfaces {
		address := i.IP
		if !hasIPv4 { // otherwise an IPv6 address needs no network
			address = i.IP6
		}
		has := func(n fleet.Network) bool { return n.Subnet.Contains(address) }
		if address.IsValid() && !slices.ContainsFunc(s.networks, has) {
			lacks(fleet.ObjectNetwork, "the network of interface "+i.Name)
		}
	}
	s.partial[o.Ref()] = partial
	return partial
}

// unchecked returns what only a controller can check. It is complete after selfContained.
func (s *scope) unchecked() (lines []string) {
	list := func(set map[string]bool) string { return phrase.List(slices.Sorted(maps.Keys(set)), maxListed) }
	if len(s.missing) > 0 {
		lines = append(lines, "the combined settings of nodes and profiles that use what the files lack: "+
			list(s.missing))
	}
	if len(s.images) > 0 {
		lines = append(lines, "whether these images exist and fit their nodes: "+list(s.images))
	}
	return append(lines,
		"whether templates render for each node, which needs images and secrets",
		"conflicts with the cluster's other objects, with rollouts and with the disks of nodes",
		"what would change")
}
