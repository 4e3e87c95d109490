// Package prune decides which versions of images a policy deletes, and why the others stay. It is pure.
package prune

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// A Policy selects versions to delete. It needs at least one of Keep and OlderThan; a version that either keeps stays.
type Policy struct {
	Images    []string      `json:"images,omitempty"`        // none: all
	Keep      *int          `json:"keep,omitempty"`          // the newest versions of each image and architecture
	OlderThan time.Duration `json:"older_than_ns,omitempty"` // since the import
}

// A Plan is what a policy does to each version of its images.
type Plan struct {
	Versions []Version `json:"versions"` // by image, the newest first

	// Freed is the bytes of the blobs that only deleted versions have, on each controller.
	Freed int64 `json:"freed"`
	// Shared is the part of Freed that the answering controller does not get back, because on its file system the
	// deleted versions share blocks with each other or with those that stay.
	Shared int64 `json:"shared,omitempty"`

	kept, freed []fleet.Blob
}

// A Version is an image version in a Plan.
type Version struct {
	Image    fleet.ImageRef `json:"image"`
	Arch     string         `json:"arch"`
	Size     int64          `json:"size"` // of its root, in bytes
	Imported time.Time      `json:"imported"`
	Delete   bool           `json:"delete"`
	Reasons  []string       `json:"reasons,omitempty"` // why it stays
}

// Deleted returns the versions that p deletes.
func (p Plan) Deleted() (refs []fleet.ImageRef) {
	for _, v := range p.Versions {
		if v.Delete {
			refs = append(refs, v.Image)
		}
	}
	return refs
}

// New returns the plan for a policy. boots returns the observed boots of a node, the newest first.
func New(state fleet.State, policy Policy, boots func(node string) []fleet.Boot, now time.Time) (Plan, error) {
	if err := policy.check(state); err != nil {
		return Plan{}, err
	}
	plan, used := Plan{Versions: []Version{}}, findUses(state, boots)
	kept, deleted := map[fleet.Blob]bool{}, map[fleet.Blob]bool{}
	for img := range state.Images() {
		newer := map[string]int{} // versions by architecture
		for _, v := range slices.Backward(img.Versions) {
			blobs := kept
			if len(policy.Images) == 0 || slices.Contains(policy.Images, img.Name) {
				ref := fleet.ImageRef{Name: img.Name, Version: v.Number}
				reasons := append(positionOf(img, v), used.describe(ref)...)
				if len(reasons) == 0 {
					reasons = policy.keeps(newer[v.Arch], ageOf(img, v, now))
				}
				if len(reasons) == 0 {
					blobs = deleted
				}
				plan.Versions = append(plan.Versions,
					Version{ref, v.Arch, v.Size(), v.Imported, len(reasons) == 0, reasons})
			}
			newer[v.Arch]++
			for _, b := range v.Blobs() {
				blobs[b] = true
			}
		}
	}
	for b := range deleted {
		if !kept[b] {
			plan.Freed += b.Size
			plan.freed = append(plan.freed, b)
		}
	}
	plan.kept = slices.Collect(maps.Keys(kept))
	return plan, nil
}

// CountShared sets Shared. sharedBytes returns by how much the sizes of some blobs exceed their space on the disk.
func (p *Plan) CountShared(sharedBytes func([]fleet.Blob) int64) {
	if len(p.freed) > 0 {
		// The last block of a file counts in full on the disk, so the difference can exceed the sizes.
		p.Shared = min(max(sharedBytes(slices.Concat(p.kept, p.freed))-sharedBytes(p.kept), 0), p.Freed)
	}
}

func (p Policy) check(state fleet.State) error {
	switch {
	case p.Keep == nil && p.OlderThan == 0:
		return fmt.Errorf("%w policy: want a number of versions to keep, an age, or both", fleet.ErrInvalid)
	case p.Keep != nil && *p.Keep < 0, p.OlderThan < 0:
		return fmt.Errorf("%w policy: the number of versions and the age cannot be negative", fleet.ErrInvalid)
	}
	for _, name := range p.Images {
		if err := fleet.CheckName("image", name); err != nil {
			return err
		}
		if _, _, err := state.ImageVersion(fleet.ImageRef{Name: name}); err != nil {
			return err
		}
	}
	return nil
}

// keeps returns why p keeps a version, given the number of newer ones and its age.
func (p Policy) keeps(newer int, age time.Duration) (reasons []string) {
	if p.Keep != nil && newer < *p.Keep {
		reasons = append(reasons, fmt.Sprintf("among the newest %d", *p.Keep))
	}
	if p.OlderThan > 0 && age <= p.OlderThan {
		reasons = append(reasons, "not old enough")
	}
	return reasons
}

// ageOf returns how long ago a version was imported. It is never older than the versions before it, so that one which
// was imported while a clock was behind is not deleted early.
func ageOf(img fleet.Image, v fleet.ImageVersion, now time.Time) time.Duration {
	age := now.Sub(v.Imported)
	for _, earlier := range img.Versions {
		if earlier.Number < v.Number && !earlier.Imported.After(now) {
			age = min(age, now.Sub(earlier.Imported))
		}
	}
	return age
}

// positionOf returns why a version stays for its place among those of its architecture.
func positionOf(img fleet.Image, v fleet.ImageVersion) []string {
	current, _ := img.CurrentFor(v.Arch)
	between := func(other fleet.ImageVersion) bool {
		return other.Arch == v.Arch && v.Number < other.Number && other.Number < current.Number
	}
	switch {
	case v.Number == current.Number:
		return []string{"current"}
	case v.Number > current.Number:
		return []string{"newer than the current one"}
	case !slices.ContainsFunc(img.Versions, between):
		return []string{"the one before the current one"}
	}
	return nil
}
