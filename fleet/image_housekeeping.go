package fleet

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// CopyImage adds a version of one image to another one, which is created if there is none. The copy has the blobs of
// the original. If From has no version, the current one of each architecture is copied. A copy becomes current as with
// AddImageVersion. Nothing is added where the current version of To is such a copy already.
type CopyImage struct {
	From  ImageRef `json:"from"`
	To    string   `json:"to"`
	Stage bool     `json:"stage,omitempty"`
}

// Kind implements Command.
func (CopyImage) Kind() string { return "image.copy" }

func (c CopyImage) apply(s State, a entryContext) (State, error) {
	if err := CheckName("image", c.To); err != nil {
		return s, err
	}
	from, first, err := s.ImageVersion(c.From)
	if err != nil {
		return s, err
	}
	if c.To == from.Name {
		return s, fmt.Errorf("%w copy of image %s to itself: name another image", ErrInvalid, c.To)
	}
	originals := []ImageVersion{first}
	if other, ok := from.Version(from.OtherCurrent); ok && c.From.Version == 0 {
		originals = append(originals, other)
	}
	_, existed := s.Image(c.To)
	var added []ImageRef
	var was int
	for _, v := range originals {
		to, _ := s.Image(c.To)
		if current, ok := to.CurrentFor(v.Arch); ok && slices.Equal(current.Blobs(), v.Blobs()) {
			continue
		}
		v.Source, v.Imported = "copy of "+ImageRef{from.Name, v.Number}.String(), a.at
		if s, err = s.addVersion(c.To, v, c.Stage && existed, a); err != nil {
			return s, err
		}
		added, was = append(added, ImageRef{c.To, max(to.Next, 1)}), cmp.Or(was, s.operation.Was)
	}
	if len(added) > 0 {
		s.operation = &Operation{Kind: ObjectImage, Action: "add", Name: joinRefs(added), Was: was}
	}
	return s, nil
}

// PruneImages removes versions of images, all or none. The proposer has found them unused in the state of revision
// Planned, so the command is refused with ErrConflict if the history has a later change.
type PruneImages struct {
	Versions []ImageRef `json:"versions"`
	Planned  Revision   `json:"planned"`
}

// Kind implements Command.
func (PruneImages) Kind() string { return "image.prune" }

func (c PruneImages) apply(s State, a entryContext) (State, error) {
	if len(c.Versions) == 0 {
		return s, fmt.Errorf("%w prune: it names no version", ErrInvalid)
	}
	if last := s.LastChange(); last > c.Planned {
		return s, fmt.Errorf("cluster %w: revision %d came after the plan at revision %d; nothing is deleted, "+
			"so run the command again", ErrConflict, last, c.Planned)
	}
	for _, ref := range c.Versions {
		img, v, err := s.ImageVersion(ref)
		if err != nil {
			return s, err
		}
		if img.IsCurrent(v.Number) {
			return s, fmt.Errorf("image %s: %w: it is the current version", ref, ErrInUse)
		}
		if s, err = (DeleteImage{Image: ref.Name, Version: ref.Version, Force: true}).apply(s, a); err != nil {
			return s, err
		}
	}
	s.operation = &Operation{Kind: ObjectImage, Action: "delete", Name: joinRefs(c.Versions)}
	return s, nil
}

// joinRefs returns the name of an Operation on several image versions: "debian:1,debian:2".
func joinRefs(refs []ImageRef) string {
	names := make([]string, len(refs))
	for i, ref := range refs {
		names[i] = ref.String()
	}
	return strings.Join(names, ",")
}
