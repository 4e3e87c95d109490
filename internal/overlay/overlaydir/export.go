package overlaydir

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config"
	"github.com/samara-hpc/samara/internal/overlay"
)

// An Export is a configuration with its overlays.
type Export struct {
	Configuration []byte          // YAML
	Overlays      []fleet.Overlay // only the site's part of each

	// Content returns the content of a file that is not empty.
	Content func(overlay string, f fleet.OverlayFile) ([]byte, error)
}

// An output is a file or link that an export writes.
type output struct {
	content []byte
	mode    fs.FileMode
	target  string // of a link
}

// Write writes the export into dir, which it creates if necessary. It removes the files of the export before that are
// gone, and no others. It writes nothing unless it has all contents. It saves a copy of each edited file that it
// replaces or removes. The warnings are about those, and about other files in dir that would be applied.
func (x Export) Write(dir string) (warnings []string, err error) {
	outputs := map[string]output{configurationName: {content: x.Configuration, mode: 0o644}}
	for _, o := range x.Overlays {
		if err := x.addOverlay(outputs, o); err != nil {
			return nil, fmt.Errorf("overlay %s: %w", o.Name, err)
		}
	}
	if err := os.MkdirAll(dir, 0o777); err != nil {
		return nil, err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	defer func() { _ = root.Close() }()
	last, err := readManifest(root)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", dir, err)
	}
	saved, edited, err := saveEdited(root, last, outputs)
	if err == nil {
		err = replaceOutputs(root, last, outputs)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", dir, err)
	}
	if len(edited) > 0 {
		warnings = append(warnings, fmt.Sprintf("the export has overwritten or removed files with local edits: %s; "+
			"copies are in %s", someOf(edited), filepath.Join(dir, saved)))
	}
	return append(warnings, foreignFiles(dir, outputs)...), nil
}

// addOverlay adds the files of an overlay to outputs, by their names below the export's directory.
func (x Export) addOverlay(outputs map[string]output, o fleet.Overlay) error {
	dir := path.Join(overlaysName, o.Name)
	attributes := config.OverlayAttributes{Comment: o.Comment, OnChange: o.OnChange, Warewulf: o.Warewulf}
	for _, f := range o.Files {
		a := config.FileAttributes{OverlayFile: f}
		inTree := fitsTree(o, f)
		switch {
		case f.Type == fleet.TypeLink && inTree:
			outputs[path.Join(dir, treeName, f.Path)] = output{target: f.Target}
			a.Type, a.Target = "", ""
		case f.Type == "":
			name := path.Join(treeName, f.Path)
			if !inTree {
				name = path.Join(contentsName, fmt.Sprintf("%x", sha256.Sum256([]byte(f.Path)))[:32])
				a.From = name
			}
			out, err := x.regular(o.Name, f)
			if err != nil {
				return fmt.Errorf("%s: %w", f.Path, err)
			}
			outputs[path.Join(dir, name)] = out
			if (f.Mode == fileMode || f.Mode == executableMode) && !overlay.SecretUseOf(f, out.content).Any() {
				a.Mode = 0
			}
		}
		attributes.Files = append(attributes.Files, a)
	}
	outputs[path.Join(dir, attributesName)] = output{content: config.EncodeOverlay(attributes), mode: 0o644}
	return nil
}

// regular returns a regular file. If nodes hide it from other users, so does the export.
func (x Export) regular(overlay string, f fleet.OverlayFile) (out output, err error) {
	if out.mode = fs.FileMode(fileMode); Mode(f)&ownerExec != 0 {
		out.mode = fs.FileMode(executableMode)
	}
	if Mode(f)&othersRead == 0 {
		out.mode &^= 0o077
	}
	if f.Size == 0 {
		return out, nil
	}
	if out.content, err = x.Content(overlay, f); err == nil && sha256.Sum256(out.content) != f.Digest {
		err = errors.New("the controller sent another content; export again")
	}
	return out, err
}

// maxName is NAME_MAX of Linux, in bytes.
const maxName = 255

