package reconcile

import (
	"path"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/rootpath"
)

// A View shows the image with files over it, before these are written. Its methods take absolute names, or names
// relative to the root. They must not run at the same time as DropImage.
type View struct {
	root  *Root
	files map[string]fleet.NodeFile
}

// View returns the image with files over it, of which the later ones win.
func (r *Root) View(files []fleet.NodeFile) View { return View{r, byPath(files)} }

// Resolve returns the absolute path to which a name leads, through the links of the files and of the image.
func (v View) Resolve(name string) string {
	resolved, _ := rootpath.Follow(name, func(at string) (string, error) { // Read meets the error again
		if f, ok := v.files[at]; ok && f.Type != fleet.TypeDirectory {
			return f.Target, nil
		}
		inImage, err := v.root.image.inspect(at)
		return inImage.target, err
	})
	return resolved
}

// Overlaid reports whether one of the files is a regular file that a name leads to.
func (v View) Overlaid(name string) bool {
	f, ok := v.files[v.Resolve(name)]
	return ok && f.Type == ""
}

// Read returns the content of the regular file that a name leads to.
func (v View) Read(name string) ([]byte, error) { return v.root.preview(v.files, v.Resolve(name)) }

// Glob returns the names that match a pattern of path.Match, in order. They need not exist.
func (v View) Glob(pattern string) (found []string) {
	if !strings.ContainsAny(pattern, "*?[") {
		return []string{pattern}
	}
	for _, dir := range v.Glob(path.Dir(pattern)) {
		resolved := v.Resolve(dir)
		names, _ := v.root.image.names(resolved) // what is no directory has none
		for name := range v.files {
			if path.Dir(name) == resolved {
				names = append(names, path.Base(name))
			}
		}
		slices.Sort(names)
		for _, name := range slices.Compact(names) {
			if matches, _ := path.Match(path.Base(pattern), name); matches {
				found = append(found, path.Join(dir, name))
			}
		}
	}
	return found
}
