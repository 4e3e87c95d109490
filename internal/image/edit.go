package image

import (
	"cmp"
	"fmt"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/harm"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// An Edit says from which version a new one was made, and what its author knew of the image then. The zero value is an
// import, which is meant to replace whatever the image has.
type Edit struct {
	Base    int
	Current int // the version that was current for the architecture of Base; 0 stands for Base
	Latest  int // the highest number of the image; 0 stands for Base
}

// Drops returns the harm of making the edit's result current: it lacks the changes of other versions. That is so if a
// version was added or promoted during the edit. It is also so if Base is older than the current version, unless the
// author has asked to stage the result.
func (e Edit) Drops(img fleet.Image, arch string, stage bool) []fleet.Harm {
	var refs, objects []string
	for _, v := range img.Versions {
		added := v.Number > cmp.Or(e.Latest, e.Base)
		replaced := img.IsCurrent(v.Number) && (v.Number != cmp.Or(e.Current, e.Base) || v.Number > e.Base && !stage)
		if e.Base != 0 && v.Arch == arch && v.Number != e.Base && (added || replaced) {
			ref := fmt.Sprintf("%s:%d", img.Name, v.Number)
			refs, objects = append(refs, ref), append(objects, "image/"+ref)
		}
	}
	if refs == nil {
		return nil
	}
	return []fleet.Harm{harm.New(fleet.HarmDropChanges, objects,
		"the edit of %s:%d lacks the changes of %s", img.Name, e.Base, phrase.List(refs, 5))}
}