// fitsTree reports whether a file or link can be at its path in a tree, come back from git, and be scanned as it is.
func fitsTree(o fleet.Overlay, f fleet.OverlayFile) bool {
	if f.Type == fleet.TypeLink && strings.HasSuffix(f.Path, fleet.TemplateSuffix) {
		return false
	}
	for _, at := range append(parents(f.Path), f.Path) {
		above, stored := o.File(at)
		if at != f.Path && stored && (above.Type == "" || above.Type == fleet.TypeLink) {
			return false
		}
		name := strings.ToLower(path.Base(at))
		if ofVersionControl(at) || len(name) > maxName ||
			slices.Contains([]string{".git", ".gitignore", ".gitattributes", ".gitmodules"}, name) {
			return false
		}
	}
	return true
}

// replaceOutputs removes the files that the manifest has and outputs do not, and writes outputs. At any time the
// manifest names all files that exports wrote.
func replaceOutputs(root *os.Root, last manifest, outputs map[string]output) error {
	for _, name := range slices.Sorted(maps.Keys(last)) {
		if _, stays := outputs[name]; !stays {
			if err := removeStale(root, name); err != nil {
				return err
			}
		}
	}
	if err := writeManifest(root, outputs); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(outputs)) {
		if err := writeOutput(root, name, outputs[name]); err != nil {
			return err
		}
	}
	return nil
}

// checkParents returns an error if something other than a directory is above a name. Through a link, an export would
// write or remove files that are not its own.
func checkParents(root *os.Root, name string) error {
	for _, dir := range parents("/" + name) {
		if info, err := root.Lstat(dir[1:]); err == nil && !info.IsDir() {
			return invalidf("%s is in the way of %s; remove it, or export to another directory", dir[1:], name)
		}
	}
	return nil
}

// removeStale removes a file or link, and the directories that are empty without it.
func removeStale(root *os.Root, name string) error {
	if info, err := root.Lstat(name); err != nil || info.IsDir() || checkParents(root, name) != nil {
		return nil // somebody has removed or replaced it
	}
	if err := root.Remove(name); err != nil {
		return err
	}
	for _, dir := range parents("/" + name) {
		if root.Remove(dir[1:]) != nil {
			break // it has other files
		}
	}
	return nil
}

// writeOutput creates or replaces a file or link at once.
func writeOutput(root *os.Root, name string, out output) error {
	if err := checkParents(root, name); err != nil {
		return err
	}
	if info, err := root.Lstat(name); err == nil && info.IsDir() {
		return invalidf("the directory %s is in the way of a file; remove it, or export to another directory", name)
	}
	if err := root.MkdirAll(path.Dir(name), 0o777); err != nil {
		return err
	}
	const temporary = manifestName + ".new" // outside the overlays, so that it is never applied
	err := root.Remove(temporary)
	switch {
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return err
	case out.target != "":
		err = root.Symlink(out.target, temporary)
	default:
		err = root.WriteFile(temporary, out.content, out.mode)
	}
	if err == nil {
		err = root.Rename(temporary, name)
	}
	if err != nil {
		_ = root.Remove(temporary) // it may not exist
	}
	return err
}

// foreignFiles returns a warning if the overlays in dir have files that are not among outputs.
func foreignFiles(dir string, outputs map[string]output) []string {
	all, _, err := Find(dir)
	if err != nil {
		return []string{fmt.Sprintf("the directory cannot be applied: %v", err)}
	}
	var foreign []string
	for _, d := range all {
		if _, ours := outputs[path.Join(overlaysName, d.Name, attributesName)]; !ours {
			foreign = append(foreign, d.Dir)
			continue
		}
		for _, at := range slices.Sorted(maps.Keys(d.disk)) {
			if _, ours := outputs[path.Join(overlaysName, d.Name, treeName, at)]; !ours {
				foreign = append(foreign, filepath.Join(d.Dir, treeName, at))
			}
		}
	}
	if len(foreign) == 0 {
		return nil
	}
	return []string{"not in the cluster, and left as they are: " + someOf(foreign) + "; apply would add them"}
}
