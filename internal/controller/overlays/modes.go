package overlays

import (
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/overlay"
	"github.com/samara-hpc/samara/internal/overlay/overlaydir"
)

// withPrivateModes returns the files of a change, in which templates that read secrets have a private mode unless one
// was chosen. A template that all users can read stays so until it reads another secret, for which nobody chose that.
func withPrivateModes(state fleet.State, name string, files []fleet.OverlayFile, brought fileContents,
	stored func(fleet.Digest) ([]byte, error),
) []fleet.OverlayFile {
	secretUse := func(f fleet.OverlayFile) overlay.SecretUse {
		content, isBrought := brought[f.Digest]
		if !isBrought && f.IsTemplate() && f.Size > 0 {
			content, _ = stored(f.Digest) // no node gets a template whose content is lost
		}
		return overlay.SecretUseOf(f, content)
	}
	own, _ := state.Overlay(name)
	present := overlay.Merge(overlay.ShippedIn(state)[name], own)
	files = slices.Clone(files)
	for i, f := range files {
		old, _ := overlaydir.Predecessor(present, f.Path)
		isInherited := f.Mode == old.Mode && (f.Mode == 0 || f.Mode&0o004 != 0)
		if !f.IsTemplate() || f == old || f.Mode != 0 && !isInherited {
			continue
		}
		var known overlay.SecretUse
		if isInherited {
			known = secretUse(old)
		}
		if secretUse(f).Exceeds(known) {
			files[i].Mode = overlay.Private(f.Mode) | 0o200
		}
	}
	return files
}
